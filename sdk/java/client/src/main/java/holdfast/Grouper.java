package holdfast;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;

/**
 * Sends concurrent orders, payments, cancellations, changes and returns as batches. It belongs to
 * the event loop.
 *
 * <p>An attempt that finds no request in flight for its lane leaves at once. Later attempts wait in
 * the lane, and leave together when that request ends. Groups therefore grow with the load.
 *
 * <ul>
 *   <li>The attempts of a lane name the same shards, so an election delays no call for other
 *       shards.
 *   <li>Payments have separate lanes, so they never wait for orders.
 *   <li>A group has no marked retries, because Idempotency-Retry applies to a whole request.
 *   <li>The server's timeout ends before the deadline of every attempt in the group.
 * </ul>
 */
final class Grouper {
  /**
   * A full lane leaves at once. A group is answered as a whole, so a larger one would be slower.
   */
  private static final int MAX_GROUP = 256;

  /** Attempts wait at most this long for the request in flight, which may be stalled. */
  private static final long MAX_WAIT_MS = 100;

  /** A longer body is sent alone, so a full group stays far below the size limit of a batch. */
  private static final int MAX_BODY_BYTES = 4096;

  private record LaneKey(int shard, boolean payments, Set<Integer> otherShards) {}

  private final EventLoop loop;
  private final Transport transport;
  private final boolean enabled;
  private final Map<LaneKey, Lane> lanes = new HashMap<>();

  Grouper(EventLoop loop, Transport transport, boolean enabled) {
    this.loop = loop;
    this.transport = transport;
    this.enabled = enabled;
  }

  void send(Attempt attempt) {
    Request request = attempt.request;
    boolean fits =
        request.groupable
            && !request.priority
            && request.partition != Partitions.NONE
            && request.body.length <= MAX_BODY_BYTES;
    if (enabled && fits && !attempt.inDoubt && attempt.avoid == null) {
      lanes.computeIfAbsent(keyOf(request), Lane::new).add(attempt);
    } else {
      transport.send(attempt);
    }
  }

  private LaneKey keyOf(Request request) {
    int shard = shardOf(request.partition);
    if (request.lines == null) {
      return new LaneKey(
          shard, "pay".equals(request.command) || "confirm".equals(request.command), Set.of());
    }
    var others = new HashSet<Integer>();
    request.lines.forEach(line -> others.add(shardOf(Partitions.ofSku(line.sku()))));
    others.remove(shard);
    return new LaneKey(shard, false, others);
  }

  /** A partition whose shard is unknown counts as a separate shard, with a negative number. */
  private int shardOf(int partition) {
    int shard = transport.routes(false).shardOf(partition);
    return shard == 0 ? -1 - partition : shard;
  }

  /**
   * A batch has one timeout, so only attempts with similar deadlines share a group: each keeps at
   * least three quarters of its time. Attempts whose deadline has passed are left to their timers.
   */
  private static List<List<Attempt>> splitByDeadline(List<Attempt> attempts) {
    long now = EventLoop.now();
    attempts.sort(Comparator.comparingLong(attempt -> attempt.deadline));
    var groups = new ArrayList<List<Attempt>>();
    long latest = now;
    for (Attempt attempt : attempts) {
      if (attempt.hasEnded() || attempt.deadline <= now) {
        continue;
      }
      if (attempt.deadline > latest) {
        groups.add(new ArrayList<>());
        latest = now + (attempt.deadline - now) * 4 / 3;
      }
      groups.get(groups.size() - 1).add(attempt);
    }
    return groups;
  }

  /** Exists while attempts wait, or while the attempts that left last are in flight. */
  private final class Lane {
    private final LaneKey key;
    private final List<Attempt> waiting = new ArrayList<>();
    private long departures;
    private Future<?> timer;

    Lane(LaneKey key) {
      this.key = key;
      loop.execute(() -> depart(0));
    }

    void add(Attempt attempt) {
      waiting.add(attempt);
      if (waiting.size() == MAX_GROUP) {
        depart(departures);
      }
    }

    /** Sends all waiting attempts, unless another departure has followed the given one. */
    private void depart(long after) {
      if (departures != after) {
        return;
      }
      departures++;
      if (timer != null) {
        timer.cancel(false);
      }
      List<List<Attempt>> groups = splitByDeadline(waiting);
      waiting.clear();
      if (groups.isEmpty()) {
        lanes.remove(key);
        return;
      }
      Runnable departNext = () -> depart(after + 1);
      timer = loop.schedule(MAX_WAIT_MS, departNext);
      for (List<Attempt> group : groups) {
        Attempt attempt = group.size() == 1 ? group.get(0) : new Batch(transport, group).attempt;
        attempt.afterEnd = () -> loop.execute(departNext);
        transport.send(attempt);
        group.forEach(member -> member.node = attempt.node);
      }
    }
  }
}
