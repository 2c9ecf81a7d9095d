// Repeats a request until its outcome is known, or until the caller's time has run out.

import { invalidArgument, OutcomeUnknownError } from './errors.js';
import { CALL_OPTIONS, checkOptions, json, KEY_OPTIONS, query, WRITE_OPTIONS } from './input.js';
import { trackOutage, type Outage } from './outage.js';
import { describe, isRefusal, noAnswer, notExecuted, type Failure, type Reply, type Success } from './reply.js';
import type { Attempt, Done, Request, Transport, Withdraw } from './transport.js';
import type { CallOptions, Problem, WriteOptions } from './types.js';

const MIN_BACKOFF_MS = 20;
const MAX_BACKOFF_MS = 1000;
/** A retry with less time would probably time out, and so turn "not executed" into "unknown". */
const MIN_ATTEMPT_MS = 100;
const MAX_CALLS = 100_000;

/** A request and the rules for its attempts. */
export interface Call extends Request {
  /** The request has no effect, so its outcome is never unknown. */
  readOnly?: boolean;
  /** Replaces Transport.send. */
  send?: ((attempt: Attempt, done: Done, request: Request) => Withdraw) | undefined;
  /**
   * Reports whether a refusal also applies to the earlier attempts. By default, every refusal does.
   */
  covers?: (refusal: Problem) => boolean;
  /** Is called before each retry, which it can prevent. */
  mayRetry?: (failure: Failure) => boolean;
  /** What the caller should do if the outcome is unknown. */
  nextStep?: string;
}

/**
 * The last reply of a call. If `inDoubt` is true, the outcome is unknown whatever that reply is.
 */
export type Result = { reply: Reply; inDoubt: false } | { reply: Failure; inDoubt: true };

type StopReason = 'timeout' | 'aborted' | 'closed';
type Stop = (reason: StopReason) => void;

const STOP_TEXTS: Record<StopReason, string> = {
  timeout: 'No node responded in time. Check the nodes, or raise the option timeoutMs.',
  aborted: "The caller's signal aborted the call.",
  closed: 'The client is closed.',
};

export class Retrier {
  readonly transport: Transport;
  readonly timeoutMs: number;
  readonly #attemptTimeoutMs: number;
  /** Has one entry for each running call. */
  readonly #waits = new Set<Stop>();
  #closed = false;

  constructor(transport: Transport, timeoutMs: number, attemptTimeoutMs: number) {
    this.transport = transport;
    this.timeoutMs = timeoutMs;
    this.#attemptTimeoutMs = attemptTimeoutMs;
  }

