package holdfast;

import holdfast.model.Problem;
import java.time.Duration;

/** The call had no effect, for example because it was invalid or no node was reachable. */
public class NotExecutedException extends HoldfastException {
  /** No connection could be made. */
  public static final String UNREACHABLE = "unreachable";

  /** The connection broke before the response was complete. */
  public static final String CONNECTION_LOST = "connection_lost";

  /** The response is not from Holdfast, but for example a proxy's error page. */
  public static final String BAD_RESPONSE = "bad_response";

  /** No node responded in time. */
  public static final String TIMEOUT = "timeout";

  /** The thread was interrupted, or the future was cancelled. */
  public static final String ABORTED = "aborted";

  /** The client is closed. */
  public static final String CLOSED = "closed";

  /** The client has reached {@link HoldfastClient#maxCalls}. */
  public static final String TOO_MANY_CALLS = "too_many_calls";

  /** The pages of an export belong to different draws. */
  public static final String DRAW_CHANGED = "draw_changed";

  private static final long serialVersionUID = 1;

  private final String code;
  private final transient Problem problem;
  private final String key;
  private final Duration retryAfter;
  private final boolean temporary;

  /** Creates an exception without a response, for example for a test. */
  public NotExecutedException(String code, String message) {
    this(message, Failure.permanent(code, message), null);
  }

  NotExecutedException(String message, Failure failure, String key) {
    super(message, failure.cause());
    this.code = failure.code();
    this.problem = failure.problem();
    this.key = key;
    this.retryAfter = Duration.ofMillis(failure.retryAfterMs());
    this.temporary = failure.temporary();
  }

  /** Returns a {@link holdfast.model.ProblemCode} or a constant of this class. */
  public String getCode() {
    return code;
  }

  /** Returns the server's response to the last attempt, or null if there was none. */
  public Problem getProblem() {
    return problem;
  }

  /** Returns the idempotency key, or null if the call needs none. */
  public String getKey() {
    return key;
  }

  /** Returns the pause that the server has requested before the next call, or zero. */
  public Duration getRetryAfter() {
    return retryAfter;
  }

  /** Reports whether the cause is an outage or overload, so that a later call may succeed. */
  public boolean isTemporary() {
    return temporary;
  }
}
