package holdfast;

/** A webhook is forged, altered or too old. Respond with 400. */
public final class WebhookVerificationException extends HoldfastException {
  private static final long serialVersionUID = 1;

  WebhookVerificationException(String reason) {
    super(
        "Invalid webhook: "
            + reason
            + ". If it is from the relay, check the secret, both clocks, and that the body is"
            + " unchanged.",
        null);
  }
}
