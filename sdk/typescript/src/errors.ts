import type { CallOptions, PlaceResult, Problem, ProblemCode, Quote } from './types.js';

/** A problem code of the server, or one of the client's codes for a call that got no problem. */
export type ErrorCode =
  | ProblemCode
  | 'invalid_argument' // The client cannot send an argument or use an option.
  | 'unreachable' // No connection could be made.
  | 'connection_lost'
  | 'bad_response' // The response is not from Holdfast, for example a proxy's error page.
  | 'draw_changed' // The pages of an export belong to different draws.
  | 'timeout'
  | 'aborted'
  | 'closed'
  | 'too_many_calls';

/** The base class of all errors of this package. */
export class HoldfastError extends Error {
  override name = 'HoldfastError';
}

/** The call did not take effect. For example, it was invalid or no node was reachable. */
export class NotExecutedError extends HoldfastError {
  override name = 'NotExecutedError';
  readonly code: ErrorCode;
  /** The server's response to the last attempt, if there was one. */
  readonly problem: Problem | undefined;
  /** The idempotency key, if the call has one. */
  readonly key: string | undefined;
  /** The pause that the server has requested before the next call, or 0. */
  readonly retryAfterMs: number;

  constructor(
    code: ErrorCode,
    message: string,
    details: { problem?: Problem | undefined; key?: string | undefined; retryAfterMs?: number; cause?: unknown } = {},
  ) {
    super(message, details.cause === undefined ? {} : { cause: details.cause });
    this.code = code;
    this.problem = details.problem;
    this.key = details.key;
    this.retryAfterMs = details.retryAfterMs ?? 0;
  }
}

/**
 * A business rule has refused the call, for example with `invalid_state` or `sku_not_found`.
 * `orders.place` returns its refusals as values instead.
 */
export class RefusedError extends NotExecutedError {
  override name = 'RefusedError';
  declare readonly code: ProblemCode;
  declare readonly problem: Problem;
}

/** A change would not have its `expected_total`, so the order is unchanged. */
export class PriceChangedError extends RefusedError {
  override name = 'PriceChangedError';
  declare readonly code: 'price_changed';

  /** The new price. If the buyer accepts it, repeat the change with its `total`. */
  get quote(): Quote {
    return this.problem.quote as Quote;
  }
}

/** The two ways to learn the outcome of an order. */
interface Recovery {
  resolve(options?: CallOptions): Promise<PlaceResult>;
  abandon(options?: CallOptions): Promise<PlaceResult>;
}

/**
 * The call may have taken effect, or may still do so.
 *
 * For an order, call `resolve` or `abandon`. Repeat any other call with the option `retry: true`,
 * and with `key` if it has one.
 */
export class OutcomeUnknownError extends HoldfastError {
  override name = 'OutcomeUnknownError';
  /** The idempotency key. It is empty for a call that needs none, such as a payment. */
  readonly key: string;
  readonly #recovery: Recovery | undefined;

  constructor(message: string, details: { key?: string | undefined; recovery?: Recovery; cause?: unknown } = {}) {
    super(message, details.cause === undefined ? {} : { cause: details.cause });
    this.key = details.key ?? '';
    this.#recovery = details.recovery;
  }

  /**
   * Sends marked retries until the order is accepted or refused. If the timeout ends first, it
   * throws another `OutcomeUnknownError`. The signal of the original call does not apply.
   */
  async resolve(options?: CallOptions): Promise<PlaceResult> {
    return this.#ofOrder().resolve(options);
  }

  /** Gives the order up, like `orders.abandon`. */
  async abandon(options?: CallOptions): Promise<PlaceResult> {
    return this.#ofOrder().abandon(options);
  }

  #ofOrder(): Recovery {
    if (!this.#recovery) {
      throw new TypeError('Only a new order can be resolved or abandoned. Repeat this call with retry: true.');
    }
    return this.#recovery;
  }
}

/** A webhook is forged, altered or too old. Respond with 400. */
export class WebhookVerificationError extends HoldfastError {
  override name = 'WebhookVerificationError';
}

/** An export does not prove that its winners follow from the draw. The message has the reason. */
export class DrawVerificationError extends HoldfastError {
  override name = 'DrawVerificationError';
}

// A program can load this package twice, for example once per bundle in Next.js, and share a client
// between the copies. So `instanceof` checks for a global symbol on the prototype, which all copies
// share. The names are keys, because a minifier renames classes.
for (const [name, type] of Object.entries({
  HoldfastError,
  NotExecutedError,
  RefusedError,
  PriceChangedError,
  OutcomeUnknownError,
  WebhookVerificationError,
  DrawVerificationError,
})) {
  const brand = Symbol.for(`holdfast.${name}`);
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      // A subclass in the shop inherits this method, and must not match its parent's instances.
      return this === type ? brand in Object(value) : Function.prototype[Symbol.hasInstance].call(this, value);
    },
  });
}

/** @internal */
export function invalidArgument(message: string): NotExecutedError {
  return new NotExecutedError('invalid_argument', message);
}
