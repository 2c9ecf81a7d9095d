import { invalidArgument, NotExecutedError } from './errors.js';
import { checkOptions, query } from './input.js';
import { notExecuted, type Failure } from './reply.js';
import type { Call, Retrier } from './retry.js';
import type { CallOptions, FeedEvent, FeedPage } from './types.js';

/** Is below the idle timeout of common proxies. */
const FOLLOW_WAIT_MS = 20_000;
/** Without `onRetry`, an outage causes one warning, after this many failed attempts. */
const FAILURES_UNTIL_WARNING = 10;

export interface FeedParams {
  /** A stored `next_cursor`; or `start`, the oldest event; `now`, the end; or `stored`. */
  cursor: string;
  /** The size of a page. The default is 1,000 events. */
  limit?: number | undefined;
  /** How long the server waits for events, at most 60,000. No timeout counts this time. */
  wait_ms?: number | undefined;
  sku?: string | undefined;
  /** Prefixes of event types, such as `stock` or `order.expired`. */
  types?: readonly string[] | undefined;
  /** Keeps only the last event of each SKU in a page. */
  latest?: boolean | undefined;
}

export interface FollowOptions {
  /** Ends the iteration without an error. */
  signal?: AbortSignal | undefined;
  /** Is called before each retry. By default, a long outage causes a process warning. */
  onRetry?: ((error: NotExecutedError) => void) | undefined;
}

/** Reads the change feed. It needs `adminNodes`. */
export class Feed {
  readonly #retrier: Retrier;

  /** @internal */
  constructor(retrier: Retrier) {
    this.#retrier = retrier;
  }

  /** Returns one page. */
  async read(params: FeedParams, options: CallOptions = {}): Promise<FeedPage> {
    return this.#retrier.read(feedCall(params), options);
  }

  /**
   * Yields each page that moves the cursor, and waits for new events. A page may have no events.
   * Store its `next_cursor` in the same transaction as its effect.
   *
   * It retries temporary failures without a limit, and ends with the signal or with the client. It
   * throws if the server rejects the request, for example with `cursor_expired`.
   */
  async *follow(params: FeedParams, options: FollowOptions = {}): AsyncGenerator<FeedPage, void> {
    checkOptions(options, ['signal', 'onRetry']);
    const { signal, onRetry } = options;
    // The first request does not wait. Otherwise a retry would resolve "now" to a later position.
    let next = { ...params, wait_ms: 0 };
    for (;;) {
      const call = { ...feedCall(next), mayRetry: reportRetries(onRetry) };
      const page = await this.#retrier.read<FeedPage>(call, { signal, timeoutMs: Infinity }).catch(ignoreEnd);
      if (!page) return;
      const moved = page.next_cursor !== next.cursor;
      next = { ...next, cursor: page.next_cursor, wait_ms: params.wait_ms || FOLLOW_WAIT_MS };
      if (moved) yield page;
    }
  }
}

function feedCall(params: FeedParams): Call {
  // The server's default is "now", so a cursor that was lost by mistake would skip events.
  if (typeof params?.cursor !== 'string' || params.cursor === '') {
    throw invalidArgument("The cursor is missing. Pass the stored next_cursor, 'start' or 'now'.");
  }
  const path = `/v1/feed${query({ ...params, types: params.types?.length ? params.types : undefined })}`;
  const waitMs = Math.min(Math.max(Number(params.wait_ms) || 0, 0), 60_000);
  return { admin: true, method: 'GET', path, expect: 'next_cursor', waitMs, parse: parsePage };
}

function reportRetries(onRetry: FollowOptions['onRetry']): (failure: Failure) => boolean {
  let failures = 0;
  return (failure) => {
    failures++;
    if (onRetry) onRetry(notExecuted(failure));
    else if (failures === FAILURES_UNTIL_WARNING) {
      process.emitWarning(`Cannot read Holdfast's feed; retrying. ${notExecuted(failure).message}`);
    }
    return true;
  };
}

function ignoreEnd(error: unknown): undefined {
  if (error instanceof NotExecutedError && (error.code === 'aborted' || error.code === 'closed')) return undefined;
  throw error;
}

function parsePage(text: string): unknown {
  const page = parseExactly(text) as FeedPage;
  page.events.forEach(restoreVersion);
  return page;
}

/**
 * Parses JSON, but leaves a version that a number would round as a string. The pattern cannot match
 * inside a string, because quotes are escaped there.
 *
 * @internal
 */
export function parseExactly(text: string): unknown {
  return JSON.parse(text.replace(/([{,]\s*"version"\s*:\s*)(\d{16,})/g, '$1"$2"'));
}

/**
 * Turns the version of a parsed event into a bigint, and keeps the event usable with
 * JSON.stringify.
 *
 * @internal
 */
export function restoreVersion(event: FeedEvent): void {
  event.version = BigInt(event.version);
  Object.defineProperty(event, 'toJSON', { value: eventToJSON });
}

function eventToJSON(this: FeedEvent): object {
  return { ...this, version: String(this.version) };
}
