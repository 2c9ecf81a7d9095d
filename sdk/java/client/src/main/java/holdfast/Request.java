package holdfast;

import com.fasterxml.jackson.databind.JsonNode;
import holdfast.model.NewLine;
import holdfast.model.Problem;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;

/** An encoded request, and the rules for its attempts. A service builds it with chained calls. */
final class Request {
  /** The operation for {@link ClientListener}. */
  final String name;

  final String method;
  String path;
  boolean admin;
  byte[] body;
  String key;
  String ticket;
  boolean priority;

  /** The request goes to this partition's leader. */
  int partition = Partitions.NONE;

  /** The request has no effect, so its outcome is never unknown. */
  boolean readOnly;

  /** The time for which the server may hold a long poll. No timeout counts it. */
  long waitMs;

  Class<?> responseType;

  /** A field of every successful response. Without it, the response is a proxy's. */
  String responseField;

  /** The request can be an item of a batch. */
  boolean groupable;

  /** The item's op, or null for a new order. */
  String command;

  String orderId;
  List<NewLine> lines;

  /** Reports whether a refusal also applies to the earlier attempts. */
  Predicate<Problem> coversEarlier = refusal -> true;

  Predicate<Failure> mayRetry = failure -> true;

  /** Replaces the reply of each attempt. It runs on the event loop. */
  UnaryOperator<Reply> reinterpret = UnaryOperator.identity();

  /** What the caller should do if the outcome is unknown. */
  String nextStep = "Repeat it with the option retry(true).";

  Request(String name, String method, String path) {
    this.name = name;
    this.method = method;
    this.path = path;
    this.readOnly = method.equals("GET");
  }

  static Request forOrder(String name, String method, String id, String suffix) {
    var request =
        new Request(name, method, "/v1/orders/" + Arguments.segment("order ID", id) + suffix);
    request.orderId = id;
    request.partition = Partitions.ofOrder(id);
    return request;
  }

  static Request forKey(String name, String method, String sku, String key, String suffix) {
    String path =
        Arguments.skuPath(sku) + "/outcomes/" + Arguments.segment("key", Arguments.key(key));
    var request = new Request(name, method, path + suffix);
    request.partition = Partitions.ofSku(sku);
    return request;
  }

  static Request forSku(String name, String method, String sku, String suffix) {
    return new Request(name, method, Arguments.skuPath(sku) + suffix).admin();
  }

  Request admin() {
    admin = true;
    return this;
  }

  Request readOnly() {
    readOnly = true;
    return this;
  }

  Request body(Object params) {
    body = HoldfastJson.bytes(Objects.requireNonNull(params, "params"));
    return this;
  }

  Request query(Object params) {
    JsonNode fields = HoldfastJson.MAPPER.valueToTree(Objects.requireNonNull(params, "params"));
    for (var field : fields.properties()) {
      String value = Arguments.escape(field.getKey(), field.getValue().asText());
      path += (path.contains("?") ? "&" : "?") + field.getKey() + "=" + value;
    }
    return this;
  }

  Request key(String key) {
    this.key = key;
    nextStep = "Repeat it with the option retry(true) and with this exception's key.";
    return this;
  }

  Request groupAs(String command) {
    this.command = command;
    groupable = true;
    return this;
  }

  /** Completes the request. The operation returns the body of the response, or throws. */
  <T> Operation<T> returning(Class<T> type, String field, RequestOptions options) {
    responseType = type;
    responseField = field;
    priority = options.priority;
    if (options.ifId != null) {
      query(Map.of("if_id", options.ifId));
      groupable = false;
    }
    return new Operation<>(this, options, result -> type.cast(bodyOf(result)));
  }

  private Object bodyOf(Call.Result result) {
    if (result.reply() instanceof Reply.Success success) {
      return success.body();
    }
    var failure = (Failure) result.reply();
    if (result.inDoubt()) {
      String message =
          "The call may have been executed. "
              + nextStep
              + " The last attempt: "
              + failure.describe();
      throw new OutcomeUnknownException(message, key, failure.cause());
    }
    throw failure.notExecuted(key);
  }
}
