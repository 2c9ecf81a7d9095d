import { HoldfastError, invalidArgument, NotExecutedError, type ErrorCode } from './errors.js';
import type { Grouper } from './group.js';
import { CALL_OPTIONS, checkOptions, orderRoute } from './input.js';
import type { Retrier } from './retry.js';
import type {
  CallOptions,
  ConfirmOrder,
  DueRefund,
  MarkRefunded,
  Order,
  Payment,
  Problem,
  Refund,
  Schemas,
  WriteOptions,
} from './types.js';

interface Notice {
  /** The order ID that you gave the provider at checkout. A payment without it is ignored. */
  order_id: string | null | undefined;
  /** The provider's ID of the payment. */
  payment_id: string;
  /**
   * Everything that was paid for the order, in the currency's minor unit. Take it from the
   * provider, and check its currency. The order's own total would prove nothing.
   */
  amount?: number | undefined;
  /**
   * The order's revision that you charged for. It may be a string from the provider's metadata.
   * A payment without it for a changed order goes to review.
   */
  revision?: number | string | null | undefined;
  /** The provider reports that the whole charge was paid back. Do not pass partial refunds. */
  refunded?: boolean | undefined;
}

/**
 * The content of a payment provider's webhook, after you have verified its signature. Only the
 * notice of a refund needs no `amount`.
 */
export type PaymentNotice = Notice & ({ amount: number } | { refunded: true });

/** Money that needs a person, for example a payment for another cluster's order. */
export interface ReviewCase {
  order_id: string;
  payment_id: string;
  /** `same_charge` means that the charge may have bought the order under another ID. */
  code: ErrorCode | 'same_charge';
  detail: string;
}

/** What `settle` needs from you and from your payment provider's SDK. */
export interface PaymentProvider {
  /** Pays a whole charge back. It must be idempotent, so use the charge as its idempotency key. */
  refund(charge: string): unknown;
  /** Stores the case durably, for a person. It can be called more than once for a payment. */
  review(reviewCase: ReviewCase): unknown;
  /** Maps any ID of a payment to that of its charge. You need it if one charge has several IDs. */
  chargeOf?(paymentId: string): string | Promise<string>;
}

/** How a webhook has ended. Respond with 200 to all of them. */
export type Settlement =
  | { result: 'confirmed'; payment: Schemas['ConfirmedPayment'] }
  | { result: 'refunded'; reason: Refund['reason'] }
  | ({ result: 'review' } & ReviewCase)
  | { result: 'ignored' };

/** A repeated webhook would get these codes again, so they go to a person. */
const FINAL_CODES: readonly ErrorCode[] = [
  'order_not_found',
  'payment_bought_order',
  'too_many_refunds',
  'invalid_state',
  'invalid_value',
  'missing_field',
  'bad_path',
  'invalid_argument',
];

/** A freeze leaves a payment undecided, so an earlier attempt can still succeed after it. */
const covers = (refusal: Problem) => refusal.code !== 'frozen';

/** Records payments and refunds. All calls are safe to repeat. */
export class Payments {
  readonly #retrier: Retrier;
  readonly #grouper: Grouper;

  /** @internal */
  constructor(retrier: Retrier, grouper: Grouper) {
    this.#retrier = retrier;
    this.#grouper = grouper;
  }

  /**
   * Reports a charge. It either buys the order or is due for a refund, and that decision is final.
   * Pass `amount`, so that less than the order's `total` does not buy, and `revision`.
   */
  async report(orderId: string, params: ConfirmOrder, options: WriteOptions = {}): Promise<Payment> {
    const route = orderRoute(orderId, '/payments');
    const send = this.#grouper.forCommand('pay', orderId, params);
    return this.#retrier.write({ method: 'POST', ...route, expect: 'order', covers, send }, params, options);
  }

