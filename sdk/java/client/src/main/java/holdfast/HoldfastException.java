package holdfast;

/**
 * The base class of this library's exceptions. An argument that cannot be sent causes an {@link
 * IllegalArgumentException} instead.
 */
public class HoldfastException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** Creates an exception. The cause may be null. */
  public HoldfastException(String message, Throwable cause) {
    super(message, cause);
  }
}
