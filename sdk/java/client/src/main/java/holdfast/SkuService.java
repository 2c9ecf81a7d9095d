package holdfast;

import holdfast.model.AddVariants;
import holdfast.model.AdjustSku;
import holdfast.model.Availability;
import holdfast.model.AvailabilityResult;
import holdfast.model.AvailabilityResults;
import holdfast.model.CountSku;
import holdfast.model.CreateSku;
import holdfast.model.DeleteSkuParams;
import holdfast.model.DeletedSku;
import holdfast.model.EraseUser;
import holdfast.model.Erasure;
import holdfast.model.GetShortfallParams;
import holdfast.model.ListSkusParams;
import holdfast.model.ListVariantsParams;
import holdfast.model.ProblemCode;
import holdfast.model.Shortfall;
import holdfast.model.Sku;
import holdfast.model.SkuItem;
import holdfast.model.SkuNames;
import holdfast.model.SkuPage;
import holdfast.model.SkuResult;
import holdfast.model.SkuResults;
import holdfast.model.UpdateSku;
import holdfast.model.UpsertSkus;
import holdfast.model.UpsertSkusParams;
import holdfast.model.Variant;
import holdfast.model.VariantAvailability;
import holdfast.model.VariantPage;
import holdfast.model.WithReason;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/**
 * Manages SKUs and their stock. All calls except those for availability need {@code adminNodes}.
 */
public final class SkuService {
  private static final WithReason NO_REASON = WithReason.builder().build();

  private final Dispatcher dispatcher;

  SkuService(Dispatcher dispatcher) {
    this.dispatcher = dispatcher;
  }

  /** Returns the stock for a product page. It is cheap, and may lag slightly. */
  public Availability availability(String sku) {
    return availability(sku, RequestOptions.DEFAULT);
  }

  /** Like {@link #availability(String)}, with options. */
  public Availability availability(String sku, RequestOptions options) {
    return dispatcher.call(availabilityOperation(sku, options));
  }

  /** Like {@link #availability(String)}, without blocking. */
  public CompletableFuture<Availability> availabilityAsync(String sku) {
    return availabilityAsync(sku, RequestOptions.DEFAULT);
  }

  /** Like {@link #availability(String)}, with options, without blocking. */
  public CompletableFuture<Availability> availabilityAsync(String sku, RequestOptions options) {
    return dispatcher.submit(availabilityOperation(sku, options));
  }

  private Operation<Availability> availabilityOperation(String sku, RequestOptions options) {
    return new Request("skus.availability", "GET", Arguments.skuPath(sku) + "/availability")
        .returning(Availability.class, "available", options);
  }

  /** Returns the availability of 1 to 200 SKUs, in the same order. Each can fail by itself. */
  public List<AvailabilityResult> availabilities(List<String> skus) {
    return availabilities(skus, RequestOptions.DEFAULT);
  }

  /** Like {@link #availabilities(List)}, with options. */
  public List<AvailabilityResult> availabilities(List<String> skus, RequestOptions options) {
    return dispatcher.call(availabilitiesOperation(skus, options));
  }

  /** Like {@link #availabilities(List)}, without blocking. */
  public CompletableFuture<List<AvailabilityResult>> availabilitiesAsync(List<String> skus) {
    return availabilitiesAsync(skus, RequestOptions.DEFAULT);
  }

  /** Like {@link #availabilities(List)}, with options, without blocking. */
  public CompletableFuture<List<AvailabilityResult>> availabilitiesAsync(
      List<String> skus, RequestOptions options) {
    return dispatcher.submit(availabilitiesOperation(skus, options));
  }

  private Operation<List<AvailabilityResult>> availabilitiesOperation(
      List<String> skus, RequestOptions options) {
    return new Request("skus.availabilities", "POST", "/v1/availability:batch")
        .body(new SkuNames(skus))
        .readOnly()
        .returning(AvailabilityResults.class, "results", options)
        .map(AvailabilityResults::results);
  }

  /** Returns the available units of every variant, for a size picker or a seat map. It may lag. */
  public VariantAvailability variantAvailability(String sku) {
    return variantAvailability(sku, RequestOptions.DEFAULT);
  }

  /** Like {@link #variantAvailability(String)}, with options. */
  public VariantAvailability variantAvailability(String sku, RequestOptions options) {
    return dispatcher.call(variantAvailabilityOperation(sku, options));
  }

