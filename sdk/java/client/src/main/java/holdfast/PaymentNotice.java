package holdfast;

/**
 * The content of a payment provider's webhook, after you have verified its signature and currency.
 *
 * @param orderId the order ID that you gave the provider; a payment without it is ignored
 * @param paymentId the provider's ID of the payment
 * @param amount what the provider has collected, in minor units; only a refund needs none
 * @param revision the order's revision that you charged for, or null
 * @param refunded the provider reports that the whole charge was paid back
 */
public record PaymentNotice(
    String orderId, String paymentId, Long amount, Long revision, boolean refunded) {
  /** Rejects a charge without an amount, because any payment would then buy the order. */
  public PaymentNotice {
    Arguments.require(paymentId != null, "Pass the provider's ID of the payment.");
    Arguments.require(
        refunded || amount != null,
        "Pass the amount that was paid, in the currency's minor unit: 2500 for 25.00.");
  }

  /** Returns the notice of a charge. Take the amount from the provider, not from the order. */
  public static PaymentNotice charge(String orderId, String paymentId, long amount) {
    return new PaymentNotice(orderId, paymentId, amount, null, false);
  }

  /** Returns the notice of a full refund. Do not pass partial refunds. */
  public static PaymentNotice refund(String orderId, String paymentId) {
    return new PaymentNotice(orderId, paymentId, null, null, true);
  }

  /** Adds the revision. Without it, a payment for a changed order goes to review. */
  public PaymentNotice withRevision(Long revision) {
    return new PaymentNotice(orderId, paymentId, amount, revision, refunded);
  }
}
