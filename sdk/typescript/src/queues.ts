import { invalidArgument } from './errors.js';
import { checkOptions, isText, json, secretText, segment, VISIBLE_ASCII } from './input.js';
import type { Retrier } from './retry.js';
import type { CallOptions, Position, PositionWithTicket } from './types.js';

/** HS256 allows no shorter key. */
const MIN_IDENTITY_KEY_BYTES = 32;

/** Joins and polls the waiting room on behalf of a user. */
export class Queues {
  readonly #retrier: Retrier;

  /** @internal */
  constructor(retrier: Retrier) {
    this.#retrier = retrier;
  }

  /**
   * Returns a ticket and its position. Keep the ticket, because a later call can get a later place.
   */
  async join(sku: string, params: { user: string }, options: CallOptions = {}): Promise<PositionWithTicket> {
    // Holdfast stores no tickets, so a lost response leaves nothing behind.
    const path = `/v1/queues/${segment('SKU', sku)}/tickets`;
    return this.#retrier.read({ method: 'POST', path, body: json(params), expect: 'ticket' }, options);
  }

  /**
   * Returns the position of a ticket. Poll again after `poll_after_ms`, until `state` is `active`.
   */
  async position(sku: string, ticket: string, options: CallOptions = {}): Promise<Position> {
    if (typeof ticket !== 'string' || ticket.length > 4096 || !VISIBLE_ASCII.test(ticket)) {
      throw invalidArgument('The ticket is missing or damaged. Join the queue to get a ticket.');
    }
    const path = `/v1/queues/${segment('SKU', sku)}/position`;
    return this.#retrier.read({ method: 'GET', path, headers: { 'Queue-Ticket': ticket }, expect: 'state' }, options);
  }
}

export interface IdentityParams {
  /** The logged-in user. Send the same string as the order's `user`. */
  user: string;
  /** Restricts the token to the queue of this SKU. */
  sku?: string | undefined;
  /** Ends the validity before the cluster's `identity_ttl_ms`, which is ten minutes by default. */
  ttlMs?: number | undefined;
  /** Lets a user whom the shop has checked in another way join without a CAPTCHA. */
  skipCaptcha?: boolean | undefined;
}

/**
 * Returns a token with which a browser can join the waiting room as this user. `key` is the API key
 * with the role `identity`, or the content of its file.
 */
export async function signIdentityToken(params: IdentityParams, key: string | Uint8Array): Promise<string> {
  checkOptions(params, ['user', 'sku', 'ttlMs', 'skipCaptcha']);
  const { user, sku, ttlMs } = params;
  if (!isText(user) || user === '' || (sku !== undefined && !isText(sku))) {
    throw invalidArgument(
      'The user and the SKU must be strings of valid Unicode. Convert a numeric ID with String(id).',
    );
  }
  if (ttlMs !== undefined && !(Number.isFinite(ttlMs) && ttlMs > 0)) {
    throw invalidArgument('ttlMs must be a positive number of milliseconds.');
  }
  const secret = Buffer.from(secretText('identity key', key));
  if (secret.length < MIN_IDENTITY_KEY_BYTES) {
    throw invalidArgument('The identity key is too short. Pass the content of its file, not its path.');
  }
  // jose is an ES module, which CommonJS cannot require on all versions of Node.js 20.
  const { SignJWT } = await import('jose');
  const claims = params.skipCaptcha === true ? { skip_captcha: true } : {};
  const token = new SignJWT(claims).setProtectedHeader({ alg: 'HS256', typ: 'JWT' }).setSubject(user).setIssuedAt();
  if (sku !== undefined) token.setAudience(sku);
  if (ttlMs !== undefined) token.setExpirationTime(Math.ceil((Date.now() + ttlMs) / 1000));
  return token.sign(secret);
}
