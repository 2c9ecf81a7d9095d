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
import { HoldfastError } from 'holdfast-sdk';
import { IsNull } from 'typeorm';
import { HoldfastHold } from './entities.js';
import { backstop, Holds, ignore, isLive, keyOf, sameUnits, unitsOf } from './holds.js';
import { amountPaid, paidState, surplus } from './money.js';
import { Link, LOG } from './options.js';

/** The pause after a failure. */
export const RETRY_MS = 3000;

const UNSUCCESSFUL_PAYMENT_STATES = ['Declined', 'Error', 'Cancelled'];

/** The shop owes money back: an order got no units and was cancelled, or it was paid too much. */
export class HoldfastRefundDueEvent extends VendureEvent {
  constructor(
    readonly ctx: RequestContext,
    /** Has its `payments`. */
    readonly order: Order,
    /** Such as `too_late`, `sold_out` or `underpaid`. With `overpaid`, the order stays as it is. */
    readonly reason: string,
    /** All that is owed for the order, including what earlier events left unpaid. */
    readonly amount: number,
  ) {
    super();
  }
}

/** Vendure has refused a transition that the reconciler needs. */
class TransitionRefused extends Error {}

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
      if (hold.status === 'sold' || hold.status === 'refund_surplus') await this.reconcileSold(ctx, order, hold);
      if (hold.status === 'refund_due') await this.reconcileRefund(ctx, order, hold);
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
      if (!isLive(leftover) || order.state !== 'AddingItems') return this.holds.release(ctx, leftover);
      const current = await this.holds.read(hold?.holdfastId);
      if (isLive(current)) return this.holds.release(ctx, leftover);
      await this.holds.release(ctx, current);
      await this.holds.save(ctx, orderId, { holdfastId, dueAt: Date.now() });
    });
    if (failure) throw failure;
  }

  /** Handles a new payment of an order that has a hold. The caller must have the order's lock. */
  async noticePayment(ctx: RequestContext, orderId: ID): Promise<void> {
    const order = await this.connection.getRepository(ctx, Order).findOneOrFail({ where: { id: orderId }, relations: { payments: { refunds: true } } });
    if (order.orderPlacedAt) return surplus(order) > 0 ? this.oweSurplus(ctx, order) : undefined;
    // A cancelled order starts again even if it has a refund, so that this payment is announced too.
    const hold = await this.holds.find(ctx, orderId);
    if (hold?.status !== 'refund_due' || order.state === 'Cancelled') await this.holds.save(ctx, orderId, { status: 'paid' });
  }

  /** Records that a placed order was paid twice, or for a larger cart. It keeps its units. */
  async oweSurplus(ctx: RequestContext, order: Order): Promise<void> {
    await this.holds.save(ctx, order.id, { status: 'refund_surplus', refundReason: 'overpaid' });
    await this.announceRefund(ctx, order, 'overpaid');
  }

  /**
   * Runs `work` under the order's lock, so a running checkout commits or rolls back first.
   * An expected failure keeps the finished steps, and is returned.
   */
  private async withOrder(
    orderId: ID,
    work: (ctx: RequestContext, order: Order, hold: HoldfastHold | null) => Promise<void>,
  ): Promise<Error | undefined> {
    const where = { id: orderId };
    const found = await this.connection.rawConnection.getRepository(Order).findOne({ where, relations: { channels: true } });
    // An order belongs to the default channel, and to the channel in which it was created.
    const channel = found?.channels.find(({ code }) => code !== '__default_channel__');
    const outer = await this.contexts.create({ apiType: 'admin', channelOrToken: channel?.token });
    await this.holds.awaitSqlite();
    return this.connection.withTransaction(outer, async (ctx) => {
      await this.holds.lock(ctx, orderId);
      const relations = { lines: { productVariant: true }, customer: true, payments: { refunds: true } };
      const order = await this.connection.getRepository(ctx, Order).findOne({ where, relations });
      try {
        // An order without a row in the table of holds can be deleted. Its leftovers then expire.
        if (order) await work(ctx, order, await this.holds.find(ctx, orderId));
        return undefined;
      } catch (error) {
        if (!(error instanceof HoldfastError || error instanceof TransitionRefused)) throw error;
        await this.holds.touch(ctx, orderId);
        return error;
      }
    });
  }

  private async reconcileUnpaid(ctx: RequestContext, order: Order, hold: HoldfastHold): Promise<void> {
    // The order was cancelled after a partial payment, or while the provider was charging.
    if (order.state === 'Cancelled' && !order.orderPlacedAt && amountPaid(order) > 0) {
      await this.holds.oweRefund(ctx, order.id, 'cancelled');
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
    if (current?.state === 'confirmed') {
      await this.warn(ctx, order, 'The order has lost its payment in a rollback. Check whether its customer was charged.');
    }
    const isPaying = order.payments.some(({ state }) => !UNSUCCESSFUL_PAYMENT_STATES.includes(state));
    if (order.state === 'ArrangingPayment' && wanted.size > 0 && !isPaying) await this.transition(ctx, order, 'AddingItems');
  }

  private async reconcilePaid(ctx: RequestContext, order: Order, hold: HoldfastHold): Promise<void> {
    if (order.orderPlacedAt && surplus(order) > 0) {
      // The cart lost all its limited lines after the intent, so it was placed without a sale.
      await this.holds.touch(ctx, order.id);
      return this.oweSurplus(ctx, order);
    }
    const target = isCart(order) ? paidState(order) : undefined;
    if (!target) return this.holds.save(ctx, hold.orderId, { status: 'unpaid', dueAt: Date.now() });
    const limited = this.holds.limitedLines(order).length > 0;
    if (limited && !(await this.holds.sell(ctx, order, hold.holdfastId))) return;
    // The cart may have been reopened while the provider was charging the customer.
    if (order.state === 'AddingItems' || order.state === 'Draft') {
      const result = await this.orders.transitionToState(ctx, order.id, 'ArrangingPayment');
      if (isGraphQlErrorResult(result)) {
        // Only an outage passes. An emptied cart or a deleted variant would be refused forever.
        if (result.transitionError.endsWith('(unavailable)')) throw new TransitionRefused(result.transitionError);
        return this.holds.oweRefund(ctx, order.id, 'checkout_refused');
      }
    }
    await this.transition(ctx, order, target);
  }

  private async reconcileSold(ctx: RequestContext, order: Order, hold: HoldfastHold): Promise<void> {
    if (hold.status === 'refund_surplus' && surplus(order) === 0) await this.holds.save(ctx, order.id, { status: 'sold', refundReason: null });
    const current = await this.holds.read(hold.holdfastId);
    if (order.state === 'Cancelled' || current?.state !== 'confirmed') return this.holds.release(ctx, current);
    // Variants that are no longer limited count too, because their units are still sold.
    await this.holds.returnExcess(current, order.lines);
  }

  private async reconcileRefund(ctx: RequestContext, order: Order, hold: HoldfastHold): Promise<void> {
    if (order.state !== 'Cancelled') {
      const result = await this.orders.cancelOrder(ctx, { orderId: order.id });
      if (isGraphQlErrorResult(result)) throw new TransitionRefused(`Order ${order.code} cannot be cancelled: ${result.message}`);
      order.state = 'Cancelled';
      await this.announceRefund(ctx, order, hold.refundReason ?? 'unknown');
    }
    await this.holds.release(ctx, await this.holds.read(hold.holdfastId));
    if (amountPaid(order) > 0) return;
    if (hold.holdfastId) {
      const marked = this.link.client.payments.markRefunded(hold.holdfastId, { payment_id: order.code });
      await marked.catch(ignore('order_not_found', 'payment_bought_order'));
    }
    await this.holds.save(ctx, order.id, { status: 'refunded' });
  }

  private async announceRefund(ctx: RequestContext, order: Order, reason: string): Promise<void> {
    const overpaid = 'The payments exceed the total (overpaid). Refund the difference.';
    await this.warn(ctx, order, reason === 'overpaid' ? overpaid : `The order was paid but got no units (${reason}). Refund or cancel its payments.`);
    await this.events.publish(new HoldfastRefundDueEvent(ctx, order, reason, surplus(order)));
  }

  private async warn(ctx: RequestContext, order: Order, note: string): Promise<void> {
    await this.orders.addNoteToOrder(ctx, { id: order.id, note, isPublic: false });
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

export function isCart(order: Order): boolean {
  return !order.orderPlacedAt && order.state !== 'Cancelled';
}
