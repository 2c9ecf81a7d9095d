package holdfast;

import holdfast.model.AcceptedOutcome;
import holdfast.model.CancelOrder;
import holdfast.model.ListOrdersParams;
import holdfast.model.Order;
import holdfast.model.OrderPage;
import holdfast.model.Outcome;
import holdfast.model.PlaceOrder;
import holdfast.model.ReturnOrder;
import holdfast.model.UpdateOrder;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;

/** Places, reads and changes orders. {@link HoldfastClient} describes the exceptions. */
public final class OrderService {
  private final Dispatcher dispatcher;

  OrderService(Dispatcher dispatcher) {
    this.dispatcher = dispatcher;
  }

  /**
   * Places a {@link holdfast.model.PlaceSingleOrder} or a {@link holdfast.model.PlaceCart}. With
   * unit prices, the server applies the promotions, and the order's total is what to charge.
   *
   * @return the live order, or a refusal such as {@code sold_out}
   * @throws OrderOutcomeUnknownException if the order may exist; resolve or abandon it
   * @throws NotExecutedException if this call has certainly placed no order
   */
  public PlaceResult place(PlaceOrder params) {
    return place(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #place(PlaceOrder)}, with options. */
  public PlaceResult place(PlaceOrder params, RequestOptions options) {
    return dispatcher.call(placeOperation(params, options));
  }

  /** Like {@link #place(PlaceOrder)}, without blocking. */
  public CompletableFuture<PlaceResult> placeAsync(PlaceOrder params) {
    return placeAsync(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #place(PlaceOrder)}, with options, without blocking. */
  public CompletableFuture<PlaceResult> placeAsync(PlaceOrder params, RequestOptions options) {
    return dispatcher.submit(placeOperation(params, options));
  }

  private Operation<PlaceResult> placeOperation(PlaceOrder params, RequestOptions options) {
    return Placement.place(dispatcher, params, options.keyOrNew(), options);
  }

  /**
   * Places independent orders together. Each is retried and can fail by itself.
   *
   * @param orders the orders by their idempotency keys
   * @return the result of each key, in the same order
   */
  public Map<String, CompletableFuture<PlaceResult>> placeBatchAsync(
      Map<String, ? extends PlaceOrder> orders) {
    return placeBatchAsync(orders, RequestOptions.DEFAULT);
  }

  /** Like {@link #placeBatchAsync(Map)}, with options. */
  public Map<String, CompletableFuture<PlaceResult>> placeBatchAsync(
      Map<String, ? extends PlaceOrder> orders, RequestOptions options) {
    var operations = new LinkedHashMap<String, Operation<PlaceResult>>();
    orders.forEach(
        (key, params) ->
            operations.put(key, Placement.place(dispatcher, params, Arguments.key(key), options)));
    return dispatcher.submitAll(operations);
  }

  /**
   * Gives up the order with a stored key, also after a restart. It fences the key, so that no
   * delayed attempt can place the order, and cancels an unpaid order that came first.
   *
   * @param params the order; only its SKUs matter
   * @param key the order's idempotency key
   * @return a refusal, or the order if it is already sold
   * @throws OrderOutcomeUnknownException if the order may still exist; abandon it again
   */
  public PlaceResult abandon(PlaceOrder params, String key) {
    return abandon(params, key, RequestOptions.DEFAULT);
  }

  /** Like {@link #abandon(PlaceOrder, String)}, with options. */
  public PlaceResult abandon(PlaceOrder params, String key, RequestOptions options) {
    return Placement.ofStoredKey(dispatcher, params, key).abandon(options);
  }

  /** Like {@link #abandon(PlaceOrder, String)}, without blocking. */
  public CompletableFuture<PlaceResult> abandonAsync(PlaceOrder params, String key) {
    return abandonAsync(params, key, RequestOptions.DEFAULT);
  }

  /** Like {@link #abandon(PlaceOrder, String)}, with options, without blocking. */
  public CompletableFuture<PlaceResult> abandonAsync(
      PlaceOrder params, String key, RequestOptions options) {
    return Placement.ofStoredKey(dispatcher, params, key).abandonAsync(options);
  }

  /** Returns the current state of an order. */
  public Order get(String id) {
    return get(id, RequestOptions.DEFAULT);
  }

  /** Like {@link #get(String)}, with options. */
  public Order get(String id, RequestOptions options) {
    return dispatcher.call(getOperation(id, options));
  }

  /** Like {@link #get(String)}, without blocking. */
  public CompletableFuture<Order> getAsync(String id) {
    return getAsync(id, RequestOptions.DEFAULT);
  }

  /** Like {@link #get(String)}, with options, without blocking. */
  public CompletableFuture<Order> getAsync(String id, RequestOptions options) {
    return dispatcher.submit(getOperation(id, options));
  }

  private Operation<Order> getOperation(String id, RequestOptions options) {
    return Request.forOrder("orders.get", "GET", id, "").returning(Order.class, "state", options);
  }

  /**
   * Iterates over the orders that match all filters. Orders in memory are current and come newest
   * first. The source {@code DATABASE} also has evicted orders, but may lag.
   */
  public PagedIterable<Order> list(ListOrdersParams params) {
    return list(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #list(ListOrdersParams)}, with options. */
  public PagedIterable<Order> list(ListOrdersParams params, RequestOptions options) {
    return PageIterator.from(
        params.cursor(),
        cursor -> {
          OrderPage page = listPage(params.toBuilder().cursor(cursor).build(), options);
          return new PageIterator.Page<>(page.orders(), page.nextCursor());
        });
  }

  /** Returns one page of orders. It may be short or empty, so continue until it has no cursor. */
  public OrderPage listPage(ListOrdersParams params) {
    return listPage(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #listPage(ListOrdersParams)}, with options. */
  public OrderPage listPage(ListOrdersParams params, RequestOptions options) {
    return dispatcher.call(listPageOperation(params, options));
  }

  /** Like {@link #listPage(ListOrdersParams)}, without blocking. */
  public CompletableFuture<OrderPage> listPageAsync(ListOrdersParams params) {
    return listPageAsync(params, RequestOptions.DEFAULT);
  }

  /** Like {@link #listPage(ListOrdersParams)}, with options, without blocking. */
  public CompletableFuture<OrderPage> listPageAsync(
      ListOrdersParams params, RequestOptions options) {
    return dispatcher.submit(listPageOperation(params, options));
  }

  private Operation<OrderPage> listPageOperation(ListOrdersParams params, RequestOptions options) {
    return new Request("orders.list", "GET", "/v1/orders")
        .query(params)
        .returning(OrderPage.class, "orders", options);
  }

  /**
   * Changes the lines or extends the deadline of an unpaid order. A refusal leaves it unchanged.
   *
   * <p>To change lines, pass the order's revision: the default is 1, not the current revision. No
   * price is inherited, so pass all prices and codes again.
   *
   * @throws PriceChangedException if the new total differs from the expected total
   */
  public Order update(String id, UpdateOrder params) {
    return update(id, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #update(String, UpdateOrder)}, with options. */
  public Order update(String id, UpdateOrder params, RequestOptions options) {
    return dispatcher.call(updateOperation(id, params, options));
  }

  /** Like {@link #update(String, UpdateOrder)}, without blocking. */
  public CompletableFuture<Order> updateAsync(String id, UpdateOrder params) {
    return updateAsync(id, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #update(String, UpdateOrder)}, with options, without blocking. */
  public CompletableFuture<Order> updateAsync(
      String id, UpdateOrder params, RequestOptions options) {
    return dispatcher.submit(updateOperation(id, params, options));
  }

  private Operation<Order> updateOperation(String id, UpdateOrder params, RequestOptions options) {
    var request = Request.forOrder("orders.update", "PATCH", id, "").body(params).groupAs("change");
    request.lines = params.lines();
    // If the order is two revisions ahead, an earlier attempt may have made the first of them.
    long next = Objects.requireNonNullElse(params.revision(), 1L) + 1;
    request.coversEarlier = refusal -> refusal.revision() == null || refusal.revision() <= next;
    request.nextStep = "Read the order, or repeat the call with the option retry(true).";
    return request.returning(Order.class, "state", options);
  }

  /** Cancels an entry, or an unpaid order, which frees its units. It is safe to repeat. */
  public Order cancel(String id) {
    return cancel(id, CancelOrder.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #cancel(String)}, with parameters. */
  public Order cancel(String id, CancelOrder params) {
    return cancel(id, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #cancel(String)}, with parameters and options. */
  public Order cancel(String id, CancelOrder params, RequestOptions options) {
    return dispatcher.call(cancelOperation(id, params, options));
  }

  /** Like {@link #cancel(String)}, without blocking. */
  public CompletableFuture<Order> cancelAsync(String id) {
    return cancelAsync(id, CancelOrder.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #cancel(String)}, with parameters and options, without blocking. */
  public CompletableFuture<Order> cancelAsync(
      String id, CancelOrder params, RequestOptions options) {
    return dispatcher.submit(cancelOperation(id, params, options));
  }

  Operation<Order> cancelOperation(String id, CancelOrder params, RequestOptions options) {
    return Request.forOrder("orders.cancel", "POST", id, "/cancel")
        .body(params)
        .groupAs("cancel")
        .returning(Order.class, "state", options);
  }

  /**
   * Takes back units of a confirmed order. Each return needs a separate idempotency key. If the
   * lines have amounts, the result's {@code refundAmount} is what to pay back.
   */
  public Order returnUnits(String id, ReturnOrder params) {
    return returnUnits(id, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #returnUnits(String, ReturnOrder)}, with options. */
  public Order returnUnits(String id, ReturnOrder params, RequestOptions options) {
    return dispatcher.call(returnUnitsOperation(id, params, options));
  }

  /** Like {@link #returnUnits(String, ReturnOrder)}, without blocking. */
  public CompletableFuture<Order> returnUnitsAsync(String id, ReturnOrder params) {
    return returnUnitsAsync(id, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #returnUnits(String, ReturnOrder)}, with options, without blocking. */
  public CompletableFuture<Order> returnUnitsAsync(
      String id, ReturnOrder params, RequestOptions options) {
    return dispatcher.submit(returnUnitsOperation(id, params, options));
  }

  private Operation<Order> returnUnitsOperation(
      String id, ReturnOrder params, RequestOptions options) {
    return Request.forOrder("orders.returnUnits", "POST", id, "/return")
        .body(params)
        .key(options.keyOrNew())
        .groupAs("return")
        .returning(Order.class, "state", options);
  }

  /**
   * Looks up a key without blocking it. For a cart, the SKU is its coordinator. After the refusal
   * {@code outcome_not_seen}, a delayed attempt can still place the order.
   */
  public Outcome outcome(String sku, String key) {
    return outcome(sku, key, RequestOptions.DEFAULT);
  }

  /** Like {@link #outcome(String, String)}, with options. */
  public Outcome outcome(String sku, String key, RequestOptions options) {
    return dispatcher.call(outcomeOperation(sku, key, options));
  }

  /** Like {@link #outcome(String, String)}, without blocking. */
  public CompletableFuture<Outcome> outcomeAsync(String sku, String key) {
    return outcomeAsync(sku, key, RequestOptions.DEFAULT);
  }

  /** Like {@link #outcome(String, String)}, with options, without blocking. */
  public CompletableFuture<Outcome> outcomeAsync(String sku, String key, RequestOptions options) {
    return dispatcher.submit(outcomeOperation(sku, key, options));
  }

  private Operation<Outcome> outcomeOperation(String sku, String key, RequestOptions options) {
    return Request.forKey("orders.outcome", "GET", sku, key, "")
        .returning(Outcome.class, "outcome", options)
        .map(OrderService::inCurrentState);
  }

  /** Returns the order with this key, or blocks the key if there is none. */
  public Outcome fence(String sku, String key) {
    return fence(sku, key, RequestOptions.DEFAULT);
  }

  /** Like {@link #fence(String, String)}, with options. */
  public Outcome fence(String sku, String key, RequestOptions options) {
    return dispatcher.call(fenceOperation(sku, key, options));
  }

  /** Like {@link #fence(String, String)}, without blocking. */
  public CompletableFuture<Outcome> fenceAsync(String sku, String key) {
    return fenceAsync(sku, key, RequestOptions.DEFAULT);
  }

  /** Like {@link #fence(String, String)}, with options, without blocking. */
  public CompletableFuture<Outcome> fenceAsync(String sku, String key, RequestOptions options) {
    return dispatcher.submit(fenceOperation(sku, key, options));
  }

  Operation<Outcome> fenceOperation(String sku, String key, RequestOptions options) {
    return Request.forKey("orders.fence", "POST", sku, key, "/fence")
        .body(Map.of())
        .returning(Outcome.class, "outcome", options)
        .map(OrderService::inCurrentState);
  }

  private static Outcome inCurrentState(Outcome outcome) {
    if (outcome instanceof AcceptedOutcome accepted) {
      Order order = accepted.order().toBuilder().state(accepted.currentState()).build();
      return accepted.toBuilder().order(order).build();
    }
    return outcome;
  }
}
