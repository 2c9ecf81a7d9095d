import { invalidArgument, NotExecutedError, OutcomeUnknownError, RefusedError } from './errors.js';
import { isPlainOrder, type Grouper } from './group.js';
import {
  CALL_OPTIONS,
  checkKey,
  checkOptions,
  json,
  KEY_OPTIONS,
  keyOf,
  orderRoute,
  segment,
  skuPath,
  WRITE_OPTIONS,
} from './input.js';
import { partitionOfSku } from './partitions.js';
import { describe, isRefusal, notExecuted } from './reply.js';
import type { Call, Retrier } from './retry.js';
import type {
  BatchItem,
  CallOptions,
  CancelOrder,
  KeyOptions,
  NewLine,
  Order,
  OrderFilter,
  OrderState,
  Outcome,
  PlaceOrder,
  PlaceResult,
  Problem,
  Quote,
  Refused,
  ReturnOrder,
  UpdateOrder,
  WriteOptions,
} from './types.js';

export interface PlaceOptions extends KeyOptions {
  /** Exempts the order from the cluster's `limited_rps`. Such an order is never grouped. */
  priority?: boolean | undefined;
}

/** One result of `placeBatch`. It has as a value what `place` would throw. */
export type BatchOutcome =
  | PlaceResult
  | { outcome: 'unknown'; key: string; error: OutcomeUnknownError }
  | { outcome: 'not_executed'; key: string; error: NotExecutedError };

/** The part of an order that determines the SKU which scopes its key. */
type Scope = PlaceOrder | { sku: string } | { lines: readonly NewLine[] };

/** Places an order. `sku` is its coordinator. */
type OrderCall = Call & { sku: string; key: string };

/** The body of an outcome or a fence. */
type WireOutcome = { order?: Order; current_state?: OrderState };

const PLACE_OPTIONS = [...KEY_OPTIONS, 'priority'];

/** Places, reads and changes orders. */
export class Orders {
  readonly #retrier: Retrier;
  readonly #grouper: Grouper;

  /** @internal */
  constructor(retrier: Retrier, grouper: Grouper) {
    this.#retrier = retrier;
    this.#grouper = grouper;
  }

  /**
   * Places an order, or a cart if `params` has `lines`. A refusal such as `sold_out` is a result.
   * With unit prices, the server applies the promotions, and `order.total` is what to charge.
   *
   * @throws OutcomeUnknownError if the order may exist. Call its `resolve` or `abandon`.
   * @throws NotExecutedError if this call has certainly placed no order.
   */
  async place(params: PlaceOrder, options: PlaceOptions = {}): Promise<PlaceResult> {
    checkOptions(options, PLACE_OPTIONS);
    return this.#decide(this.#newCall(params, options, this.#grouper.enabled), options);
  }

  /**
   * Places independent orders in few requests, and returns their results in the same order. Each
   * order is retried and can fail by itself.
   */
  async placeBatch(orders: readonly BatchItem[], options: WriteOptions = {}): Promise<BatchOutcome[]> {
    checkOptions(options, WRITE_OPTIONS);
    if (!Array.isArray(orders) || !orders.every((order) => typeof order === 'object' && order !== null)) {
      throw invalidArgument('The orders must be an array of objects with key, sku and user.');
    }
    const placeItem = async ({ key, ...params }: BatchItem): Promise<BatchOutcome> => {
      try {
        return await this.#decide(this.#newCall(params, { key: checkKey(key) }, true), options);
      } catch (error) {
        if (error instanceof OutcomeUnknownError) return { outcome: 'unknown', key, error };
        if (error instanceof NotExecutedError) return { outcome: 'not_executed', key, error };
        throw error;
      }
    };
    return Promise.all(orders.map(placeItem));
  }

  /**
   * Gives up the order with this key, also after a restart of your process. `params` are those of
   * `place`; only `sku` and `lines` matter.
   *
   * It fences the key, so that no delayed attempt can place the order, and cancels an unpaid order
   * that came first. The result is `refused`, or `accepted` if the order is already sold.
   *
   * @throws OutcomeUnknownError if the order may still exist. Call `abandon` again.
   */
  async abandon(params: Scope, options: CallOptions & { key: string }): Promise<PlaceResult> {
    checkOptions(options, [...CALL_OPTIONS, 'key']);
    const { key, ...rest } = options;
    const sku = coordinatorOf(params);
    outcomePath(sku, key); // Invalid arguments fail here, and not as an unknown outcome.
    return this.#abandon(sku, key, rest, undefined);
  }

