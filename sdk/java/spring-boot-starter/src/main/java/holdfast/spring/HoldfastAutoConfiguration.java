package holdfast.spring;

import static org.springframework.util.StringUtils.hasText;

import holdfast.ClientListener;
import holdfast.HoldfastClient;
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
            .apiKey(properties.apiKey())
            .adminApiKey(properties.adminApiKey())
            .timeout(properties.timeout())
            .attemptTimeout(properties.attemptTimeout())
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

  private static ClientListener allOf(List<ClientListener> listeners) {
    return (operation, outcome, code, attempts, duration) -> {
      for (ClientListener listener : listeners) {
        listener.onCall(operation, outcome, code, attempts, duration);
      }
    };
  }
}
