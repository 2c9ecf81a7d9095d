package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import holdfast.HoldfastClient;
import holdfast.PlaceResult;
import holdfast.RequestOptions;
import holdfast.model.Order;
import holdfast.model.PlaceSingleOrder;
import java.time.Instant;
import java.util.UUID;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;

/** The Buy button. It makes one call to Holdfast, so the crowd never reaches the database. */
@RestController
class OrderController {
  record Purchase(String order, String state, long total, Instant payBefore) {}

  private final HoldfastClient holdfast;
  private final ShopProperties shop;

  OrderController(HoldfastClient holdfast, ShopProperties shop) {
    this.holdfast = holdfast;
    this.shop = shop;
  }

  /**
   * Holds one unit.
   *
   * @param user set by the gateway that has authenticated the buyer
   * @param key chosen when the page is rendered, so that a double click repeats it
   * @param retry whether an earlier request with this key got a 5xx or no response
   */
  @PostMapping("/products/{sku}/orders")
  ResponseEntity<?> buy(
      @PathVariable String sku,
      @RequestHeader("X-User") String user,
      @RequestHeader("Idempotency-Key") String key,
      @RequestHeader(name = "Idempotency-Retry", defaultValue = "false") boolean retry) {
    Long price = shop.prices().get(sku);
    if (price == null) {
      throw new ResponseStatusException(HttpStatus.NOT_FOUND, "The shop has no such product.");
    }
    var request = PlaceSingleOrder.builder().sku(sku).user(user).amount(price).build();
    var options = RequestOptions.builder().idempotencyKey(keyOf(user, key)).retry(retry).build();

    PlaceResult result = holdfast.orders().place(request, options);

    if (result instanceof PlaceResult.Refused refused) {
      return ResponseEntity.of(Problems.refusal(refused.problem())).build();
    }
    Order order = ((PlaceResult.Accepted) result).order();
    var purchase =
        new Purchase(order.id(), order.state().value(), order.total(), order.expiresAt());
    return ResponseEntity.status(HttpStatus.CREATED).body(purchase);
  }

  /** Gives each user separate keys, so that one buyer cannot use up the key of another. */
  private static String keyOf(String user, String key) {
    return UUID.nameUUIDFromBytes((user + "\n" + key).getBytes(UTF_8)).toString();
  }
}
