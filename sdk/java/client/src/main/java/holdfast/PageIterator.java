package holdfast;

import java.util.Collections;
import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;
import java.util.function.Function;

/** Iterates over the items of all pages. A page may be empty although more follow. */
final class PageIterator<T> implements Iterator<T> {
  /** The last page has no cursor. */
  record Page<T>(List<T> items, String nextCursor) {}

  private final Function<String, Page<T>> load;
  private Iterator<T> items = Collections.emptyIterator();
  private String cursor;
  private boolean atLastPage;

  private PageIterator(String cursor, Function<String, Page<T>> load) {
    this.cursor = cursor;
    this.load = load;
  }

  static <T> PagedIterable<T> from(String cursor, Function<String, Page<T>> load) {
    return () -> new PageIterator<>(cursor, load);
  }

  @Override
  public boolean hasNext() {
    while (!items.hasNext() && !atLastPage) {
      Page<T> page = load.apply(cursor);
      items = page.items().iterator();
      cursor = page.nextCursor();
      atLastPage = cursor == null;
    }
    return items.hasNext();
  }

  @Override
  public T next() {
    if (!hasNext()) {
      throw new NoSuchElementException();
    }
    return items.next();
  }
}
