// Prices a cart and orders it. Two calls with one key can get different quotes, so these rules keep
// them from placing two orders (docs/design/conformance.md, rule 12):
//
//   - The coordinator is one of the caller's SKUs, so it does not depend on the quote.
//   - A purchase has a fixed sequence of keys, and uses a key only if all earlier keys are fenced.
//   - The total comes from the order, because another quote may have placed it.

import { HoldfastError, invalidArgument, NotExecutedError, OutcomeUnknownError } from './errors.js';
import { CALL_OPTIONS, checkKey, checkOptions, json, keyOf } from './input.js';
import { coordinatorOf, PLACE_OPTIONS, refusal, resultOf, type Orders, type PlaceOptions } from './orders.js';
import type { Retrier } from './retry.js';
import type { Accepted, CallOptions, Order, PlaceOrder, PlaceResult, Quote, QuoteRequest, Refused } from './types.js';

/** The request of a quote, with the fields that only its order needs. */
export type OrderWithQuote = Omit<QuoteRequest, 'lines'> & {
  lines: readonly (QuoteRequest['lines'][number] & { ticket?: string })[];
  client_ref?: string;
  hold_ttl_ms?: number;
};

interface Quoted {
  /** The last quote. It is absent if another call has placed the order, from another quote. */
  quote: Quote | undefined;
  /** The promotions that this call has excluded, because their coupons were refused. */
  excluded: string[];
}

/** The result of `quotes.order`. `total` is what the buyer pays for `order`. */
export type QuotedResult = (Accepted & Quoted & { total: number }) | (Refused & Quoted);

/** What identifies a purchase beside its key. */
type Goods = { lines: readonly { sku: string }[] };

const KEY_SUFFIXES = ['', '~2', '~3', '~4'];

/** Applies the promotions to a cart. */
export class Quotes {
  readonly #retrier: Retrier;
  readonly #orders: Orders;

  /** @internal */
  constructor(retrier: Retrier, orders: Orders) {
    this.#retrier = retrier;
    this.#orders = orders;
  }

  /** Returns the price of a cart, and reserves nothing. */
  async create(params: QuoteRequest, options: CallOptions = {}): Promise<Quote> {
    const body = json(params);
    return this.#retrier.read({ method: 'POST', path: '/v1/quotes', body, expect: 'order_lines' }, options);
  }

  /**
   * Quotes a cart and orders it. If only coupons are refused, it does both again without their
   * promotions, so let the buyer confirm `total`. Calls with the same key and SKUs share one order.
   *
   * @throws OutcomeUnknownError if the order may exist. Repeat the call with `retry: true`, or call
   * `quotes.abandon`. The error's `resolve` and `abandon` do the same.
   * @throws NotExecutedError if this call has certainly placed no order.
   */
  async order(params: OrderWithQuote, options: PlaceOptions = {}): Promise<QuotedResult> {
    checkOptions(options, PLACE_OPTIONS);
    const cart: OrderWithQuote = JSON.parse(json(params)); // The caller may change its object.
    const key = keyOf(options);
    const keys = keysOf(key);
    const coordinator = firstSku(cart);
    const remaining = this.#countdown(options);
    const excluded: string[] = [];
    let inDoubt = Boolean(options.retry);
    try {
      for (;;) {
        const orderKey = keys.shift()!;
        const quote = await this.create(quoteRequest(cart, excluded), remaining());
        const placeOptions = { ...options, ...remaining(), key: orderKey };
        const result = await this.#orders.place(placement(cart, quote, coordinator), placeOptions);
        if (result.outcome === 'accepted') return withTotal({ ...result, key, quote, excluded });

        const promotions = keys.length > 0 ? refusedPromotions(quote, result, inDoubt) : undefined;
        inDoubt = true; // Another call with this key may have an order.
        if (promotions || result.code === 'idempotency_key_reused') {
          const { order } = await this.#orders.fence(coordinator, orderKey, remaining());
          if (order) return withTotal({ ...adopt(cart, order, key), quote: undefined, excluded });
        } else if (result.code !== 'fenced') {
          return { ...result, key, quote, excluded };
        }
        if (keys.length === 0) return { ...result, key, quote, excluded };
        excluded.push(...(promotions ?? []));
      }
    } catch (error) {
      if (!(error instanceof HoldfastError) || (error instanceof NotExecutedError && !inDoubt)) throw error;
      const { priority } = options;
      throw this.#unknown(cart, key, error, (next) => this.order(cart, { ...next, key, priority, retry: true }));
    }
  }

  /** Is `orders.abandon` for a key of `quotes.order`. Of `params`, only the SKUs matter. */
  async abandon(params: Goods, options: CallOptions & { key: string }): Promise<PlaceResult> {
    checkOptions(options, [...CALL_OPTIONS, 'key']);
    const { key } = options;
    const keys = keysOf(key);
    const sku = firstSku(params);
    const remaining = this.#countdown(options);
    try {
      for (;;) {
        const result = await this.#orders.abandon({ sku }, { ...remaining(), key: keys.shift()! });
        if (result.outcome === 'accepted' || result.code !== 'fenced' || keys.length === 0) return { ...result, key };
      }
    } catch (error) {
      throw error instanceof OutcomeUnknownError ? this.#unknown({ lines: [{ sku }] }, key, error) : error;
    }
  }

