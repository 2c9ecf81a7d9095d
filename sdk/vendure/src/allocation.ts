import {
  IllegalOperationError,
  Order,
  ProductVariant,
  StockLevel,
  TransactionalConnection,
  TranslatorService,
  type Injector,
  type LocationWithQuantity,
  type RequestContext,
  type StockLocationStrategy,
} from '@vendure/core';
import { RefusedError } from 'holdfast-sdk';
import { Holds } from './holds.js';
import { message, refuse } from './messages.js';
import { LIMITED, Stock } from './stock.js';
import { Tasks } from './tasks.js';

type Movement = Parameters<StockLocationStrategy['forAllocation']>;

/**
 * Every movement of an order's stock passes through here, whatever has caused it. A limited unit is
 * allocated only if Holdfast has sold it to the order, or has just taken it off sale.
 *
 * The stock is locked first, because Vendure 3.7.3 reads and rewrites `stockAllocated` without a lock.
 * Concurrent payments would lose allocations, and the next count would put those units on sale again.
 */
export class HoldfastStockLocationStrategy implements StockLocationStrategy {
  private connection!: TransactionalConnection;
  private translator!: TranslatorService;
  private holds!: Holds;
  private stock!: Stock;
  private tasks!: Tasks;
  /** The units that a transaction has freed, by variant. They are not on sale before its commit. */
  private readonly freed = new WeakMap<RequestContext, Map<string, number>>();

  constructor(private readonly inner: StockLocationStrategy) {}

  async init(injector: Injector): Promise<void> {
    this.connection = injector.get(TransactionalConnection);
    this.translator = injector.get(TranslatorService);
    this.holds = injector.get(Holds);
    this.stock = injector.get(Stock);
    this.tasks = injector.get(Tasks);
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
    if (!this.holds.allocating.has(ctx)) await this.withdraw(movement);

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

  forRelease = (...movement: Movement) => this.free(movement, 'forRelease');
  forSale = (...movement: Movement) => this.lock(movement).then(() => this.inner.forSale(...movement));
  forCancellation = (...movement: Movement) => this.free(movement, 'forCancellation');

  private async free(movement: Movement, kind: 'forRelease' | 'forCancellation'): Promise<LocationWithQuantity[]> {
    await this.lock(movement);
    const moved = await this.inner[kind](...movement);
    const [ctx, , { productVariantId }] = movement;
    const id = String(productVariantId);
    const freed = this.freed.get(ctx) ?? new Map<string, number>();
    for (const { quantity } of moved) freed.set(id, (freed.get(id) ?? 0) + quantity);
    this.freed.set(ctx, freed);
    return moved;
  }

  /** Gets the units of an allocation that no checkout has bought, or rolls it back by throwing. */
  private async withdraw([ctx, , line, quantity]: Movement): Promise<void> {
    const id = String(line.productVariantId);
    // For example, a cancelled fulfillment frees its units and allocates them again.
    const freed = this.freed.get(ctx)?.get(id) ?? 0;
    this.freed.get(ctx)?.set(id, Math.max(0, freed - quantity));
    if (quantity <= freed) return;

    const variant = await this.connection.getRepository(ctx, ProductVariant).findOneByOrFail({ id });
    try {
      await this.stock.withdraw(ctx, variant, quantity - freed, freed);
    } catch (error) {
      if (error instanceof RefusedError) {
        const { name } = this.translator.translate(variant, ctx);
        throw new IllegalOperationError(message(ctx, error.code, { ...error.problem, name }));
      }
      const order = await this.connection.getRepository(ctx, Order).findOneByOrFail({ lines: { id: line.id } });
      throw new IllegalOperationError(refuse(ctx, order, 'unavailable')(error));
    } finally {
      this.tasks.recount([variant.id]);
    }
  }

  /** Locks all lines at once and by ID, so that two carts cannot deadlock. Returns their variants. */
  private async lock([ctx, , line]: Movement): Promise<string[]> {
    const variants = await this.connection.getRepository(ctx, ProductVariant).find({
      select: { id: true },
      where: { ...LIMITED, lines: { order: { lines: { id: line.id } } } },
      order: { id: 'ASC' },
      loadEagerRelations: false,
    });
    for (const { id } of variants) await this.stock.lock(ctx, id);
    return variants.map(({ id }) => String(id));
  }
}
