import { randomUUID } from 'node:crypto';
import { Injectable } from '@nestjs/common';
import {
  GlobalSettingsService,
  Logger,
  ProductVariant,
  RequestContext,
  StockLevel,
  TransactionalConnection,
  type GlobalSettings,
  type ID,
  type Injector,
  type StockDisplayStrategy,
} from '@vendure/core';
import type { SkuItem } from 'holdfast-sdk';
import { In, IsNull } from 'typeorm';
import { HoldfastSale } from './entities.js';
import { Holds, ignore } from './holds.js';
import { Link, LOG, type Item } from './options.js';

/** Is below the batch limit of Holdfast, and below the parameter limit of SQLite. */
const VARIANTS_PER_BATCH = 500;
/** How long a product page may show an availability, and how long it waits for a new value. */
const DISPLAY_MS = 1000;

export const LIMITED = { deletedAt: IsNull(), customFields: { limitedSale: true } };

/** `seen` is the part of Holdfast's sales that `unallocated` no longer includes. */
type Count = { unallocated: number; seen: number };

export function tracksInventory(variant: ProductVariant, global: GlobalSettings): boolean {
  return variant.trackInventory === 'TRUE' || (variant.trackInventory === 'INHERIT' && global.trackInventory);
}

/** Creates the SKUs of limited variants, and keeps their stock and settings equal to Vendure's. */
@Injectable()
export class Stock {
  constructor(
    private readonly connection: TransactionalConnection,
    private readonly globalSettings: GlobalSettingsService,
    private readonly holds: Holds,
    private readonly link: Link,
  ) {}

  async limitedVariantIds(): Promise<ID[]> {
    const variants = this.connection.rawConnection.getRepository(ProductVariant);
    const rows = await variants.createQueryBuilder('v').select('v.id', 'id').where(LIMITED).getRawMany<{ id: ID }>();
    return rows.map(({ id }) => id);
  }

  /**
   * Sends a count for each of these variants that is limited, and returns those to send again.
   * Counts are absolute and the later one wins, so processes can send them concurrently.
   */
  async send(variantIds: ID[]): Promise<ID[]> {
    const failed: ID[] = [];
    for (let start = 0; start < variantIds.length; start += VARIANTS_PER_BATCH) {
      failed.push(...(await this.sendBatch(variantIds.slice(start, start + VARIANTS_PER_BATCH))));
    }
    return failed;
  }

  /** Returns the settings of a variant's SKU. Among variants that share it, the strictest apply. */
  async settings(variant: ProductVariant): Promise<SkuItem> {
    const where = { ...LIMITED, productId: variant.productId, customFields: { limitedSale: true, sharedLimit: true } };
    const variants = this.connection.rawConnection.getRepository(ProductVariant);
    const sharing = variant.customFields.sharedLimit ? await variants.find({ where, order: { id: 'ASC' } }) : [];
    const fields = [variant, ...sharing].map(({ customFields }) => customFields);
    const limits = fields.flatMap(({ limitPerCustomer }) => limitPerCustomer || []);
    const queue = fields.some(({ waitingRoom }) => waitingRoom);
    return {
      max_qty: Number.MAX_SAFE_INTEGER,
      ...this.link.skuSettings?.(sharing[0] ?? variant),
      sku: this.link.item(variant).sku,
      mode: 'hold',
      limit_per_user: limits.length > 0 ? Math.min(...limits) : Number(queue),
      queue,
    };
  }

  /**
   * Removes available units for an allocation that has no sale, or throws. The caller has locked the
   * variant's stock, and its transaction has `freed` units that may still roll back.
   *
   * No count can put the removed units on sale again while the transaction runs: an earlier count is
   * stale after the adjustment, and a later one waits for the lock. After a rollback, it restores them.
   */
  async withdraw(ctx: RequestContext, variant: ProductVariant, qty: number, freed: number): Promise<void> {
    const { sku, variant: name } = this.link.item(variant);
    const { unallocated, seen } = (await this.count([variant], ctx)).get(String(variant.id))!;
    const stock = onHand(variant, await this.globalSettings.getSettings(ctx), unallocated - freed);
    // The dashboard's preview has just withdrawn the same units and rolled back, so count first.
    const count = { variant: name, on_hand: stock, sold_seen: seen, counted_at: new Date().toISOString() };
    await this.link.client.skus.count(sku, count).catch(ignore('stale_count'));
    await this.link.client.skus.adjust(sku, { variant: name, delta: -qty, reason: 'allocated in Vendure without a checkout' });
  }

  /** Locks the variant's stock until the transaction ends. Without one, it only waits for the lock. */
  async lock(ctx: RequestContext | undefined, productVariantId: ID): Promise<void> {
    const unchanged = () => this.connection.rawConnection.driver.escape('updatedAt');
    await this.connection.getRepository(ctx, StockLevel).update({ productVariantId }, { updatedAt: unchanged });
  }

  private async sendBatch(ids: ID[]): Promise<ID[]> {
    const countedAt = new Date().toISOString();
    const variants = await this.connection.rawConnection.getRepository(ProductVariant).findBy({ ...LIMITED, id: In(ids) });
    if (variants.length === 0) return [];
    // `withdraw` relies on this wait. One statement for all variants could deadlock with a payment.
    for (const { id } of variants) await this.lock(undefined, id);
    await this.holds.awaitSqlite();
    const items = await this.items(variants, countedAt);
    const results = await this.link.client.skus.upsert(items);

    const failed = new Set<string>();
    for (const [i, result] of results.entries()) {
      const item = items[i]!;
      if ('problem' in result) {
        failed.add(item.sku);
        const { code, field, reason, detail } = result.problem;
        const cause = field ? `${field} ${reason}` : detail;
        if (code !== 'stale_count') Logger.warn(`Holdfast has refused the count of ${item.sku}; retrying. ${code}: ${cause}`, LOG);
      } else if (result.result === 'created') {
        await this.resetSales(item);
      }
    }
    return variants.filter((variant) => failed.has(this.link.item(variant).sku)).map(({ id }) => id);
  }

