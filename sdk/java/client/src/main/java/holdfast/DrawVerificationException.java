package holdfast;

/** An export does not prove that its winners follow from the draw. The message has the reason. */
public final class DrawVerificationException extends HoldfastException {
  private static final long serialVersionUID = 1;

  DrawVerificationException(String message) {
    super(message, null);
  }
}
