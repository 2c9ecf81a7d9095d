package holdfast;

import static java.lang.Long.rotateLeft;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Locale;
import java.util.regex.Pattern;

/**
 * Every SKU and its orders belong to one of 1,024 partitions, and a partition never leaves its
 * shard. So the client needs one small table of shards, however many SKUs there are.
 */
final class Partitions {
  static final int COUNT = 1024;
  static final int NONE = -1;

  private static final String ID_DIGITS = "0123456789abcdefghjkmnpqrstvwxyz";
  private static final Pattern ORDER_ID = Pattern.compile("[" + ID_DIGITS + "]{11,29}");

  private static final long P1 = 0x9e3779b185ebca87L;
  private static final long P2 = 0xc2b2ae3d27d4eb4fL;
  private static final long P3 = 0x165667b19e3779f9L;
  private static final long P4 = 0x85ebca77c2b2ae63L;
  private static final long P5 = 0x27d4eb2f165667c5L;

  private Partitions() {}

  static int ofOrder(String id) {
    String digits = id.toLowerCase(Locale.ROOT);
    if (!ORDER_ID.matcher(digits).matches()) {
      return NONE;
    }
    return ID_DIGITS.indexOf(digits.charAt(1)) * ID_DIGITS.length()
        + ID_DIGITS.indexOf(digits.charAt(2));
  }

  static int ofSku(String sku) {
    if (sku == null) {
      return NONE;
    }
    return Math.floorMod(
        xxhash64(ByteBuffer.wrap(sku.getBytes(UTF_8)).order(ByteOrder.LITTLE_ENDIAN)), COUNT);
  }

  /** XXH64 with the seed 0. */
  private static long xxhash64(ByteBuffer data) {
    long hash = P5;
    if (data.remaining() >= 32) {
      long[] sums = {P1 + P2, P2, 0, -P1};
      while (data.remaining() >= 32) {
        for (int i = 0; i < sums.length; i++) {
          sums[i] = round(sums[i], data.getLong());
        }
      }
      hash =
          rotateLeft(sums[0], 1)
              + rotateLeft(sums[1], 7)
              + rotateLeft(sums[2], 12)
              + rotateLeft(sums[3], 18);
      for (long sum : sums) {
        hash = (hash ^ round(0, sum)) * P1 + P4;
      }
    }
    hash += data.limit();
    while (data.remaining() >= 8) {
      hash = rotateLeft(hash ^ round(0, data.getLong()), 27) * P1 + P4;
    }
    if (data.remaining() >= 4) {
      hash = rotateLeft(hash ^ (Integer.toUnsignedLong(data.getInt()) * P1), 23) * P2 + P3;
    }
    while (data.hasRemaining()) {
      hash = rotateLeft(hash ^ (Byte.toUnsignedLong(data.get()) * P5), 11) * P1;
    }
    hash = (hash ^ (hash >>> 33)) * P2;
    hash = (hash ^ (hash >>> 29)) * P3;
    return hash ^ (hash >>> 32);
  }

  private static long round(long sum, long word) {
    return rotateLeft(sum + word * P2, 31) * P1;
  }
}
