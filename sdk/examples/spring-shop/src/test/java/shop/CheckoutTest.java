package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.mockito.Mockito.never;
import static org.mockito.Mockito.verify;

import com.jayway.jsonpath.JsonPath;
import holdfast.PaymentProvider;
import holdfast.junit.HoldfastNode;
import holdfast.junit.WithHoldfast;
import holdfast.model.CreateSku;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.http.MediaType;
import org.springframework.test.context.bean.override.mockito.MockitoSpyBean;
import org.springframework.test.web.servlet.assertj.MockMvcTester;
import org.springframework.test.web.servlet.assertj.MvcTestResult;
import org.springframework.web.context.WebApplicationContext;

/** Orders and pays against a real node. Neither step needs MariaDB or Kafka. */
@WithHoldfast
@SpringBootTest({
  "shop.prices.lamp=2500",
  "shop.prices.vase=2500",
  "shop.payment-secret=secret",
  "spring.sql.init.mode=never",
  "spring.kafka.listener.auto-startup=false"
})
class CheckoutTest {
  private static final CreateSku ONE_UNIT = CreateSku.builder().stock(1).build();

  private final MockMvcTester mvc;
  @MockitoSpyBean PaymentProvider provider;

  CheckoutTest(@Autowired WebApplicationContext context) {
    mvc = MockMvcTester.from(context);
  }

  @Test
  void doubleClickTakesOneUnit(HoldfastNode node) throws Exception {
    node.client().skus().create("lamp", ONE_UNIT);

    assertThat(orderOf(buy("lamp", "ada"))).isEqualTo(orderOf(buy("lamp", "ada")));
    assertThat(buy("lamp", "bob")).hasStatus(409).bodyText().contains("sold_out_pending");
    assertThat(buy("lamp", "x".repeat(1000))).hasStatus(400);
  }

  @Test
  void onlyTheFirstFullPaymentBuys(HoldfastNode node) throws Exception {
    node.client().skus().create("vase", ONE_UNIT);
    String order = orderOf(buy("vase", "ada"));

    assertThat(pay(order, "forged", 2500, "guess")).hasStatus(403);
    assertThat(pay(order, "", 2500, "secret")).hasStatus(400);
    assertThat(pay(order, "full", null, "secret")).hasStatus(400);
    assertThat(pay(order, "short", 1, "secret")).hasStatus(204);
    assertThat(pay(order, "full", 2500, "secret")).hasStatus(204);
    assertThat(pay(order, "full", 2500, "secret")).hasStatus(204);
    assertThat(pay(order, "doubled", 2500, "secret")).hasStatus(204);

    assertThat(node.client().orders().get(order).paymentId()).isEqualTo("full");
    verify(provider).refund("short");
    verify(provider).refund("doubled");
    verify(provider, never()).refund("full");
  }

  @Test
  void outageIsNotARefusal(HoldfastNode node) {
    node.kill();

    assertThat(buy("sneaker", "ada").getResponse().getStatus()).isIn(503, 504);
  }

  private MvcTestResult buy(String sku, String user) {
    return mvc.post()
        .uri("/products/{sku}/orders", sku)
        .header("X-User", user)
        .header("Idempotency-Key", "click-1")
        .exchange();
  }

  private MvcTestResult pay(String order, String charge, Integer amount, String secret) {
    return mvc.post()
        .uri("/payments")
        .header("X-Payment-Secret", secret)
        .contentType(MediaType.APPLICATION_JSON)
        .content("{\"id\":\"%s\",\"order\":\"%s\",\"amount\":%d}".formatted(charge, order, amount))
        .exchange();
  }

  private static String orderOf(MvcTestResult result) throws Exception {
    assertThat(result).hasStatus(201);
    return JsonPath.read(result.getResponse().getContentAsString(), "$.order");
  }
}
