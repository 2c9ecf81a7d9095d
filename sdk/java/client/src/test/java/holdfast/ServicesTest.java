package holdfast;

import static holdfast.FakeNode.ADA;
import static holdfast.FakeNode.HELD;
import static holdfast.FakeNode.failureOf;
import static holdfast.FakeNode.inThread;
import static holdfast.FakeNode.problem;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import holdfast.model.AcceptedOutcome;
import holdfast.model.Check;
import holdfast.model.ConflictingState;
import holdfast.model.Draw;
import holdfast.model.DrawEntry;
import holdfast.model.DrawState;
import holdfast.model.ExpectedSettings;
import holdfast.model.FailedItem;
import holdfast.model.ListOrdersParams;
import holdfast.model.OrderPage;
import holdfast.model.OrderState;
import holdfast.model.ReadFeedParams;
import holdfast.model.SkuItem;
import holdfast.model.SkuResults;
import holdfast.model.UpdateSku;
import holdfast.model.UpsertResult;
import holdfast.model.UpsertedItem;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;

@Timeout(120)
class ServicesTest {
  @AutoClose private final FakeNode node = new FakeNode();

  ServicesTest() throws IOException {}

  @Test
  void badArgumentsAreRejectedWithoutQuotingSecrets() {
    HoldfastClient client = node.client();
    List<Executable> calls =
        List.of(
            () -> HoldfastClient.builder().build(),
            () -> HoldfastClient.builder().nodes("http://user:secret@host").build(),
            () -> HoldfastClient.builder().nodes("ftp://host").build(),
            () -> HoldfastClient.builder().nodes("http://host/v1/").build(),
            () -> HoldfastClient.builder().apiKey("Bearer secret"),
            () -> HoldfastClient.builder().attemptTimeout(Duration.ofMinutes(2)),
            () -> HoldfastClient.builder().caCertificate(Path.of("pom.xml")),
            () -> RequestOptions.withKey("two words"),
            () -> IdentityToken.forUser("ada").sign("secret"),
            () -> client.skus().get(".."),
            () -> client.skus().get("a\ud800"),
            () -> client.queues().join("lamp", "a\ud800"),
            () -> client.queues().position("lamp", "a\r\nb"),
            () -> client.orders().place(ADA, RequestOptions.builder().retry(true).build()),
            () -> client.feed().follow(ReadFeedParams.builder().build()));
    for (Executable call : calls) {
      assertFalse(
          assertThrows(IllegalArgumentException.class, call).getMessage().contains("secret"));
    }
  }

  @Test
  void conditionalUpdateExpectsNoTimeAndStaysInDoubt() throws Exception {
    var update = UpdateSku.builder().expected(ExpectedSettings.builder().opensAt(null).build());
    var updated = node.client().skus().updateAsync("lamp", update.build());
    FakeNode.Received first = node.next();
    first.respond(problem(504, "outcome_unknown"));
    node.next().respond(problem(409, "settings_changed"));
    assertEquals("{\"expected\":{\"opens_at\":null}}", first.body());
    failureOf(OutcomeUnknownException.class, updated);
  }

  @Test
  void eachListenerGetsItsKeyAndOptions() throws Exception {
    HoldfastClient client = node.client(b -> b.apiKey("shop\n").adminApiKey("ops").recovery(true));
    client.orders().placeAsync(ADA, RequestOptions.builder().priority(true).build());
    FakeNode.Received order = node.next();
    order.respond(HELD);
    assertEquals("Bearer shop", order.header("Authorization"));
    assertEquals("high", order.header("Order-Priority"));
    assertEquals("true", order.header("Holdfast-Recovery"));

    var settings =
        UpdateSku.builder().clearOpensAt().closesAt(Instant.EPOCH).isPublic(false).build();
    client.skus().updateAsync("a b", settings, RequestOptions.builder().ifId("s1").build());
    FakeNode.Received update = node.next();
    update.respond(problem(403, "forbidden"));
    assertEquals("PATCH /v1/skus/a%20b?if_id=s1", update.line());
    assertEquals(
        "{\"opens_at\":null,\"closes_at\":\"1970-01-01T00:00:00Z\",\"public\":false}",
        update.body());
    assertEquals("Bearer ops", update.header("Authorization"));
    assertNull(update.header("Holdfast-Recovery"));
  }

  @Test
  void listContinuesAfterEmptyPage() throws Exception {
    var orders = node.client().orders().list(ListOrdersParams.builder().sku("a").user("b").build());
    var all = inThread(() -> orders.stream().toList());
    node.next().respond(OrderPage.builder().orders().nextCursor("more").build());
    FakeNode.Received second = node.next();
    second.respond(OrderPage.builder().orders(HELD).build());
    assertTrue(second.line().contains("cursor=more"));
    assertEquals(List.of(HELD), all.get());
  }

  @Test
  void upsertRepeatsOnlyUndecidedItems() throws Exception {
    var results =
        node.client()
            .skus()
            .upsertAsync(
                List.of(SkuItem.builder().sku("a").build(), SkuItem.builder().sku("b").build()));
    var created = new UpsertedItem(201, UpsertResult.CREATED);
    var unchanged = new UpsertedItem(200, UpsertResult.UNCHANGED);
    node.next()
        .respond(
            new SkuResults(List.of(new FailedItem(504, problem(504, "outcome_unknown")), created)));
    FakeNode.Received retry = node.next();
    retry.respond(new SkuResults(List.of(unchanged)));
    assertEquals("{\"skus\":[{\"sku\":\"a\"}]}", retry.body());
    assertEquals(List.of(unchanged, created), results.get());
  }

  @Test
  void erasureIsUnknownAfter503() throws Exception {
    var erased = node.client().skus().eraseUserAsync("ada");
    node.next().respond(problem(503, "no_leader"));
    node.next().respond(problem(401, "unauthenticated"));
    failureOf(OutcomeUnknownException.class, erased);
  }

  @Test
  void abandonedOrderThatWasPaidMeanwhileIsAccepted() throws Exception {
    var result = node.client().orders().abandonAsync(ADA, "k");
    node.next().respond(new AcceptedOutcome("accepted", OrderState.HELD, HELD));
    node.next()
        .respond(
            problem(409, "invalid_state").toBuilder().state(ConflictingState.CONFIRMED).build());
    assertEquals(
        OrderState.CONFIRMED,
        assertInstanceOf(PlaceResult.Accepted.class, result.get()).order().state());
  }

  @Test
  void exportJoinsOnlyPagesOfOneDraw() throws Exception {
    DrawService draws = node.client().draws();
    var entry = DrawEntry.builder().id("a").build();
    Draw page =
        Draw.builder().state(DrawState.SEALED).commitment("c").digest("d").entries(entry).build();
    var joined = inThread(() -> draws.export("boots"));
    node.next().respond(page.toBuilder().nextCursor("more").build());
    node.next().respond(page);
    assertEquals(page.toBuilder().entries(entry, entry).build(), joined.get());

    var replaced = inThread(() -> draws.export("boots"));
    node.next().respond(page.toBuilder().nextCursor("more").build());
    node.next().respond(page.toBuilder().digest("other").build());
    assertEquals("draw_changed", failureOf(NotExecutedException.class, replaced).getCode());
  }

  @Test
  void nodeThatIsNotReadyIsAResult() throws Exception {
    var readiness = node.client().server().readyAsync();
    var check = Check.builder().name("disk").build();
    node.next().respond(problem(503, "no_leader").toBuilder().checks(check).build());
    assertEquals(new Readiness(false, List.of(check)), readiness.get());
  }
}
