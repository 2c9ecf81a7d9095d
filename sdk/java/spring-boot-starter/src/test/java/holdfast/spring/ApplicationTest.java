package holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import holdfast.HoldfastClient;
import holdfast.junit.HoldfastNode;
import holdfast.junit.WithHoldfast;
import holdfast.model.CreateSku;
import holdfast.model.PlaceSingleOrder;
import io.micrometer.core.instrument.MeterRegistry;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.ApplicationContext;
import org.springframework.expression.spel.standard.SpelExpressionParser;

/** Runs a whole application. The test's node must replace the connection in its properties. */
@WithHoldfast
@SpringBootTest({
  "holdfast.nodes[0]=https://127.0.0.1:1",
  "holdfast.nodes[1]=https://127.0.0.1:2",
  "holdfast.api-key=hf_0123456789012345678901234567890123456789012",
  "holdfast.ssl-bundle=production",
  "holdfast.timeout=1m",
  "holdfast.max-calls=77"
})
class ApplicationTest {
  private static final Duration PATIENCE = Duration.ofMinutes(1);

  @SpringBootConfiguration
  @EnableAutoConfiguration
  static class Application {}

  @Autowired ApplicationContext context;
  @Autowired HoldfastClient holdfast;
  @Autowired MeterRegistry meters;

  @Test
  void runsOnTheSelectedVersion() {
    assertThat(SpringBootVersion.getVersion()).isEqualTo(System.getProperty("expected-boot"));
  }

  @Test
  void metricsCountCallsByOutcome() {
    holdfast.skus().create("lamp", CreateSku.builder().stock(1).build());
    for (String user : List.of("ada", "bob", "cy")) {
      holdfast.orders().place(PlaceSingleOrder.builder().sku("lamp").user(user).build());
    }

    assertThat(orders("succeeded", "none")).isEqualTo(1);
    assertThat(orders("refused", "sold_out_pending")).isEqualTo(2);
    assertThat(meters.get("holdfast.client.limit").gauge().value()).isEqualTo(77);
  }

  @Test
  void healthAndMetricsFollowAnOutage(HoldfastNode node) {
    holdfast.skus().create("vase", CreateSku.builder().stock(1).build());
    node.kill();
    var call = holdfast.skus().getAsync("vase");

    assertThat(health()).isEqualTo("DOWN");
    assertThat(meters.get("holdfast.client.running").gauge().value()).isEqualTo(1);

    node.restart();
    call.join();

    await().atMost(PATIENCE).until(this::health, "UP"::equals);
    assertThat(meters.get("holdfast.client.retries").tag("operation", "skus.get").counter().count())
        .isPositive();
  }

  private long orders(String outcome, String code) {
    return meters
        .get("holdfast.client.calls")
        .tags("operation", "orders.place", "outcome", outcome, "code", code)
        .timer()
        .count();
  }

  /** Uses an expression, because the endpoint's type depends on the version of Spring Boot. */
  private String health() {
    return new SpelExpressionParser()
        .parseExpression("healthForPath('holdfast').status.code")
        .getValue(context.getBean("healthEndpoint"), String.class);
  }
}