  /** Returns the current state of an order. */
  async get(id: string, options: CallOptions = {}): Promise<Order> {
    return this.#retrier.read({ method: 'GET', ...orderRoute(id), expect: 'state' }, options);
  }

  /**
   * Iterates over the orders that match all filters. `limit` is the size of a page. Orders in memory
   * are current and come newest first. `source: 'database'` also finds evicted orders, but may lag.
   *
   * @throws if `user` is present but undefined, because that would list the orders of all users.
   */
  list(params: OrderFilter = {}, options: CallOptions = {}): AsyncGenerator<Order, void> {
    if ('user' in params && typeof params.user !== 'string') {
      throw invalidArgument('user must be a string. To list the orders of all users, omit it.');
    }
    return this.#retrier.list({ method: 'GET', path: '/v1/orders', expect: 'orders' }, params, options);
  }

  /**
   * Changes the lines or extends the deadline of an unpaid order. A refusal leaves it unchanged.
   * With `lines`, `variant`, `qty` or `amount`, pass the order's `revision`: the default is 1, not
   * the current revision. No price is inherited, so pass all prices and `codes` again.
   *
   * @throws PriceChangedError if the new total differs from `expected_total`.
   */
  async update(id: string, params: UpdateOrder, options: WriteOptions = {}): Promise<Order> {
    // If the order is two revisions ahead, an earlier attempt may have made the first of them.
    const covers = (refusal: Problem) => (refusal.revision ?? 0) <= (params.revision ?? 1) + 1;
    const nextStep = 'Read the order, or repeat the call with retry: true.';
    const send = this.#grouper.forCommand('change', id, params);
    return this.#retrier.write(
      { method: 'PATCH', ...orderRoute(id), expect: 'state', covers, nextStep, send },
      params,
      options,
    );
  }

  /** Cancels an entry, or an unpaid order, which frees its units. It is safe to repeat. */
  async cancel(id: string, params: CancelOrder = {}, options: WriteOptions = {}): Promise<Order> {
    const send = this.#grouper.forCommand('cancel', id, params);
    return this.#retrier.write({ method: 'POST', ...orderRoute(id, '/cancel'), expect: 'state', send }, params, options);
  }

  /**
   * Takes back units of a confirmed order. Each return needs a separate key. If the lines have
   * amounts, the result's `refund_amount` is what to pay back.
   */
  async return(id: string, params: ReturnOrder = {}, options: KeyOptions = {}): Promise<Order> {
    const call: Call = { method: 'POST', ...orderRoute(id, '/return'), key: keyOf(options), expect: 'state' };
    call.send = this.#grouper.forCommand('return', id, params);
    const reply = await this.#retrier.writeForReply(call, params, options);
    return inCurrentState(reply.body as Order, reply.currentState);
  }

  /**
   * Looks up a key without blocking it. For a cart, `sku` is its coordinator.
   * After the error `outcome_not_seen`, a delayed attempt can still place the order.
   */
  async outcome(sku: string, key: string, options: CallOptions = {}): Promise<Outcome> {
    const call: Call = { method: 'GET', path: outcomePath(sku, key), partition: partitionOfSku(sku), expect: 'outcome' };
    return toOutcome(await this.#retrier.read(call, options));
  }

  /**
   * Returns the order with this key, or blocks the key if there is none. `abandon` also cancels.
   */
  async fence(sku: string, key: string, options: WriteOptions = {}): Promise<Outcome> {
    const call: Call = { method: 'POST', path: `${outcomePath(sku, key)}/fence`, partition: partitionOfSku(sku), expect: 'outcome' };
    return toOutcome(await this.#retrier.write(call, {}, options));
  }

  /** Encodes the order at once, so that a later change of `params` cannot alter a retry. */
  #newCall(params: PlaceOrder, options: PlaceOptions, grouping: boolean): OrderCall {
    const order = { ...params };
    const plain = isPlainOrder(order);
    const fits = plain || ('lines' in order && Array.isArray(order.lines));
    const sku = coordinatorOf(order);
    const call: OrderCall = {
      method: 'POST',
      path: '/v1/orders',
      body: plain ? JSON.stringify(order) : json(params),
      key: keyOf(options),
      sku,
      partition: partitionOfSku(sku),
      expect: 'state',
    };
    if (options.priority) call.headers = { 'Order-Priority': 'high' };
    else if (grouping && fits) call.send = this.#grouper.sender(order);
    return call;
  }

  async #decide(call: OrderCall, options: WriteOptions): Promise<PlaceResult> {
    const { key } = call;
    const { reply, inDoubt } = await this.#retrier.attemptUntilKnown(call, options);
    if (inDoubt) throw this.#unknown(call.sku, key, call, describe(reply), reply.cause);
    if (reply.ok) return resultOf(inCurrentState(reply.body as Order, reply.currentState), key, reply.replayed);
    if (isRefusal(reply.problem)) return refusedBy(reply.problem, key);
    throw notExecuted(reply, key);
  }

  /** `call` is absent if the caller has only the key, so that the order cannot be sent again. */
  #unknown(sku: string, key: string, call: OrderCall | undefined, why: string, cause: unknown) {
    const abandon = async (options: CallOptions = {}) => {
      checkOptions(options, CALL_OPTIONS);
      return this.#abandon(sku, key, options, call);
    };
    const resolve = async (options: CallOptions = {}) => {
      checkOptions(options, CALL_OPTIONS);
      return call ? this.#decide(call, { ...options, retry: true }) : abandon(options);
    };
    const message =
      `The order with the key ${key} may exist. Call resolve() or abandon() on this error, ` +
      `and do not order again with another key. The last attempt: ${why}`;
    return new OutcomeUnknownError(message, { key, recovery: { resolve, abandon }, cause });
  }

  async #abandon(
    sku: string,
    key: string,
    options: CallOptions,
    call: OrderCall | undefined,
  ): Promise<PlaceResult> {
    const deadline = performance.now() + (options.timeoutMs ?? this.#retrier.timeoutMs);
    let order: Order | undefined;
    try {
      order = (await this.fence(sku, key, options)).order;
      if (!order) return refusal(key, 'fenced', 'Key fenced', 'The key has placed no order, and is now fenced.');
      if (order.state === 'entered' || order.state === 'held' || order.state === 'open') {
        order = await this.cancel(
          order.id,
          { reason: 'abandoned' },
          { ...options, timeoutMs: deadline - performance.now() },
        );
      }
      return resultOf(order, key, true);
    } catch (error) {
      if (error instanceof RefusedError && error.code === 'sku_not_found') {
        return refusedBy(error.problem, key);
      }
      if (error instanceof RefusedError && error.code === 'invalid_state' && order) {
        // A payment, the deadline or a loss came between the fence and the cancellation.
        return resultOf({ ...order, state: error.problem.state as OrderState }, key, true);
      }
      // Even if this call was not executed, the order's outcome is as unknown as before.
      throw this.#unknown(sku, key, call, 'It could not be abandoned; see the cause.', error);
    }
  }
}

