package holdfast;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import holdfast.model.AddVariants;
import holdfast.model.AdjustSku;
import holdfast.model.CancelOrder;
import holdfast.model.ConfirmOrder;
import holdfast.model.CountSku;
import holdfast.model.CreateSku;
import holdfast.model.DeleteSkuParams;
import holdfast.model.Draw;
import holdfast.model.FeedEvent;
import holdfast.model.FeedPage;
import holdfast.model.GetDrawParams;
import holdfast.model.GetShortfallParams;
import holdfast.model.ListOrdersParams;
import holdfast.model.ListRefundsParams;
import holdfast.model.ListSkusParams;
import holdfast.model.ListVariantsParams;
import holdfast.model.MarkRefunded;
import holdfast.model.PlaceCart;
import holdfast.model.PlaceOrder;
import holdfast.model.PlaceSingleOrder;
import holdfast.model.QuoteRequest;
import holdfast.model.ReadFeedParams;
import holdfast.model.ReturnOrder;
import holdfast.model.SkuNames;
import holdfast.model.SubmitDraw;
import holdfast.model.UpdateOrder;
import holdfast.model.UpdateSku;
import holdfast.model.UpsertSkus;
import holdfast.model.UpsertSkusParams;
import holdfast.model.WithReason;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;

/** Connects the client to the conformance suite. docs/design/conformance.md has the protocol. */
public final class ConformanceDriver {
  /** A body with an unknown field must fail, as it would at compile time. */
  private static final ObjectMapper STRICT =
      HoldfastJson.MAPPER.copy().enable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES);

  private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
  private static final Map<String, HoldfastClient> CLIENTS = new ConcurrentHashMap<>();
  private static final Map<String, Thread> THREADS = new ConcurrentHashMap<>();
  private static final Map<String, OrderOutcomeUnknownException> UNKNOWNS =
      new ConcurrentHashMap<>();

  private final ObjectNode call;
  private final HoldfastClient client;

  private ConformanceDriver(ObjectNode call) {
    this.call = call;
    client = CLIENTS.get(call.path("client").asText());
  }

  public static void main(String[] args) {
    new BufferedReader(new InputStreamReader(System.in, UTF_8))
        .lines()
        .forEach(
            line -> {
              var driver = new ConformanceDriver(HoldfastJson.read(line, ObjectNode.class));
              Thread thread = EventLoop.daemons("caller").newThread(driver::respond);
              THREADS.put(driver.text("id"), thread);
              thread.start();
            });
  }

  private void respond() {
    ObjectNode result;
    try {
      result = describe(execute(options()));
    } catch (RuntimeException e) {
      result = describeError(e);
    }
    THREADS.remove(text("id"));
    OUT.println(HoldfastJson.write(result.set("id", call.get("id"))));
  }

  private Object execute(RequestOptions options) {
    String sku = text("sku");
    String id = text("order_id");
    WithReason noReason = WithReason.builder().build();
    return switch (text("op")) {
      case "open" -> open();
      case "interrupt" -> interrupt();
      case "settle" -> settle(options);
      case "follow" -> follow();
      case "place_batch" -> placeBatch(options);
      case "place" -> client.orders().place(order(call.get("body")), options);
      case "resolve" -> UNKNOWNS.get(text("call")).resolve(options);
      case "abandon" -> UNKNOWNS.get(text("call")).abandon(options);
      case "abandon_key" ->
          client.orders().abandonAsync(order(call.get("body")), text("key"), options).join();
      case "verify_webhook" ->
          Webhook.verify(
                  text("payload").getBytes(UTF_8),
                  name -> call.get("headers").path(name).textValue(),
                  text("secret"))
              .events();
      case "verify_draw" ->
          DrawVerifier.verify(
              HoldfastJson.read(call.get("draw").toString(), Draw.class), text("commitment"));
      case "identity_token" -> IdentityToken.forUser(text("user")).sku(sku).sign(text("secret"));
      case "quote" -> client.quotes().create(body(QuoteRequest.class), options);
      case "get_order" -> client.orders().get(id, options);
      case "list_orders" ->
          client.orders().list(query(ListOrdersParams.class), options).stream().toList();
      case "change_order" -> client.orders().update(id, body(UpdateOrder.class), options);
      case "cancel_order" -> client.orders().cancel(id, CancelOrder.builder().build(), options);
      case "return_order" -> client.orders().returnUnits(id, body(ReturnOrder.class), options);
      case "get_outcome" -> client.orders().outcome(sku, text("key"), options);
      case "fence" -> client.orders().fence(sku, text("key"), options);
      case "confirm" -> client.payments().confirm(id, body(ConfirmOrder.class), options);
      case "report_payment" -> client.payments().report(id, body(ConfirmOrder.class), options);
      case "mark_refunded" -> client.payments().markRefunded(id, body(MarkRefunded.class), options);
      case "list_refunds" ->
          client.payments().listRefunds(query(ListRefundsParams.class), options).stream().toList();
      case "join_queue" -> client.queues().join(sku, text("user"), options);
      case "queue_position" -> client.queues().position(sku, text("ticket"), options);
      case "availability" -> client.skus().availability(sku, options);
      case "availabilities" -> client.skus().availabilities(body(SkuNames.class).skus(), options);
      case "variant_availability" -> client.skus().variantAvailability(sku, options);
      case "create_sku" -> client.skus().create(sku, body(CreateSku.class), options);
      case "update_sku" -> client.skus().update(sku, body(UpdateSku.class), options);
      case "get_sku" -> client.skus().get(sku, options);
      case "delete_sku" ->
          client.skus().delete(sku, query(DeleteSkuParams.class), noReason, options);
      case "list_skus" ->
          client.skus().list(query(ListSkusParams.class), options).stream().toList();
      case "upsert_skus" ->
          client
              .skus()
              .upsert(body(UpsertSkus.class).skus(), query(UpsertSkusParams.class), options);
      case "add_variants" -> client.skus().addVariants(sku, body(AddVariants.class), options);
      case "list_variants" ->
          client.skus().listVariants(sku, query(ListVariantsParams.class), options).stream()
              .toList();
      case "adjust" -> client.skus().adjust(sku, body(AdjustSku.class), options);
      case "count" -> client.skus().count(sku, body(CountSku.class), options);
      case "shortfall" -> client.skus().shortfall(sku, query(GetShortfallParams.class), options);
      case "freeze" -> client.skus().freeze(sku, noReason, options);
      case "unfreeze" -> client.skus().unfreeze(sku, noReason, options);
      case "get_draw" -> client.draws().get(sku, query(GetDrawParams.class), options);
      case "submit_draw" -> client.draws().submit(sku, body(SubmitDraw.class), options);
      case "export_draw" -> client.draws().export(sku, options);
      default -> throw new UnsupportedOperationException(text("op"));
    };
  }

  private String open() {
    HoldfastClient opened =
        HoldfastClient.builder()
            .nodes(field("nodes", String[].class))
            .adminNodes(field("admin_nodes", String[].class))
            .apiKey(text("api_key"))
            .attemptTimeout(Duration.ofMillis(call.get("attempt_timeout_ms").asLong()))
            .build();
    CLIENTS.put(text("client"), opened);
    return opened.toString();
  }

  private Object interrupt() {
    THREADS.get(text("call")).interrupt();
    return null;
  }

  private Object settle(RequestOptions options) {
    var refunds = new ArrayList<String>();
    var provider =
        new PaymentProvider() {
          @Override
          public void refund(String charge) {
            if (call.path("refund_fails").asBoolean()) {
              throw new IllegalStateException("the provider is down");
            }
            refunds.add(charge);
          }

          @Override
          public void review(Settlement.Review review) {}
        };
    var notice =
        new PaymentNotice(
            text("order_id"),
            text("payment_id"),
            field("amount", Long.class),
            field("revision", Long.class),
            call.path("refunded").asBoolean());
    Settlement settlement = client.payments().settle(notice, provider, options);
    return Map.of(
        "result",
        settlement.getClass().getSimpleName().toLowerCase(Locale.ROOT),
        "refunds",
        refunds);
  }

  private Object follow() {
    var events = new ArrayList<FeedEvent>();
    for (FeedPage page : client.feed().follow(query(ReadFeedParams.class))) {
      events.addAll(page.events());
      if (page.events().stream().anyMatch(event -> event.type().equals(text("until")))) {
        return Map.of("events", events, "cursor", page.nextCursor());
      }
    }
    throw new IllegalStateException("the feed ended");
  }

  private Object placeBatch(RequestOptions options) {
    var orders = new LinkedHashMap<String, PlaceOrder>();
    for (JsonNode item : call.at("/body/orders")) {
      String key = ((ObjectNode) item).remove("key").asText();
      orders.put(key, order(item));
    }
    return client.orders().placeBatchAsync(orders, options).values().stream()
        .map(
            result ->
                result
                    .thenApply(ConformanceDriver::describe)
                    .exceptionally(this::describeError)
                    .join())
        .toList();
  }

  private static ObjectNode describe(Object value) {
    if (!(value instanceof PlaceResult)) {
      return STRICT.createObjectNode().put("outcome", "ok").putPOJO("value", value);
    }
    ObjectNode result = STRICT.valueToTree(value);
    if (value instanceof PlaceResult.Refused refused) {
      return result
          .put("outcome", "refused")
          .put("code", refused.code())
          .putPOJO("quote", refused.quote());
    }
    return result.put("outcome", "accepted");
  }

  private ObjectNode describeError(Throwable error) {
    if (error instanceof CompletionException) {
      return describeError(error.getCause());
    }
    var trace = new StringWriter();
    error.printStackTrace(new PrintWriter(trace));
    ObjectNode result = STRICT.createObjectNode().put("message", trace.toString());
    if (error instanceof OrderOutcomeUnknownException unknown) {
      UNKNOWNS.put(text("id"), unknown);
    }
    if (error instanceof PriceChangedException changed) {
      result.putPOJO("quote", changed.getQuote());
    }
    if (error instanceof OutcomeUnknownException unknown) {
      return result.put("outcome", "unknown").put("key", unknown.getKey());
    }
    if (error instanceof NotExecutedException e) {
      return result
          .put("outcome", "not_executed")
          .put("key", e.getKey())
          .put("code", e.getCode())
          .putPOJO("problem", e.getProblem());
    }
    return result.put("outcome", "error");
  }

  private RequestOptions options() {
    var options =
        RequestOptions.builder()
            .timeout(Duration.ofMillis(call.path("timeout_ms").asLong()))
            .retry(call.path("retry").asBoolean())
            .ifId(text("if_id"));
    return (text("key") == null ? options : options.idempotencyKey(text("key"))).build();
  }

  private static PlaceOrder order(JsonNode body) {
    return body.has("lines")
        ? STRICT.convertValue(body, PlaceCart.class)
        : STRICT.convertValue(body, PlaceSingleOrder.class);
  }

  private String text(String name) {
    return call.hasNonNull(name) ? call.get(name).asText() : null;
  }

  private <T> T field(String name, Class<T> type) {
    return STRICT.convertValue(call.get(name), type);
  }

  private <T> T body(Class<T> type) {
    return field("body", type);
  }

  private <T> T query(Class<T> type) {
    return HoldfastJson.MAPPER.convertValue(call.deepCopy().without("id"), type);
  }
}
