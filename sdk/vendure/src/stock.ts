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
  type LocationWithQuantity,
  type StockDisplayStrategy,
  type StockLocationStrategy,
} from '@vendure/core';
import type { SkuItem } from 'holdfast-sdk';
import { In, IsNull } from 'typeorm';
import { HoldfastSale } from './entities.js';
import { Holds } from './holds.js';
import { Link, LOG } from './options.js';

/** Is below the batch limit of Holdfast, and below the parameter limit of SQLite. */
const VARIANTS_PER_BATCH = 500;
/** How long a product page may show an availability, and how long it waits for a new value. */
const DISPLAY_MS = 1000;

const LIMITED = { deletedAt: IsNull(), customFields: { limitedSale: true } };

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

  private async sendBatch(ids: ID[]): Promise<ID[]> {
    const ctx = RequestContext.empty();
    const countedAt = new Date().toISOString();
    const variants = await this.connection.rawConnection.getRepository(ProductVariant).findBy({ ...LIMITED, id: In(ids) });
    if (variants.length === 0) return [];
    const counts = await this.count(variants.map(({ id }) => id));
    const global = await this.globalSettings.getSettings(ctx);
    const items = variants.map((variant) => this.item(variant, global, counts.get(String(variant.id))!, countedAt));
    const results = await this.link.client.skus.upsert(items);

    const failed: ID[] = [];
    for (const [i, result] of results.entries()) {
      const { sku, count } = items[i]!;
      if ('problem' in result) {
        failed.push(variants[i]!.id);
        const { code, field, reason, detail } = result.problem;
        const cause = field ? `${field} ${reason}` : detail;
        if (code !== 'stale_count') Logger.warn(`Holdfast has refused the count of ${sku}; retrying. ${code}: ${cause}`, LOG);
      } else if (result.result === 'created' && count?.sold_seen) {
        // The SKU was deleted, or the cluster is new. The booked sales belong to the old SKU.
        await this.holds.book(ctx, `reset-${randomUUID()}`, [{ sku, qty: -count.sold_seen }]);
      }
    }
    return failed;
  }

  /** Reads both numbers in one statement, so that no payment can commit between them. */
  private async count(ids: ID[]): Promise<Map<string, Count>> {
    const rows = await this.connection.rawConnection
      .getRepository(ProductVariant)
      .createQueryBuilder('v')
      .select('v.id', 'id')
      .addSelect(
        (sum) => sum.select('SUM(l.stockOnHand - l.stockAllocated)').from(StockLevel, 'l').where('l.productVariantId = v.id'),
        'unallocated',
      )
      .addSelect((sum) => sum.select('SUM(s.qty)').from(HoldfastSale, 's').where('s.variantId = v.id'), 'seen')
      .whereInIds(ids)
      .getRawMany<{ id: ID; unallocated: unknown; seen: unknown }>();
    return new Map(rows.map((row) => [String(row.id), { unallocated: Number(row.unallocated), seen: Number(row.seen) }]));
  }

  private item(variant: ProductVariant, global: GlobalSettings, count: Count, countedAt: string): SkuItem {
    const { limitPerCustomer, waitingRoom } = variant.customFields;
    const threshold = variant.useGlobalOutOfStockThreshold ? global.outOfStockThreshold : variant.outOfStockThreshold;
    let onHand = Math.max(0, count.unallocated - threshold);
    if (!tracksInventory(variant, global)) {
      // Sales would not lower the stock, so each count would put the sold units on sale again.
      Logger.error(`The limited variant ${variant.sku} is not on sale, because it does not track inventory.`, LOG);
      onHand = 0;
    }
    return {
      max_qty: Number.MAX_SAFE_INTEGER,
      ...this.link.skuSettings?.(variant),
      sku: this.link.sku(variant.id),
      mode: 'hold',
      limit_per_user: limitPerCustomer || (waitingRoom ? 1 : 0),
      queue: Boolean(waitingRoom),
      stock: onHand,
      count: { on_hand: onHand, sold_seen: count.seen, counted_at: countedAt },
    };
  }
}

type Movement = Parameters<StockLocationStrategy['forAllocation']>;

