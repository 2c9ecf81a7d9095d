// Every SKU and its orders belong to one of 1,024 partitions, and a partition never leaves its
// shard. So the client needs one small table of shards, however many SKUs there are.

export const PARTITIONS = 1024;

const ID_DIGITS = '0123456789abcdefghjkmnpqrstvwxyz';
const ORDER_ID = new RegExp(`^[${ID_DIGITS}]{11,29}$`, 'i');

/** Returns the partition in an order's ID, or undefined for a text that cannot be an ID. */
export function partitionOfOrder(id: string): number | undefined {
  if (!ORDER_ID.test(id)) return undefined;
  const digit = (at: number) => ID_DIGITS.indexOf(id.charAt(at).toLowerCase());
  return digit(1) * ID_DIGITS.length + digit(2);
}

/** Arithmetic on bigints is slow, and a sale repeats a few names. */
const recent = new Map<string, number>();
const MAX_RECENT = 4096;
const MAX_SKU_LENGTH = 128;

/** Returns undefined for a value that cannot be a SKU. */
export function partitionOfSku(sku: unknown): number | undefined {
  if (typeof sku !== 'string' || sku === '' || sku.length > MAX_SKU_LENGTH) return undefined;
  const known = recent.get(sku);
  if (known !== undefined) return known;
  if (recent.size >= MAX_RECENT) recent.clear();
  const partition = Number(xxhash64(Buffer.from(sku)) % BigInt(PARTITIONS));
  recent.set(sku, partition);
  return partition;
}

const P1 = 0x9e3779b185ebca87n;
const P2 = 0xc2b2ae3d27d4eb4fn;
const P3 = 0x165667b19e3779f9n;
const P4 = 0x85ebca77c2b2ae63n;
const P5 = 0x27d4eb2f165667c5n;

const wrap = (n: bigint) => BigInt.asUintN(64, n);
const rotate = (n: bigint, bits: bigint) => wrap(n << bits) | (wrap(n) >> (64n - bits));
const round = (sum: bigint, word: bigint) => wrap(rotate(sum + word * P2, 31n) * P1);

/** XXH64 with the seed 0. */
function xxhash64(data: Buffer): bigint {
  let at = 0;
  let hash = P5;
  if (data.length >= 32) {
    let sums = [P1 + P2, P2, 0n, -P1];
    for (; at + 32 <= data.length; at += 32) sums = sums.map((sum, i) => round(sum, data.readBigUInt64LE(at + 8 * i)));
    hash = [1n, 7n, 12n, 18n].reduce((total, bits, i) => total + rotate(sums[i]!, bits), 0n);
    for (const sum of sums) hash = (hash ^ round(0n, sum)) * P1 + P4;
  }
  hash += BigInt(data.length);
  for (; at + 8 <= data.length; at += 8) hash = rotate(hash ^ round(0n, data.readBigUInt64LE(at)), 27n) * P1 + P4;
  for (; at + 4 <= data.length; at += 4) hash = rotate(hash ^ (BigInt(data.readUInt32LE(at)) * P1), 23n) * P2 + P3;
  for (; at < data.length; at++) hash = rotate(hash ^ (BigInt(data.readUInt8(at)) * P5), 11n) * P1;
  hash = wrap(hash);
  hash = wrap((hash ^ (hash >> 33n)) * P2);
  hash = wrap((hash ^ (hash >> 29n)) * P3);
  return hash ^ (hash >> 32n);
}
