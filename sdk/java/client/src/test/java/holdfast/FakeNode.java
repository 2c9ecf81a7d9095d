package holdfast;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.sun.net.httpserver.HttpsServer;
import holdfast.model.Order;
import holdfast.model.OrderState;
import holdfast.model.PlaceOrder;
import holdfast.model.PlaceSingleOrder;
import holdfast.model.Problem;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

/** An HTTP server whose requests wait until the test answers them. */
final class FakeNode implements AutoCloseable {
  static final Duration PATIENCE = Duration.ofMinutes(1);
  static final PlaceOrder ADA = PlaceSingleOrder.builder().sku("sneaker").user("ada").build();

  /** A node has issued this ID for an order of the SKU sneaker. */
  static final Order HELD = Order.builder().id("hmmk7m2q111").state(OrderState.HELD).build();

  record Received(HttpExchange exchange, String body) {
    String line() {
      return exchange.getRequestMethod() + " " + exchange.getRequestURI();
    }

    String header(String name) {
      return exchange.getRequestHeaders().getFirst(name);
    }

    void respond(Object value) throws IOException {
      byte[] json = HoldfastJson.bytes(value);
      exchange.sendResponseHeaders(
          value instanceof Problem problem ? problem.status() : 200, json.length);
      exchange.getResponseBody().write(json);
      exchange.close();
    }
  }

  private final BlockingQueue<Received> requests = new LinkedBlockingQueue<>();
  private final List<HoldfastClient> clients = new ArrayList<>();
  private final HttpServer server;

  FakeNode() throws IOException {
    this(HttpServer.create());
  }

  FakeNode(HttpServer server) throws IOException {
    this.server = server;
    server.bind(new InetSocketAddress("127.0.0.1", 0), 1024);
    server.createContext(
        "/",
        exchange ->
            requests.add(
                new Received(
                    exchange, new String(exchange.getRequestBody().readAllBytes(), UTF_8))));
    server.start();
  }

  static Problem problem(int status, String code) {
    return Problem.builder().type(Failure.PROBLEM_TYPE + code).status(status).code(code).build();
  }

  static <T> T failureOf(Class<T> type, Future<?> call) {
    return assertInstanceOf(type, assertThrows(ExecutionException.class, call::get).getCause());
  }

  static <T> Future<T> inThread(Supplier<T> call) {
    return CompletableFuture.supplyAsync(call, task -> new Thread(task).start());
  }

  String url() {
    return (server instanceof HttpsServer ? "https" : "http")
        + "://127.0.0.1:"
        + server.getAddress().getPort();
  }

  HoldfastClient client() {
    return client(builder -> builder);
  }

  HoldfastClient client(UnaryOperator<HoldfastClient.Builder> settings) {
    var builder =
        HoldfastClient.builder()
            .nodes(url())
            .adminNodes(url())
            .timeout(PATIENCE)
            .attemptTimeout(PATIENCE);
    HoldfastClient client = settings.apply(builder).build();
    clients.add(client);
    return client;
  }

  Received next() throws InterruptedException {
    return requests.take();
  }

  @Override
  public void close() {
    clients.forEach(HoldfastClient::close);
    server.stop(0);
  }
}
