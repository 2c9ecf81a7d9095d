package holdfast;

import java.net.http.HttpHeaders;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;

/**
 * Selects among the public or the admin listeners. Any node accepts any request, so a wrong choice
 * costs only a forwarding hop. It belongs to the event loop.
 *
 * <p>A leader hint selects among the configured nodes and never adds one. The API key therefore
 * goes only to addresses that the application has configured.
 */
final class Routes {
  private static final Pattern SHARD = Pattern.compile("[1-9]\\d{0,3}");
  private static final Pattern BITMAP =
      Pattern.compile("\\p{XDigit}{" + Partitions.COUNT / 4 + "}");

  private final List<Node> nodes;
  private final Map<String, Node> byHint = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
  private final int[] shardByPartition = new int[Partitions.COUNT];
  private final Map<Integer, Node> leaders = new HashMap<>();

  /** The latest Holdfast-Partitions of each shard. */
  private final Map<Integer, String> bitmaps = new HashMap<>();

  private long outageUntil;

  Routes(List<String> addresses) {
    nodes = addresses.stream().map(Node::new).toList();
    nodes.forEach(node -> byHint.put(node.hint, node));
  }

  /** Any thread may call it. */
  boolean isEmpty() {
    return nodes.isEmpty();
  }

  /** Returns 0 if the shard is unknown. */
  int shardOf(int partition) {
    return partition == Partitions.NONE ? 0 : shardByPartition[partition];
  }

  void noteOpenBreaker() {
    outageUntil = EventLoop.now() + Node.PROBE_INTERVAL_MS;
  }

  /** Returns the nodes that a call can still try. */
  List<Node> candidates(List<Node> tried) {
    if (tried.isEmpty() && EventLoop.now() >= outageUntil) {
      return nodes;
    }
    return nodes.stream().filter(node -> !node.isSilent() && !tried.contains(node)).toList();
  }

  /**
   * Prefers the shard's leader, and then the node whose last failure is oldest. It returns {@code
   * avoid} only if there is no other node.
   */
  Node pick(int partition, Node avoid, List<Node> tried) {
    List<Node> candidates = candidates(tried);
    if (candidates.isEmpty()) {
      candidates = nodes;
    }
    Node best = leaders.get(shardOf(partition));
    if (best == null || best == avoid || !best.isAvailable() || !candidates.contains(best)) {
      best =
          Collections.min(
              candidates,
              Comparator.comparingLong(node -> node == avoid ? Long.MAX_VALUE : node.failedAt()));
    }
    best.recordPick();
    return best;
  }

  /** Records the hints in the response to a request for the partition. */
  void learn(int partition, HttpHeaders headers) {
    String number = headers.firstValue("Holdfast-Shard").orElse("");
    if (!SHARD.matcher(number).matches()) {
      return;
    }
    int shard = Integer.parseInt(number);
    shardByPartition[partition] = shard;
    leaders.put(shard, byHint.get(headers.firstValue("Holdfast-Leader").orElse("")));

    String bitmap = headers.firstValue("Holdfast-Partitions").orElse("");
    if (bitmap.equals(bitmaps.get(shard)) || !BITMAP.matcher(bitmap).matches()) {
      return;
    }
    bitmaps.put(shard, bitmap);
    for (int p = 0; p < Partitions.COUNT; p++) {
      if ((HexFormat.fromHexDigit(bitmap.charAt(p / 4)) & (8 >> (p % 4))) != 0) {
        shardByPartition[p] = shard;
      }
    }
  }
}
