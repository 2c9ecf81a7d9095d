package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import holdfast.HoldfastClient;
import holdfast.PaymentNotice;
import holdfast.PaymentProvider;
import java.security.MessageDigest;
import org.springframework.http.HttpStatus;
import org.springframework.util.Assert;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.ResponseStatus;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

/**
 * The payment provider's callback, which the provider repeats until it gets a 2xx. It ships
 * nothing, because {@link Shipping} gets an event if the payment has bought the order.
 */
@RestController
class PaymentController {
  record Charge(String id, String order, Long amount) {
    Charge {
      Assert.hasText(id, "id is missing");
      Assert.hasText(order, "order is missing");
      Assert.notNull(amount, "amount is missing"); // As 0, it would cause a refund.
    }
  }

  private final HoldfastClient holdfast;
  private final PaymentProvider provider;
  private final byte[] secret;

  PaymentController(HoldfastClient holdfast, PaymentProvider provider, ShopProperties shop) {
    this.holdfast = holdfast;
    this.provider = provider;
    this.secret = shop.paymentSecret().getBytes(UTF_8);
  }

  /** Confirms the order, or refunds a charge that is late, doubled or too small. */
  @PostMapping("/payments")
  @ResponseStatus(HttpStatus.NO_CONTENT)
  void charged(@RequestHeader("X-Payment-Secret") String given, @RequestBody Charge charge) {
    if (!MessageDigest.isEqual(given.getBytes(UTF_8), secret)) {
      throw new ResponseStatusException(HttpStatus.FORBIDDEN, "The payment secret is wrong.");
    }
    var notice = PaymentNotice.charge(charge.order(), charge.id(), charge.amount());
    holdfast.payments().settle(notice, provider);
  }
}