/**
 * Locks the stock of an order's limited variants before the shop's strategy moves any of it. Vendure
 * 3.7.3 reads and rewrites `stockAllocated` without a lock. Concurrent payments would lose
 * allocations, and the next count would put those units on sale again.
 */
export class LockingStockLocationStrategy implements StockLocationStrategy {
  private connection!: TransactionalConnection;

  constructor(private readonly inner: StockLocationStrategy) {}

  async init(injector: Injector): Promise<void> {
    this.connection = injector.get(TransactionalConnection);
    await this.inner.init?.(injector);
  }

  async destroy(): Promise<void> {
    await this.inner.destroy?.();
  }

  getAvailableStock(...args: Parameters<StockLocationStrategy['getAvailableStock']>) {
    return this.inner.getAvailableStock(...args);
  }

  /**
   * Allocates exactly the sold units of a limited variant, because the counts rely on that. Vendure's
   * default allocates too few during a shortfall, and too many if a line needs several locations.
   */
  async forAllocation(...movement: Movement): Promise<LocationWithQuantity[]> {
    const [ctx, locations, { productVariantId }, sold] = movement;
    const limited = await this.lock(movement);
    const proposed = await this.inner.forAllocation(...movement);
    if (!limited.includes(String(productVariantId))) return proposed;

    let missing = sold;
    const allocations = proposed.map(({ location, quantity }) => {
      const taken = Math.min(quantity, missing);
      missing -= taken;
      return { location, quantity: taken };
    });
    if (missing > 0) {
      // Vendure ignores an allocation at a location that has no stock level for the variant.
      const levels = await this.connection.getRepository(ctx, StockLevel).findBy({ productVariantId });
      const location = locations.find(({ id }) => levels.some((level) => level.stockLocationId === id));
      if (allocations[0]) allocations[0].quantity += missing;
      else if (location) allocations.push({ location, quantity: missing });
    }
    return allocations.filter(({ quantity }) => quantity > 0);
  }

  forRelease = (...movement: Movement) => this.lock(movement).then(() => this.inner.forRelease(...movement));
  forSale = (...movement: Movement) => this.lock(movement).then(() => this.inner.forSale(...movement));
  forCancellation = (...movement: Movement) => this.lock(movement).then(() => this.inner.forCancellation(...movement));

  /** Locks all lines at once and by ID, so that two carts cannot deadlock. Returns their variants. */
  private async lock([ctx, , line]: Movement): Promise<string[]> {
    const variants = await this.connection.getRepository(ctx, ProductVariant).find({
      select: { id: true },
      where: { ...LIMITED, lines: { order: { lines: { id: line.id } } } },
      order: { id: 'ASC' },
      loadEagerRelations: false,
    });
    for (const { id } of variants) {
      await this.connection.getRepository(ctx, StockLevel).increment({ productVariantId: id }, 'stockAllocated', 0);
    }
    return variants.map(({ id }) => String(id));
  }
}

/** Passes Holdfast's availability to the shop's strategy, because Vendure's stock includes holds. */
export class HoldfastStockDisplayStrategy implements StockDisplayStrategy {
  private link!: Link;
  /** Has at most one entry per limited variant. */
  private readonly cache = new Map<string, { until: number; available: Promise<number> }>();

  constructor(private readonly inner: StockDisplayStrategy) {}

  async init(injector: Injector): Promise<void> {
    this.link = injector.get(Link);
    await this.inner.init?.(injector);
  }

  async destroy(): Promise<void> {
    await this.inner.destroy?.();
  }

  async getStockLevel(ctx: RequestContext, variant: ProductVariant, saleable: number): Promise<string> {
    const available = variant.customFields.limitedSale ? await this.available(this.link.sku(variant.id)) : Infinity;
    return this.inner.getStockLevel(ctx, variant, Math.min(saleable, available));
  }

  /** Returns Infinity after a failure, so that a product page falls back to Vendure's number. */
  private available(sku: string): Promise<number> {
    const cached = this.cache.get(sku);
    if (cached && performance.now() < cached.until) return cached.available;
    const available = this.link.client.skus.availability(sku, { timeoutMs: DISPLAY_MS }).then(
      (availability) => availability.available,
      () => Infinity,
    );
    this.cache.set(sku, { until: performance.now() + DISPLAY_MS, available });
    return available;
  }
}
