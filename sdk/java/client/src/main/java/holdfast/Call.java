package holdfast;

import holdfast.model.ProblemCode;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Stream;

/**
 * Repeats a request until its outcome is known, or until the caller's time has run out. Its methods
 * run on the event loop.
 *
 * <p>Once an attempt may have been executed, all later attempts are marked, and only a success or a
 * refusal ends the doubt. Any other response, such as a 503 or a 401, covers only its own attempt.
 */
final class Call {
  private static final long MIN_BACKOFF_MS = 20;
  private static final long MAX_BACKOFF_MS = 1000;

  /** A retry with less time would probably time out, and so turn "not executed" into "unknown". */
  private static final long MIN_ATTEMPT_MS = 100;

  /** The last reply of a call. If it is in doubt, the reply is a failure and decides nothing. */
  record Result(Reply reply, boolean inDoubt, int attempts) {}

  /** What the calls of a client share. */
  record Context(EventLoop loop, Grouper grouper, Transport transport, Set<Call> running) {}

  /** Is completed on the event loop, so the application must never get this future. */
  final CompletableFuture<Result> result = new CompletableFuture<>();

  final Request request;
  private final Context context;
  private final long deadline;
  private boolean inDoubt;
  private int attempts;
  private long backoffMs = MIN_BACKOFF_MS;
  private Attempt attempt;
  private Node avoid;

  /** Ends the current attempt or pause. */
  private Future<?> timer;

  /** The response of an open circuit breaker, while the call tries the other nodes. */
  private Failure outage;

  private List<Node> tried = List.of();

  Call(Context context, Operation<?> operation, long timeoutMs) {
    this.context = context;
    request = operation.request();
    inDoubt = operation.startsInDoubt();
    deadline = EventLoop.now() + timeoutMs + request.waitMs;
  }

  void start() {
    context.running().add(this);
    sendAttempt();
  }

  /** Ends the call, unless it has ended. Before {@link #start}, any thread may call it. */
  void stop(Failure reason) {
    if (attempt == null) {
      result.complete(new Result(reason, inDoubt, 0));
    } else if (!attempt.hasEnded()) {
      withdraw(reason);
    } else {
      timer.cancel(false);
      end(reason);
    }
  }

  private void sendAttempt() {
    long now = EventLoop.now();
    long attemptMs =
        Math.min(deadline - now, context.transport().attemptTimeoutMs + request.waitMs);
    if (attemptMs <= 0) {
      end(Failure.TIMEOUT);
      return;
    }
    attempts++;
    attempt =
        new Attempt(
            request, now + attemptMs, inDoubt, reply -> receive(request.reinterpret.apply(reply)));
    attempt.avoid = avoid;
    attempt.tried = tried;
    timer = context.loop().schedule(attemptMs, () -> withdraw(Failure.TIMEOUT));
    context.grouper().send(attempt);
  }

  private void withdraw(Failure reason) {
    receive(reason.withMaybeExecuted(attempt.withdraw()));
  }

  private void receive(Reply reply) {
    timer.cancel(false);
    if (reply instanceof Failure failure && !isDecision(failure)) {
      inDoubt |= failure.maybeExecuted() && !request.readOnly;
      retryAfter(failure);
    } else {
      inDoubt = false;
      end(reply);
    }
  }

  private boolean isDecision(Failure failure) {
    return failure.isRefusal() && request.coversEarlier.test(failure.problem());
  }

  private void retryAfter(Failure failure) {
    if (!failure.temporary() || !request.mayRetry.test(failure)) {
      end(failure);
      return;
    }
    Routes routes = context.transport().routes(request.admin);
    trackOutage(routes, failure);
    if (outage != null && routes.candidates(tried).isEmpty()) {
      end(outage);
      return;
    }
    long jitterMs = ThreadLocalRandom.current().nextLong(backoffMs / 2, backoffMs);
    long pauseMs = outage == null ? failure.retryAfterMs() + jitterMs : 0;
    if (EventLoop.now() + pauseMs + MIN_ATTEMPT_MS > deadline) {
      end(failure);
      return;
    }
    avoid = failure.code().equals(ProblemCode.OVERLOADED) ? null : attempt.node;
    backoffMs = Math.min(2 * backoffMs, MAX_BACKOFF_MS);
    timer = context.loop().schedule(pauseMs, this::sendAttempt);
  }

  /**
   * An open circuit breaker may only mean that its node is cut off, so the call tries each other
   * node once, without a pause. Any other problem comes from a node that may still serve the call.
   */
  private void trackOutage(Routes routes, Failure failure) {
    if (failure.hasBound("circuit_breaker")) {
      routes.noteOpenBreaker();
      outage = failure;
    } else if (failure.problem() != null) {
      outage = null;
    }
    tried =
        outage == null
            ? List.of()
            : Stream.concat(tried.stream(), Stream.ofNullable(attempt.node)).toList();
  }

  private void end(Reply reply) {
    context.running().remove(this);
    result.complete(new Result(reply, inDoubt, attempts));
  }
}
