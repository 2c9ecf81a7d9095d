package holdfast;

import static holdfast.FakeNode.ADA;
import static holdfast.FakeNode.HELD;
import static holdfast.FakeNode.failureOf;
import static holdfast.FakeNode.inThread;
import static holdfast.FakeNode.problem;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import holdfast.model.ReadFeedParams;
import java.io.IOException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Tests threads, bounds and closing. The conformance suite tests the rules for retries. */
@Timeout(120)
class ConcurrencyTest {
  @AutoClose private final FakeNode node = new FakeNode();

  ConcurrencyTest() throws IOException {}

  @Test
  void blockedCallbacksDoNotStallOtherCalls() throws Exception {
    int threads = Runtime.getRuntime().availableProcessors();
    var blocked = new CountDownLatch(threads);
    var gate = new Semaphore(0);
    OrderService orders = node.client().orders();
    for (int i = 0; i < threads; i++) {
      ForkJoinPool.commonPool().execute(gate::acquireUninterruptibly);
      orders
          .placeAsync(ADA)
          .thenRun(
              () -> {
                blocked.countDown();
                gate.acquireUninterruptibly();
              });
      node.next().respond(HELD);
    }
    blocked.await();
    var other = inThread(() -> orders.place(ADA));
    node.next().respond(HELD);
    assertInstanceOf(PlaceResult.Accepted.class, other.get());
    gate.release(2 * threads);
  }

  @Test
  void callbackCanMakeBlockingCall() throws Exception {
    OrderService orders = node.client().orders();
    var read = orders.placeAsync(ADA).thenApply(result -> orders.get(HELD.id()));
    node.next().respond(HELD);
    node.next().respond(HELD);
    assertEquals(HELD, read.get());
  }

  /** The common pool is in this state when 256 of its tasks wait. */
  @Test
  void blockingCallWorksInPoolWithoutSpareThreads() throws Exception {
    var threads = ForkJoinPool.defaultForkJoinWorkerThreadFactory;
    var pool = new ForkJoinPool(1, threads, null, false, 1, 1, 1, null, 1, TimeUnit.SECONDS);
    OrderService orders = node.client().orders();
    var placed = pool.submit(() -> orders.place(ADA));
    node.next().respond(HELD);
    assertInstanceOf(PlaceResult.Accepted.class, placed.get());
  }

  @Test
  void timeoutOfFutureEndsTheCallAndKeepsItsKey() throws Exception {
    var codes = new LinkedBlockingQueue<String>();
    ClientListener listener = (operation, outcome, code, attempts, duration) -> codes.add(code);
    var placed = node.client(b -> b.listener(listener)).orders().placeAsync(ADA);
    String key = node.next().header("Idempotency-Key");
    Throwable cause =
        failureOf(TimeoutException.class, placed.orTimeout(0, TimeUnit.SECONDS)).getCause();
    assertEquals(key, assertInstanceOf(OrderOutcomeUnknownException.class, cause).getKey());
    assertEquals("aborted", codes.take());
  }

  @Test
  void resultSurvivesBrokenExecutorAndListener() throws Exception {
    Executor stopped =
        task -> {
          throw new IllegalStateException("expected by the test");
        };
    ClientListener broken =
        (operation, outcome, code, attempts, duration) -> {
          throw new NoClassDefFoundError("expected by the test");
        };
    var placed = node.client(b -> b.executor(stopped).listener(broken)).orders().placeAsync(ADA);
    node.next().respond(HELD);
    assertInstanceOf(PlaceResult.Accepted.class, placed.get());
  }

  @Test
  void callsAreBoundedAndObserved() throws Exception {
    var seen = new LinkedBlockingQueue<String>();
    ClientListener listener =
        (operation, outcome, code, attempts, duration) ->
            seen.add(operation + " " + outcome + " " + code + " " + attempts);
    HoldfastClient client = node.client(b -> b.maxCalls(1).listener(listener));
    client.orders().placeAsync(ADA);
    assertThrows(NotExecutedException.class, () -> client.orders().place(ADA));
    assertEquals("orders.place NOT_EXECUTED too_many_calls 0", seen.take());

    var retry = RequestOptions.builder().idempotencyKey("k").retry(true).build();
    failureOf(OrderOutcomeUnknownException.class, client.orders().placeAsync(ADA, retry));
    assertEquals("orders.place UNKNOWN too_many_calls 0", seen.take());
    assertEquals(1, client.runningCalls());

    node.next().respond(problem(503, "draining"));
    node.next().respond(problem(409, "sold_out"));
    assertEquals("orders.place REFUSED sold_out 2", seen.take());
    assertEquals(0, client.runningCalls());
  }

