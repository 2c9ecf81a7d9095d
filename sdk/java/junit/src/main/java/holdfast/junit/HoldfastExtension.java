package holdfast.junit;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/** Implements {@link WithHoldfast} for JUnit, and owns the shared nodes. */
final class HoldfastExtension implements BeforeEachCallback, ParameterResolver {
  private static final Map<List<String>, HoldfastNode> nodesByFlags = new HashMap<>();

  static synchronized HoldfastNode runningNode(List<String> flags) {
    HoldfastNode node =
        nodesByFlags.computeIfAbsent(flags, key -> HoldfastNode.start(key.toArray(String[]::new)));
    node.ensureRunning();
    return node;
  }

  @Override
  public void beforeEach(ExtensionContext context) {
    runningNode(flagsOf(context));
  }

  @Override
  public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
    return parameter.getParameter().getType() == HoldfastNode.class;
  }

  @Override
  public HoldfastNode resolveParameter(ParameterContext parameter, ExtensionContext context) {
    return runningNode(flagsOf(context));
  }

  /** The annotation of a nested test can be on an enclosing class. */
  private static List<String> flagsOf(ExtensionContext context) {
    return AnnotationSupport.findAnnotation(context.getTestClass(), WithHoldfast.class)
        .map(annotation -> List.of(annotation.flags()))
        .orElseGet(() -> flagsOf(context.getParent().orElseThrow()));
  }
}
