import { invalidArgument } from './errors.js';
import { json, keyOf, query, skuPath } from './input.js';
import { isProblem, itemFailure, type Failure, type Reply } from './reply.js';
import type { Call, Retrier } from './retry.js';
import type {
  AddVariants,
  AdjustSku,
  Availability,
  AvailabilityResult,
  CallOptions,
  CountSku,
  CreateSku,
  DeletedSku,
  Erasure,
  IfId,
  KeyOptions,
  Problem,
  Shortfall,
  Sku,
  SkuItem,
  SkuResult,
  UpdateSku,
  Variant,
  VariantAvailability,
  WithReason,
  WriteOptions,
} from './types.js';

/** Manages SKUs and their stock. All calls except those for availability need `adminNodes`. */
export class Skus {
  readonly #retrier: Retrier;

  /** @internal */
  constructor(retrier: Retrier) {
    this.#retrier = retrier;
  }

  /** Returns the stock for a product page. It is cheap, and may lag slightly. */
  async availability(sku: string, options: CallOptions = {}): Promise<Availability> {
    return this.#retrier.read({ method: 'GET', path: `${skuPath(sku)}/availability`, expect: 'available' }, options);
  }

  /** Returns the availability of up to 200 SKUs, in the same order. Each can fail by itself. */
  async availabilities(skus: readonly string[], options: CallOptions = {}): Promise<AvailabilityResult[]> {
    if (Array.isArray(skus) && skus.length === 0) return [];
    const call: Call = { method: 'POST', path: '/v1/availability:batch', body: json({ skus }), expect: 'results' };
    return (await this.#retrier.read<{ results: AvailabilityResult[] }>(call, options)).results;
  }

  /** Returns the available units of every variant, for a size picker or a seat map. It may lag. */
  async variantAvailability(sku: string, options: CallOptions = {}): Promise<VariantAvailability> {
    const path = `${skuPath(sku)}/availability/variants`;
    return this.#retrier.read({ method: 'GET', path, expect: 'variants' }, options);
  }

  /** Creates a SKU, or returns it if it was created with the same values. */
  async create(sku: string, params: CreateSku, options: WriteOptions = {}): Promise<Sku> {
    return this.#retrier.write(skuCall('PUT', sku), params, options);
  }

  /** Returns a SKU with its settings and exact counters. */
  async get(sku: string, options: CallOptions = {}): Promise<Sku> {
    return this.#retrier.read(skuCall('GET', sku), options);
  }

  /** Iterates over SKUs by name. `limit` is the size of a page. */
  list(
    params: { prefix?: string; shortfall?: boolean; limit?: number } = {},
    options: CallOptions = {},
  ): AsyncGenerator<Sku, void> {
    return this.#retrier.list({ admin: true, method: 'GET', path: '/v1/skus', expect: 'skus' }, params, options);
  }

  /** Adds up to 1,000 variants. An existing variant keeps its stock, so it is safe to repeat. */
  async addVariants(sku: string, params: AddVariants & IfId, options: WriteOptions = {}): Promise<Sku> {
    const { if_id, ...body } = params;
    return this.#retrier.write(skuCall('POST', sku, `/variants${query({ if_id })}`), body, options);
  }

  /** Iterates over variants in the order of their creation. `limit` is the size of a page. */
  listVariants(sku: string, params: { limit?: number } = {}, options: CallOptions = {}): AsyncGenerator<Variant, void> {
    return this.#retrier.list({ ...skuCall('GET', sku, '/variants'), expect: 'variants' }, params, options);
  }

  /** Changes the settings for future orders. To change the stock, use `adjust` or `count`. */
  async update(sku: string, params: UpdateSku & IfId, options: WriteOptions = {}): Promise<Sku> {
    const { if_id, ...body } = params;
    // An earlier attempt may have been applied before another update changed the settings again.
    const covers = (refusal: Problem) => refusal.code !== 'settings_changed';
    const nextStep = 'Read the SKU, or repeat the update with retry: true.';
    return this.#retrier.write({ ...skuCall('PATCH', sku, query({ if_id })), covers, nextStep }, body, options);
  }

  /** Adds `delta` units, or removes available units. Each adjustment needs a separate key. */
  async adjust(sku: string, params: AdjustSku & IfId, options: KeyOptions = {}): Promise<Sku> {
    const { if_id, ...body } = params;
    const call = skuCall('POST', sku, `/adjustments${query({ if_id })}`);
    return this.#retrier.write({ ...call, key: keyOf(options) }, body, options);
  }

  /** Sets the stock from an absolute count. A count that is not the latest gets `stale_count`. */
  async count(sku: string, params: CountSku, options: WriteOptions = {}): Promise<Sku> {
    // An earlier attempt may have been applied before a later count made it stale.
    const covers = (refusal: Problem) => refusal.code !== 'stale_count';
    const nextStep = 'Repeat the count with retry: true, or send a later count if it is stale.';
    return this.#retrier.write({ ...skuCall('POST', sku, '/counts'), covers, nextStep }, params, options);
  }

  /** Returns the units that the last count did not cover, and the held orders that cover them. */
  async shortfall(sku: string, params: { variant?: string } = {}, options: CallOptions = {}): Promise<Shortfall> {
    return this.#retrier.read({ ...skuCall('GET', sku, `/shortfall${query(params)}`), expect: 'shortfall' }, options);
  }

  /** Pauses the sale. */
  async freeze(sku: string, params: WithReason & IfId = {}, options: WriteOptions = {}): Promise<Sku> {
    const { if_id, ...body } = params;
    return this.#retrier.write(skuCall('POST', sku, `/freeze${query({ if_id })}`), body, options);
  }

  /** Resumes the sale. */
  async unfreeze(sku: string, params: WithReason & IfId = {}, options: WriteOptions = {}): Promise<Sku> {
    const { if_id, ...body } = params;
    return this.#retrier.write(skuCall('POST', sku, `/unfreeze${query({ if_id })}`), body, options);
  }

  /**
   * Deletes a SKU that is not in use. It needs `if_id` if the name may have belonged to an earlier
   * SKU, so it is safe to repeat. It does not retry after an attempt that may have been executed,
   * because the refusal of a repetition does not show whether that attempt succeeded.
   */
  async delete(
    sku: string,
    params: WithReason & IfId & { purge?: boolean } = {},
    options: CallOptions = {},
  ): Promise<DeletedSku> {
    const { purge, if_id, ...body } = params;
    const call: Call = {
      ...skuCall('DELETE', sku, query({ purge, if_id })),
      mayRetry: (failure) => !failure.maybeExecuted,
      nextStep: 'Repeat the call, or read the SKU.',
    };
    return this.#retrier.write(call, body, options);
  }

  /**
   * Creates or updates up to 1,000 SKUs, and returns their results in the same order. Each item can
   * be rejected by itself. Items with a temporary failure are sent again, which never adds stock.
   */
  async upsert(
    items: readonly SkuItem[],
    params: { dry_run?: boolean } = {},
    options: WriteOptions = {},
  ): Promise<SkuResult[]> {
    if (!Array.isArray(items)) throw invalidArgument('The items must be an array of objects with sku.');
    if (items.length === 0) return [];
    const batch = new SkuBatch(items);
    const call: Call = {
      admin: true,
      method: 'POST',
      path: `/v1/skus:batch${query(params)}`,
      expect: 'results',
      readOnly: params.dry_run === true,
    };
    call.send = (attempt, done) =>
      this.#retrier.transport.send({ ...call, body: batch.body() }, attempt, (reply) => done(batch.record(reply)));
    await this.#retrier.write(call, {}, options);
    return batch.results;
  }

  /**
   * Erases a user's name from the orders of all SKUs, and cancels the user's entries. The name must
   * match exactly, so check `result`. After any error, repeat the call.
   */
  async eraseUser(user: string, options: WriteOptions = {}): Promise<Erasure> {
    const call: Call = { admin: true, method: 'POST', path: '/v1/users:erase', body: json({ user }), expect: 'result' };
    // Each shard erases separately, so a 503 does not mean that none has.
    call.send = (attempt, done) =>
      this.#retrier.transport.send(call, attempt, (reply) =>
        done(!reply.ok && reply.problem?.status === 503 ? { ...reply, maybeExecuted: true } : reply),
      );
    return this.#retrier.write(call, {}, options);
  }
}

