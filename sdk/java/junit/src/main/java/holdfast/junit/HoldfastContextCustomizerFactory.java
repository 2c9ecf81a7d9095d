package holdfast.junit;

import java.util.List;
import java.util.Map;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.TestContextAnnotationUtils;

/**
 * Implements {@link WithHoldfast} for Spring. Only Spring loads it, so that dependency is optional.
 */
final class HoldfastContextCustomizerFactory implements ContextCustomizerFactory {
  @Override
  public ContextCustomizer createContextCustomizer(
      Class<?> testClass, List<ContextConfigurationAttributes> attributes) {
    WithHoldfast annotation =
        TestContextAnnotationUtils.findMergedAnnotation(testClass, WithHoldfast.class);
    return annotation == null ? null : new NodeProperties(List.of(annotation.flags()));
  }

  /** A record, because a customizer is a part of the key under which Spring caches a context. */
  private record NodeProperties(List<String> flags) implements ContextCustomizer {
    @Override
    public void customizeContext(
        ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
      HoldfastNode node = HoldfastExtension.runningNode(flags);
      // The empty values hide the application's credentials, which a node without keys rejects.
      Map<String, Object> properties =
          Map.of(
              "holdfast.nodes", node.url(),
              "holdfast.admin-nodes", node.adminUrl(),
              "holdfast.api-key", "",
              "holdfast.admin-api-key", "",
              "holdfast.ssl-bundle", "");
      context
          .getEnvironment()
          .getPropertySources()
          .addFirst(new MapPropertySource("holdfastNode", properties));
    }
  }
}
