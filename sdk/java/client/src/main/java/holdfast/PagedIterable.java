package holdfast;

import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/**
 * A list that loads its pages while you iterate. Each iteration starts again at the first page, and
 * can throw {@link NotExecutedException}. A timeout applies to each page.
 *
 * @param <T> the type of the items
 */
@FunctionalInterface
public interface PagedIterable<T> extends Iterable<T> {
  /** Returns the items as a lazy stream. */
  default Stream<T> stream() {
    return StreamSupport.stream(spliterator(), false);
  }
}
