import {
  ConfigService,
  Order,
  TransactionalConnection,
  type Injector,
  type OrderProcess,
  type OrderState,
  type OrderTransitionData,
  type RequestContext,
} from '@vendure/core';
import type { HoldfastHold } from './entities.js';
import { Holds } from './holds.js';
import { message, refuse } from './messages.js';
import { amountPaid, surplus } from './money.js';
import { Reconciler } from './reconciler.js';

const PAID_STATES: readonly OrderState[] = ['PaymentAuthorized', 'PaymentSettled'];

/**
 * Holds an order's limited lines when its checkout starts, and buys them before it is paid, placed or
 * allocated. It runs after the shop's other processes, so a transition that they refuse takes no units.
 */
export class HoldfastOrderProcess implements OrderProcess<OrderState> {
  private connection!: TransactionalConnection;
  private holds!: Holds;
  private config!: ConfigService;
  private reconciler!: Reconciler;
  /** The orders whose running transition has bought their units. Both hooks get the same object. */
  private readonly bought = new WeakSet<Order>();

  init(injector: Injector): void {
    this.connection = injector.get(TransactionalConnection);
    this.holds = injector.get(Holds);
    this.config = injector.get(ConfigService);
    this.reconciler = injector.get(Reconciler);
  }

  async onTransitionStart(from: OrderState, to: OrderState, { ctx, order }: OrderTransitionData): Promise<string | void> {
    // A seller's order repeats the lines of an order that has already bought them.
    if (order.type === 'Seller') this.holds.allocating.set(ctx, []);
    if (from === 'Created' || order.type === 'Seller') return;
    const limited = !order.orderPlacedAt && this.holds.limitedLines(order).length > 0;
    if (!limited && !(await this.holds.find(ctx, order.id))) return;
    if (ctx.req && this.holds.unlimitedRequests.has(ctx.req)) return message(ctx, 'order_changed');

    // Vendure has read the order without a lock, so a double click or an expiry may have come first.
    await this.holds.lock(ctx, order.id);
    const unchanged = await this.connection.getRepository(ctx, Order).existsBy({ id: order.id, state: from });
    if (!unchanged) return message(ctx, 'order_changed');

    const hold = await this.holds.find(ctx, order.id);
    // While money is undecided or owed, the customer can neither edit nor cancel the order.
    const staffCancels = to === 'Cancelled' && ctx.apiType !== 'shop';
    const leavesCheckout = to === 'AddingItems' || to === 'Cancelled';
    if (hold?.status === 'refund_due' && !staffCancels) return message(ctx, 'refund_due');
    if (hold?.status === 'paid' && leavesCheckout && !staffCancels) return message(ctx, 'payment_pending');

    // The shop's strategies decide which transitions sell, so custom states need no configuration.
    const { stockAllocationStrategy, orderPlacedStrategy } = this.config.orderOptions;
    const allocates = await stockAllocationStrategy.shouldAllocateStock(ctx, from, to, order);
    const sells = allocates || PAID_STATES.includes(to) || (await orderPlacedStrategy.shouldSetAsPlaced(ctx, from, to, order));
    if (limited && sells) return this.buy(ctx, order, hold, allocates).catch(refuse(ctx, order, 'payment_pending'));
    if (limited && to === 'ArrangingPayment') return this.holds.checkOut(ctx, order, hold);
    await this.holds.touch(ctx, order.id);
    if (allocates && order.orderPlacedAt) return this.allocateEarlierSale(ctx, hold).catch(refuse(ctx, order, 'unavailable'));
  }

  /** Books the sale in the transaction that allocates its stock, so a count sees both or neither. */
  async onTransitionEnd(_from: OrderState, _to: OrderState, { ctx, order }: OrderTransitionData): Promise<void> {
    const allocated = this.holds.allocating.get(ctx);
    this.holds.allocating.delete(ctx);
    const hold = allocated && (await this.holds.find(ctx, order.id));
    if (allocated && hold?.holdfastId) await this.holds.book(ctx, hold.holdfastId, allocated);
    if (!this.bought.has(order)) return;
    await this.holds.save(ctx, order.id, { status: 'sold', dueAt: null });
    if (surplus(order) > 0) await this.reconciler.oweSurplus(ctx, order);
  }

  /** If this refuses, Vendure still keeps the payment, and the reconciler finishes the order. */
  private async buy(ctx: RequestContext, order: Order, hold: HoldfastHold | null, allocates: boolean): Promise<string | void> {
    if (amountPaid(order) === 0 && order.totalWithTax > 0) {
      // An order on account has nothing to refund, so it is refused like a checkout.
      const refusal = await this.holds.checkOut(ctx, order, hold);
      if (refusal) return refusal;
      hold = await this.holds.find(ctx, order.id);
    }
    await this.holds.save(ctx, order.id, { status: 'paid', dueAt: Date.now() });
    const sold = await this.holds.sell(ctx, order, hold?.holdfastId);
    if (!sold) return message(ctx, 'refund_due');
    this.bought.add(order);
    if (allocates) this.holds.allocating.set(ctx, this.holds.limitedLines(order));
  }

  /** Serves a shop that places an order in one transition, and allocates it in a later one. */
  private async allocateEarlierSale(ctx: RequestContext, hold: HoldfastHold | null): Promise<void> {
    if (!hold?.holdfastId || (await this.holds.isBooked(ctx, hold.holdfastId))) return;
    const current = await this.holds.read(hold.holdfastId);
    if (current?.state === 'confirmed') this.holds.allocating.set(ctx, current.lines);
  }
}
