package holdfast;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import holdfast.model.CountSku;
import holdfast.model.EvictedOrder;
import holdfast.model.FeedEvent;
import holdfast.model.Line;
import holdfast.model.LineKind;
import holdfast.model.ListOrdersParams;
import holdfast.model.Payment;
import holdfast.model.PlaceSingleOrder;
import holdfast.model.RefundDuePayment;
import java.net.ConnectException;
import java.net.http.HttpHeaders;
import java.nio.channels.UnresolvedAddressException;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class EncodingTest {
  private static <T> T read(String json, Class<T> type) {
    return HoldfastJson.read(json.replace('\'', '"'), type);
  }

  @Test
  void laterReleasesAreTolerated() {
    Line line = read("{'sku':'a','qty':1,'kind':'new','later':[{}]}", Line.class);
    assertEquals(LineKind.UNRECOGNIZED, line.kind());
    FeedEvent event =
        read("{'type':'new','version':9007199254740993,'data':{'a':1}}", FeedEvent.class);
    assertInstanceOf(FeedEvent.Unrecognized.class, event);
    assertEquals("new", event.type());
    assertEquals(9007199254740993L, event.version());
  }

  @Test
  void refundHasWholeOrEvictedOrder() {
    for (var order : List.of(FakeNode.HELD, new EvictedOrder("a"))) {
      Payment due = RefundDuePayment.builder().result("refund_due").order(order).build();
      assertEquals(due, HoldfastJson.read(HoldfastJson.write(due), Payment.class));
    }
  }

  @Test
  void missingValuesDoNotBecomeZero() {
    assertThrows(IllegalArgumentException.class, () -> read("{'sku':'a'}", Line.class));
    var count = CountSku.builder().soldSeen(0).countedAt(Instant.EPOCH);
    assertTrue(
        assertThrows(IllegalStateException.class, count::build).getMessage().contains("onHand"));
  }

  @Test
  void recordsPrintOnlyPresentFields() {
    assertEquals("Line[sku=a, qty=1]", read("{'sku':'a','qty':1}", Line.class).toString());
  }

  @Test
  void unknownHostIsNamedAsTheCause() {
    Throwable error = new ConnectException().initCause(new UnresolvedAddressException());
    assertTrue(Exchange.connectAdvice(error).contains("does not resolve"));
  }

  @Test
  void nullUserDoesNotListAllOrders() {
    assertThrows(NullPointerException.class, () -> ListOrdersParams.builder().user(null));
  }

  @Test
  void anyPromotionCodeCanBeSent() {
    var order = PlaceSingleOrder.builder().sku("a").user("b").codes("\ud83d\ude00\ud800").build();
    assertEquals(
        List.of("\ud83d\ude00\ufffd"),
        read(HoldfastJson.write(order), PlaceSingleOrder.class).codes());
  }

  @Test
  void malformedSignaturesAreVerificationFailures() {
    String now = Long.toString(Instant.now().getEpochSecond());
    for (String timestamp : List.of(now, "", "soon", "9".repeat(30))) {
      for (String signature : List.of("", ",", "v1", "v1,", "v1,%")) {
        var headers =
            Map.of(
                "webhook-id", "a", "webhook-timestamp", timestamp, "webhook-signature", signature);
        assertThrows(
            WebhookVerificationException.class,
            () -> Webhook.verify(new byte[0], headers::get, "whsec_" + "A".repeat(32)));
      }
    }
  }

  @Test
  void partitionsAreThoseOfTheServer() {
    String name = "ü" + "abcdefghijklmnopqrstuvwxyz".repeat(5);
    assertEquals(
        List.of(317, 879, 674, 1005, 632, 967, 315, 900),
        Stream.of(1, 3, 7, 14, 30, 31, 46, 127)
            .map(length -> Partitions.ofSku(name.substring(0, length)))
            .toList());
    assertEquals(Partitions.ofSku("sneaker"), Partitions.ofOrder(FakeNode.HELD.id()));
    assertEquals(Partitions.NONE, Partitions.ofOrder("o1"));
  }

  @Test
  void oneResponseRoutesAllPartitionsOfItsShard() {
    var routes = new Routes(List.of("a:1", "b:1"));
    var hints =
        Map.of(
            "Holdfast-Shard",
            List.of("3"),
            "Holdfast-Leader",
            List.of("b:1"),
            "Holdfast-Partitions",
            List.of("6" + "0".repeat(254) + "1"));
    routes.learn(1, HttpHeaders.of(hints, (name, value) -> true));
    assertEquals(
        List.of(0, 3, 3, 0, 0, 3), Stream.of(0, 1, 2, 3, 1022, 1023).map(routes::shardOf).toList());
    assertEquals("http://b:1", routes.pick(1023, null, List.of()).url);
  }
}