  close(): void {
    this.#closed = true;
    for (const stop of this.#waits) stop('closed');
    this.transport.close();
  }

  /** Executes a request without an effect, and returns the body of its response. */
  async read<T>(call: Call, options: CallOptions): Promise<T> {
    checkOptions(options, CALL_OPTIONS);
    return (await this.#succeed({ ...call, readOnly: true }, options)).body as T;
  }

  /** Executes a request with an effect, and returns the body of its response. */
  async write<T>(call: Call, params: object, options: WriteOptions): Promise<T> {
    return (await this.writeForReply(call, params, options)).body as T;
  }

  async writeForReply(call: Call, params: object, options: WriteOptions): Promise<Success> {
    checkOptions(options, call.key ? KEY_OPTIONS : WRITE_OPTIONS);
    return this.#succeed({ ...call, body: json(params) }, options);
  }

  /**
   * Yields the items of all pages of a list. `call.expect` is the field that has a page's items.
   */
  async *list<T>(call: Call & { expect: string }, params: object, options: CallOptions): AsyncGenerator<T, void> {
    let cursor = {};
    for (;;) {
      const path = call.path + query({ ...params, ...cursor });
      const page = await this.read<Record<string, unknown>>({ ...call, path }, options);
      yield* page[call.expect] as T[];
      if (!page['next_cursor']) return;
      cursor = { cursor: page['next_cursor'] };
    }
  }

  async #succeed(call: Call, options: WriteOptions): Promise<Success> {
    const { reply, inDoubt } = await this.attemptUntilKnown(call, options);
    if (inDoubt) {
      const nextStep = call.nextStep ?? `Repeat the call with retry: true${call.key ? " and this error's key" : ''}.`;
      const message = `The call may have been executed. ${nextStep} The last attempt: ${describe(reply)}`;
      throw new OutcomeUnknownError(message, { key: call.key, cause: reply.cause });
    }
    if (!reply.ok) throw notExecuted(reply, call.key);
    return reply;
  }

  /**
   * Once an attempt may have been executed, all later attempts are marked, and only a success or a
   * refusal ends the doubt. Any other response, such as a 503 or a 401, covers only its own
   * attempt.
   */
  async attemptUntilKnown(call: Call, options: WriteOptions): Promise<Result> {
    const { signal, timeoutMs = this.timeoutMs } = options;
    this.#check(call, timeoutMs, signal);
    const waitMs = call.waitMs ?? 0;
    const deadline = performance.now() + timeoutMs + waitMs;
    const send = call.send ?? ((attempt, done) => this.transport.send(call, attempt, done));
    let inDoubt = Boolean(options.retry);
    let avoid: Attempt['avoid'];
    let outage: Outage | undefined;
    if (this.#waits.size >= MAX_CALLS) {
      return { reply: noAnswer('too_many_calls', false, `${MAX_CALLS} calls of this client are running.`), inDoubt };
    }
    for (let backoffMs = MIN_BACKOFF_MS; ; backoffMs = Math.min(2 * backoffMs, MAX_BACKOFF_MS)) {
      const now = performance.now();
      const attemptMs = Math.min(deadline - now, this.#attemptTimeoutMs + waitMs);
      const attempt: Attempt = { inDoubt, deadline: now + attemptMs, avoid, tried: outage?.tried };
      const reply = await this.#wait(attemptMs, signal, (done) => send(attempt, done, call));
      if (reply.ok) return { reply, inDoubt: false };
      if (isRefusal(reply.problem) && call.covers?.(reply.problem) !== false) return { reply, inDoubt: false };

      inDoubt ||= reply.maybeExecuted && !call.readOnly;
      avoid = reply.code === 'overloaded' ? undefined : attempt.node;
      const routes = this.transport.routes(call.admin);
      outage = trackOutage(routes, reply, attempt.node, outage);
      if (outage && routes.candidates(outage.tried).length === 0) return { reply: outage.cause, inDoubt };
      const pauseMs = outage ? 0 : reply.retryAfterMs + (backoffMs * (1 + Math.random())) / 2;
      const hasTime = performance.now() + pauseMs + MIN_ATTEMPT_MS <= deadline;
      if (!reply.transient || !hasTime || call.mayRetry?.(reply) === false) return { reply, inDoubt };
      const pause = await this.#wait(pauseMs, signal, () => () => false);
      if (!pause.ok && pause.code !== 'timeout') return { reply: pause, inDoubt };
    }
  }

  #check(call: Call, timeoutMs: unknown, signal: AbortSignal | undefined): void {
    if (typeof timeoutMs !== 'number' || Number.isNaN(timeoutMs)) {
      throw invalidArgument('The option timeoutMs must be a number.');
    }
    if (signal !== undefined && typeof signal?.addEventListener !== 'function') {
      throw invalidArgument('The option signal must be an AbortSignal, such as controller.signal.');
    }
    if (this.transport.routes(call.admin).isEmpty) {
      const [kind, option, port] = call.admin ? ['an admin', 'adminNodes', 8081] : ['a public', 'nodes', 8080];
      throw invalidArgument(
        `This call needs ${kind} listener. Pass ${option}: ['http://HOST:${port}'] to new Holdfast.`,
      );
    }
  }

  /**
   * Waits for the reply of `start`, or withdraws it at the timeout, an abort or the client's end.
   */
  #wait(timeoutMs: number, signal: AbortSignal | undefined, start: (done: Done) => Withdraw): Promise<Reply> {
    return new Promise((resolve) => {
      let withdraw: Withdraw = () => false;
      let timer: NodeJS.Timeout | undefined;
      const signalWaits = signal && waitsOf(signal);
      const done = (reply: Reply) => {
        clearTimeout(timer);
        this.#waits.delete(stop);
        signalWaits?.delete(stop);
        resolve(reply);
      };
      const stop: Stop = (reason) => {
        const failure = noAnswer(reason, withdraw(), STOP_TEXTS[reason], signal?.reason);
        done({ ...failure, transient: reason === 'timeout' });
      };
      if (this.#closed) return stop('closed');
      if (signal?.aborted) return stop('aborted');
      if (timeoutMs <= 0) return stop('timeout');
      timer = setTimeout(stop, Math.ceil(timeoutMs), 'timeout');
      this.#waits.add(stop);
      signalWaits?.add(stop);
      withdraw = start(done);
    });
  }
}

const waitsBySignal = new WeakMap<AbortSignal, Set<Stop>>();

/** A signal gets one listener for all its calls, because Node.js warns about more than ten. */
function waitsOf(signal: AbortSignal): Set<Stop> {
  const known = waitsBySignal.get(signal);
  if (known) return known;
  const waits = new Set<Stop>();
  waitsBySignal.set(signal, waits);
  signal.addEventListener('abort', () => waits.forEach((stop) => stop('aborted')), { once: true });
  return waits;
}