  /** Like {@link #variantAvailability(String)}, without blocking. */
  public CompletableFuture<VariantAvailability> variantAvailabilityAsync(String sku) {
    return variantAvailabilityAsync(sku, RequestOptions.DEFAULT);
  }

  /** Like {@link #variantAvailability(String)}, with options, without blocking. */
  public CompletableFuture<VariantAvailability> variantAvailabilityAsync(
      String sku, RequestOptions options) {
    return dispatcher.submit(variantAvailabilityOperation(sku, options));
  }

  private Operation<VariantAvailability> variantAvailabilityOperation(
      String sku, RequestOptions options) {
    String path = Arguments.skuPath(sku) + "/availability/variants";
    return new Request("skus.variantAvailability", "GET", path)
        .returning(VariantAvailability.class, "variants", options);
  }

  /** Creates a SKU, or returns it if it was created with the same values. */
  public Sku create(String sku, CreateSku params) {
    return create(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #create(String, CreateSku)}, with options. */
  public Sku create(String sku, CreateSku params, RequestOptions options) {
    return dispatcher.call(createOperation(sku, params, options));
  }

  /** Like {@link #create(String, CreateSku)}, without blocking. */
  public CompletableFuture<Sku> createAsync(String sku, CreateSku params) {
    return createAsync(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #create(String, CreateSku)}, with options, without blocking. */
  public CompletableFuture<Sku> createAsync(String sku, CreateSku params, RequestOptions options) {
    return dispatcher.submit(createOperation(sku, params, options));
  }

  private Operation<Sku> createOperation(String sku, CreateSku params, RequestOptions options) {
    return returningSku(Request.forSku("skus.create", "PUT", sku, "").body(params), options);
  }

  /** Returns a SKU with its settings and exact counters. */
  public Sku get(String sku) {
    return get(sku, RequestOptions.DEFAULT);
  }

  /** Like {@link #get(String)}, with options. */
  public Sku get(String sku, RequestOptions options) {
    return dispatcher.call(getOperation(sku, options));
  }

  /** Like {@link #get(String)}, without blocking. */
  public CompletableFuture<Sku> getAsync(String sku) {
    return getAsync(sku, RequestOptions.DEFAULT);
  }

  /** Like {@link #get(String)}, with options, without blocking. */
  public CompletableFuture<Sku> getAsync(String sku, RequestOptions options) {
    return dispatcher.submit(getOperation(sku, options));
  }

  private Operation<Sku> getOperation(String sku, RequestOptions options) {
    return returningSku(Request.forSku("skus.get", "GET", sku, ""), options);
  }

  /** Iterates over SKUs by name. */
  public PagedIterable<Sku> list(ListSkusParams params) {
    return list(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #list(ListSkusParams)}, with options. */
  public PagedIterable<Sku> list(ListSkusParams params, RequestOptions options) {
    return PageIterator.from(
        params.cursor(),
        cursor -> {
          var request =
              new Request("skus.list", "GET", "/v1/skus")
                  .admin()
                  .query(params.toBuilder().cursor(cursor).build());
          SkuPage page = dispatcher.call(request.returning(SkuPage.class, "skus", options));
          return new PageIterator.Page<>(page.skus(), page.nextCursor());
        });
  }

  /** Adds up to 1,000 variants. An existing variant keeps its stock, so it is safe to repeat. */
  public Sku addVariants(String sku, AddVariants params) {
    return addVariants(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #addVariants(String, AddVariants)}, with options. */
  public Sku addVariants(String sku, AddVariants params, RequestOptions options) {
    return dispatcher.call(addVariantsOperation(sku, params, options));
  }

  /** Like {@link #addVariants(String, AddVariants)}, without blocking. */
  public CompletableFuture<Sku> addVariantsAsync(String sku, AddVariants params) {
    return addVariantsAsync(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #addVariants(String, AddVariants)}, with options, without blocking. */
  public CompletableFuture<Sku> addVariantsAsync(
      String sku, AddVariants params, RequestOptions options) {
    return dispatcher.submit(addVariantsOperation(sku, params, options));
  }

  private Operation<Sku> addVariantsOperation(
      String sku, AddVariants params, RequestOptions options) {
    return returningSku(
        Request.forSku("skus.addVariants", "POST", sku, "/variants").body(params), options);
  }

  /** Iterates over variants in the order of their creation. */
  public PagedIterable<Variant> listVariants(String sku) {
    return listVariants(sku, ListVariantsParams.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #listVariants(String)}, with parameters and options. */
  public PagedIterable<Variant> listVariants(
      String sku, ListVariantsParams params, RequestOptions options) {
    return PageIterator.from(
        params.cursor(),
        cursor -> {
          var request =
              Request.forSku("skus.listVariants", "GET", sku, "/variants")
                  .query(params.toBuilder().cursor(cursor).build());
          VariantPage page =
              dispatcher.call(request.returning(VariantPage.class, "variants", options));
          return new PageIterator.Page<>(page.variants(), page.nextCursor());
        });
  }

  /** Changes the settings for future orders. To change the stock, adjust or count it. */
  public Sku update(String sku, UpdateSku params) {
    return update(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #update(String, UpdateSku)}, with options. */
  public Sku update(String sku, UpdateSku params, RequestOptions options) {
    return dispatcher.call(updateOperation(sku, params, options));
  }

  /** Like {@link #update(String, UpdateSku)}, without blocking. */
  public CompletableFuture<Sku> updateAsync(String sku, UpdateSku params) {
    return updateAsync(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #update(String, UpdateSku)}, with options, without blocking. */
  public CompletableFuture<Sku> updateAsync(String sku, UpdateSku params, RequestOptions options) {
    return dispatcher.submit(updateOperation(sku, params, options));
  }

  private Operation<Sku> updateOperation(String sku, UpdateSku params, RequestOptions options) {
    var request = Request.forSku("skus.update", "PATCH", sku, "").body(params);
    // An earlier attempt may have been applied before another update changed the settings again.
    request.coversEarlier = refusal -> !refusal.code().equals(ProblemCode.SETTINGS_CHANGED);
    request.nextStep = "Read the SKU, or repeat the call with the option retry(true).";
    return returningSku(request, options);
  }

  /** Adds units, or removes available units. Each adjustment needs a separate idempotency key. */
  public Sku adjust(String sku, AdjustSku params) {
    return adjust(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #adjust(String, AdjustSku)}, with options. */
  public Sku adjust(String sku, AdjustSku params, RequestOptions options) {
    return dispatcher.call(adjustOperation(sku, params, options));
  }

  /** Like {@link #adjust(String, AdjustSku)}, without blocking. */
  public CompletableFuture<Sku> adjustAsync(String sku, AdjustSku params) {
    return adjustAsync(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #adjust(String, AdjustSku)}, with options, without blocking. */
  public CompletableFuture<Sku> adjustAsync(String sku, AdjustSku params, RequestOptions options) {
    return dispatcher.submit(adjustOperation(sku, params, options));
  }

  private Operation<Sku> adjustOperation(String sku, AdjustSku params, RequestOptions options) {
    var request = Request.forSku("skus.adjust", "POST", sku, "/adjustments");
    return returningSku(request.body(params).key(options.keyOrNew()), options);
  }

  /** Sets the stock from an absolute count. Any but the latest count gets {@code stale_count}. */
  public Sku count(String sku, CountSku params) {
    return count(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #count(String, CountSku)}, with options. */
  public Sku count(String sku, CountSku params, RequestOptions options) {
    return dispatcher.call(countOperation(sku, params, options));
  }

  /** Like {@link #count(String, CountSku)}, without blocking. */
  public CompletableFuture<Sku> countAsync(String sku, CountSku params) {
    return countAsync(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #count(String, CountSku)}, with options, without blocking. */
  public CompletableFuture<Sku> countAsync(String sku, CountSku params, RequestOptions options) {
    return dispatcher.submit(countOperation(sku, params, options));
  }

  private Operation<Sku> countOperation(String sku, CountSku params, RequestOptions options) {
    var request = Request.forSku("skus.count", "POST", sku, "/counts").body(params);
    // An earlier attempt may have been applied before a later count made it stale.
    request.coversEarlier = refusal -> !refusal.code().equals(ProblemCode.STALE_COUNT);
    request.nextStep = "Repeat it with the option retry(true), or send a later count.";
    return returningSku(request, options);
  }

  /** Returns the units that the last count did not cover, and the held orders that cover them. */
  public Shortfall shortfall(String sku) {
    return shortfall(sku, GetShortfallParams.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #shortfall(String)}, with parameters. */
  public Shortfall shortfall(String sku, GetShortfallParams params) {
    return shortfall(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #shortfall(String)}, with parameters and options. */
  public Shortfall shortfall(String sku, GetShortfallParams params, RequestOptions options) {
    return dispatcher.call(shortfallOperation(sku, params, options));
  }

  /** Like {@link #shortfall(String)}, without blocking. */
  public CompletableFuture<Shortfall> shortfallAsync(String sku) {
    return shortfallAsync(sku, GetShortfallParams.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #shortfall(String)}, with parameters and options, without blocking. */
  public CompletableFuture<Shortfall> shortfallAsync(
      String sku, GetShortfallParams params, RequestOptions options) {
    return dispatcher.submit(shortfallOperation(sku, params, options));
  }

  private Operation<Shortfall> shortfallOperation(
      String sku, GetShortfallParams params, RequestOptions options) {
    return Request.forSku("skus.shortfall", "GET", sku, "/shortfall")
        .query(params)
        .returning(Shortfall.class, "shortfall", options);
  }

  /** Pauses the sale. */
  public Sku freeze(String sku) {
    return freeze(sku, NO_REASON, RequestOptions.DEFAULT);
  }

  /** Like {@link #freeze(String)}, with parameters. */
  public Sku freeze(String sku, WithReason params) {
    return freeze(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #freeze(String)}, with parameters and options. */
  public Sku freeze(String sku, WithReason params, RequestOptions options) {
    return dispatcher.call(freezeOperation(sku, params, options));
  }

  /** Like {@link #freeze(String)}, without blocking. */
  public CompletableFuture<Sku> freezeAsync(String sku) {
    return freezeAsync(sku, NO_REASON, RequestOptions.DEFAULT);
  }

  /** Like {@link #freeze(String)}, with parameters and options, without blocking. */
  public CompletableFuture<Sku> freezeAsync(String sku, WithReason params, RequestOptions options) {
    return dispatcher.submit(freezeOperation(sku, params, options));
  }

  private Operation<Sku> freezeOperation(String sku, WithReason params, RequestOptions options) {
    return returningSku(
        Request.forSku("skus.freeze", "POST", sku, "/freeze").body(params), options);
  }

  /** Resumes the sale. */
  public Sku unfreeze(String sku) {
    return unfreeze(sku, NO_REASON, RequestOptions.DEFAULT);
  }

  /** Like {@link #unfreeze(String)}, with parameters. */
  public Sku unfreeze(String sku, WithReason params) {
    return unfreeze(sku, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #unfreeze(String)}, with parameters and options. */
  public Sku unfreeze(String sku, WithReason params, RequestOptions options) {
    return dispatcher.call(unfreezeOperation(sku, params, options));
  }

  /** Like {@link #unfreeze(String)}, without blocking. */
  public CompletableFuture<Sku> unfreezeAsync(String sku) {
    return unfreezeAsync(sku, NO_REASON, RequestOptions.DEFAULT);
  }

  /** Like {@link #unfreeze(String)}, with parameters and options, without blocking. */
  public CompletableFuture<Sku> unfreezeAsync(
      String sku, WithReason params, RequestOptions options) {
    return dispatcher.submit(unfreezeOperation(sku, params, options));
  }

  private Operation<Sku> unfreezeOperation(String sku, WithReason params, RequestOptions options) {
    return returningSku(
        Request.forSku("skus.unfreeze", "POST", sku, "/unfreeze").body(params), options);
  }

  /**
   * Deletes a SKU that is not in use. It needs {@link RequestOptions.Builder#ifId(String)} if the
   * name may have belonged to an earlier SKU.
   */
  public DeletedSku delete(String sku) {
    return delete(sku, DeleteSkuParams.builder().build(), NO_REASON, RequestOptions.DEFAULT);
  }

  /** Like {@link #delete(String)}, with parameters. */
  public DeletedSku delete(String sku, DeleteSkuParams params, WithReason reason) {
    return delete(sku, params, reason, RequestOptions.DEFAULT);
  }

  /** Like {@link #delete(String)}, with parameters and options. */
  public DeletedSku delete(
      String sku, DeleteSkuParams params, WithReason reason, RequestOptions options) {
    return dispatcher.call(deleteOperation(sku, params, reason, options));
  }

  /** Like {@link #delete(String)}, without blocking. */
  public CompletableFuture<DeletedSku> deleteAsync(String sku) {
    return deleteAsync(sku, DeleteSkuParams.builder().build(), NO_REASON, RequestOptions.DEFAULT);
  }

  /** Like {@link #delete(String)}, with parameters and options, without blocking. */
  public CompletableFuture<DeletedSku> deleteAsync(
      String sku, DeleteSkuParams params, WithReason reason, RequestOptions options) {
    return dispatcher.submit(deleteOperation(sku, params, reason, options));
  }

  private Operation<DeletedSku> deleteOperation(
      String sku, DeleteSkuParams params, WithReason reason, RequestOptions options) {
    var request = Request.forSku("skus.delete", "DELETE", sku, "").query(params).body(reason);
    // The refusal of a repetition would not show whether the first attempt succeeded.
    request.mayRetry = failure -> !failure.maybeExecuted();
    request.nextStep = "Repeat it, or read the SKU.";
    return request.returning(DeletedSku.class, "deleted_at", options);
  }

  /**
   * Creates or updates 1 to 1,000 SKUs, and returns their results in the same order. Each can be
   * rejected by itself. Items with a temporary failure are sent again, which never adds stock.
   */
  public List<SkuResult> upsert(List<SkuItem> items) {
    return upsert(items, UpsertSkusParams.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #upsert(List)}, with parameters. */
  public List<SkuResult> upsert(List<SkuItem> items, UpsertSkusParams params) {
    return upsert(items, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #upsert(List)}, with parameters and options. */
  public List<SkuResult> upsert(
      List<SkuItem> items, UpsertSkusParams params, RequestOptions options) {
    return dispatcher.call(upsertOperation(items, params, options));
  }

  /** Like {@link #upsert(List)}, without blocking. */
  public CompletableFuture<List<SkuResult>> upsertAsync(List<SkuItem> items) {
    return upsertAsync(items, UpsertSkusParams.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #upsert(List)}, with parameters and options, without blocking. */
  public CompletableFuture<List<SkuResult>> upsertAsync(
      List<SkuItem> items, UpsertSkusParams params, RequestOptions options) {
    return dispatcher.submit(upsertOperation(items, params, options));
  }

  private Operation<List<SkuResult>> upsertOperation(
      List<SkuItem> items, UpsertSkusParams params, RequestOptions options) {
    var request =
        new Request("skus.upsert", "POST", "/v1/skus:batch")
            .admin()
            .query(params)
            .body(new UpsertSkus(items));
    request.readOnly = Boolean.TRUE.equals(params.dryRun());
    request.reinterpret = new SkuUpsert(request, items)::collect;
    return request.returning(SkuResults.class, "results", options).map(SkuResults::results);
  }

  /**
   * Erases a user's name from the orders of all SKUs, and cancels the user's entries. The name must
   * match exactly, so check the result. After any exception, repeat the call.
   */
  public Erasure eraseUser(String user) {
    return eraseUser(user, RequestOptions.DEFAULT);
  }

  /** Like {@link #eraseUser(String)}, with options. */
  public Erasure eraseUser(String user, RequestOptions options) {
    return dispatcher.call(eraseUserOperation(user, options));
  }

  /** Like {@link #eraseUser(String)}, without blocking. */
  public CompletableFuture<Erasure> eraseUserAsync(String user) {
    return eraseUserAsync(user, RequestOptions.DEFAULT);
  }

  /** Like {@link #eraseUser(String)}, with options, without blocking. */
  public CompletableFuture<Erasure> eraseUserAsync(String user, RequestOptions options) {
    return dispatcher.submit(eraseUserOperation(user, options));
  }

  private Operation<Erasure> eraseUserOperation(String user, RequestOptions options) {
    var request =
        new Request("skus.eraseUser", "POST", "/v1/users:erase").admin().body(new EraseUser(user));
    // Each shard erases separately, so a 503 does not mean that none has.
    request.reinterpret =
        reply ->
            reply instanceof Failure failure && failure.status() == 503
                ? failure.withMaybeExecuted(true)
                : reply;
    return request.returning(Erasure.class, "result", options);
  }

  private static Operation<Sku> returningSku(Request request, RequestOptions options) {
    return request.returning(Sku.class, "sku", options);
  }
}
