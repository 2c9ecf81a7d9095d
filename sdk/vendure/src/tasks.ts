import { setTimeout as sleep } from 'node:timers/promises';
import { Injectable } from '@nestjs/common';
import { Logger, Order, TransactionalConnection, type ID } from '@vendure/core';
import { NotExecutedError, type FeedEvent } from 'holdfast-sdk';
import { LessThanOrEqual } from 'typeorm';
import { HoldfastFeed, HoldfastHold } from './entities.js';
import { Holds } from './holds.js';
import { Link, LOG } from './options.js';
import { Reconciler, RETRY_MS } from './reconciler.js';
import { Stock } from './stock.js';

const POLL_MS = 500;
const ORDERS_PER_POLL = 100;
/** Covers the changes of stock that had no event, or whose process stopped before the count. */
const RECOUNT_MS = 60_000;
/** Is below the idle timeout of common proxies. */
const FEED_WAIT_MS = 20_000;

const EVENT_TYPES = ['order.held', 'order.confirmed', 'order.cancelled', 'order.expired'];
const LOST_CURSOR_CODES = ['cursor_expired', 'cluster_restored', 'invalid_value'];

/**
 * The background work. Every server and worker runs it, and no process leads: each step is safe to
 * repeat, and the due orders and the feed's cursor are in the database.
 */
@Injectable()
export class Tasks {
  private stopper = new AbortController();
  private loops: Promise<void>[] = [];
  /** The variants to count next. It has at most one entry per variant. */
  private readonly changed = new Set<ID>();
  private recountAt = 0;

  constructor(
    private readonly connection: TransactionalConnection,
    private readonly holds: Holds,
    private readonly link: Link,
    private readonly reconciler: Reconciler,
    private readonly stock: Stock,
  ) {}

  start(): void {
    this.stopper = new AbortController();
    this.recountAt = 0;
    this.loops = [
      this.repeat('reconcile orders', () => this.reconcileDue()),
      this.repeat('send stock counts', () => this.sendCounts()),
      this.repeat('read the feed', () => this.readFeed()),
    ];
  }

  /** Waits for the running steps. */
  async stop(): Promise<void> {
    this.stopper.abort();
    await Promise.all(this.loops);
  }

  /** Call it after the commit of a change to these variants or their stock. */
  recount(variantIds: ID[]): void {
    for (const id of variantIds) this.changed.add(id);
  }

  /** `step` returns the pause before its next run. */
  private async repeat(job: string, step: () => Promise<number>): Promise<void> {
    const { signal } = this.stopper;
    for (let pauseMs = 0; ; ) {
      await sleep(pauseMs, undefined, { signal }).catch(() => undefined);
      if (signal.aborted) return;
      pauseMs = await step().catch((error: unknown) => {
        if (!signal.aborted) Logger.error(`Cannot ${job}; retrying. ${error}`, LOG);
        return RETRY_MS;
      });
    }
  }

  private async reconcileDue(): Promise<number> {
    const due = await this.connection.rawConnection.getRepository(HoldfastHold).find({
      where: { dueAt: LessThanOrEqual(Date.now()) },
      order: { dueAt: 'ASC' },
      take: ORDERS_PER_POLL,
    });
    for (const { orderId } of due) {
      if (!this.stopper.signal.aborted) await this.reconciler.reconcile(orderId);
    }
    return due.length === ORDERS_PER_POLL ? 0 : POLL_MS;
  }

  private async sendCounts(): Promise<number> {
    if (performance.now() >= this.recountAt) {
      this.recount(await this.stock.limitedVariantIds());
      this.recountAt = performance.now() + RECOUNT_MS;
    }
    let unsent = [...this.changed];
    this.changed.clear();
    try {
      unsent = await this.stock.send(unsent);
    } finally {
      this.recount(unsent);
    }
    return unsent.length > 0 ? RETRY_MS : POLL_MS;
  }

  /** Stores the cursor after the page's effects. A crash between them only repeats the page. */
  private async readFeed(): Promise<number> {
    const { prefix, client } = this.link;
    const { signal } = this.stopper;
    const feeds = this.connection.rawConnection.getRepository(HoldfastFeed);
    const cursor = (await feeds.findOneBy({ prefix }))?.nextCursor;
    if (cursor === undefined) {
      const { next_cursor: nextCursor } = await client.feed.read({ cursor: 'now' }, { signal });
      await feeds.createQueryBuilder().insert().values({ prefix, nextCursor }).orIgnore().updateEntity(false).execute();
      return 0;
    }
    // Only a process that started at the stored cursor moves it, so a slow one cannot move it back.
    const advance = (nextCursor: string) => feeds.update({ prefix, nextCursor: cursor }, { nextCursor });
    const params = { cursor, types: EVENT_TYPES, limit: ORDERS_PER_POLL, wait_ms: FEED_WAIT_MS };
    const page = await client.feed.read(params, { signal }).catch(async (error: unknown) => {
      // Old events do no harm, and each hold is reconciled after its deadline even without its event.
      if (error instanceof NotExecutedError && LOST_CURSOR_CODES.includes(error.code)) await advance('start');
      throw error;
    });
    for (const event of page.events) {
      signal.throwIfAborted();
      await this.handle(event);
    }
    await advance(page.next_cursor);
    return page.more ? 0 : POLL_MS;
  }

  private async handle({ type, data }: FeedEvent): Promise<void> {
    if (!('lines' in data)) return;
    const code = this.link.strip(data.client_ref);
    if (!code) return;
    const orders = this.connection.rawConnection.getRepository(Order);
    const order = await orders.createQueryBuilder('o').select('o.id', 'id').where({ code }).getRawOne<{ id: ID }>();
    if (!order) return;
    // Most events only repeat what a checkout has already stored.
    const hold = await this.holds.find(undefined, order.id);
    if (hold?.holdfastId === data.order && (type === 'order.held' || hold.status === 'sold')) return;
    await this.reconciler.notice(order.id, data.order);
  }
}
