import { createHash } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Injectable } from '@nestjs/common';
import { EventBus, IllegalOperationError, Order, TransactionalConnection, VendureEvent, type ID, type OrderLine, type RequestContext } from '@vendure/core';
import { RefusedError, type NewLine, type Order as HoldfastOrder, type Problem } from 'holdfast-sdk';
import { HoldfastHold, HoldfastSale } from './entities.js';
import { message, refuse } from './messages.js';
import { amountPaid } from './money.js';
import { Link, type Item } from './options.js';

/** The time that the feed has to report an expiry. Afterwards, the order is reconciled anyway. */
const FEED_GRACE_MS = 60_000;
const SQLITE_POLL_MS = 10;

/** Quantities by `keyOf`. All of them are positive. */
export type Units = Map<string, number>;

/** Either an order in Holdfast that has the wanted units, or the reason why there is none. */
type Acquired = { current: HoldfastOrder; problem?: undefined } | { problem: Problem };

type HoldChanges = Partial<Pick<HoldfastHold, 'holdfastId' | 'status' | 'refundReason' | 'dueAt'>>;

/** Units have come back without a stock movement in Vendure, so these variants need a new count. */
export class UnitsReturnedEvent extends VendureEvent {
  constructor(
    readonly ctx: RequestContext,
    readonly variantIds: ID[],
  ) {
    super();
  }
}

/**
 * Takes, sells and releases the units of one Vendure order. The caller must have the order's lock.
 *
 * A method that calls Holdfast throws a HoldfastError if it gets no decision. It is then safe to
 * repeat, even after a rollback, because it starts from the order's current state in Holdfast.
 */
@Injectable()
export class Holds {
  /** The running transitions that allocate a sale, with its lines. Each has a separate context. */
  readonly allocating = new WeakMap<RequestContext, readonly NewLine[]>();
  /**
   * The webhooks that were left to their payment plugin. They must not lock an order: Stripe's repeats
   * a refused transition on a second connection, which would wait for the first forever.
   */
  readonly unlimitedRequests = new WeakSet<object>();

  constructor(
    private readonly connection: TransactionalConnection,
    private readonly events: EventBus,
    private readonly link: Link,
  ) {}

  /**
   * Locks the order's row until the transaction ends. An update works in every database and, unlike
   * "select for update", does not conflict with the foreign key of a new payment in PostgreSQL.
   */
  async lock(ctx: RequestContext, orderId: ID): Promise<void> {
    const unchanged = () => this.connection.rawConnection.driver.escape('updatedAt');
    await this.connection.getRepository(ctx, Order).update({ id: orderId }, { updatedAt: unchanged });
  }

  /** SQLite has one connection and no row locks, so this waits for the end of all its transactions. */
  async awaitSqlite(): Promise<void> {
    // Other databases return a new runner, which is idle.
    const runner = this.connection.rawConnection.createQueryRunner();
    while (runner.isTransactionActive) await sleep(SQLITE_POLL_MS);
  }

  /** Needs no lock, but the result can be outdated without it. */
  async find(ctx: RequestContext | undefined, orderId: ID): Promise<HoldfastHold | null> {
    return this.connection.getRepository(ctx, HoldfastHold).findOneBy({ orderId });
  }

  /** Writes only the given columns, so that it keeps what a nested transition has written. */
  async save(ctx: RequestContext, orderId: ID, changes: HoldChanges): Promise<void> {
    const holds = this.connection.getRepository(ctx, HoldfastHold);
    const { affected } = await holds.update({ orderId }, changes);
    if (affected) return;
    await holds.createQueryBuilder().insert().values({ orderId, ...changes }).orIgnore().updateEntity(false).execute();
  }

  /** Has the reconciler cancel the order, and announce that its payments are owed back. */
  async oweRefund(ctx: RequestContext, orderId: ID, refundReason: string): Promise<void> {
    await this.save(ctx, orderId, { status: 'refund_due', refundReason, dueAt: Date.now() });
  }

  /** Returns whether the order has a hold. If so, it takes the lock and makes the order due. */
  async touch(ctx: RequestContext, orderId: ID): Promise<boolean> {
    if (!(await this.find(ctx, orderId))) return false;
    await this.lock(ctx, orderId);
    await this.save(ctx, orderId, { dueAt: Date.now() });
    return true;
  }

  /**
   * Is `touch` for a change of the lines. Vendure has read the cart without a lock, so this rolls the
   * change back if the cart has been checked out or placed meanwhile.
   */
  async touchLines(ctx: RequestContext, order: Order): Promise<void> {
    const hasHold = await this.touch(ctx, order.id);
    if (!hasHold || order.state !== 'AddingItems') return;
    const unchanged = await this.connection.getRepository(ctx, Order).existsBy({ id: order.id, state: order.state });
    if (!unchanged) throw new IllegalOperationError(message(ctx, 'order_changed'));
  }

