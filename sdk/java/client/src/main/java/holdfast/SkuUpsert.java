package holdfast;

import holdfast.model.FailedItem;
import holdfast.model.SkuItem;
import holdfast.model.SkuResult;
import holdfast.model.SkuResults;
import holdfast.model.UpsertSkus;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.stream.IntStream;

/** Collects the results of an upsert over several attempts. */
final class SkuUpsert {
  private final Request request;
  private final List<SkuItem> items;

  /** Is null for each undecided item. */
  private final SkuResult[] results;

  SkuUpsert(Request request, List<SkuItem> items) {
    this.request = request;
    this.items = List.copyOf(items);
    results = new SkuResult[items.size()];
  }

  /**
   * Keeps the final results, and leaves only the other items in the request. While an item is
   * undecided, the whole attempt counts as failed.
   */
  Reply collect(Reply reply) {
    if (!(reply instanceof Reply.Success success)) {
      return reply;
    }
    int[] sent = undecided().toArray();
    List<SkuResult> received = ((SkuResults) success.body()).results();
    if (received.size() != sent.length) {
      return Failure.ofItem(null);
    }
    var failures = new ArrayList<Failure>();
    for (int i = 0; i < sent.length; i++) {
      Failure failure =
          received.get(i) instanceof FailedItem item ? Failure.ofItem(item.problem()) : null;
      if (failure != null && failure.temporary()) {
        failures.add(failure);
      } else {
        results[sent[i]] = received.get(i);
      }
    }
    if (failures.isEmpty()) {
      return new Reply.Success(new SkuResults(List.of(results)), false);
    }
    request.body(new UpsertSkus(undecided().mapToObj(items::get).toList()));
    boolean maybeExecuted =
        failures.size() < sent.length || failures.stream().anyMatch(Failure::maybeExecuted);
    return Collections.max(failures, Comparator.comparingLong(Failure::retryAfterMs))
        .withMaybeExecuted(maybeExecuted);
  }

  private IntStream undecided() {
    return IntStream.range(0, results.length).filter(i -> results[i] == null);
  }
}
