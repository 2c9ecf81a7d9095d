package holdfast;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.time.Duration;
import java.util.Set;

/**
 * Checks and encodes arguments. The server validates all values, so this class rejects only what
 * would arrive changed, or could not be sent at all.
 */
final class Arguments {
  private static final Set<String> DOT_SEGMENTS = Set.of("", ".", "..");

  /** Keeps sums of times far from an overflow. */
  private static final Duration FOREVER = Duration.ofDays(36_500);

  private Arguments() {}

  static void require(boolean condition, String message) {
    if (!condition) {
      throw new IllegalArgumentException(message);
    }
  }

  static String key(String key) {
    require(
        isVisibleAscii(key) && key.length() <= 255 && !DOT_SEGMENTS.contains(key),
        "The idempotency key must have 1 to 255 visible ASCII characters, and not be . or ..");
    return key;
  }

  static boolean isVisibleAscii(String text) {
    return text != null && !text.isEmpty() && text.chars().allMatch(c -> c >= '!' && c <= '~');
  }

  /** Reports whether UTF-8 can represent a text. Java would encode a lone surrogate as "?". */
  static boolean isUnicode(String text) {
    if (text == null) {
      return false;
    }
    for (int i = 0; i < text.length(); i++) {
      if (Character.isSurrogate(text.charAt(i))) {
        return UTF_8.newEncoder().canEncode(text);
      }
    }
    return true;
  }

  /** Encodes a part of a path. A proxy would resolve a dot segment, and so call another route. */
  static String segment(String name, String value) {
    if (value == null || DOT_SEGMENTS.contains(value)) {
      throw new IllegalArgumentException("The " + name + " must not be null, empty, . or ..");
    }
    return escape(name, value);
  }

  static String escape(String name, String value) {
    if (!isUnicode(value)) {
      throw new IllegalArgumentException(
          "The " + name + " has a lone surrogate. Pass valid Unicode.");
    }
    return URLEncoder.encode(value, UTF_8).replace("+", "%20");
  }

  static String skuPath(String sku) {
    return "/v1/skus/" + segment("SKU", sku);
  }

  static long millis(Duration duration) {
    return (duration.compareTo(FOREVER) > 0 ? FOREVER : duration).toMillis();
  }
}
