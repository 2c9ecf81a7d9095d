package holdfast;

/**
 * What {@link PaymentService#settle} needs from your shop. The methods run on the caller's thread,
 * and their exceptions reach the caller.
 */
public interface PaymentProvider {
  /** Pays a whole charge back. It must be idempotent, so use the charge as its idempotency key. */
  void refund(String charge);

  /** Stores a case durably, for a person. It can be called more than once for a payment. */
  void review(Settlement.Review review);

  /**
   * Maps any ID of a payment to that of its charge. Override it if one charge has several IDs,
   * because the second ID would look like a second payment and be refunded.
   */
  default String chargeOf(String paymentId) {
    return paymentId;
  }
}