function outcomePath(sku: string, key: string): string {
  return `${skuPath(sku)}/outcomes/${segment('key', checkKey(key))}`;
}

/** Returns the SKU that scopes an order's key: the first required SKU in byte order. */
function coordinatorOf(order: Scope): string {
  const { sku, lines } = (order ?? {}) as { sku?: string; lines?: NewLine[] };
  if (!Array.isArray(lines)) return sku ?? '';
  const required = lines.filter((line) => typeof line?.sku === 'string' && !line.optional);
  return required.map((line) => line.sku).sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)))[0] ?? '';
}

/** A replay repeats the original response, although the order may have ended since. */
function inCurrentState(order: Order, currentState: OrderState | undefined): Order {
  if (currentState) order.state = currentState;
  return order;
}

function toOutcome({ order, current_state }: WireOutcome): Outcome {
  return order ? { outcome: 'accepted', order: inCurrentState(order, current_state) } : { outcome: 'fenced' };
}

/** Only a live order counts as accepted, so a shop never charges for an order that has ended. */
function resultOf(order: Order, key: string, replayed: boolean): PlaceResult {
  const { state } = order;
  if (state === 'entered' || state === 'held' || state === 'open' || state === 'confirmed')
    return { outcome: 'accepted', order, key, replayed };
  const detail = `The order of this key is ${state}. Use a new key for a new order.`;
  const ended =
    state === 'expired'
      ? refusal(key, 'order_expired', 'Order expired', detail)
      : refusal(key, 'invalid_state', 'Invalid state', detail);
  return { ...ended, problem: { ...ended.problem, state }, order };
}

function refusedBy(problem: Problem, key: string): PlaceResult {
  const { code } = problem;
  if (code === 'price_changed') return { outcome: 'refused', code, problem, key, quote: problem.quote as Quote };
  return { outcome: 'refused', code, problem, key };
}

/** Returns a refusal that the client derives from a successful response. */
function refusal(key: string, code: Refused['code'], title: string, detail: string) {
  const type = `urn:holdfast:problem:${code}`;
  const problem: Problem = { type, title, status: 409, detail, code, retryable: false, request_id: '' };
  return { outcome: 'refused' as const, code, problem, key };
}