  /** Returns one item for each SKU of the variants. */
  private async items(variants: ProductVariant[], countedAt: string): Promise<SkuItem[]> {
    const counts = await this.count(variants);
    const global = await this.globalSettings.getSettings(RequestContext.empty());
    const items = new Map<string, SkuItem>();
    for (const variant of variants) {
      const { sku, variant: name } = this.link.item(variant);
      const { unallocated, seen } = counts.get(String(variant.id))!;
      const stock = onHand(variant, global, unallocated);
      const units = { stock, count: { on_hand: stock, sold_seen: seen, counted_at: countedAt } };
      const item = items.get(sku) ?? (await this.settings(variant));
      items.set(sku, name ? { ...item, variants: [...(item.variants ?? []), { variant: name, ...units }] } : { ...item, ...units });
    }
    return [...items.values()];
  }

  /** Offsets the sales that were booked before a SKU was created. They belong to a deleted SKU. */
  private async resetSales({ sku, count, variants }: SkuItem): Promise<void> {
    const sold = new Map<string | undefined, number>();
    if (variants) {
      // This covers the variants that a later count adds to the SKU.
      const sales = this.connection.rawConnection.getRepository(HoldfastSale).createQueryBuilder('s');
      const sums = sales.select('s.variantId', 'id').addSelect('SUM(s.qty)', 'qty').where({ sku }).groupBy('s.variantId');
      for (const { id, qty } of await sums.getRawMany<{ id: ID; qty: unknown }>()) sold.set(String(id), Number(qty));
    }
    // The others are on sale already, so the table may include sales of the new SKU.
    for (const counted of variants ?? [{ variant: undefined, count }]) sold.set(counted.variant, counted.count?.sold_seen ?? 0);
    const lines = [...sold].filter(([, qty]) => qty !== 0).map(([variant, qty]) => ({ sku, variant, qty: -qty }));
    await this.holds.book(RequestContext.empty(), `reset-${randomUUID()}`, lines);
  }

  /** Reads both numbers in one statement, so that no payment can commit between them. */
  private async count(variants: ProductVariant[], ctx?: RequestContext): Promise<Map<string, Count>> {
    const rows = await this.connection
      .getRepository(ctx, ProductVariant)
      .createQueryBuilder('v')
      .leftJoin(HoldfastSale, 's', 's.variantId = v.id')
      .select('v.id', 'id')
      .addSelect(
        (sum) => sum.select('SUM(l.stockOnHand - l.stockAllocated)').from(StockLevel, 'l').where('l.productVariantId = v.id'),
        'unallocated',
      )
      .addSelect('s.sku', 'sku')
      .addSelect('SUM(s.qty)', 'seen')
      .whereInIds(variants.map(({ id }) => id))
      .groupBy('v.id')
      .addGroupBy('s.sku')
      .getRawMany<{ id: ID; unallocated: unknown; sku: string | null; seen: unknown }>();
    const skus = new Map(variants.map((variant) => [String(variant.id), this.link.item(variant).sku]));
    const counts = new Map(rows.map((row) => [String(row.id), { unallocated: Number(row.unallocated), seen: 0 }]));
    for (const { id, sku, seen } of rows) {
      if (sku === skus.get(String(id))) counts.get(String(id))!.seen = Number(seen);
    }
    return counts;
  }
}

function onHand(variant: ProductVariant, global: GlobalSettings, unallocated: number): number {
  if (!tracksInventory(variant, global)) {
    // Sales would not lower the stock, so each count would put the sold units on sale again.
    Logger.error(`The limited variant ${variant.sku} is not on sale, because it does not track inventory.`, LOG);
    return 0;
  }
  const threshold = variant.useGlobalOutOfStockThreshold ? global.outOfStockThreshold : variant.outOfStockThreshold;
  return Math.max(0, unallocated - threshold);
}

/** Passes Holdfast's availability to the shop's strategy, because Vendure's stock includes holds. */
export class HoldfastStockDisplayStrategy implements StockDisplayStrategy {
  private link!: Link;
  /** Has at most one entry per SKU. Its units are by variant, or else under "". */
  private readonly cache = new Map<string, { until: number; units: Promise<Record<string, number>> }>();

  constructor(private readonly inner: StockDisplayStrategy) {}

  async init(injector: Injector): Promise<void> {
    this.link = injector.get(Link);
    await this.inner.init?.(injector);
  }

  async destroy(): Promise<void> {
    await this.inner.destroy?.();
  }

  async getStockLevel(ctx: RequestContext, variant: ProductVariant, saleable: number): Promise<string> {
    const available = variant.customFields.limitedSale ? await this.available(this.link.item(variant)) : Infinity;
    return this.inner.getStockLevel(ctx, variant, Math.min(saleable, available));
  }

  /** Returns Infinity after a failure, so that a product page falls back to Vendure's number. */
  private async available({ sku, variant }: Item): Promise<number> {
    let cached = this.cache.get(sku);
    if (!cached || performance.now() >= cached.until) {
      const { skus } = this.link.client;
      const options = { timeoutMs: DISPLAY_MS };
      const units = variant
        ? skus.variantAvailability(sku, options).then(({ variants }) => variants)
        : skus.availability(sku, options).then(({ available }) => ({ '': available }));
      cached = { until: performance.now() + DISPLAY_MS, units: units.catch(() => ({})) };
      this.cache.set(sku, cached);
    }
    return (await cached.units)[variant ?? ''] ?? Infinity;
  }
}
