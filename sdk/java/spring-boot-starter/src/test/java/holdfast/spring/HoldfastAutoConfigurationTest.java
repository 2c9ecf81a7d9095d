package holdfast.spring;

import static org.assertj.core.api.Assertions.assertThat;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import holdfast.ClientListener;
import holdfast.HoldfastClient;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.ssl.SslAutoConfiguration;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

class HoldfastAutoConfigurationTest {
  private static final String UNREACHABLE = "http://127.0.0.1:1";

  private final ApplicationContextRunner runner =
      new ApplicationContextRunner()
          .withConfiguration(
              AutoConfigurations.of(HoldfastAutoConfiguration.class, SslAutoConfiguration.class))
          .withPropertyValues("holdfast.nodes=" + UNREACHABLE);

  @ParameterizedTest
  @CsvSource({
    "holdfast.nodes=, List the URLs of the nodes",
    "holdfast.nodes=ftp://127.0.0.1, must look like http://host:port",
    "holdfast.time-limit=1s, holdfast.time-limit",
    "holdfast.timeout=soon, holdfast.timeout",
    "holdfast.timeout=-1s, timeout",
    "holdfast.timeout=10, add a unit",
    "holdfast.attempt-timeout=5, holdfast.attempt-timeout",
    "holdfast.attempt-timeout=2m, attemptTimeout",
    "holdfast.api-key=${UNSET_KEY}, The placeholder has no value",
    "holdfast.admin-api-key=${UNSET_KEY}, holdfast.admin-api-key",
    "holdfast.ssl-bundle=absent, absent"
  })
  void badPropertyFailsTheStart(String property, String message) {
    runner
        .withPropertyValues(property)
        .run(context -> assertThat(context).getFailure().hasStackTraceContaining(message));
  }

  @Test
  void startsWithoutActuatorAndMicrometer() {
    var loader =
        new FilteredClassLoader(
            "io.micrometer.core",
            "org.springframework.boot.actuate",
            "org.springframework.boot.health");
    runner
        .withClassLoader(loader)
        .run(
            context ->
                assertThat(context)
                    .hasSingleBean(HoldfastClient.class)
                    .doesNotHaveBean("holdfastHealthIndicator")
                    .doesNotHaveBean(ClientListener.class));
  }

  @Test
  void healthIndicatorCanBeDisabled() {
    runner
        .withPropertyValues("management.health.holdfast.enabled=false")
        .run(context -> assertThat(context).doesNotHaveBean("holdfastHealthIndicator"));
  }

  @Test
  void ownClientsReplaceTheDefault() {
    var builder = HoldfastClient.builder().nodes(UNREACHABLE);
    runner
        .withPropertyValues("holdfast.nodes=")
        .withBean("main", HoldfastClient.class, builder::build)
        .withBean("overflow", HoldfastClient.class, builder::build)
        .run(
            context ->
                assertThat(context)
                    .doesNotHaveBean("holdfastClient")
                    .hasBean("holdfastHealthIndicator"));
  }

  @Test
  void customizerOverridesProperties() {
    runner
        .withPropertyValues("holdfast.max-calls=5")
        .withBean(HoldfastClientCustomizer.class, () -> builder -> builder.maxCalls(6))
        .run(context -> assertThat(context.getBean(HoldfastClient.class).maxCalls()).isEqualTo(6));
  }

  @Test
  void metadataAndReadmeDescribeEveryProperty() throws IOException {
    var file = new File("target/classes/META-INF/spring-configuration-metadata.json");
    JsonNode properties = new ObjectMapper().readTree(file).get("properties");
    String readme = Files.readString(Path.of("README.md"));

    assertThat(properties).hasSize(HoldfastProperties.class.getRecordComponents().length + 1);
    for (JsonNode property : properties) {
      assertThat(readme)
          .contains(
              "| `%s` | %s | %s |"
                  .formatted(
                      property.get("name").asText(),
                      property.path("defaultValue").asText(),
                      property.required("description").asText()));
    }
  }
}
