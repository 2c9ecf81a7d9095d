package holdfast.spring;

import org.springframework.boot.context.properties.bind.UnboundConfigurationPropertiesException;
import org.springframework.boot.context.properties.source.ConfigurationProperty;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.diagnostics.AbstractFailureAnalyzer;
import org.springframework.boot.diagnostics.FailureAnalysis;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;

/**
 * Reports a misspelled property without its value. Spring's own report has the value, so a
 * misspelled {@code holdfast.api-key} would put the key into the log.
 */
@Order(Ordered.HIGHEST_PRECEDENCE)
final class UnknownPropertyAnalyzer
    extends AbstractFailureAnalyzer<UnboundConfigurationPropertiesException> {
  private static final ConfigurationPropertyName PREFIX = ConfigurationPropertyName.of("holdfast");

  @Override
  protected FailureAnalysis analyze(
      Throwable failure, UnboundConfigurationPropertiesException cause) {
    var description = new StringBuilder("The Holdfast starter has no such property:");
    for (ConfigurationProperty property : cause.getUnboundProperties()) {
      if (!PREFIX.isAncestorOf(property.getName())) {
        return null;
      }
      description.append("%n    %s, from %s".formatted(property.getName(), property.getOrigin()));
    }
    return new FailureAnalysis(description.toString(), "Correct or remove the property.", cause);
  }
}
