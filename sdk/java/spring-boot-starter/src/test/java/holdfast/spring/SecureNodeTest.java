package holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import holdfast.HoldfastClient;
import holdfast.PlaceResult;
import holdfast.junit.HoldfastNode;
import holdfast.model.CreateSku;
import holdfast.model.PlaceSingleOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.ssl.SslAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

/** Connects as in production: over TLS, and with a key for each listener. */
class SecureNodeTest {
  @TempDir Path dir;

  @Test
  void ordersWithAnSslBundleAndKeys() throws Exception {
    String binary = System.getProperty("holdfast.binary", "holdfast");
    String entries =
        run(binary, "keys new --name shop --role order --key-file shop.key")
            + run(binary, "keys new --name ops --role admin --key-file ops.key");
    Path keys = Files.writeString(dir.resolve("keys.yaml"), entries);
    run(
        "openssl",
        "req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=node"
            + " -addext subjectAltName=IP:127.0.0.1");
    Path certificate = dir.resolve("tls.crt");

    try (var node =
        HoldfastNode.start(
            "--api-keys=" + keys,
            "--tls-cert=" + certificate,
            "--tls-key=" + dir.resolve("tls.key"))) {
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(HoldfastAutoConfiguration.class, SslAutoConfiguration.class))
          .withPropertyValues(
              "holdfast.nodes=" + node.url().replace("http:", "https:"),
              "holdfast.admin-nodes=" + node.adminUrl().replace("http:", "https:"),
              "holdfast.api-key=" + Files.readString(dir.resolve("shop.key")).strip(),
              "holdfast.admin-api-key=" + Files.readString(dir.resolve("ops.key")).strip(),
              "holdfast.timeout=1m",
              "holdfast.ssl-bundle=holdfast",
              "spring.ssl.bundle.pem.holdfast.truststore.certificate=" + certificate.toUri())
          .run(
              context -> {
                var holdfast = context.getBean(HoldfastClient.class);
                holdfast.skus().create("lamp", CreateSku.builder().stock(1).build());
                var order = PlaceSingleOrder.builder().sku("lamp").user("ada").build();

                assertThat(holdfast.orders().place(order)).isInstanceOf(PlaceResult.Accepted.class);
                assertThat(context.getBean(HoldfastProperties.class).toString())
                    .doesNotContain("hf_");
              });
      assertUnhealthyWithoutKey(node.url().replace("http:", "https:"), certificate);
    }
  }

  private static void assertUnhealthyWithoutKey(String url, Path certificate) {
    try (var client = HoldfastClient.builder().nodes(url).caCertificate(certificate).build()) {
      await()
          .atMost(Duration.ofMinutes(1))
          .until(
              () -> HealthReport.check(Map.of("client", client)).details().get("client"),
              cause -> cause.contains("no API key"));
    }
  }

  private String run(String program, String arguments) throws Exception {
    var command = new ArrayList<>(List.of(program));
    command.addAll(List.of(arguments.split(" ")));
    Process process = new ProcessBuilder(command).directory(dir.toFile()).start();
    String output = new String(process.getInputStream().readAllBytes());
    String errors = new String(process.getErrorStream().readAllBytes());
    assertThat(process.waitFor()).as(errors).isZero();
    return output;
  }
}
