package holdfast;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.standardwebhooks.exceptions.EmptyWebhookSecretException;
import holdfast.model.FeedEvent;
import holdfast.model.FeedPage;
import java.net.http.HttpHeaders;
import java.util.HashMap;
import java.util.List;
import java.util.function.Function;
import java.util.stream.Stream;

/**
 * A verified request of {@code holdfast feed relay}. With the relay's {@code --single}, it has one
 * event, and its cursors are null.
 *
 * @param events the events, oldest first
 * @param cursor the position before the events
 * @param nextCursor the position after the events
 */
public record Webhook(List<FeedEvent> events, String cursor, String nextCursor) {
  private static final List<String> SIGNED_HEADERS =
      List.of("webhook-id", "webhook-timestamp", "webhook-signature");

  /**
   * Verifies the signature and the age of a request, and returns its events.
   *
   * @param body the raw body
   * @param header returns a header's value or null, such as {@code request::getHeader}
   * @param secret the content of the secret file, which has two lines during a rotation
   * @throws WebhookVerificationException if the request is not from the relay
   */
  public static Webhook verify(byte[] body, Function<String, String> header, String secret) {
    Arguments.require(
        secret != null && secret.matches("\\s*(whsec_[A-Za-z0-9+/]{16,}={0,2}(\\s+|$))+"),
        "The webhook secret must be whsec_ and base64. Pass the content of its file, not its"
            + " path.");
    var signed = new HashMap<String, List<String>>();
    SIGNED_HEADERS.forEach(
        name -> signed.put(name, Stream.ofNullable(header.apply(name)).toList()));
    HttpHeaders headers = HttpHeaders.of(signed, (name, value) -> true);
    String payload = new String(body, UTF_8);
    String reason = null;
    for (String line : secret.strip().split("\\s+")) {
      try {
        new com.standardwebhooks.Webhook(line).verify(payload, headers);
        return parse(payload);
      } catch (com.standardwebhooks.exceptions.WebhookVerificationException
          | EmptyWebhookSecretException e) {
        reason = e.getMessage();
      }
    }
    throw new WebhookVerificationException(reason);
  }

  private static Webhook parse(String payload) {
    JsonNode message = HoldfastJson.read(payload, JsonNode.class);
    if (!message.path("type").asText().equals("feed.page")) {
      return new Webhook(List.of(HoldfastJson.read(payload, FeedEvent.class)), null, null);
    }
    FeedPage page = HoldfastJson.MAPPER.convertValue(message.required("data"), FeedPage.class);
    return new Webhook(page.events(), page.cursor(), page.nextCursor());
  }
}
