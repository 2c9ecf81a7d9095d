import { Injectable } from '@nestjs/common';
import {
  EntityNotFoundError,
  IllegalOperationError,
  isGraphQlErrorResult,
  Logger,
  OrderService,
  OrderStateMachine,
  Payment,
  TransactionalConnection,
  type CurrencyCode,
  type ID,
  type Order,
  type RequestContext,
} from '@vendure/core';
import { Holds } from './holds.js';
import { message } from './messages.js';
import { amountPaid } from './money.js';
import { LOG } from './options.js';
import { isCart, Reconciler } from './reconciler.js';

/** Money that a provider has taken or reserved, to pay all that was left of an order's total. */
export interface Charge {
  /** The code of the payment method. */
  method: string;
  /** The provider's ID. The method's handler must return the same. */
  transactionId: string;
  /** In Vendure's minor units. */
  amount: number;
  currency: CurrencyCode;
  state: 'Authorized' | 'Settled';
  /** What the method's handler needs to create the payment. */
  metadata: Payment['metadata'];
}

/**
 * The two steps around a provider that charges first, and then calls a webhook. Both commit by
 * themselves, so call them outside a transaction.
 */
@Injectable()
export class HoldfastCharges {
  constructor(
    private readonly connection: TransactionalConnection,
    private readonly orders: OrderService,
    private readonly states: OrderStateMachine,
    private readonly holds: Holds,
    private readonly reconciler: Reconciler,
  ) {}

  /** Holds the cart's limited lines and keeps its state. If it throws, do not charge the customer. */
  async hold(outer: RequestContext, orderId: ID): Promise<void> {
    const refusal = await this.withOrder(outer, orderId, async (ctx, order) => {
      if (order.orderPlacedAt || this.holds.limitedLines(order).length === 0) return undefined;
      const hold = await this.holds.find(ctx, orderId);
      if (hold?.status === 'paid') return new IllegalOperationError(message(ctx, 'payment_pending'));
      if (hold?.status === 'refund_due') return new IllegalOperationError(message(ctx, 'refund_due'));
      if (order.state === 'ArrangingPayment') {
        const reason = await this.holds.checkOut(ctx, order, hold);
        return reason && new IllegalOperationError(reason);
      }
      // This runs the checks of all order processes, including the plugin's, and saves no state.
      return this.states.transition(ctx, order, 'ArrangingPayment').then(() => undefined, (error: unknown) => error);
    });
    if (refusal) throw refusal;
  }

  /**
   * Makes the charge a payment of the order exactly once, whatever the order's state. The payment
   * then places the order, or a refund becomes due. If it throws, let the provider call again.
   */
  async record(outer: RequestContext, orderId: ID, charge: Charge): Promise<void> {
    await this.withOrder(outer, orderId, (ctx, order) => this.pay(ctx, order, charge)).catch((error: unknown) => {
      Logger.error(`Adding the payment ${charge.transactionId} has rolled back; storing it for the reconciler. ${error}`, LOG);
    });
    await this.withOrder(outer, orderId, async (ctx, order) => {
      const payment = paymentOf(order, charge);
      if (!payment) return this.store(ctx, order, charge);
      if (payment.state !== 'Authorized' || charge.state !== 'Settled') return;
      const settled = await this.orders.settlePayment(ctx, payment.id);
      if (isGraphQlErrorResult(settled)) throw new Error(`Cannot settle the payment ${charge.transactionId}: ${settled.message}`);
    });
  }

  /** Takes the usual steps of a payment plugin. If Vendure refuses one, no payment is added. */
  private async pay(ctx: RequestContext, order: Order, charge: Charge): Promise<void> {
    if (paymentOf(order, charge)) return;
    const payable = isCart(order) ? !mismatch(order, charge) : order.state === 'ArrangingAdditionalPayment';
    if (!payable) return;
    if (isCart(order) && order.state !== 'ArrangingPayment') await this.orders.transitionToState(ctx, order.id, 'ArrangingPayment');
    await this.orders.addPaymentToOrder(ctx, order.id, { method: charge.method, metadata: charge.metadata });
  }

  /** Bypasses the order and payment processes, so that none of them can refuse or roll it back. */
  private async store(ctx: RequestContext, order: Order, charge: Charge): Promise<void> {
    const { method, transactionId, amount, state, metadata } = charge;
    const payment = new Payment({ order: { id: order.id }, method, transactionId, amount, state, metadata });
    await this.connection.getRepository(ctx, Payment).save(payment);
    await this.holds.save(ctx, order.id, { dueAt: Date.now() });
    const refundReason = isCart(order) && mismatch(order, charge);
    if (refundReason) await this.holds.oweRefund(ctx, order.id, refundReason);
    else await this.reconciler.noticePayment(ctx, order.id);
  }

  private withOrder<T>(outer: RequestContext, orderId: ID, work: (ctx: RequestContext, order: Order) => Promise<T>): Promise<T> {
    return this.connection.withTransaction(outer, async (ctx) => {
      await this.holds.lock(ctx, orderId);
      const order = await this.orders.findOne(ctx, orderId);
      if (!order) throw new EntityNotFoundError('Order', orderId);
      order.payments = await this.orders.getOrderPayments(ctx, orderId);
      return work(ctx, order);
    });
  }
}

function paymentOf(order: Order, charge: Charge): Payment | undefined {
  return order.payments.find(({ transactionId }) => transactionId === charge.transactionId);
}

/** Returns the reason for a refund if the cart has changed so that the charge cannot pay it. */
function mismatch(order: Order, charge: Charge): string | undefined {
  if (charge.currency !== order.currencyCode) return 'changed';
  return amountPaid(order) + charge.amount < order.totalWithTax ? 'underpaid' : undefined;
}