  /** Returns the order's limited lines, with one line per variant. */
  limitedLines(order: Order): NewLine[] {
    const lines = new Map<string, NewLine>();
    const tickets = new Map<string, string>(); // by SKU
    for (const { productVariant, quantity, customFields } of order.lines) {
      if (!productVariant.customFields.limitedSale || quantity === 0) continue;
      const item = this.link.item(productVariant);
      lines.set(keyOf(item), { ...item, qty: (lines.get(keyOf(item))?.qty ?? 0) + quantity });
      if (customFields.queueTicket) tickets.set(item.sku, customFields.queueTicket);
    }
    return [...lines.values()].map((line) => ({ ...line, ticket: tickets.get(line.sku) }));
  }

  /** Returns nothing for an order that has left Holdfast's memory. */
  async read(holdfastId: string | null | undefined): Promise<HoldfastOrder | undefined> {
    return holdfastId ? this.link.client.orders.get(holdfastId).catch(ignore('order_not_found')) : undefined;
  }

  /** Holds the order's limited lines, or returns a message for the customer, also in an outage. */
  async checkOut(ctx: RequestContext, order: Order, hold: HoldfastHold | null): Promise<string | void> {
    // Anyone can register a guest's address, so an account counts only if it is verified or in use.
    const user = order.customer?.user;
    const hasAccount = user && (user.verified || ctx.activeUserId);
    if (!this.link.allowGuests && !hasAccount) {
      return this.explain(ctx, order, this.limitedLines(order).map(({ sku, variant }) => ({ sku, variant, code: 'account_required' })));
    }
    const acquired = await this.read(hold?.holdfastId)
      .then((current) => this.acquire(ctx, order, current))
      .catch(refuse(ctx, order, 'unavailable'));
    if (typeof acquired === 'string') return acquired;
    if (acquired.problem) return this.explain(ctx, order, acquired.problem.refused ?? [acquired.problem]);
    await this.save(ctx, order.id, { dueAt: backstop(acquired.current) });
  }

  private explain(ctx: RequestContext, order: Order, refusals: readonly (Partial<Item> & { code: string })[]): string {
    const explainOne = (refusal: (typeof refusals)[number]) => {
      // The refusal of an order with one line may have no SKU.
      const sku = refusal.sku ?? this.limitedLines(order)[0]?.sku;
      // A refusal for a shared limit names no variant, so it gets the first of them.
      const matches = (item: Item) => item.sku === sku && (!refusal.variant || item.variant === refusal.variant);
      const variant = order.lines.find((line) => matches(this.link.item(line.productVariant)))?.productVariant;
      return message(ctx, refusal.code, { ...refusal, name: variant?.name ?? sku });
    };
    return refusals.map(explainOne).join(' ');
  }

  /** Gets all limited lines of the order or none. It keeps or changes `current` if it can. */
  private async acquire(ctx: RequestContext, order: Order, current: HoldfastOrder | undefined): Promise<Acquired> {
    const lines = this.limitedLines(order);
    const user = order.customer ? this.link.user(order.customer) : this.link.clientRef(order.code);
    if (isLive(current) && current.user === user) {
      if (sameUnits(unitsOf(current.lines), unitsOf(lines))) return { current };
      if (current.state === 'held') return this.change(current, lines);
    }
    await this.release(ctx, current);

    // A checkout that is repeated after a rollback or a lost response has the same key, and so gets
    // its units again instead of competing with itself for them.
    const params = { user, lines, client_ref: this.link.clientRef(order.code) };
    const identity = JSON.stringify([params.client_ref, user, [...unitsOf(lines)].sort(), current?.id]);
    let result = await this.link.client.orders.place(params, { key: createHash('sha256').update(identity).digest('hex') });
    if (result.outcome === 'refused' && (result.order || result.code === 'idempotency_key_reused')) {
      result = await this.link.client.orders.place(params);
    }
    if (result.outcome === 'refused') return { problem: result.problem };
    await this.save(ctx, order.id, { holdfastId: result.order.id });
    return { current: result.order };
  }

  private async change(current: HoldfastOrder, lines: NewLine[]): Promise<Acquired> {
    try {
      return { current: await this.link.client.orders.update(current.id, { revision: current.revision, lines }) };
    } catch (error) {
      // These two mean that the hold has changed since it was read, so the caller must start again.
      if (!(error instanceof RefusedError) || error.code === 'invalid_state' || error.code === 'revision_mismatch') throw error;
      return { problem: error.problem };
    }
  }

  /**
   * Reports that the order is paid, and returns whether Holdfast has sold it the units. If not, the
   * status becomes `refund_due`. The payment's ID is the order's code, because Holdfast takes one
   * payment per order, whereas a Vendure order can have several and can lose one in a rollback.
   */
  async sell(ctx: RequestContext, order: Order, holdfastId: string | null | undefined): Promise<boolean> {
    const refundDue = async (refundReason: string) => {
      await this.oweRefund(ctx, order.id, refundReason);
      return false;
    };
    let current = await this.read(holdfastId);
    if (!current || !sameUnits(unitsOf(current.lines), unitsOf(this.limitedLines(order)))) {
      const acquired = await this.acquire(ctx, order, current);
      if (acquired.problem) return refundDue(acquired.problem.code);
      current = acquired.current;
    }
    // An order on account is paid later, so its amount is not known yet.
    const amount = order.payments?.length ? amountPaid(order) : undefined;
    const payment = await this.link.client.payments.report(current.id, { payment_id: order.code, amount, revision: current.revision });
    return payment.result === 'confirmed' || refundDue(payment.reason);
  }

