// The plugin's tables and custom fields.

import { EntityId, LanguageCode, Order, VendureEntity, type CustomFieldConfig, type DeepPartial, type ID } from '@vendure/core';
import { Column, Entity, Index, ManyToOne } from 'typeorm';

/**
 * What the plugin has to achieve for an order:
 *
 * - `unpaid`: hold no more than the cart has, and reopen the cart if the hold ends.
 * - `paid`: get Holdfast's decision on the payment, and then place or cancel the order.
 * - `sold`: return the units that an administrator cancels.
 * - `refund_surplus`: the same, and wait until the payments no longer exceed the total.
 * - `refund_due`: cancel the order, and wait until its payments are paid back.
 * - `refunded`: nothing.
 */
export type HoldStatus = 'unpaid' | 'paid' | 'sold' | 'refund_surplus' | 'refund_due' | 'refunded';

/** Connects a Vendure order to its order in Holdfast. Write it only under the order's lock. */
@Entity()
export class HoldfastHold extends VendureEntity {
  constructor(input?: DeepPartial<HoldfastHold>) {
    super(input);
  }

  @Index({ unique: true })
  @EntityId()
  orderId!: ID;

  /**
   * A charge can still arrive, and needs its order. Because of this foreign key, Vendure cancels the
   * order where it would delete it, which is when it merges two carts.
   */
  @ManyToOne(() => Order)
  order?: Order;

  /** The latest order in Holdfast, which may have ended. It is final once the status is `sold`. */
  @Column('varchar', { nullable: true })
  holdfastId!: string | null;

  @Column('varchar', { default: 'unpaid' })
  status!: HoldStatus;

  @Column('varchar', { nullable: true })
  refundReason!: string | null;

  /** When to reconcile the order, in Unix milliseconds. Null means that nothing is pending. */
  @Index()
  @Column('double precision', { nullable: true })
  dueAt!: number | null;
}

/**
 * A sale in Holdfast that Vendure's stock takes into account. The sum of a variant's rows with one
 * SKU is the `sold_seen` of its counts. Rows are only added, so payments share no counter.
 */
@Entity()
@Index(['variantId', 'holdfastId'], { unique: true })
export class HoldfastSale extends VendureEntity {
  constructor(input?: DeepPartial<HoldfastSale>) {
    super(input);
  }

  @EntityId()
  variantId!: ID;

  /** The variant's SKU at the sale, which depends on its field `sharedLimit`. */
  @Column('varchar')
  sku!: string;

  @Index()
  @Column('varchar')
  holdfastId!: string;

  @Column('int')
  qty!: number;
}

/** The position in Holdfast's feed, which all Vendure processes share. */
@Entity()
export class HoldfastFeed extends VendureEntity {
  constructor(input?: DeepPartial<HoldfastFeed>) {
    super(input);
  }

  @Column('varchar', { unique: true })
  prefix!: string;

  @Column('text')
  nextCursor!: string;
}

declare module '@vendure/core/dist/entity/custom-entity-fields' {
  interface CustomProductVariantFields {
    limitedSale?: boolean | null;
    limitPerCustomer?: number | null;
    sharedLimit?: boolean | null;
    waitingRoom?: boolean | null;
  }
  interface CustomOrderLineFields {
    queueTicket?: string | null;
  }
}

const english = (value: string) => [{ languageCode: LanguageCode.en, value }];

export const VARIANT_FIELDS: CustomFieldConfig[] = [
  {
    name: 'limitedSale',
    type: 'boolean',
    defaultValue: false,
    label: english('Limited sale'),
    description: english('Holdfast holds the units during the checkout, and never sells more than the stock.'),
  },
  {
    name: 'limitPerCustomer',
    type: 'int',
    min: 0,
    label: english('Limit per customer'),
    description: english('The most units that one customer can buy in a limited sale. Empty means no limit.'),
  },
  {
    name: 'sharedLimit',
    type: 'boolean',
    defaultValue: false,
    label: english('Share the limit'),
    description: english("One limit and one waiting room cover all of the product's variants that have this field, such as its sizes."),
  },
  {
    name: 'waitingRoom',
    type: 'boolean',
    defaultValue: false,
    label: english('Waiting room'),
    description: english('Customers of a limited sale need a queue ticket. Without another limit, each can buy one unit.'),
  },
];

export const LINE_FIELDS: CustomFieldConfig[] = [{ name: 'queueTicket', type: 'text', label: english('Queue ticket') }];
