import { json } from './input.js';
import type { Retrier } from './retry.js';
import type { CallOptions, Quote, QuoteRequest } from './types.js';

/** Applies the promotions to a cart. */
export class Quotes {
  readonly #retrier: Retrier;

  /** @internal */
  constructor(retrier: Retrier) {
    this.#retrier = retrier;
  }

  /**
   * Returns the price of a cart, and reserves nothing. To buy at this price, pass the same cart to
   * `orders.place`, with the quote's `total` as `expected_total`. With `order_id`, it prices a
   * change of that order, whose coupons and gifts count as available.
   */
  async create(params: QuoteRequest, options: CallOptions = {}): Promise<Quote> {
    const body = json(params);
    return this.#retrier.read({ method: 'POST', path: '/v1/quotes', body, expect: 'lines' }, options);
  }
}
