package holdfast;

import java.net.http.HttpClient;
import java.net.http.HttpHeaders;
import java.net.http.HttpRequest;
import java.time.Duration;
import java.util.concurrent.Future;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * Sends attempts to nodes. It never retries and never follows a redirect. It belongs to the event
 * loop.
 *
 * <p>Each request in flight has a worker thread. {@code HttpClient.sendAsync} would complete on the
 * common pool, so an application that blocks that pool would stall all calls.
 */
final class Transport {
  private static final int MAX_CONNECTIONS_PER_NODE = 256;
  private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(3);

  final long attemptTimeoutMs;
  private final EventLoop loop;
  private final Routes publicRoutes;
  private final Routes adminRoutes;
  private final String apiKey;
  private final String adminApiKey;
  private final boolean recovery;
  private final HttpClient http;
  private final ThreadPoolExecutor workers =
      new ThreadPoolExecutor(
          0,
          Integer.MAX_VALUE,
          1,
          TimeUnit.MINUTES,
          new SynchronousQueue<>(),
          EventLoop.daemons("holdfast-http"));

  Transport(EventLoop loop, HoldfastClient.Builder settings) {
    this.loop = loop;
    attemptTimeoutMs = settings.attemptTimeout.toMillis();
    publicRoutes = new Routes(settings.nodes);
    adminRoutes = new Routes(settings.adminNodes);
    apiKey = settings.apiKey;
    adminApiKey = settings.adminApiKey == null ? apiKey : settings.adminApiKey;
    recovery = settings.recovery;
    var builder =
        HttpClient.newBuilder()
            .version(HttpClient.Version.HTTP_1_1)
            .proxy(HttpClient.Builder.NO_PROXY)
            .connectTimeout(CONNECT_TIMEOUT)
            .executor(workers);
    if (settings.sslContext != null) {
      builder.sslContext(settings.sslContext);
    }
    http = builder.build();
  }

  Routes routes(boolean admin) {
    return admin ? adminRoutes : publicRoutes;
  }

  void send(Attempt attempt) {
    Node node =
        routes(attempt.request.admin).pick(attempt.request.partition, attempt.avoid, attempt.tried);
    attempt.node = node;
    attempt.onWithdraw =
        () -> {
          node.waiting.remove(attempt);
          return false;
        };
    node.waiting.add(attempt);
    startNext(node);
  }

  private void startNext(Node node) {
    if (node.waiting.isEmpty() || node.inFlight == MAX_CONNECTIONS_PER_NODE) {
      return;
    }
    Attempt attempt = node.waiting.iterator().next();
    node.waiting.remove(attempt);
    long due = EventLoop.now() + attempt.request.waitMs;
    var exchange = new Exchange(node, attempt.request, headersOf(attempt));
    Future<?> worker =
        workers.submit(
            () -> {
              Reply reply = exchange.run(http);
              loop.execute(() -> receive(attempt, reply, exchange.responseHeaders(), due));
            });
    node.inFlight++;
    attempt.onWithdraw =
        () -> {
          boolean sent = exchange.withdraw();
          worker.cancel(true);
          node.recordTimeout(due);
          release(node);
          return sent;
        };
  }

  private void release(Node node) {
    node.inFlight--;
    loop.execute(() -> startNext(node));
  }

  private void receive(Attempt attempt, Reply reply, HttpHeaders headers, long due) {
    if (attempt.hasEnded()) {
      return;
    }
    release(attempt.node);
    if (headers != null && attempt.request.partition != Partitions.NONE) {
      publicRoutes.learn(attempt.request.partition, headers);
    }
    attempt.node.recordReply(representative(reply), due);
    attempt.complete(reply);
  }

  /** For the health of its node, a batch counts as its first item. */
  private static Reply representative(Reply reply) {
    if (reply instanceof Reply.Success success && success.body() instanceof Batch.Results batch) {
      return batch.results().stream()
          .findFirst()
          .map(Batch.Item::problem)
          .<Reply>map(Failure::ofItem)
          .orElse(reply);
    }
    return reply;
  }

  private HttpRequest.Builder headersOf(Attempt attempt) {
    Request request = attempt.request;
    var builder =
        HttpRequest.newBuilder()
            .header("Request-Timeout-Ms", Long.toString(serverTimeoutMs(attempt)));
    String secret = request.admin ? adminApiKey : apiKey;
    if (secret != null) {
      builder.header("Authorization", "Bearer " + secret);
    }
    if (request.key != null) {
      builder.header("Idempotency-Key", request.key);
    }
    if (attempt.inDoubt) {
      builder.header("Idempotency-Retry", "true");
    }
    if (request.priority) {
      builder.header("Order-Priority", "high");
    }
    if (request.ticket != null) {
      builder.header("Queue-Ticket", request.ticket);
    }
    if (recovery && !request.admin) {
      builder.header("Holdfast-Recovery", "true");
    }
    return builder;
  }

  private long serverTimeoutMs(Attempt attempt) {
    // The refusal of a retry is remembered until this timeout ends, and must outlast every earlier
    // attempt (R4). So a retry gets the full time, even if its caller has less.
    if (attempt.inDoubt) {
      return attemptTimeoutMs;
    }
    // The server times out first, because it can report whether the request was executed.
    long left = attempt.deadline - EventLoop.now() - attempt.request.waitMs;
    return Math.max(1, left - Math.min(left / 10, 100));
  }

  /** Closes the connections. The workers end once the HTTP client has no more tasks for them. */
  void close() {
    workers.setKeepAliveTime(0, TimeUnit.SECONDS);
    try {
      HttpClient.class.getMethod("shutdownNow").invoke(http);
    } catch (ReflectiveOperationException beforeJava21) {
      // These versions close a client when its selector thread is interrupted. If no thread has
      // this name, the connections are closed after a garbage collection.
      String selector =
          http.toString().replaceAll(".*\\((\\d+)\\)", "HttpClient-$1-SelectorManager");
      Thread.getAllStackTraces().keySet().stream()
          .filter(thread -> thread.getName().equals(selector))
          .forEach(Thread::interrupt);
    }
  }
}
