package holdfast.spring;

import holdfast.HoldfastClient;
import java.util.Map;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** The health indicator for Spring Boot 4, which has moved these types to other packages. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass(HealthIndicator.class)
class Boot4HealthConfiguration {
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