function skuCall(method: Call['method'], sku: string, suffix = ''): Call {
  return { admin: true, method, path: skuPath(sku) + suffix, expect: 'sku' };
}

/** Collects the results of `upsert` over several attempts. */
class SkuBatch {
  readonly results: SkuResult[] = [];
  #undecided: { index: number; text: string }[];

  constructor(items: readonly SkuItem[]) {
    this.#undecided = items.map((item, index) => ({ index, text: json(item) }));
  }

  body(): string {
    return `{"skus":[${this.#undecided.map((item) => item.text).join(',')}]}`;
  }

  /** Keeps the final results. While an item is undecided, the whole attempt counts as failed. */
  record(reply: Reply): Reply {
    if (!reply.ok) return reply;
    const sent = this.#undecided;
    const results = reply.body['results'] as ({ result?: string; problem?: unknown } | null)[] | null;
    if (results?.length !== sent.length) return itemFailure(undefined);
    const failures: Failure[] = [];
    this.#undecided = sent.filter(({ index }, i) => {
      const result = results[i];
      const decided = result?.result !== undefined || (isProblem(result?.problem) && result.problem.status < 500);
      if (decided) this.results[index] = result as SkuResult;
      else failures.push(itemFailure(result?.problem));
      return !decided;
    });
    if (!failures[0]) return reply;
    return {
      ...failures[0],
      maybeExecuted: failures.length < sent.length || failures.some((failure) => failure.maybeExecuted),
      retryAfterMs: Math.max(...failures.map((failure) => failure.retryAfterMs)),
    };
  }
}
