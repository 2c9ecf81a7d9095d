package holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import com.sun.net.httpserver.HttpServer;
import holdfast.HoldfastClient;
import holdfast.junit.HoldfastNode;
import holdfast.junit.WithHoldfast;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** The checks are repeated with new clients, because a busy machine can miss their time limit. */
@WithHoldfast
class HealthReportTest {
  private static final Duration PATIENCE = Duration.ofMinutes(1);
  private static final String NOT_READY =
      """
      {"type":"urn:holdfast:problem:no_leader","title":"Not ready","status":503,"code":"no_leader",
       "detail":"A check fails.","retryable":true,"request_id":"1",
       "checks":[{"name":"leaders","ok":false}]}
      """;

  private final AtomicInteger requests = new AtomicInteger();
  private HttpServer unready;

  @BeforeEach
  void startUnreadyNode() throws IOException {
    unready = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    unready.createContext(
        "/readyz",
        exchange -> {
          try (exchange) {
            requests.incrementAndGet();
            exchange.getResponseHeaders().set("Content-Type", "application/problem+json");
            exchange.sendResponseHeaders(503, 0);
            exchange.getResponseBody().write(NOT_READY.getBytes());
          }
        });
    unready.start();
  }

  @AfterEach
  void stopUnreadyNode() {
    unready.stop(0);
  }

  @Test
  void namesTheFailingCheck() {
    await()
        .atMost(PATIENCE)
        .untilAsserted(
            () -> {
              HealthReport report = check(unreadyUrl());
              assertThat(report.status()).isEqualTo("DOWN");
              assertThat(report.details()).containsEntry("client", "not ready: [leaders]");
            });
  }

  @Test
  void oneReadyNodeIsEnough(HoldfastNode node) {
    await()
        .atMost(PATIENCE)
        .untilAsserted(
            () -> {
              requests.set(0);
              assertThat(check(unreadyUrl(), node.url()).status()).isEqualTo("UP");
              assertThat(requests).hasPositiveValue();
            });
  }

  @Test
  void adminListenerInNodesIsDown(HoldfastNode node) {
    await()
        .atMost(PATIENCE)
        .until(() -> check(node.adminUrl()).details().get("client").contains("public listener"));
  }

  @Test
  void clientWithOnlyAdminNodesIsUp(HoldfastNode node) {
    try (var client = HoldfastClient.builder().adminNodes(node.adminUrl()).build()) {
      await()
          .atMost(PATIENCE)
          .until(() -> HealthReport.check(Map.of("client", client)).status(), "UP"::equals);
    }
  }

  private String unreadyUrl() {
    return "http://127.0.0.1:" + unready.getAddress().getPort();
  }

  private static HealthReport check(String... nodes) {
    try (var client = HoldfastClient.builder().nodes(nodes).build()) {
      return HealthReport.check(Map.of("client", client));
    }
  }
}
