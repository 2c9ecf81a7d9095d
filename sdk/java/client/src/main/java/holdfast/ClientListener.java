package holdfast;

import java.time.Duration;

/** Observes the calls of a client, for example to record metrics. */
@FunctionalInterface
public interface ClientListener {
  /** How a call has ended. */
  enum Outcome {
    /** The call was executed. A new order was accepted. */
    SUCCEEDED,
    /** A business rule has refused the call. */
    REFUSED,
    /** The call had no effect for another reason. */
    NOT_EXECUTED,
    /** The call may have been executed. */
    UNKNOWN
  }

  /**
   * Is called once per call, on the thread that delivers its result, and so concurrently. An
   * exception is logged and does not affect the call. A method with several steps, such as {@code
   * settle}, reports each step.
   *
   * @param operation the service and its method, such as {@code orders.place}
   * @param outcome how the call has ended
   * @param code the code of the refusal or of the last failure; null after a success
   * @param attempts the number of attempts; 0 if the client has rejected the call
   * @param duration the time for all attempts
   */
  void onCall(String operation, Outcome outcome, String code, int attempts, Duration duration);
}
