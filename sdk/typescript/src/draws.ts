// Reads the draw of a ranked SKU, and verifies it. docs/guides/allocation.md defines the ranking.

import { createHash } from 'node:crypto';
import { DrawVerificationError, invalidArgument, NotExecutedError } from './errors.js';
import { checkOptions, isText, query, skuPath, VISIBLE_ASCII } from './input.js';
import type { Call, Retrier } from './retry.js';
import type { CallOptions, Draw, DrawEntry, IfId, SubmitDraw, WriteOptions } from './types.js';

const MAX_PAGE = 10_000;
const RESULTS = ['entered', 'won', 'lost', 'cancelled'];

/** Reads the draws of ranked SKUs. All calls need `adminNodes`. */
export class Draws {
  readonly #retrier: Retrier;

  /** @internal */
  constructor(retrier: Retrier) {
    this.#retrier = retrier;
  }

  /** Returns a draw. Once it is sealed, it has one page of its entries. */
  async get(sku: string, params: { cursor?: string; limit?: number } = {}, options: CallOptions = {}): Promise<Draw> {
    return this.#retrier.read(drawCall('GET', sku, query(params)), options);
  }

  /** Gives a draw the value of its `public_source`. It is safe to repeat. */
  async submit(sku: string, params: SubmitDraw & IfId, options: WriteOptions = {}): Promise<Draw> {
    const { if_id, ...body } = params;
    return this.#retrier.write(drawCall('POST', sku, query({ if_id })), body, options);
  }

  /**
   * Returns a draw with all its entries, for publication and for `verifyDraw`. It works while
   * entries win. `timeoutMs` applies to each page.
   *
   * @throws NotExecutedError with the code `draw_changed` if the SKU was replaced meanwhile.
   */
  async export(sku: string, options: CallOptions = {}): Promise<Draw> {
    const draw = await this.#readAll(sku, options);
    // An entry can win after its page was read, and a worse entry before its page is read. The
    // first then seems passed over, and a second reading shows its end. Only such entries take
    // their new result, because any other new winner could cause the same doubt again.
    const stale = new Set<DrawEntry>();
    try {
      for (const [entry] of passedOver(rank(draw))) stale.add(entry);
    } catch (error) {
      if (!(error instanceof DrawVerificationError)) throw error; // verifyDraw reports the others.
    }
    if (stale.size === 0) return draw;
    const later = await this.#readAll(sku, options);
    if (!haveSameInputs(draw, later) || later.entries?.length !== draw.entries!.length) throw drawChanged();
    draw.entries!.forEach((entry, i) => {
      if (stale.has(entry) && entry.result === 'entered') entry.result = later.entries![i]!.result;
    });
    return draw;
  }

  /** Joins all pages. It starts again if a sealed draw is drawn or called off meanwhile. */
  async #readAll(sku: string, options: CallOptions): Promise<Draw> {
    let { next_cursor: cursor, ...draw } = await this.get(sku, { limit: MAX_PAGE }, options);
    while (cursor) {
      const page = await this.get(sku, { cursor, limit: MAX_PAGE }, options);
      if (draw.state === 'sealed' && page.state !== 'sealed') {
        const again = await this.#readAll(sku, options);
        if (again.digest !== draw.digest) throw drawChanged();
        return again;
      }
      if (page.state !== draw.state || !haveSameInputs(page, draw)) throw drawChanged();
      if (page.next_cursor === cursor) {
        throw new NotExecutedError('bad_response', 'A page of the draw repeats its cursor. Check your proxy.');
      }
      draw.entries?.push(...(page.entries ?? []));
      cursor = page.next_cursor;
    }
    return draw;
  }
}

function drawCall(method: Call['method'], sku: string, suffix = ''): Call {
  return { admin: true, method, path: `${skuPath(sku)}/draw${suffix}`, expect: 'commitment' };
}

/** The digest covers the commitment. */
function haveSameInputs(a: Draw, b: Draw): boolean {
  return a.digest === b.digest && a.seed === b.seed && a.public_value === b.public_value;
}

function drawChanged(): NotExecutedError {
  const message = 'A new SKU with the same name, or a restore, has replaced the draw during the export. Export it again.';
  return new NotExecutedError('draw_changed', message);
}

/**
 * Checks an export without a server, and returns its entries from the best rank to the worst.
 *
 * `commitment` is the value that the shop published before the entries. Without it, the check shows
 * only that the export agrees with itself. Compare `public_value` with its source yourself.
 *
 * @throws DrawVerificationError if the export is incomplete, if a hash differs, or if an entry that
 *   waits or has lost outranks a winner of its wave and variant with at least its quantity.
 */
