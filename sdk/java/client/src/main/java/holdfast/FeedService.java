package holdfast;

import holdfast.model.FeedPage;
import holdfast.model.ReadFeedParams;
import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Reads the change feed. It needs {@code adminNodes}. */
public final class FeedService {
  /** Is below the idle timeout of common proxies. */
  private static final int FOLLOW_WAIT_MS = 20_000;

  private static final Set<String> END_CODES =
      Set.of(NotExecutedException.ABORTED, NotExecutedException.CLOSED);

  private final Dispatcher dispatcher;

  FeedService(Dispatcher dispatcher) {
    this.dispatcher = dispatcher;
  }

  /** Returns one page. The cursor is required, and no timeout counts {@code waitMs}. */
  public FeedPage read(ReadFeedParams params) {
    return read(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #read(ReadFeedParams)}, with options. */
  public FeedPage read(ReadFeedParams params, RequestOptions options) {
    return dispatcher.call(readOperation(params, options));
  }

  /** Like {@link #read(ReadFeedParams)}, without blocking. */
  public CompletableFuture<FeedPage> readAsync(ReadFeedParams params) {
    return readAsync(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #read(ReadFeedParams)}, with options, without blocking. */
  public CompletableFuture<FeedPage> readAsync(ReadFeedParams params, RequestOptions options) {
    return dispatcher.submit(readOperation(params, options));
  }

  private Operation<FeedPage> readOperation(ReadFeedParams params, RequestOptions options) {
    requireCursor(params);
    var request = new Request("feed.read", "GET", "/v1/feed").admin().query(params);
    request.waitMs = waitMs(params);
    return request.returning(FeedPage.class, "next_cursor", options);
  }

  /**
   * Iterates over each page that moves the cursor, and waits for new events. A page may have no
   * events. Store its {@code nextCursor} in the same transaction as its effect.
   *
   * <p>The iteration logs and retries temporary failures without a limit. It ends when the thread
   * is interrupted or the client is closed. It throws {@link NotExecutedException} if the server
   * rejects the request, for example with {@code cursor_expired}.
   */
  public PagedIterable<FeedPage> follow(ReadFeedParams params) {
    requireCursor(params);
    return PageIterator.from(params.cursor(), cursor -> poll(params, cursor));
  }

  private PageIterator.Page<FeedPage> poll(ReadFeedParams params, String cursor) {
    int waitMs = waitMs(params) > 0 ? waitMs(params) : FOLLOW_WAIT_MS;
    // A named position is resolved without waiting, because a retry would get a later position.
    boolean isNamed = Set.of("start", "now", "stored").contains(cursor);
    try {
      FeedPage page = read(params.toBuilder().cursor(cursor).waitMs(isNamed ? 0 : waitMs).build());
      return new PageIterator.Page<>(
          page.nextCursor().equals(cursor) ? List.of() : List.of(page), page.nextCursor());
    } catch (NotExecutedException e) {
      if (END_CODES.contains(e.getCode())) {
        return new PageIterator.Page<>(List.of(), null);
      }
      if (!e.isTemporary()) {
        throw e;
      }
      EventLoop.LOG.log(Level.WARNING, "Cannot read Holdfast's feed; retrying. " + e.getMessage());
      dispatcher.pause(e.getRetryAfter().plusSeconds(1));
      return new PageIterator.Page<>(List.of(), cursor);
    }
  }

  private static int waitMs(ReadFeedParams params) {
    return params.waitMs() == null ? 0 : Math.max(0, params.waitMs());
  }

  /** The server's default is "now", so a cursor that was lost by mistake would skip events. */
  private static void requireCursor(ReadFeedParams params) {
    Arguments.require(
        params.cursor() != null && !params.cursor().isEmpty(),
        "The cursor is missing. Pass the stored nextCursor, \"start\" or \"now\".");
  }
}
