package holdfast.spring;

import holdfast.ClientListener;
import holdfast.HoldfastClient;
import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/**
 * Publishes the client's metrics. No tag has a SKU or a user, so the number of series is bounded.
 */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(MeterRegistry.class)
class MetricsConfiguration {
  @Bean
  CallMetrics holdfastCallMetrics() {
    return new CallMetrics();
  }

  @Bean
  MeterBinder holdfastGauges(Map<String, HoldfastClient> clients) {
    return registry -> clients.forEach((name, client) -> addGauges(registry, name, client));
  }

  private static void addGauges(MeterRegistry registry, String name, HoldfastClient client) {
    Gauge.builder("holdfast.client.running", client, HoldfastClient::runningCalls)
        .description("Calls that have not finished")
        .tag("name", name)
        .register(registry);
    Gauge.builder("holdfast.client.limit", client, HoldfastClient::maxCalls)
        .description("Maximum number of running calls")
        .tag("name", name)
        .register(registry);
  }

  /** Receives its registries later, so that the client does not depend on a registry's bean. */
  static final class CallMetrics implements ClientListener, MeterBinder {
    private final List<MeterRegistry> registries = new CopyOnWriteArrayList<>();

    @Override
    public void bindTo(MeterRegistry registry) {
      registries.add(registry);
    }

    @Override
    public void onCall(
        String operation, Outcome outcome, String code, int attempts, Duration duration) {
      for (MeterRegistry registry : registries) {
        Timer.builder("holdfast.client.calls")
            .description("Finished calls, including the time of their retries")
            .tag("operation", operation)
            .tag("outcome", outcome.name().toLowerCase(Locale.ROOT))
            .tag("code", code == null ? "none" : code)
            .register(registry)
            .record(duration);
        Counter.builder("holdfast.client.retries")
            .description("Attempts after the first of a call")
            .tag("operation", operation)
            .register(registry)
            .increment(Math.max(0, attempts - 1));
      }
    }
  }
}
