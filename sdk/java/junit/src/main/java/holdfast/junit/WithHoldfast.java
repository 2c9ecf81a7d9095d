package holdfast.junit;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Runs a test class against a real node, which its methods and its constructor can take as a
 * parameter of type {@link HoldfastNode}. In a Spring test, the {@code holdfast.*} properties point
 * to that node.
 *
 * <p>Classes with the same flags share a node until the JVM exits, because Spring also shares their
 * application context. So give each test its own SKUs, or use {@link HoldfastNode#start} for an
 * empty node. A killed node is restarted before the next test.
 */
@Documented
@Inherited
@Target(ElementType.TYPE)
@Retention(RetentionPolicy.RUNTIME)
@ExtendWith(HoldfastExtension.class)
public @interface WithHoldfast {
  /** Further flags of {@code holdfast serve}, such as {@code --shards=4}. */
  String[] flags() default {};
}