  /** Returns a function for the options of each request, so that all share one deadline. */
  #countdown({ signal, timeoutMs = this.#retrier.timeoutMs }: CallOptions): () => CallOptions {
    if (typeof timeoutMs !== 'number') throw invalidArgument('The option timeoutMs must be a number.');
    const deadline = performance.now() + timeoutMs;
    return () => ({ signal, timeoutMs: deadline - performance.now() });
  }

  /** Without `resolve`, the caller has given up, so resolving continues to abandon. */
  #unknown(goods: Goods, key: string, cause: Error, resolve?: (options?: CallOptions) => Promise<PlaceResult>) {
    const abandon = (options?: CallOptions) => this.abandon(goods, { ...options, key });
    const message =
      `The order with the key ${key} may exist. Call resolve() or abandon() on this error, ` +
      'and do not order again with another key. The cause has the last attempt.';
    return new OutcomeUnknownError(message, { key, recovery: { resolve: resolve ?? abandon, abandon }, cause });
  }
}

function keysOf(key: string): string[] {
  if (checkKey(key).length > 253) throw invalidArgument('The key of an order with a quote has at most 253 characters.');
  return KEY_SUFFIXES.map((suffix) => key + suffix);
}

function firstSku(goods: Goods): string {
  if (!Array.isArray(goods?.lines) || !goods.lines.every((line) => typeof line?.sku === 'string')) {
    throw invalidArgument('The lines must be an array of objects with sku and unit_price.');
  }
  return coordinatorOf({ lines: goods.lines });
}

function quoteRequest(cart: OrderWithQuote, excluded: string[]): QuoteRequest {
  const { client_ref, hold_ttl_ms, lines, ...request } = cart;
  if (excluded.length > 0) request.exclude = [...(request.exclude ?? []), ...excluded];
  return { ...request, lines: lines.map(({ ticket, ...line }) => line) };
}

function placement(cart: OrderWithQuote, quote: Quote, coordinator: string): PlaceOrder {
  const { codes, exclude, ...order } = cart;
  const lines = quote.order_lines.map(({ sku, variant, any_of, ref, qty, amount, optional = false }) => {
    const line = { sku, ...(variant && { variant }), ...(any_of && { any_of }), ...(ref && { ref }), qty, amount, optional };
    const ticket = cart.lines.find((given) => given.sku === line.sku && given.ticket)?.ticket;
    return ticket ? { ...line, ticket } : line;
  });
  return { ...order, lines, coordinator };
}

/**
 * Returns the promotions whose coupons were refused, or undefined if the refusal is final. A call in
 * doubt can get the remembered refusal of another call, for a coupon that its own quote lacks.
 */
function refusedPromotions({ coupons = [], lines }: Quote, { problem }: Refused, inDoubt: boolean) {
  const skus = (problem.refused ?? []).map((line) => line.sku);
  const mayBeCoupon = (sku: string) =>
    coupons.some((coupon) => coupon.sku === sku) || (inDoubt && !lines.some((line) => line.sku === sku));
  if (skus.length === 0 || !skus.every(mayBeCoupon)) return undefined;
  return coupons.filter((coupon) => skus.includes(coupon.sku)).map((coupon) => coupon.promotion);
}

/** Returns the order of another call, if a quote for the same cart can have placed it. */
function adopt(cart: OrderWithQuote, order: Order, key: string): PlaceResult {
  const sameBuyer = order.user === cart.user && (order.client_ref ?? '') === (cart.client_ref ?? '');
  if (sameBuyer && sameGoods(cart, order)) return resultOf(order, key, true);
  const detail = 'The key has placed an order for another cart. Use a new key for a new order.';
  const reused = refusal(key, 'idempotency_key_reused', 'Idempotency key reused', detail);
  return { ...reused, problem: { ...reused.problem, status: 422 } };
}

/**
 * Allows for free gifts and coupons, and for a gift that adds a unit to a line. Any variant can be
 * the pick for `any_of`, because an order does not show the groups.
 */
function sameGoods(cart: OrderWithQuote, order: Order): boolean {
  const wanted = cart.lines.map(({ sku, variant, ref, qty }) => ({ sku, variant: variant ?? '', ref: ref ?? '', missing: qty ?? 1 }));
  wanted.sort((a, b) => Number(!a.variant) - Number(!b.variant)); // Named variants go first.
  for (const { sku, variant = '', ref = '', qty, amount } of order.lines) {
    let surplus = qty;
    for (const line of wanted) {
      if (line.sku !== sku || line.ref !== ref || ![variant, ''].includes(line.variant)) continue;
      const units = Math.min(surplus, line.missing);
      surplus -= units;
      line.missing -= units;
    }
    if (amount === undefined || (surplus === qty && amount > 0)) return false;
  }
  return wanted.every((line) => line.missing === 0);
}

function withTotal(result: PlaceResult & Quoted): QuotedResult {
  if (result.outcome === 'refused') return result;
  return { ...result, total: result.order.lines.reduce((sum, line) => sum + (line.amount ?? 0), 0) };
}
