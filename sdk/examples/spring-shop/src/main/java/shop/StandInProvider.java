package shop;

import holdfast.PaymentProvider;
import holdfast.Settlement;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

/** Takes the place of your payment provider's SDK. It moves no money, and only logs. */
@Component
class StandInProvider implements PaymentProvider {
  private static final Logger log = LoggerFactory.getLogger(StandInProvider.class);

  /** A crash can repeat this call, so use the charge as the refund's idempotency key. */
  @Override
  public void refund(String charge) {
    log.info("Refunding {}", charge);
  }

  /** A real shop opens a support ticket here. */
  @Override
  public void review(Settlement.Review review) {
    log.warn("A payment needs a review: {}", review);
  }
}
