package holdfast;

import java.util.concurrent.CompletableFuture;

/**
 * The order may exist, or may still be placed. Call {@link #resolve()} or {@link #abandon()}. Do
 * not order again with another key, because the buyer could get two orders.
 *
 * <p>Both methods are safe to repeat. They throw another exception of this class if their timeout
 * ends first. Of their options, only the timeout applies.
 */
public final class OrderOutcomeUnknownException extends OutcomeUnknownException {
  private static final long serialVersionUID = 1;

  private final transient Placement placement;

  OrderOutcomeUnknownException(Placement placement, String reason, Throwable cause) {
    super(
        "The order with the key "
            + placement.key()
            + " may exist. Call resolve() or abandon() on this exception, and do not order again"
            + " with another key. The last attempt: "
            + reason,
        placement.key(),
        cause);
    this.placement = placement;
  }

  /**
   * Repeats the order until it is accepted or refused. If {@code OrderService.abandon} has thrown
   * this exception, it continues to abandon the order.
   */
  public PlaceResult resolve() {
    return resolve(RequestOptions.DEFAULT);
  }

  /** Like {@link #resolve()}, with options. */
  public PlaceResult resolve(RequestOptions options) {
    return placement.resolve(options);
  }

  /** Like {@link #resolve()}, without blocking. */
  public CompletableFuture<PlaceResult> resolveAsync() {
    return resolveAsync(RequestOptions.DEFAULT);
  }

  /** Like {@link #resolve()}, with options, without blocking. */
  public CompletableFuture<PlaceResult> resolveAsync(RequestOptions options) {
    return placement.resolveAsync(options);
  }

  /**
   * Blocks the key, and cancels the order if it exists and is unpaid. The result is refused, or
   * accepted if the order is already sold.
   */
  public PlaceResult abandon() {
    return abandon(RequestOptions.DEFAULT);
  }

  /** Like {@link #abandon()}, with options. */
  public PlaceResult abandon(RequestOptions options) {
    return placement.abandon(options);
  }

  /** Like {@link #abandon()}, without blocking. */
  public CompletableFuture<PlaceResult> abandonAsync() {
    return abandonAsync(RequestOptions.DEFAULT);
  }

  /** Like {@link #abandon()}, with options, without blocking. */
  public CompletableFuture<PlaceResult> abandonAsync(RequestOptions options) {
    return placement.abandonAsync(options);
  }
}
