package holdfast;

import holdfast.model.Order;
import holdfast.model.Problem;
import holdfast.model.Quote;

/** The decision about an order. A refusal such as {@code sold_out} is a normal result. */
public sealed interface PlaceResult {
  /** Returns the order's idempotency key. */
  String key();

  /**
   * The order is live: held, open, confirmed, or entered in a raffle or on a waitlist.
   *
   * @param key the idempotency key
   * @param order the order
   * @param replayed an earlier request has placed the order. Its state is current, and its other
   *     fields are those of the first response.
   */
  record Accepted(String key, Order order, boolean replayed) implements PlaceResult {}

  /**
   * The buyer got no units. Use a new key to order again.
   *
   * @param key the idempotency key
   * @param problem the reason, with its details
   * @param order the key's earlier order if that has ended, and otherwise null
   */
  record Refused(String key, Problem problem, Order order) implements PlaceResult {
    /** Returns a {@link holdfast.model.ProblemCode}, or a code of a later release. */
    public String code() {
      return problem.code();
    }

    /** Returns the new price if the code is {@code price_changed}, and otherwise null. */
    public Quote quote() {
      return problem.quote();
    }
  }
}
