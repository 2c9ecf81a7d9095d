import { setTimeout as sleep } from 'node:timers/promises';
import { Injectable } from '@nestjs/common';
import {
  EventBus,
  isGraphQlErrorResult,
  Logger,
  Order,
  OrderService,
  RequestContextService,
  TransactionalConnection,
  VendureEvent,
  type ID,
  type OrderState,
  type RequestContext,
} from '@vendure/core';
import { HoldfastError, type Order as HoldfastOrder } from 'holdfast-sdk';
import { IsNull } from 'typeorm';
import { HoldfastHold } from './entities.js';
import { Holds, ignore, isLive, keyOf, sameUnits, unitsOf } from './holds.js';
import { Link, LOG } from './options.js';

/** The pause after a failure. */
export const RETRY_MS = 3000;
/** The time that the feed has to report an expiry. Afterwards, the order is reconciled anyway. */
const FEED_GRACE_MS = 60_000;
const SQLITE_POLL_MS = 10;

const UNSUCCESSFUL_PAYMENT_STATES = ['Declined', 'Error', 'Cancelled'];

/** An order was paid but got no units, and has been cancelled. The shop owes its payments back. */
export class HoldfastRefundDueEvent extends VendureEvent {
  constructor(
    readonly ctx: RequestContext,
    /** Has its `payments`. */
    readonly order: Order,
    /** Holdfast's reason or code, such as `too_late`, `cancelled` or `sold_out`. */
    readonly reason: string,
  ) {
    super();
  }
}

/** Vendure has refused a transition that the reconciler needs. */
class TransitionRefused extends Error {}

/** Returns when to reconcile a live hold if no event arrives. */
export function backstop(current: HoldfastOrder): number {
  const deadline = current.expires_at ? Date.parse(current.expires_at) : 0;
  return Math.max(deadline, Date.now()) + (current.state === 'held' ? FEED_GRACE_MS : 0);
}

/**
 * Makes a Vendure order and its order in Holdfast agree. It decides from their current states and
 * never from an event, so any process can run it at any time, and any number of times.
 */
@Injectable()
export class Reconciler {
  constructor(
    private readonly connection: TransactionalConnection,
    private readonly contexts: RequestContextService,
    private readonly events: EventBus,
    private readonly orders: OrderService,
    private readonly holds: Holds,
    private readonly link: Link,
  ) {}

  /** Does nothing unless the order is due. After a failure, the order is due again later. */
  async reconcile(orderId: ID): Promise<void> {
    const failure = await this.withOrder(orderId, async (ctx, order, hold) => {
      if (!hold || hold.dueAt === null || hold.dueAt > Date.now()) return;
      await this.holds.save(ctx, orderId, { dueAt: null });
      if (hold.status === 'unpaid') await this.reconcileUnpaid(ctx, order, hold);
      if (hold.status === 'paid') await this.reconcilePaid(ctx, order, hold);
      if (hold.status === 'sold' && order) await this.reconcileSold(order, hold);
      if (hold.status === 'refund_due' && order) await this.reconcileRefund(ctx, order, hold);
    }).catch((error: unknown) => error);
    if (!failure) return;
    Logger.error(`Cannot reconcile the order with the ID ${orderId}; retrying. ${failure}`, LOG);
    await this.connection.rawConnection.getRepository(HoldfastHold).update({ orderId }, { dueAt: Date.now() + RETRY_MS });
  }

  /**
   * Handles an event of the feed. An order in Holdfast that the hold does not name is left over from
   * a checkout that rolled back, crashed or lost its response. The cart gets it, or it is released.
   */
  async notice(orderId: ID, holdfastId: string): Promise<void> {
    const failure = await this.withOrder(orderId, async (ctx, order, hold) => {
      if (hold?.holdfastId === holdfastId) return this.holds.save(ctx, orderId, { dueAt: Date.now() });
      const leftover = await this.holds.read(holdfastId);
      if (!isLive(leftover) || order?.state !== 'AddingItems') return this.holds.release(ctx, leftover);
      const current = await this.holds.read(hold?.holdfastId);
      if (isLive(current)) return this.holds.release(ctx, leftover);
      await this.holds.release(ctx, current);
      await this.holds.save(ctx, orderId, { holdfastId, dueAt: Date.now() });
    });
    if (failure) throw failure;
  }

  /**
   * Runs `work` under the order's lock, so a running checkout commits or rolls back first. `order`
   * is null if it was deleted. An expected failure keeps the finished steps, and is returned.
   */
  private async withOrder(
    orderId: ID,
    work: (ctx: RequestContext, order: Order | null, hold: HoldfastHold | null) => Promise<void>,
  ): Promise<Error | undefined> {
    const where = { id: orderId };
    const found = await this.connection.rawConnection.getRepository(Order).findOne({ where, relations: { channels: true } });
    // An order belongs to the default channel, and to the channel in which it was created.
    const channel = found?.channels.find(({ code }) => code !== '__default_channel__');
    const outer = await this.contexts.create({ apiType: 'admin', channelOrToken: channel?.token });
    // SQLite has one connection and no row locks, so only the end of all transactions shows that
    // no checkout is running. Other databases return a new runner, which is idle.
    const runner = this.connection.rawConnection.createQueryRunner();
    while (runner.isTransactionActive) await sleep(SQLITE_POLL_MS);
    return this.connection.withTransaction(outer, async (ctx) => {
      await this.holds.lock(ctx, orderId);
      const relations = { lines: { productVariant: true }, customer: true, payments: { refunds: true } };
      const order = await this.connection.getRepository(ctx, Order).findOne({ where, relations });
      try {
        await work(ctx, order, await this.holds.find(ctx, orderId));
        return undefined;
      } catch (error) {
        if (!(error instanceof HoldfastError || error instanceof TransitionRefused)) throw error;
        await this.holds.touch(ctx, orderId);
        return error;
      }
    });
  }

