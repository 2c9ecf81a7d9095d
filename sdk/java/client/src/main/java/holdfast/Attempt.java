package holdfast;

import java.util.List;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;

/** One try to get the response to a request. It belongs to the event loop. */
final class Attempt {
  final Request request;
  final long deadline;

  /** An earlier attempt may have been executed. */
  final boolean inDoubt;

  /** The node of the previous attempt, or null. */
  Node avoid;

  /** The nodes that have failed since the call met an open circuit breaker. */
  List<Node> tried = List.of();

  /** Is null until the attempt has left its lane. */
  Node node;

  /** Is set by the stage that has the attempt. It reports whether a node may execute it. */
  BooleanSupplier onWithdraw = () -> false;

  /** Lets the attempt's lane continue. */
  Runnable afterEnd = () -> {};

  private final Consumer<Reply> receiver;
  private boolean ended;

  Attempt(Request request, long deadline, boolean inDoubt, Consumer<Reply> receiver) {
    this.request = request;
    this.deadline = deadline;
    this.inDoubt = inDoubt;
    this.receiver = receiver;
  }

  boolean hasEnded() {
    return ended;
  }

  void complete(Reply reply) {
    if (!ended) {
      ended = true;
      receiver.accept(reply);
      afterEnd.run();
    }
  }

  /** Stops waiting for the reply, and reports whether a node may execute the attempt. */
  boolean withdraw() {
    ended = true;
    afterEnd.run();
    return onWithdraw.getAsBoolean();
  }
}
