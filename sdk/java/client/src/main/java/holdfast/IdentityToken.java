package holdfast;

import com.auth0.jwt.JWT;
import com.auth0.jwt.JWTCreator;
import com.auth0.jwt.algorithms.Algorithm;
import java.time.Instant;

/**
 * Builds the token with which a browser joins the waiting room as a logged-in user.
 *
 * <pre>{@code
 * String token = IdentityToken.forUser("ada").sku("boots").sign(identityKey);
 * }</pre>
 */
public final class IdentityToken {
  /** HS256 allows no shorter key. */
  private static final int MIN_KEY_LENGTH = 32;

  private final JWTCreator.Builder claims;

  private IdentityToken(String user) {
    claims = JWT.create().withSubject(user);
  }

  /** Starts a token. Pass the same string as the order's user. */
  public static IdentityToken forUser(String user) {
    Arguments.require(
        Arguments.isUnicode(user) && !user.isEmpty(),
        "The user must be valid Unicode, and not empty.");
    return new IdentityToken(user);
  }

  /** Restricts the token to the queue of this SKU. */
  public IdentityToken sku(String sku) {
    Arguments.require(Arguments.isUnicode(sku), "The SKU must be valid Unicode.");
    claims.withAudience(sku);
    return this;
  }

  /** Ends the token's validity before the cluster's {@code identity_ttl_ms}. */
  public IdentityToken expiresAt(Instant time) {
    claims.withExpiresAt(time);
    return this;
  }

  /** Exempts the user from the picture challenge, for example because the user cannot see it. */
  public IdentityToken skipCaptcha() {
    claims.withClaim("skip_captcha", true);
    return this;
  }

  /** Returns the token. The key has the role {@code identity}, and may be a key file's content. */
  public String sign(String key) {
    Arguments.require(
        key != null && key.strip().length() >= MIN_KEY_LENGTH,
        "The identity key is too short. Pass the content of its file, not its path.");
    return claims.withIssuedAt(Instant.now()).sign(Algorithm.HMAC256(key.strip()));
  }
}
