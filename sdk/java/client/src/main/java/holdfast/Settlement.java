package holdfast;

import holdfast.model.ConfirmedPayment;
import holdfast.model.RefundReason;

/** How a payment provider's webhook has ended. Respond with 200 to all of them. */
public sealed interface Settlement {
  /** The payment has bought the order. A repeated webhook gets this again, so ship only once. */
  record Confirmed(ConfirmedPayment payment) implements Settlement {}

  /** The payment is paid back and marked so, by this call or an earlier one. */
  record Refunded(RefundReason reason) implements Settlement {}

  /**
   * A person must decide, for example about a payment for another cluster's order. The code is that
   * of the problem, or {@code same_charge} if the charge may have bought the order under another
   * ID.
   */
  record Review(String orderId, String paymentId, String code, String detail)
      implements Settlement {}

  /** The payment has no order ID, so it is for something else. */
  record Ignored() implements Settlement {}
}
