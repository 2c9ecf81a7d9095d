package holdfast;

import holdfast.model.ProblemCode;
import java.net.URI;
import java.net.URISyntaxException;
import java.util.LinkedHashSet;
import java.util.Set;

/** One listener of one node, with its health. Its mutable state belongs to the event loop. */
final class Node {
  /**
   * During an outage, one call tries a silent node this often. The other calls skip it, because a
   * machine without power does not even refuse connections.
   */
  static final long PROBE_INTERVAL_MS = 10_000;

  private static final long MIN_COOLDOWN_MS = 1000;
  private static final long MAX_COOLDOWN_MS = 60_000;

  /** A timeout is a failure only after this time, so an impatient caller diverts no others. */
  private static final long SILENCE_MS = 1000;

  private static final long NEVER = -1;

  /** Has no final slash. */
  final String url;

  /** The address as in the header Holdfast-Leader. A node behind a path prefix matches no hint. */
  final String hint;

  /** The attempts that wait for a connection, oldest first. */
  final Set<Attempt> waiting = new LinkedHashSet<>();

  int inFlight;

  private long failedAt = NEVER;
  private long silentSince = NEVER;
  private long probeAt = NEVER;

  /** Hints for this node are ignored for so long after a failure. Each failure doubles it. */
  private long cooldownMs;

  Node(String address) {
    url = (address.contains("://") ? address : "http://" + address).replaceAll("/+$", "");
    URI uri = parse(url);
    int defaultPort = uri.getScheme().equals("https") ? 443 : 80;
    hint = uri.getHost() + ":" + (uri.getPort() < 0 ? defaultPort : uri.getPort()) + uri.getPath();
  }

  private static URI parse(String url) {
    // The message does not quote the address, because that may contain a password.
    String rule =
        "Each address must look like http://host:port, without a user or a query. Java accepts no"
            + " underscore in a host name.";
    Arguments.require(url.matches("https?://[^@?#]+"), rule);
    try {
      var uri = new URI(url);
      Arguments.require(uri.getHost() != null && uri.getPort() <= 0xffff, rule);
      Arguments.require(
          !uri.getPath().matches("/v1/.*|.*/v1"),
          url + " must end before /v1, which the client appends.");
      return uri;
    } catch (URISyntaxException e) {
      throw new IllegalArgumentException(rule);
    }
  }

  long failedAt() {
    return failedAt;
  }

  boolean isAvailable() {
    return EventLoop.now() >= failedAt + cooldownMs;
  }

  boolean isSilent() {
    return EventLoop.now() < probeAt;
  }

  void recordPick() {
    if (probeAt != NEVER) {
      probeAt = EventLoop.now() + PROBE_INTERVAL_MS;
    }
  }

  /** Records a withdrawn request, whose response was due from the given time on. */
  void recordTimeout(long due) {
    recordReply(Failure.TIMEOUT, due);
  }

  /** Counts a failure against the node if another node may do better. */
  void recordReply(Reply reply, long due) {
    probeAt = NEVER;
    if (!(reply instanceof Failure failure) || !failure.temporary()) {
      succeeded();
      return;
    }
    if (failure.problem() == null && EventLoop.now() - due >= SILENCE_MS) {
      probeAt = EventLoop.now() + PROBE_INTERVAL_MS;
    }
    switch (failure.code()) {
      case ProblemCode.OVERLOADED, ProblemCode.DEGRADED, ProblemCode.RATE_LIMITED -> succeeded();
      case ProblemCode.DEADLINE_EXCEEDED,
          ProblemCode.OUTCOME_UNKNOWN,
          NotExecutedException.TIMEOUT ->
          timedOut(due);
      default -> failed();
    }
  }

  private void succeeded() {
    cooldownMs = 0;
    silentSince = NEVER;
  }

  private void timedOut(long due) {
    if (silentSince == NEVER) {
      silentSince = due;
    }
    if (EventLoop.now() - silentSince >= SILENCE_MS) {
      failed();
    }
  }

  private void failed() {
    // Concurrent requests count as one failure.
    if (isAvailable()) {
      cooldownMs = Math.max(MIN_COOLDOWN_MS, Math.min(2 * cooldownMs, MAX_COOLDOWN_MS));
    }
    failedAt = EventLoop.now();
  }
}
