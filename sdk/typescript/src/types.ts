// The public types. All requests and responses come from schema.ts, which "npm run generate" writes
// from the API's contract. Fields keep their names on the wire, and times are RFC 3339 strings.

import type { components, operations } from './schema.js';

/** All schemas of the API's contract, by name. */
export type Schemas = components['schemas'];

export type AddVariants = Schemas['AddVariants'];
export type AdjustSku = Schemas['AdjustSku'];
export type Availability = Schemas['Availability'];
export type AvailabilityResult = Schemas['AvailabilityResult'];
export type BatchItem = Schemas['OrderItem'] | Schemas['CartItem'];
export type CancelOrder = Schemas['CancelOrder'];
export type Check = Schemas['Check'];
export type ConfirmOrder = Schemas['ConfirmOrder'];
export type CountSku = Schemas['CountSku'];
export type CreateSku = Schemas['CreateSku'];
export type DeletedSku = Schemas['DeletedSku'];
export type Erasure = Schemas['Erasure'];
export type Draw = Schemas['Draw'];
export type DrawEntry = Schemas['DrawEntry'];
export type DueRefund = Schemas['DueRefund'];
export type EventLine = Schemas['EventLine'];
export type Line = Schemas['Line'];
export type MarkRefunded = Schemas['MarkRefunded'];
export type NewLine = Schemas['NewLine'];
export type NewVariant = Schemas['NewVariant'];
export type NewWave = Schemas['NewWave'];
export type Order = Schemas['Order'];
export type OrderFilter = Omit<NonNullable<operations['listOrders']['parameters']['query']>, 'cursor'>;
export type OrderState = Schemas['OrderState'];
export type Payment = Schemas['Payment'];
export type PlaceOrder = Schemas['PlaceOrder'];
export type Position = Schemas['Position'];
export type PositionWithTicket = Schemas['PositionWithTicket'];
export type Problem = Schemas['Problem'];
export type Quote = Schemas['Quote'];
export type QuoteRequest = Schemas['QuoteRequest'];
export type Refund = Schemas['Refund'];
export type RefundReason = Schemas['RefundReason'];
export type RefusedLine = Schemas['RefusedLine'];
export type ReturnOrder = Schemas['ReturnOrder'];
export type Shortfall = Schemas['Shortfall'];
export type Sku = Schemas['Sku'];
export type SkuItem = Schemas['SkuItem'];
export type SkuResult = Schemas['SkuResult'];
export type SubmitDraw = Schemas['SubmitDraw'];
export type UpdateOrder = Schemas['UpdateOrder'];
export type UpdateSku = Schemas['UpdateSku'];
export type Variant = Schemas['Variant'];
export type VariantAvailability = Schemas['VariantAvailability'];
export type Version = Schemas['Version'];
export type Wave = Schemas['Wave'];
export type WithReason = Schemas['WithReason'];

/** The codes of this release. A later server can send others, so give every switch a default. */
export type ProblemCode = Schemas['ProblemCode'];

type WithExactVersion<Event> = { [Field in keyof Event]: Field extends 'version' ? bigint : Event[Field] };

/**
 * A change of a SKU or of one of its orders. `type` determines the fields of `data`. A later server
 * can send other types, so ignore any that you do not recognize.
 *
 * `version` is a bigint, because it can exceed 2^53. `JSON.stringify` writes it as a string.
 */
export type FeedEvent = WithExactVersion<Schemas['FeedEvent']>;

/** The events between two cursors. */
export type FeedPage = Omit<Schemas['FeedPage'], 'events'> & { events: FeedEvent[] };

/** What an idempotency key has done. `order.state` is the current state. */
export type Outcome = { outcome: 'accepted'; order: Order } | { outcome: 'fenced'; order?: undefined };

/**
 * The order is live: its state is `held`, `open`, `confirmed` or `entered`. An entry holds no units
 * until it wins, so do not ask for its payment yet.
 */
export interface Accepted {
  outcome: 'accepted';
  /** `state` is current. After a replay, the other fields are those of the original response. */
  order: Order;
  key: string;
  /** An earlier attempt or call had placed the order. */
  replayed: boolean;
}

/**
 * This order is not live. After `idempotency_key_reused`, the key has an order with other values.
 */
export interface Refused {
  outcome: 'refused';
  code: Exclude<ProblemCode, 'price_changed'>;
  /** Has the extra fields of the code, such as `next_release_at`, or `refused` for a cart. */
  problem: Problem;
  key: string;
  /** Present if the key had placed an order that has ended since, for example by expiring. */
  order?: Order;
}

/** The order would not have its `expected_total`, so it has taken nothing. */
export interface PriceChanged extends Omit<Refused, 'code'> {
  code: 'price_changed';
  /** The new price. If the buyer accepts it, order again with its `total` and with a new key. */
  quote: Quote;
}

/** A known outcome of an order. An unknown outcome is an `OutcomeUnknownError`. */
export type PlaceResult = Accepted | Refused | PriceChanged;

/** The last argument of every call. */
export interface CallOptions {
  /** The time for all attempts together. It may be `Infinity`. The default is the client's. */
  timeoutMs?: number | undefined;
  /** Ends the call. A write that was already sent then throws an `OutcomeUnknownError`. */
  signal?: AbortSignal | undefined;
}

/** The options of a call that changes something. */
export interface WriteOptions extends CallOptions {
  /** Set it if an earlier call may have been executed, for example before your process crashed. */
  retry?: boolean | undefined;
}

/** The options of a call that needs an idempotency key. */
export interface KeyOptions extends WriteOptions {
  /** 1 to 255 visible ASCII characters. The default is a random UUID. */
  key?: string | undefined;
}

/** The condition of a call that changes a SKU. */
export interface IfId {
  /** The SKU's `id`. If the name belongs to another SKU by now, the call gets `sku_replaced`. */
  if_id?: string;
}
