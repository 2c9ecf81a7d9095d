package holdfast;

import static java.nio.charset.StandardCharsets.UTF_8;

import holdfast.model.Draw;
import holdfast.model.DrawEntry;
import holdfast.model.DrawState;
import holdfast.model.EntryResult;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;

/** Checks the export of a draw without a server. docs/guides/allocation.md defines the ranking. */
public final class DrawVerifier {
  private static final HexFormat HEX = HexFormat.of();

  private record Lot(DrawEntry entry, long number) {}

  private DrawVerifier() {}

  /**
   * Returns the entries from the best rank to the worst. Compare the public value with its source
   * yourself.
   *
   * @param draw the export
   * @param commitment the value that the shop published before the entries. With null, the check
   *     shows only that the export agrees with itself.
   * @throws DrawVerificationException if the export is incomplete, if a hash differs, or if an
   *     entry was passed over
   */
  public static List<DrawEntry> verify(Draw draw, String commitment) {
    List<DrawEntry> ranking = rank(draw);
    check(
        commitment == null || commitment.equalsIgnoreCase(draw.commitment()),
        "The export has the commitment %s, not the published %s.",
        draw.commitment(),
        commitment);
    passedOver(ranking)
        .forEach(
            (entry, winner) -> {
              throw new DrawVerificationException(
                  "The entry %s was passed over: it is %s, but outranks the winner %s."
                      .formatted(entry.id(), entry.result().value(), winner.id()));
            });
    return ranking;
  }

  static List<DrawEntry> rank(Draw draw) {
    checkExport(draw);
    byte[] seed = HEX.parseHex(draw.seed());
    byte[] digest = sha256(seed);
    check(
        HEX.formatHex(digest).equals(draw.commitment()), "The seed does not match the commitment.");
    for (DrawEntry entry : draw.entries()) {
      String line =
          entry.id() + "," + entry.qty() + "," + entry.score() + "," + waveAndVariant(entry);
      digest = sha256(digest, line.getBytes(UTF_8));
    }
    check(
        HEX.formatHex(digest).equals(draw.digest()),
        "The entries do not match the digest, so some were added, removed, moved or changed.");
    byte[] key = sha256(seed, digest, draw.publicValue().getBytes(UTF_8));
    return draw.entries().stream()
        .map(
            entry ->
                new Lot(entry, ByteBuffer.wrap(sha256(key, entry.id().getBytes(UTF_8))).getLong()))
        .sorted(
            Comparator.comparingInt((Lot lot) -> lot.entry().score())
                .reversed()
                .thenComparing(Lot::number, Long::compareUnsigned))
        .map(Lot::entry)
        .toList();
  }

  /**
   * Returns each entry that should have won before a winner, with that winner. Whenever the winner
   * fitted into its variant's stock and into its wave's cap, the entry fitted too.
   */
  static Map<DrawEntry, DrawEntry> passedOver(List<DrawEntry> ranking) {
    var found = new LinkedHashMap<DrawEntry, DrawEntry>();
    var largestWorseWinner = new HashMap<String, DrawEntry>();
    for (int i = ranking.size() - 1; i >= 0; i--) {
      DrawEntry entry = ranking.get(i);
      DrawEntry winner = largestWorseWinner.get(waveAndVariant(entry));
      boolean fits = winner != null && entry.qty() <= winner.qty();
      if (!fits && entry.result() == EntryResult.WON) {
        largestWorseWinner.put(waveAndVariant(entry), entry);
      }
      if (fits && (entry.result() == EntryResult.ENTERED || entry.result() == EntryResult.LOST)) {
        found.put(entry, winner);
      }
    }
    return found;
  }

  /** Trusts no field, because the export may be a stranger's file. */
  private static void checkExport(Draw draw) {
    check(
        draw.state() == DrawState.DRAWN,
        "The draw is %s. Only the state DRAWN has a ranking.",
        draw.state());
    check(draw.nextCursor() == null, "This is only one page of the draw. Use draws().export.");
    check(
        draw.seed() != null && draw.seed().matches("\\p{XDigit}{64}"),
        "The seed must have 64 hex digits.");
    check(
        draw.entries() != null && Arguments.isUnicode(draw.publicValue()),
        "The export lacks entries or public_value.");
    // No hash covers the value, so a draw without a source could otherwise get any ranking.
    check(
        draw.publicSource() == null
            || draw.publicSource().isEmpty() == draw.publicValue().isEmpty(),
        "public_source and public_value must be both empty or both set.");
    var seen = new HashSet<String>();
    for (DrawEntry entry : draw.entries()) {
      int position = seen.size() + 1;
      check(isValid(entry), "Entry %s lacks a valid id, qty, wave, variant or result.", position);
      // The server ignores the case of an ID.
      boolean isNew = seen.add(entry.id().toLowerCase(Locale.ROOT));
      check(isNew, "Entry %s repeats the id %s.", position, entry.id());
    }
  }

  /** With a comma in the ID or the wave, different entries could have one digest. */
  private static boolean isValid(DrawEntry entry) {
    boolean hasId = Arguments.isVisibleAscii(entry.id()) && !entry.id().contains(",");
    boolean hasNames =
        entry.wave() != null
            && !entry.wave().contains(",")
            && Arguments.isUnicode(waveAndVariant(entry));
    boolean hasResult = entry.result() != null && entry.result() != EntryResult.UNRECOGNIZED;
    return hasId && hasNames && hasResult && entry.qty() >= 1;
  }

  private static String waveAndVariant(DrawEntry entry) {
    return entry.wave() + "," + Objects.requireNonNullElse(entry.variant(), "");
  }

  private static byte[] sha256(byte[]... parts) {
    try {
      MessageDigest hash = MessageDigest.getInstance("SHA-256");
      for (byte[] part : parts) {
        hash.update(part);
      }
      return hash.digest();
    } catch (NoSuchAlgorithmException e) {
      throw new AssertionError("Every JVM has SHA-256.", e);
    }
  }

  private static void check(boolean condition, String format, Object... values) {
    if (!condition) {
      throw new DrawVerificationException(format.formatted(values));
    }
  }
}
