import {
  Logger,
  Order,
  TransactionalConnection,
  type Injector,
  type OrderProcess,
  type OrderState,
  type OrderTransitionData,
  type RequestContext,
} from '@vendure/core';
import { HoldfastError } from 'holdfast-sdk';
import type { HoldfastHold } from './entities.js';
import { Holds } from './holds.js';
import { message } from './messages.js';
import { Link, LOG, type Item } from './options.js';
import { backstop } from './reconciler.js';

const PAID_STATES: readonly OrderState[] = ['PaymentAuthorized', 'PaymentSettled'];

/**
 * Holds an order's limited lines when its checkout starts, and buys them before it is placed. It
 * runs after the shop's other processes, so a transition that they refuse takes no units.
 */
export class HoldfastOrderProcess implements OrderProcess<OrderState> {
  private connection!: TransactionalConnection;
  private holds!: Holds;
  private link!: Link;
  /** The orders whose running transition has bought their units. Both hooks get the same object. */
  private readonly bought = new WeakSet<Order>();

  init(injector: Injector): void {
    this.connection = injector.get(TransactionalConnection);
    this.holds = injector.get(Holds);
    this.link = injector.get(Link);
  }

  async onTransitionStart(from: OrderState, to: OrderState, { ctx, order }: OrderTransitionData): Promise<string | void> {
    // A seller's order repeats the lines of an order that has already bought them.
    if (from === 'Created' || order.type === 'Seller') return;
    const limited = !order.orderPlacedAt && this.holds.limitedLines(order).length > 0;
    if (!limited && !(await this.holds.find(ctx, order.id))) return;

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

    if (limited && to === 'ArrangingPayment') return this.startCheckout(ctx, order, hold).catch(refuse(ctx, order, 'unavailable'));
    if (limited && PAID_STATES.includes(to)) return this.buy(ctx, order, hold).catch(refuse(ctx, order, 'payment_pending'));
    await this.holds.touch(ctx, order.id);
  }

  /** Books the sale in the transaction that allocates its stock, so a count sees both or neither. */
  async onTransitionEnd(_from: OrderState, _to: OrderState, { ctx, order }: OrderTransitionData): Promise<void> {
    const hold = this.bought.has(order) ? await this.holds.find(ctx, order.id) : null;
    if (!hold?.holdfastId) return;
    await this.holds.book(ctx, hold.holdfastId, this.holds.limitedLines(order));
    await this.holds.save(ctx, order.id, { status: 'sold', dueAt: null });
  }

  private async startCheckout(ctx: RequestContext, order: Order, hold: HoldfastHold | null): Promise<string | void> {
    // Anyone can register a guest's address, so an account counts only if it is verified or in use.
    const user = order.customer?.user;
    const hasAccount = user && (user.verified || ctx.activeUserId);
    if (!this.link.allowGuests && !hasAccount) {
      return this.explain(ctx, order, this.holds.limitedLines(order).map(({ sku, variant }) => ({ sku, variant, code: 'account_required' })));
    }
    const acquired = await this.holds.acquire(ctx, order, await this.holds.read(hold?.holdfastId));
    if (acquired.problem) return this.explain(ctx, order, acquired.problem.refused ?? [acquired.problem]);
    await this.holds.save(ctx, order.id, { dueAt: backstop(acquired.current) });
  }

  /** If this refuses, Vendure still keeps the payment, and the reconciler finishes the order. */
  private async buy(ctx: RequestContext, order: Order, hold: HoldfastHold | null): Promise<string | void> {
    await this.holds.save(ctx, order.id, { status: 'paid', dueAt: Date.now() });
    const sold = await this.holds.sell(ctx, order, hold?.holdfastId);
    if (!sold) return message(ctx, 'refund_due');
    this.bought.add(order);
  }

  private explain(ctx: RequestContext, order: Order, refusals: readonly (Partial<Item> & { code: string })[]): string {
    const explainOne = (refusal: (typeof refusals)[number]) => {
      // The refusal of an order with one line may have no SKU.
      const sku = refusal.sku ?? this.holds.limitedLines(order)[0]?.sku;
      // A refusal for a shared limit names no variant, so it gets the first of them.
      const matches = (item: Item) => item.sku === sku && (!refusal.variant || item.variant === refusal.variant);
      const variant = order.lines.find((line) => matches(this.link.item(line.productVariant)))?.productVariant;
      return message(ctx, refusal.code, { ...refusal, name: variant?.name ?? sku });
    };
    return refusals.map(explainOne).join(' ');
  }
}

/** Returns a handler that logs a failed call to Holdfast, because the customer must not see it. */
function refuse(ctx: RequestContext, order: Order, code: string): (error: unknown) => string {
  return (error) => {
    if (!(error instanceof HoldfastError)) throw error;
    Logger.error(`Order ${order.code} got no decision from Holdfast, and the plugin repairs what the call leaves behind. The client's error: ${error.message}`, LOG);
    return message(ctx, code);
  };
}
