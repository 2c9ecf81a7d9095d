package holdfast.spring;

import holdfast.HoldfastClient;
import java.util.Map;
import org.springframework.boot.actuate.autoconfigure.health.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** The health indicator for Spring Boot 3. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(HealthIndicator.class)
class Boot3HealthConfiguration {
  @Bean
  @ConditionalOnEnabledHealthIndicator("holdfast")
  @ConditionalOnMissingBean(name = "holdfastHealthIndicator")
  HealthIndicator holdfastHealthIndicator(Map<String, HoldfastClient> clients) {
    return () -> {
      HealthReport report = HealthReport.check(clients);
      return Health.status(report.status()).withDetails(report.details()).build();
    };
  }
}
