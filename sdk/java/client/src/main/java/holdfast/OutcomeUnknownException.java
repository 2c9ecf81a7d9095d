package holdfast;

/**
 * The call may have taken effect, or may still do so. Repeat it with {@link
 * RequestOptions.Builder#retry}, and with {@link #getKey} if it has a key.
 *
 * <p>A new order throws the subclass {@link OrderOutcomeUnknownException}.
 */
public class OutcomeUnknownException extends HoldfastException {
  private static final long serialVersionUID = 1;

  private final String key;

  /** Creates an exception. The idempotency key and the cause may be null. */
  public OutcomeUnknownException(String message, String key, Throwable cause) {
    super(message, cause);
    this.key = key;
  }

  /** Returns the idempotency key, or null for a call that needs none, such as a payment. */
  public String getKey() {
    return key;
  }
}