  /** Frees all units of an order in Holdfast whose Vendure order is not placed, or is cancelled. */
  async release(ctx: RequestContext, current: HoldfastOrder | undefined): Promise<void> {
    if (current?.state === 'held') {
      const cancelled = await this.link.client.orders.cancel(current.id).catch(ignore('invalid_state'));
      current = cancelled ?? (await this.read(current.id));
    }
    if (current?.state === 'confirmed' || current?.state === 'returned') {
      await this.returnExcess(current, []);
      // If Vendure never allocated these units, every count would subtract them without the booking.
      await this.book(ctx, current.id, current.lines);
      const variantIds = current.lines.flatMap((line) => this.link.variantId(line) ?? []);
      await this.events.publish(new UnitsReturnedEvent(ctx, variantIds));
    }
  }

  /**
   * Returns the sold units beyond `kept`. Vendure restocks them, and the next count follows. A size
   * that was exchanged for another of its SKU stays sold, so that it still counts towards the limit.
   */
  async returnExcess(current: HoldfastOrder, kept: readonly OrderLine[]): Promise<void> {
    // Only the ID is compared, because the custom fields may have changed since the sale.
    const unmatched = new Map(current.lines.map((line) => [this.link.variantId(line), line.qty - (line.returned_qty ?? 0)]));
    const added = new Map<string, number>(); // by SKU
    for (const { productVariant, quantity } of kept) {
      const sold = unmatched.get(String(productVariant.id)) ?? 0;
      unmatched.set(String(productVariant.id), Math.max(0, sold - quantity));
      const { sku } = this.link.item(productVariant);
      added.set(sku, (added.get(sku) ?? 0) + Math.max(0, quantity - sold));
    }
    for (const { sku, variant, returned_qty = 0 } of current.lines) {
      const excess = unmatched.get(this.link.variantId({ sku, variant }))! - (added.get(sku) ?? 0);
      added.set(sku, Math.max(0, -excess));
      if (excess <= 0) continue;
      // The key names the state that the return starts from, so a delayed attempt cannot add to it.
      const key = `return-${current.id}-${keyOf({ sku, variant })}-${returned_qty}`;
      await this.link.client.orders.return(current.id, { sku, variant, qty: excess, restock: false }, { key });
    }
  }

  async isBooked(ctx: RequestContext, holdfastId: string): Promise<boolean> {
    return this.connection.getRepository(ctx, HoldfastSale).existsBy({ holdfastId });
  }

  /** Records that Vendure's stock takes this sale into account. A repetition changes nothing. */
  async book(ctx: RequestContext, holdfastId: string, lines: readonly NewLine[]): Promise<void> {
    const rows = lines.flatMap(({ sku, variant, qty = 1 }) => {
      const variantId = this.link.variantId({ sku, variant });
      return variantId ? [{ variantId, sku, holdfastId, qty }] : [];
    });
    if (rows.length === 0) return;
    const sales = this.connection.getRepository(ctx, HoldfastSale);
    await sales.createQueryBuilder().insert().values(rows).orIgnore().updateEntity(false).execute();
  }
}

/** Returns when to reconcile a live hold if no event arrives. */
export function backstop(current: HoldfastOrder): number {
  const deadline = current.expires_at ? Date.parse(current.expires_at) : 0;
  return Math.max(deadline, Date.now()) + (current.state === 'held' ? FEED_GRACE_MS : 0);
}

/** A confirmed order counts, because its payment's transaction in Vendure may have rolled back. */
export function isLive(current: HoldfastOrder | undefined): current is HoldfastOrder & { state: 'held' | 'confirmed' } {
  return current?.state === 'held' || current?.state === 'confirmed';
}

export function keyOf({ sku, variant }: Item): string {
  return variant ? `${sku}/${variant}` : sku;
}

/** Adds up the lines of each item, without their returned units. */
export function unitsOf(lines: readonly (Item & { qty?: number; returned_qty?: number })[]): Units {
  const units: Units = new Map();
  for (const { qty = 1, returned_qty = 0, ...item } of lines) {
    if (qty > returned_qty) units.set(keyOf(item), (units.get(keyOf(item)) ?? 0) + qty - returned_qty);
  }
  return units;
}

export function sameUnits(a: Units, b: Units): boolean {
  return a.size === b.size && [...a].every(([sku, qty]) => b.get(sku) === qty);
}

/** Returns a handler that turns the given refusals into undefined. */
export function ignore(...codes: Problem['code'][]): (error: unknown) => undefined {
  return (error) => {
    if (error instanceof RefusedError && codes.includes(error.code)) return undefined;
    throw error;
  };
}