  @Test
  void orderThatGotNoConnectionIsNotExecuted() throws Exception {
    OrderService orders = node.client().orders();
    FakeNode.Received last = null;
    for (int i = 0; i < 256; i++) {
      orders.getAsync("busy");
      last = node.next();
    }
    var brief = RequestOptions.builder().timeout(Duration.ofMillis(50)).build();
    assertEquals(
        "timeout", failureOf(NotExecutedException.class, orders.placeAsync(ADA, brief)).getCode());
    orders.getAsync("waiting");
    last.respond(HELD);
    assertEquals("GET /v1/orders/waiting", node.next().line());
  }

  @Test
  void withdrawnBodyIsNeverSent() throws Exception {
    var request = new Request("test", "POST", "/withdrawn").body(ADA);
    var exchange = new Exchange(new Node(node.url()), request, HttpRequest.newBuilder());
    assertFalse(exchange.withdraw());
    assertFalse(
        assertInstanceOf(Failure.class, exchange.run(HttpClient.newHttpClient())).maybeExecuted());
    node.client().orders().getAsync("later");
    assertEquals("GET /v1/orders/later", node.next().line());
  }

  @Test
  void cancelledOrderKeepsItsKeyAndLeavesItsGroupRunning() throws Exception {
    var results = node.client().orders().placeBatchAsync(Map.of("a", ADA, "b", ADA));
    FakeNode.Received batch = node.next();
    assertTrue(results.get("a").cancel(true));
    Throwable cause = results.get("a").handle((result, error) -> error.getCause()).get();
    assertEquals("a", assertInstanceOf(OrderOutcomeUnknownException.class, cause).getKey());
    batch.respond(Map.of("results", Collections.nCopies(2, Map.of("order", HELD))));
    assertEquals(new PlaceResult.Accepted("b", HELD, false), results.get("b").get());
  }

  @Test
  void malformedGroupIsSentAgainOneByOne() throws Exception {
    var results = node.client().orders().placeBatchAsync(Map.of("a", ADA, "b", ADA));
    node.next().respond(problem(400, "malformed_json"));
    for (FakeNode.Received alone : List.of(node.next(), node.next())) {
      alone.respond(
          alone.header("Idempotency-Key").equals("a") ? HELD : problem(400, "invalid_value"));
    }
    assertInstanceOf(PlaceResult.Accepted.class, results.get("a").get());
    failureOf(NotExecutedException.class, results.get("b"));
  }

  @Test
  void interruptedThreadSendsNothingAndKeepsItsFlag() {
    OrderService orders = node.client().orders();
    Thread.currentThread().interrupt();
    assertEquals(
        "aborted", assertThrows(NotExecutedException.class, () -> orders.place(ADA)).getCode());
    assertTrue(Thread.interrupted());
  }

  @Test
  void closeFinishesWritesAndEndsReadsAndThreads() throws Exception {
    Set<Thread> before = Thread.getAllStackTraces().keySet();
    HoldfastClient client = node.client();
    var placed = client.orders().placeAsync(ADA);
    FakeNode.Received order = node.next();
    var pages =
        inThread(
            () ->
                client.feed().follow(ReadFeedParams.builder().cursor("c").build()).stream()
                    .count());
    node.next();

    new Thread(client::close).start();
    assertEquals(0, pages.get());
    assertEquals(
        "closed", failureOf(NotExecutedException.class, client.orders().placeAsync(ADA)).getCode());
    order.respond(HELD);
    assertInstanceOf(PlaceResult.Accepted.class, placed.get());
    for (Thread thread : Thread.getAllStackTraces().keySet()) {
      if (!before.contains(thread) && thread.getName().matches("(holdfast|HttpClient)-.*")) {
        thread.join();
      }
    }
  }

  @Test
  void writeThatOutlastsCloseIsUnknown() throws Exception {
    HoldfastClient client = node.client(b -> b.timeout(Duration.ofMillis(1)));
    var placed =
        client
            .orders()
            .placeAsync(ADA, RequestOptions.builder().timeout(FakeNode.PATIENCE).build());
    node.next();
    client.close();
    var unknown = failureOf(OrderOutcomeUnknownException.class, placed);
    assertThrows(OrderOutcomeUnknownException.class, unknown::resolve);
    assertThrows(OrderOutcomeUnknownException.class, unknown::abandon);
  }
}
