package holdfast;

import holdfast.model.ConfirmOrder;
import holdfast.model.ConfirmedPayment;
import holdfast.model.DueRefund;
import holdfast.model.ListRefundsParams;
import holdfast.model.MarkRefunded;
import holdfast.model.Order;
import holdfast.model.Payment;
import holdfast.model.ProblemCode;
import holdfast.model.Refund;
import holdfast.model.RefundDuePayment;
import holdfast.model.RefundPage;
import holdfast.model.RefundReason;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Records payments and refunds. All calls are safe to repeat. */
public final class PaymentService {
  /** A repeated webhook would get these codes again, so they go to a person. */
  private static final Set<String> FINAL_CODES =
      Set.of(
          ProblemCode.ORDER_NOT_FOUND,
          ProblemCode.PAYMENT_BOUGHT_ORDER,
          ProblemCode.TOO_MANY_REFUNDS,
          ProblemCode.INVALID_STATE,
          ProblemCode.INVALID_VALUE,
          ProblemCode.MISSING_FIELD,
          ProblemCode.BAD_PATH);

  private final Dispatcher dispatcher;

  PaymentService(Dispatcher dispatcher) {
    this.dispatcher = dispatcher;
  }

  /**
   * Reports a charge. It either buys the order or is due for a refund, and that decision is final.
   * Pass the amount, so that less than the order's total does not buy, and the revision.
   */
  public Payment report(String orderId, ConfirmOrder params) {
    return report(orderId, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #report(String, ConfirmOrder)}, with options. */
  public Payment report(String orderId, ConfirmOrder params, RequestOptions options) {
    return dispatcher.call(reportOperation(orderId, params, options));
  }

  /** Like {@link #report(String, ConfirmOrder)}, without blocking. */
  public CompletableFuture<Payment> reportAsync(String orderId, ConfirmOrder params) {
    return reportAsync(orderId, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #report(String, ConfirmOrder)}, with options, without blocking. */
  public CompletableFuture<Payment> reportAsync(
      String orderId, ConfirmOrder params, RequestOptions options) {
    return dispatcher.submit(reportOperation(orderId, params, options));
  }

  private Operation<Payment> reportOperation(
      String orderId, ConfirmOrder params, RequestOptions options) {
    return request("payments.report", orderId, "/payments", params)
        .groupAs("pay")
        .returning(Payment.class, "order", options);
  }

  /**
   * Records a payment that you can still void. If it cannot buy the order, it is refused for good.
   */
  public Order confirm(String orderId, ConfirmOrder params) {
    return confirm(orderId, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #confirm(String, ConfirmOrder)}, with options. */
  public Order confirm(String orderId, ConfirmOrder params, RequestOptions options) {
    return dispatcher.call(confirmOperation(orderId, params, options));
  }

  /** Like {@link #confirm(String, ConfirmOrder)}, without blocking. */
  public CompletableFuture<Order> confirmAsync(String orderId, ConfirmOrder params) {
    return confirmAsync(orderId, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #confirm(String, ConfirmOrder)}, with options, without blocking. */
  public CompletableFuture<Order> confirmAsync(
      String orderId, ConfirmOrder params, RequestOptions options) {
    return dispatcher.submit(confirmOperation(orderId, params, options));
  }

  private Operation<Order> confirmOperation(
      String orderId, ConfirmOrder params, RequestOptions options) {
    return request("payments.confirm", orderId, "/confirm", params)
        .groupAs("confirm")
        .returning(Order.class, "state", options);
  }

  /** Records that you have paid a payment back. */
  public Refund markRefunded(String orderId, MarkRefunded params) {
    return markRefunded(orderId, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #markRefunded(String, MarkRefunded)}, with options. */
  public Refund markRefunded(String orderId, MarkRefunded params, RequestOptions options) {
    return dispatcher.call(markRefundedOperation(orderId, params, options));
  }

  /** Like {@link #markRefunded(String, MarkRefunded)}, without blocking. */
  public CompletableFuture<Refund> markRefundedAsync(String orderId, MarkRefunded params) {
    return markRefundedAsync(orderId, params, RequestOptions.DEFAULT);
  }

  /** Like {@link #markRefunded(String, MarkRefunded)}, with options, without blocking. */
  public CompletableFuture<Refund> markRefundedAsync(
      String orderId, MarkRefunded params, RequestOptions options) {
    return dispatcher.submit(markRefundedOperation(orderId, params, options));
  }

  private Operation<Refund> markRefundedOperation(
      String orderId, MarkRefunded params, RequestOptions options) {
    return request("payments.markRefunded", orderId, "/refunds", params)
        .returning(Refund.class, "refunded_at", options);
  }

  /** Iterates over the refunds that you still owe. */
  public PagedIterable<DueRefund> listRefunds() {
    return listRefunds(ListRefundsParams.builder().build(), RequestOptions.DEFAULT);
  }

  /** Like {@link #listRefunds()}, with parameters and options. */
  public PagedIterable<DueRefund> listRefunds(ListRefundsParams params, RequestOptions options) {
    return PageIterator.from(
        params.cursor(),
        cursor -> {
          var request =
              new Request("payments.listRefunds", "GET", "/v1/refunds")
                  .query(params.toBuilder().cursor(cursor).build());
          RefundPage page =
              dispatcher.call(request.returning(RefundPage.class, "refunds", options));
          return new PageIterator.Page<>(page.refunds(), page.nextCursor());
        });
  }

  /**
   * Handles one webhook of a payment provider: it reports the payment, and pays and marks the
   * refund if one is due.
   *
   * <p>Respond with 200 if it returns. Respond with 503 if it throws, so that the provider calls
   * again.
   */
  public Settlement settle(PaymentNotice notice, PaymentProvider provider) {
    return settle(notice, provider, RequestOptions.DEFAULT);
  }

  /** Like {@link #settle(PaymentNotice, PaymentProvider)}. The options apply to each step. */
  public Settlement settle(PaymentNotice notice, PaymentProvider provider, RequestOptions options) {
    if (notice.orderId() == null || notice.orderId().isEmpty()) {
      return new Settlement.Ignored();
    }
    String charge =
        Objects.requireNonNull(provider.chargeOf(notice.paymentId()), "chargeOf returned null");
    Settlement settlement =
        notice.refunded()
            ? settleRefund(notice.orderId(), charge, options)
            : settleCharge(notice, charge, provider, options);
    if (settlement instanceof Settlement.Review review) {
      provider.review(review);
    }
    return settlement;
  }

  private Settlement settleCharge(
      PaymentNotice notice, String charge, PaymentProvider provider, RequestOptions options) {
    var params =
        ConfirmOrder.builder()
            .paymentId(charge)
            .amount(notice.amount())
            .revision(notice.revision())
            .build();
    Payment payment;
    try {
      payment = report(notice.orderId(), params, options);
    } catch (NotExecutedException | IllegalArgumentException e) {
      return reviewOrThrow(notice.orderId(), charge, e);
    }
    if (payment instanceof ConfirmedPayment confirmed) {
      return new Settlement.Confirmed(confirmed);
    }
    if (!(payment instanceof RefundDuePayment due)) {
      throw new HoldfastException(
          "The payment has the new result " + payment.result() + ". Upgrade this library.", null);
    }
    if (due.refundedAt() != null) {
      return new Settlement.Refunded(due.reason());
    }
    // The order has no payment ID if it is unpaid or has left memory.
    String first = due.order() instanceof Order order ? order.paymentId() : null;
    boolean sameCharge =
        first == null
            ? due.reason() == RefundReason.DUPLICATE
            : charge.equals(provider.chargeOf(first));
    if (sameCharge) {
      return new Settlement.Review(
          notice.orderId(),
          charge,
          "same_charge",
          "This charge may have bought the order under another ID.");
    }
    provider.refund(charge);
    return settleRefund(notice.orderId(), charge, options);
  }

  private Settlement settleRefund(String orderId, String charge, RequestOptions options) {
    try {
      return new Settlement.Refunded(
          markRefunded(orderId, MarkRefunded.builder().paymentId(charge).build(), options)
              .reason());
    } catch (NotExecutedException | IllegalArgumentException e) {
      return reviewOrThrow(orderId, charge, e);
    }
  }

  private static Settlement reviewOrThrow(String orderId, String charge, RuntimeException error) {
    String code =
        error instanceof NotExecutedException rejected
            ? rejected.getCode()
            : ProblemCode.INVALID_VALUE;
    if (!FINAL_CODES.contains(code)) {
      throw error;
    }
    return new Settlement.Review(orderId, charge, code, error.getMessage());
  }

  private static Request request(String name, String orderId, String suffix, Object params) {
    var request = Request.forOrder(name, "POST", orderId, suffix).body(params);
    // A freeze leaves a payment undecided, so an earlier attempt can still succeed after it.
    request.coversEarlier = refusal -> !refusal.code().equals(ProblemCode.FROZEN);
    return request;
  }
}
