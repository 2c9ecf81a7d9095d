package shop;

import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.util.Assert;

/**
 * The shop's settings.
 *
 * @param prices the catalogue: each SKU's price in cents
 * @param paymentSecret the secret with which the payment provider authenticates its callbacks
 */
@ConfigurationProperties("shop")
record ShopProperties(Map<String, Long> prices, String paymentSecret) {
  ShopProperties {
    Assert.hasText(
        paymentSecret, "Set shop.payment-secret; without it, anyone could report a payment");
  }
}
