package holdfast.spring;

import static org.springframework.util.StringUtils.hasText;

import holdfast.ClientListener;
import holdfast.HoldfastClient;
import java.time.Duration;
import java.util.List;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.source.InvalidConfigurationPropertyValueException;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;

/**
 * Provides a {@link HoldfastClient}, with a health indicator and metrics if Actuator is present.
 * The client connects on its first call, so the application also starts while the cluster is down.
 */
@AutoConfiguration
@EnableConfigurationProperties(HoldfastProperties.class)
@Import({
  Boot3HealthConfiguration.class,
  Boot4HealthConfiguration.class,
  MetricsConfiguration.class
})
public final class HoldfastAutoConfiguration {
  private static final Duration MIN_TIMEOUT = Duration.ofMillis(100);

  @Bean
  @ConditionalOnMissingBean
  HoldfastClient holdfastClient(
      HoldfastProperties properties,
      ObjectProvider<SslBundles> sslBundles,
      ObjectProvider<ClientListener> listeners,
      ObjectProvider<HoldfastClientCustomizer> customizers) {
    if (properties.nodes().isEmpty() && properties.adminNodes().isEmpty()) {
      throw new InvalidConfigurationPropertyValueException(
          "holdfast.nodes",
          properties.nodes(),
          "List the URLs of the nodes, such as http://127.0.0.1:8080.");
    }
    HoldfastClient.Builder builder =
        HoldfastClient.builder()
            .nodes(properties.nodes())
            .adminNodes(properties.adminNodes())
            .apiKey(checkedKey("holdfast.api-key", properties.apiKey()))
            .adminApiKey(checkedKey("holdfast.admin-api-key", properties.adminApiKey()))
            .timeout(checkedTimeout("holdfast.timeout", properties.timeout()))
            .attemptTimeout(checkedTimeout("holdfast.attempt-timeout", properties.attemptTimeout()))
            .grouping(properties.grouping())
            .maxCalls(properties.maxCalls())
            .listener(allOf(listeners.orderedStream().toList()));
    if (hasText(properties.sslBundle())) {
      builder.sslContext(
          sslBundles.getObject().getBundle(properties.sslBundle()).createSslContext());
    }
    customizers.orderedStream().forEach(customizer -> customizer.customize(builder));
    return builder.build();
  }

  /** Spring binds a placeholder that it cannot resolve as text. */
  private static String checkedKey(String property, String key) {
    if (key != null && key.startsWith("${")) {
      throw new InvalidConfigurationPropertyValueException(
          property, key, "The placeholder has no value. Set its variable to the API key.");
    }
    return key;
  }

  /** With "timeout: 10", an idle shop would work, and a sale would have unknown outcomes. */
  private static Duration checkedTimeout(String property, Duration timeout) {
    if (timeout.compareTo(MIN_TIMEOUT) < 0) {
      throw new InvalidConfigurationPropertyValueException(
          property,
          timeout.toMillis() + "ms",
          "The minimum is %dms. A plain number means milliseconds, so add a unit, as in 10s."
              .formatted(MIN_TIMEOUT.toMillis()));
    }
    return timeout;
  }

  private static ClientListener allOf(List<ClientListener> listeners) {
    return (operation, outcome, code, attempts, duration) -> {
      for (ClientListener listener : listeners) {
        listener.onCall(operation, outcome, code, attempts, duration);
      }
    };
  }
}