export function verifyDraw(draw: Draw, options: { commitment?: string | undefined } = {}): DrawEntry[] {
  checkOptions(options, ['commitment']);
  const { commitment } = options;
  if (commitment !== undefined && typeof commitment !== 'string') {
    throw invalidArgument('The option commitment must be a string of hex digits.');
  }
  const ranking = rank(draw);
  check(
    commitment === undefined || commitment.toLowerCase() === draw.commitment,
    `The export has the commitment ${draw.commitment}, not the published ${commitment}.`,
  );
  for (const [entry, winner] of passedOver(ranking)) {
    throw new DrawVerificationError(
      `The entry ${entry.id} was passed over: it is ${entry.result}, but outranks the winner ${winner.id}.`,
    );
  }
  return ranking;
}

function rank(draw: Draw): DrawEntry[] {
  const { seed, entries, public_value } = checkExport(draw);
  let digest = sha256(seed);
  check(digest.toString('hex') === draw.commitment, 'The seed does not match the commitment.');
  for (const { id, qty, score, wave, variant } of entries) {
    digest = sha256(digest, `${id},${qty},${score},${wave},${variant ?? ''}`);
  }
  check(
    digest.toString('hex') === draw.digest,
    'The entries do not match the digest, so some were added, removed, moved or changed.',
  );
  const key = sha256(seed, digest, public_value);
  return entries
    .map((entry) => ({ entry, lot: sha256(key, entry.id).readBigUInt64BE() }))
    .sort((a, b) => b.entry.score - a.entry.score || Number(a.lot > b.lot) - Number(a.lot < b.lot)) // stable
    .map(({ entry }) => entry);
}

/** Trusts no type, because the export may be a stranger's file. */
function checkExport(draw: Draw) {
  check(typeof draw?.state === 'string', 'This is not an export of a draw. Pass the parsed JSON.');
  const { state, seed, entries, public_source, public_value } = draw;
  check(state === 'drawn', `The draw is ${state}. Only a draw in the state drawn has a ranking.`);
  check(!draw.next_cursor, 'This is only one page of the draw. Use draws.export.');
  check(typeof seed === 'string' && /^[0-9a-f]{64}$/i.test(seed), 'The seed must have 64 hex digits.');
  check(Array.isArray(entries) && isText(public_value), 'The export lacks entries or public_value.');
  // No hash covers the value, so a draw without a source could otherwise get any ranking.
  check(
    public_source === undefined || !public_source === !public_value,
    'public_source and public_value must be both empty or both set.',
  );
  const seen = new Set<string>();
  for (const entry of entries) {
    const position = seen.size + 1;
    check(isEntry(entry), `Entry ${position} lacks a valid id, qty, score, wave, variant or result.`);
    const id = entry.id.toLowerCase(); // The server ignores the case of an ID.
    check(!seen.has(id), `Entry ${position} repeats the id ${entry.id}.`);
    seen.add(id);
  }
  return { seed: Buffer.from(seed, 'hex'), entries, public_value };
}

/** Rejects a comma in the ID or the wave, because different entries could then have one digest. */
function isEntry(entry: DrawEntry): boolean {
  const { id, qty, score, wave, variant, result } = entry ?? {};
  const hasId = typeof id === 'string' && VISIBLE_ASCII.test(id) && !id.includes(',');
  const hasNumbers = Number.isSafeInteger(qty) && qty >= 1 && Number.isSafeInteger(score);
  const hasNames = isText(wave) && !wave.includes(',') && isText(variant ?? '');
  return hasId && hasNumbers && hasNames && RESULTS.includes(result);
}

/**
 * Yields each entry that should have won before a winner, with that winner. Whenever the winner
 * fitted into its variant's stock and into its wave's cap, the entry fitted too.
 */
function* passedOver(ranking: DrawEntry[]): Generator<[entry: DrawEntry, winner: DrawEntry]> {
  const largest = new Map<string, DrawEntry>(); // among the winners with a worse rank
  for (const entry of ranking.toReversed()) {
    const rivals = `${entry.wave},${entry.variant ?? ''}`;
    const winner = largest.get(rivals);
    const fits = winner !== undefined && entry.qty <= winner.qty;
    if (entry.result === 'won' && !fits) largest.set(rivals, entry);
    if (fits && (entry.result === 'entered' || entry.result === 'lost')) yield [entry, winner];
  }
}

function sha256(...parts: (Buffer | string)[]): Buffer {
  return parts.reduce((hash, part) => hash.update(part), createHash('sha256')).digest();
}

function check(condition: boolean, message: string): asserts condition {
  if (!condition) throw new DrawVerificationError(message);
}