  /**
   * Records a payment that you can still void. If it cannot buy the order, it is refused for good.
   */
  async confirm(orderId: string, params: ConfirmOrder, options: WriteOptions = {}): Promise<Order> {
    const route = orderRoute(orderId, '/confirm');
    const send = this.#grouper.forCommand('confirm', orderId, params);
    return this.#retrier.write({ method: 'POST', ...route, expect: 'state', covers, send }, params, options);
  }

  /** Records that you have paid a payment back. */
  async markRefunded(orderId: string, params: MarkRefunded, options: WriteOptions = {}): Promise<Refund> {
    const route = orderRoute(orderId, '/refunds');
    return this.#retrier.write({ method: 'POST', ...route, expect: 'refunded_at', covers }, params, options);
  }

  /** Iterates over the refunds that you still owe. `limit` is the size of a page. */
  listRefunds(params: { order?: string; limit?: number } = {}, options: CallOptions = {}): AsyncGenerator<DueRefund, void> {
    return this.#retrier.list({ method: 'GET', path: '/v1/refunds', expect: 'refunds' }, params, options);
  }

  /**
   * Handles one webhook of a payment provider: it reports the payment, and pays and marks the
   * refund if one is due. Each step is safe to repeat. `timeoutMs` applies to each request.
   *
   * Respond with 200 if it returns. Respond with 503 if it throws, so that the provider calls
   * again.
   */
  async settle(notice: PaymentNotice, provider: PaymentProvider, options: CallOptions = {}): Promise<Settlement> {
    checkOptions(notice, ['order_id', 'payment_id', 'amount', 'revision', 'refunded']);
    checkOptions(options, CALL_OPTIONS);
    if (typeof provider?.refund !== 'function' || typeof provider.review !== 'function') {
      throw invalidArgument('The provider needs the functions refund and review.');
    }
    const { order_id, amount } = notice;
    if (!order_id) return { result: 'ignored' };
    if (!notice.refunded && !Number.isSafeInteger(amount)) {
      throw invalidArgument("Pass the amount that was paid, as an integer in the currency's minor unit: 2500 for 25.00.");
    }
    const chargeOf = async (id: string) => (provider.chargeOf ? provider.chargeOf(id) : id);
    const payment_id = await chargeOf(notice.payment_id);
    // A wrong type would send every payment to review, and the provider would not call again.
    if (typeof payment_id !== 'string') {
      throw invalidArgument(
        'payment_id, and the result of chargeOf, must be a string. Convert a numeric ID with String(id).',
      );
    }
    const review = async (code: ReviewCase['code'], detail: string): Promise<Settlement> => {
      await provider.review({ order_id, payment_id, code, detail });
      return { result: 'review', order_id, payment_id, code, detail };
    };

    if (!notice.refunded) {
      const revision = (notice.revision ?? '') === '' ? undefined : Number(notice.revision);
      const payment = await this.report(order_id, { payment_id, amount, revision }, options).catch(keepFinal);
      if (payment instanceof NotExecutedError) return review(payment.code, payment.message);
      if (payment.result === 'confirmed') return { result: 'confirmed', payment };
      if (payment.result !== 'refund_due') {
        throw new HoldfastError('The payment has an unknown result. Upgrade this package.');
      }
      if (payment.refunded_at) return { result: 'refunded', reason: payment.reason };

      // The order has no payment_id if it is unpaid or has left memory.
      const first = (payment.order as Partial<Order>).payment_id;
      if (first ? (await chargeOf(first)) === payment_id : payment.reason === 'duplicate') {
        return review('same_charge', 'This charge may have bought the order under another ID.');
      }
      await provider.refund(payment_id);
    }
    const refund = await this.markRefunded(order_id, { payment_id }, options).catch(keepFinal);
    if (refund instanceof NotExecutedError) return review(refund.code, refund.message);
    return { result: 'refunded', reason: refund.reason };
  }
}

function keepFinal(error: unknown): NotExecutedError {
  if (error instanceof NotExecutedError && FINAL_CODES.includes(error.code)) return error;
  throw error;
}
