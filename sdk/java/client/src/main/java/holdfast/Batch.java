package holdfast;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.core.io.JsonStringEncoder;
import holdfast.model.Order;
import holdfast.model.OrderState;
import holdfast.model.Payment;
import holdfast.model.Problem;
import java.util.List;

/** One request for several attempts. Each of them gets the reply that it would have got alone. */
final class Batch {
  /** The body of the response. */
  record Results(List<Item> results) {
    Results {
      results = List.copyOf(results);
    }
  }

  /** Has the fields of all kinds of results, because a union would be decoded twice. */
  record Item(
      Order order,
      Payment payment,
      Boolean replayed,
      @JsonProperty("current_state") OrderState currentState,
      Problem problem) {}

  final Attempt attempt;
  private final Transport transport;
  private final List<Attempt> members;
  private int withdrawn;

  /** The first member must have the earliest deadline. */
  Batch(Transport transport, List<Attempt> members) {
    this.transport = transport;
    this.members = members;
    var request = new Request("orders.batch", "POST", "/v1/orders:batch");
    request.body = encode(members);
    request.partition = members.get(0).request.partition;
    request.responseType = Results.class;
    attempt = new Attempt(request, members.get(0).deadline, false, this::distribute);
    members.forEach(member -> member.onWithdraw = this::withdrawMember);
  }

  /** The request is withdrawn when its last caller has left, and not earlier. */
  private boolean withdrawMember() {
    withdrawn++;
    return withdrawn < members.size() || attempt.withdraw();
  }

  private static byte[] encode(List<Attempt> members) {
    var json = new StringBuilder("{\"orders\":[");
    for (Attempt member : members) {
      Request request = member.request;
      json.append('{');
      appendField(json, "op", request.command);
      appendField(json, "id", request.orderId);
      appendField(json, "key", request.key);
      String fields = new String(request.body, 1, request.body.length - 2, UTF_8);
      if (fields.isEmpty()) {
        removeComma(json);
      }
      json.append(fields).append("},");
    }
    removeComma(json);
    return json.append("]}").toString().getBytes(UTF_8);
  }

  private static void appendField(StringBuilder json, String name, String value) {
    if (value != null) {
      json.append('"').append(name).append("\":\"");
      JsonStringEncoder.getInstance().quoteAsString(value, json);
      json.append("\",");
    }
  }

  private static void removeComma(StringBuilder json) {
    json.setLength(json.length() - 1);
  }

  private void distribute(Reply batch) {
    int status = batch instanceof Failure failure ? failure.status() : 0;
    // One bad call must not fail the others.
    boolean malformed = status == 400 || status == 413;
    for (int i = 0; i < members.size(); i++) {
      Attempt member = members.get(i);
      if (member.hasEnded()) {
        continue;
      }
      Reply reply =
          batch instanceof Reply.Success success ? replyOf((Results) success.body(), i) : batch;
      if (malformed || metBatchBound(member.request, reply)) {
        transport.send(member);
      } else {
        member.complete(reply);
      }
    }
  }

  private Reply replyOf(Results body, int index) {
    if (body.results().size() != members.size()) {
      return Failure.ofItem(null);
    }
    Item item = body.results().get(index);
    Object value =
        members.get(index).request.responseType == Payment.class ? item.payment() : item.order();
    if (value == null) {
      return Failure.ofItem(item.problem());
    }
    return Reply.Success.of(value, Boolean.TRUE.equals(item.replayed()), item.currentState());
  }

  /** Only batches reach these bounds. New orders accept them, because they limit a flood. */
  private static boolean metBatchBound(Request request, Reply reply) {
    return request.command != null
        && reply instanceof Failure failure
        && (failure.hasBound("max-batch-wait") || failure.hasBound("max-body-memory"));
  }
}
