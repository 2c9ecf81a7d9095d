package holdfast;

import com.fasterxml.jackson.databind.JsonNode;
import holdfast.model.OrderState;
import holdfast.model.Problem;
import java.io.IOException;
import java.net.ProtocolException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpHeaders;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.nio.channels.UnresolvedAddressException;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import javax.net.ssl.SSLException;

/**
 * Sends one HTTP request, and decodes its response.
 *
 * <p>The JDK's exceptions do not show whether a request has left the process. But every write has a
 * body, and a node executes nothing without it. So the exchange releases the body at most once, and
 * never after a withdrawal. That also defeats the JDK's own, unmarked retries.
 */
final class Exchange {
  private static final int MAX_RESPONSE_BYTES = 64 << 20;
  private static final long MAX_RETRY_AFTER_MS = Duration.ofDays(1).toMillis();

  private enum State {
    UNSENT,
    SENT,
    WITHDRAWN
  }

  private final AtomicReference<State> state = new AtomicReference<>(State.UNSENT);
  private final Node node;
  private final Request request;
  private final HttpRequest.Builder outgoing;
  private HttpHeaders responseHeaders;

  Exchange(Node node, Request request, HttpRequest.Builder outgoing) {
    this.node = node;
    this.request = request;
    this.outgoing = outgoing;
    if (request.body != null) {
      outgoing
          .header("Content-Type", "application/json")
          .method(request.method, releaseOnce(request.body));
    }
  }

  /** Keeps the body from being sent, and reports whether it is too late for that. */
  boolean withdraw() {
    return state.compareAndExchange(State.UNSENT, State.WITHDRAWN) == State.SENT;
  }

  /** Returns null if {@link #run} got no response. */
  HttpHeaders responseHeaders() {
    return responseHeaders;
  }

  Reply run(HttpClient http) {
    try {
      var response =
          http.send(
              outgoing.uri(URI.create(node.url + request.path)).build(), info -> new BoundedBody());
      responseHeaders = response.headers();
      return interpret(response.statusCode(), response.body());
    } catch (IOException | InterruptedException | RuntimeException e) {
      return connectionFailure(e);
    }
  }

  private HttpRequest.BodyPublisher releaseOnce(byte[] body) {
    Flow.Publisher<ByteBuffer> publisher =
        subscriber -> {
          boolean released = state.compareAndSet(State.UNSENT, State.SENT);
          // The JDK fails a request whose body is shorter than its Content-Length.
          HttpRequest.BodyPublishers.ofByteArray(released ? body : new byte[0])
              .subscribe(subscriber);
        };
    return HttpRequest.BodyPublishers.fromPublisher(publisher, body.length);
  }

  private Reply interpret(int status, byte[] body) {
    if (status / 100 == 2) {
      Object value = decode(body, request.responseType, request.responseField);
      if (value != null) {
        OrderState current =
            responseHeaders.firstValue("Holdfast-Order-State").map(OrderState::of).orElse(null);
        return Reply.Success.of(value, header("Idempotent-Replayed").equals("true"), current);
      }
    } else {
      Problem problem = decode(body, Problem.class, null);
      if (Failure.isFromHoldfast(problem)) {
        return Failure.of(problem, retryAfterMs());
      }
    }
    if (status == 400 && !header("Holdfast-Requires-Tls").isEmpty()) {
      return Failure.permanent(
          NotExecutedException.UNREACHABLE,
          node.url + " requires TLS. Start its address with https://.");
    }
    // The body is not quoted, because an error page can repeat the request's API key.
    String text =
        node.url
            + " returned status "
            + status
            + " without Holdfast's JSON. Check the address and any proxy.";
    return new Failure(
        NotExecutedException.BAD_RESPONSE, true, true, retryAfterMs(), null, text, null);
  }

  /** Returns null if the body is not of this type, or lacks the field. */
  private static <T> T decode(byte[] body, Class<T> type, String field) {
    try {
      if (field == null) {
        return HoldfastJson.MAPPER.readValue(body, type);
      }
      JsonNode tree = HoldfastJson.MAPPER.readTree(body);
      return tree.hasNonNull(field) ? HoldfastJson.MAPPER.treeToValue(tree, type) : null;
    } catch (IOException e) {
      return null;
    }
  }

  private String header(String name) {
    return responseHeaders.firstValue(name).orElse("");
  }

  /** Holdfast sends seconds. A proxy may send a date. */
  private long retryAfterMs() {
    String value = header("Retry-After");
    if (value.isEmpty()) {
      return 0;
    }
    try {
      Duration pause =
          value.matches("\\d{1,18}")
              ? Duration.ofSeconds(Long.parseLong(value))
              : Duration.between(
                  Instant.now(), ZonedDateTime.parse(value, DateTimeFormatter.RFC_1123_DATE_TIME));
      return Math.max(0, Math.min(Arguments.millis(pause), MAX_RETRY_AFTER_MS));
    } catch (DateTimeException e) {
      return 0;
    }
  }

  private Failure connectionFailure(Exception error) {
    boolean sent = withdraw();
    // The error about a malformed response quotes it, and so can repeat the request's API key.
    boolean quotesKey =
        Stream.<Throwable>iterate(error, Objects::nonNull, Throwable::getCause)
            .anyMatch(
                e ->
                    e instanceof ProtocolException
                        || e instanceof NumberFormatException
                        || String.valueOf(e.getMessage()).contains("Bearer"));
    if (quotesKey) {
      return Failure.noResponse(
          NotExecutedException.BAD_RESPONSE,
          sent,
          node.url + " returned malformed HTTP. Check the address and any proxy.",
          null);
    }
    if (sent) {
      return Failure.noResponse(
          NotExecutedException.CONNECTION_LOST,
          true,
          "The connection to "
              + node.url
              + " broke ("
              + error
              + "). If that persists, check the port, the scheme and the node's log.",
          error);
    }
    return Failure.noResponse(
        NotExecutedException.UNREACHABLE,
        false,
        "Cannot reach " + node.url + " (" + error + "). " + connectAdvice(error),
        error);
  }

  /** The JDK's ConnectException has no message, so only its causes show an unknown host. */
  static String connectAdvice(Throwable error) {
    if (error instanceof SSLException) {
      return "Check that the node uses TLS, that its certificate has this host name, and that"
          + " caCertificate has its CA.";
    }
    for (Throwable cause = error; cause != null; cause = cause.getCause()) {
      if (cause instanceof UnresolvedAddressException) {
        return "The host name does not resolve. Check its spelling and your DNS.";
      }
    }
    return "Check the address, and that the node is running.";
  }

  /** Collects a response, unless it is too large. */
  private static final class BoundedBody implements HttpResponse.BodySubscriber<byte[]> {
    private final HttpResponse.BodySubscriber<byte[]> bytes =
        HttpResponse.BodySubscribers.ofByteArray();
    private Flow.Subscription subscription;
    private long size;

    @Override
    public void onSubscribe(Flow.Subscription subscription) {
      this.subscription = subscription;
      bytes.onSubscribe(subscription);
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
      buffers.forEach(buffer -> size += buffer.remaining());
      if (size > MAX_RESPONSE_BYTES) {
        bytes.onError(new IOException("the response exceeds " + MAX_RESPONSE_BYTES + " bytes"));
        subscription.cancel();
      } else {
        bytes.onNext(buffers);
      }
    }

    @Override
    public void onError(Throwable error) {
      bytes.onError(error);
    }

    @Override
    public void onComplete() {
      bytes.onComplete();
    }

    @Override
    public CompletionStage<byte[]> getBody() {
      return bytes.getBody();
    }
  }
}
