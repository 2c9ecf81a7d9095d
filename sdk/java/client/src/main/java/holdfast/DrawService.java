package holdfast;

import holdfast.model.Draw;
import holdfast.model.DrawEntry;
import holdfast.model.DrawState;
import holdfast.model.EntryResult;
import holdfast.model.GetDrawParams;
import holdfast.model.SubmitDraw;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Reads the draws of ranked SKUs. All calls need {@code adminNodes}. */
public final class DrawService {
  private static final int MAX_PAGE = 10_000;

  private final Dispatcher dispatcher;

  DrawService(Dispatcher dispatcher) {
    this.dispatcher = dispatcher;
  }

  /** Returns a draw. Once it is sealed, it has one page of its entries. */
  public Draw get(String sku) {
    return get(sku, GetDrawParams.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #get(String)}, with parameters. */
  public Draw get(String sku, GetDrawParams params) {
    return get(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #get(String)}, with parameters and options. */
  public Draw get(String sku, GetDrawParams params, RequestOptions options) {
    return dispatcher.call(getOperation(sku, params, options));
  }

  /** Like {@link #get(String)}, without blocking. */
  public CompletableFuture<Draw> getAsync(String sku) {
    return getAsync(sku, GetDrawParams.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #get(String)}, with parameters and options, without blocking. */
  public CompletableFuture<Draw> getAsync(
      String sku, GetDrawParams params, RequestOptions options) {
    return dispatcher.submit(getOperation(sku, params, options));
  }

  private Operation<Draw> getOperation(String sku, GetDrawParams params, RequestOptions options) {
    return Request.forSku("draws.get", "GET", sku, "/draw")
        .query(params)
        .returning(Draw.class, "commitment", options);
  }

  /** Gives a draw the value of its public source. It is safe to repeat. */
  public Draw submit(String sku, SubmitDraw params) {
    return submit(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #submit(String, SubmitDraw)}, with options. */
  public Draw submit(String sku, SubmitDraw params, RequestOptions options) {
    return dispatcher.call(submitOperation(sku, params, options));
  }

  /** Like {@link #submit(String, SubmitDraw)}, without blocking. */
  public CompletableFuture<Draw> submitAsync(String sku, SubmitDraw params) {
    return submitAsync(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #submit(String, SubmitDraw)}, with options, without blocking. */
  public CompletableFuture<Draw> submitAsync(
      String sku, SubmitDraw params, RequestOptions options) {
    return dispatcher.submit(submitOperation(sku, params, options));
  }

  private Operation<Draw> submitOperation(String sku, SubmitDraw params, RequestOptions options) {
    return Request.forSku("draws.submit", "POST", sku, "/draw")
        .body(params)
        .returning(Draw.class, "commitment", options);
  }

  /**
   * Returns a draw with all its entries, for publication and for {@link DrawVerifier}. It works
   * while entries win.
   *
   * @throws NotExecutedException with {@code draw_changed} if the SKU was replaced meanwhile
   */
  public Draw export(String sku) {
    return export(sku, RequestOptions.DEFAULT);
  }

  /** Like {@link #export(String)}. The options apply to each page. */
  public Draw export(String sku, RequestOptions options) {
    Draw draw = readAll(sku, options);
    // An entry can win after its page was read, and a worse entry before its page is read. The
    // first then seems passed over, and a second reading shows its end. Only such entries take
    // their new result, because any other new winner could cause the same doubt again.
    Set<DrawEntry> stale;
    try {
      stale = DrawVerifier.passedOver(DrawVerifier.rank(draw)).keySet();
    } catch (DrawVerificationException noRanking) {
      return draw;
    }
    if (stale.isEmpty()) {
      return draw;
    }
    Draw later = readAll(sku, options);
    requireUnchanged(
        inputsOf(later).equals(inputsOf(draw)) && later.entries().size() == draw.entries().size());
    var entries = new ArrayList<>(draw.entries());
    for (int i = 0; i < entries.size(); i++) {
      if (entries.get(i).result() == EntryResult.ENTERED && stale.contains(entries.get(i))) {
        entries.set(i, later.entries().get(i));
      }
    }
    return draw.toBuilder().entries(entries).build();
  }

  /** Joins all pages. It starts again if a sealed draw is drawn or called off meanwhile. */
  private Draw readAll(String sku, RequestOptions options) {
    var params = GetDrawParams.builder().limit(MAX_PAGE);
    Draw draw = get(sku, params.build(), options);
    if (draw.nextCursor() == null) {
      return draw;
    }
    var entries = new ArrayList<>(entriesOf(draw));
    String cursor = draw.nextCursor();
    while (cursor != null) {
      Draw page = get(sku, params.cursor(cursor).build(), options);
      if (draw.state() == DrawState.SEALED && page.state() != DrawState.SEALED) {
        Draw again = readAll(sku, options);
        requireUnchanged(Objects.equals(again.digest(), draw.digest()));
        return again;
      }
      requireUnchanged(inputsOf(page).equals(inputsOf(draw)));
      if (cursor.equals(page.nextCursor())) {
        throw new NotExecutedException(
            NotExecutedException.BAD_RESPONSE,
            "A page of the draw repeats its cursor. Check your proxy.");
      }
      entries.addAll(entriesOf(page));
      cursor = page.nextCursor();
    }
    return draw.toBuilder().entries(entries).nextCursor(null).build();
  }

  private static List<DrawEntry> entriesOf(Draw page) {
    return Objects.requireNonNullElse(page.entries(), List.of());
  }

  /** The digest covers the commitment. */
  private static List<Object> inputsOf(Draw draw) {
    return Arrays.asList(draw.state(), draw.digest(), draw.seed(), draw.publicValue());
  }

  private static void requireUnchanged(boolean unchanged) {
    if (!unchanged) {
      throw new NotExecutedException(
          NotExecutedException.DRAW_CHANGED,
          "A new SKU with the same name, or a restore, has replaced the draw. Export it again.");
    }
  }
}