  private async reconcileUnpaid(ctx: RequestContext, order: Order | null, hold: HoldfastHold): Promise<void> {
    // The order was cancelled after a partial payment, or while the provider was charging.
    if (order?.state === 'Cancelled' && !order.orderPlacedAt && hasPayments(order)) {
      await this.holds.save(ctx, order.id, { status: 'refund_due', refundReason: 'cancelled', dueAt: Date.now() });
      return this.announceRefund(ctx, order, 'cancelled');
    }
    const wanted = unitsOf(isCart(order) ? this.holds.limitedLines(order) : []);
    const current = await this.holds.read(hold.holdfastId);
    if (isLive(current)) {
      // A cart gives up the units that it no longer has. It gets more only at its next checkout.
      const lines = current.lines
        .map(({ sku, variant, qty }) => ({ sku, variant, qty: Math.min(qty, wanted.get(keyOf({ sku, variant })) ?? 0) }))
        .filter(({ qty }) => qty > 0);
      const kept = unitsOf(lines);
      const dueAt = backstop(current);
      if (current.state === 'held' && kept.size > 0 && !sameUnits(kept, unitsOf(current.lines))) {
        await this.link.client.orders.update(current.id, { revision: current.revision, lines });
      }
      if (kept.size > 0 && dueAt > Date.now()) {
        // In SQLite, a request may have made the order due again meanwhile.
        await this.connection.getRepository(ctx, HoldfastHold).update({ orderId: hold.orderId, dueAt: IsNull() }, { dueAt });
        return;
      }
    }
    await this.holds.release(ctx, current);
    if (order && current?.state === 'confirmed') {
      Logger.warn(`Order ${order.code} has lost its payment in a rollback. Check whether its customer was charged.`, LOG);
    }
    const isPaying = order?.payments.some(({ state }) => !UNSUCCESSFUL_PAYMENT_STATES.includes(state));
    if (order?.state === 'ArrangingPayment' && wanted.size > 0 && !isPaying) await this.transition(ctx, order, 'AddingItems');
  }

  private async reconcilePaid(ctx: RequestContext, order: Order | null, hold: HoldfastHold): Promise<void> {
    const target = isCart(order) ? paidState(order) : undefined;
    if (!order || !target) return this.holds.save(ctx, hold.orderId, { status: 'unpaid', dueAt: Date.now() });
    const limited = this.holds.limitedLines(order).length > 0;
    if (limited && !(await this.holds.sell(ctx, order, hold.holdfastId))) return;
    // The cart may have been reopened while the provider was charging the customer.
    if (order.state === 'AddingItems') await this.transition(ctx, order, 'ArrangingPayment');
    await this.transition(ctx, order, target);
  }

  private async reconcileSold(order: Order, hold: HoldfastHold): Promise<void> {
    const current = await this.holds.read(hold.holdfastId);
    // Variants that are no longer limited count too, because their units are still sold.
    if (current) await this.holds.returnExcess(current, order.state === 'Cancelled' ? [] : order.lines);
  }

  private async reconcileRefund(ctx: RequestContext, order: Order, hold: HoldfastHold): Promise<void> {
    if (order.state !== 'Cancelled') {
      await this.transition(ctx, order, 'Cancelled');
      await this.announceRefund(ctx, order, hold.refundReason ?? 'unknown');
    }
    await this.holds.release(ctx, await this.holds.read(hold.holdfastId));
    if (hasPayments(order)) return;
    if (hold.holdfastId) {
      const marked = this.link.client.payments.markRefunded(hold.holdfastId, { payment_id: order.code });
      await marked.catch(ignore('order_not_found', 'payment_bought_order'));
    }
    await this.holds.save(ctx, order.id, { status: 'refunded' });
  }

  private async announceRefund(ctx: RequestContext, order: Order, reason: string): Promise<void> {
    const note = `The order was paid but got no units (${reason}). Refund or cancel its payments.`;
    await this.orders.addNoteToOrder(ctx, { id: order.id, note, isPublic: false });
    await this.events.publish(new HoldfastRefundDueEvent(ctx, order, reason));
    Logger.warn(`Order ${order.code}: ${note}`, LOG);
  }

  private async transition(ctx: RequestContext, order: Order, state: OrderState): Promise<void> {
    const result = await this.orders.transitionToState(ctx, order.id, state);
    if (isGraphQlErrorResult(result)) {
      throw new TransitionRefused(`Order ${order.code} cannot become ${state}: ${result.transitionError}`);
    }
    order.state = state;
  }
}

function isCart(order: Order | null): order is Order {
  return order !== null && !order.orderPlacedAt && order.state !== 'Cancelled';
}

function hasPayments(order: Order): boolean {
  return amountPaid(order, ['Authorized', 'Settled']) > 0;
}

/** Returns the state that the order's payments allow, if they cover its total. */
function paidState(order: Order): OrderState | undefined {
  if (amountPaid(order, ['Settled']) >= order.totalWithTax) return 'PaymentSettled';
  return amountPaid(order, ['Authorized', 'Settled']) >= order.totalWithTax ? 'PaymentAuthorized' : undefined;
}

/** Adds up the payments in the given states, without their settled refunds. */
function amountPaid(order: Order, states: string[]): number {
  let amount = 0;
  for (const payment of order.payments.filter(({ state }) => states.includes(state))) {
    amount += payment.amount;
    for (const refund of payment.refunds) amount -= refund.state === 'Settled' ? refund.total : 0;
  }
  return amount;
}
