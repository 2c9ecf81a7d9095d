import type { OnApplicationBootstrap, OnModuleDestroy } from '@nestjs/common';
import { APP_INTERCEPTOR } from '@nestjs/core';
import { Args, Query, Resolver } from '@nestjs/graphql';
import {
  Allow,
  Ctx,
  CustomerService,
  EventBus,
  ForbiddenError,
  GlobalSettingsService,
  I18nService,
  InternalServerError,
  OrderLineEvent,
  PaymentStateTransitionEvent,
  Permission,
  PluginCommonModule,
  ProductVariantEvent,
  ProductVariantService,
  RefundStateTransitionEvent,
  RequestContext,
  StockMovementEvent,
  UserInputError,
  VendurePlugin,
  type ID,
  type Injector,
  type Order,
  type OrderInterceptor,
  type RuntimeVendureConfig,
} from '@vendure/core';
import { parse } from 'graphql';
import { signIdentityToken } from 'holdfast-sdk';
import { HoldfastStockLocationStrategy } from './allocation.js';
import { HoldfastCharges } from './charges.js';
import { HoldfastFeed, HoldfastHold, HoldfastSale, LINE_FIELDS, VARIANT_FIELDS } from './entities.js';
import { Holds, UnitsReturnedEvent } from './holds.js';
import { TRANSLATIONS } from './messages.js';
import { Link, type HoldfastPluginOptions } from './options.js';
import { HoldfastOrderProcess } from './process.js';
import { ProviderInterceptor } from './providers.js';
import { Reconciler } from './reconciler.js';
import { HoldfastStockDisplayStrategy, Stock, tracksInventory } from './stock.js';
import { Tasks } from './tasks.js';

const SHOP_SCHEMA = parse(`
  "What a browser needs to join the waiting room of a variant."
  type WaitingRoomPass {
    sku: String!
    identityToken: String!
  }

  extend type Query {
    "Needs a signed-in customer. Null if the variant has no waiting room."
    waitingRoomPass(productVariantId: ID!): WaitingRoomPass
  }
`);

@Resolver()
class WaitingRoomResolver {
  constructor(
    private readonly customers: CustomerService,
    private readonly variants: ProductVariantService,
    private readonly stock: Stock,
    private readonly link: Link,
  ) {}

  /** Guests get no token, because each invented email address would be another entry in the draw. */
  @Query()
  @Allow(Permission.Authenticated)
  async waitingRoomPass(@Ctx() ctx: RequestContext, @Args() args: { productVariantId: ID }) {
    const customer = ctx.activeUserId && (await this.customers.findOneByUserId(ctx, ctx.activeUserId));
    if (!customer) throw new ForbiddenError();
    const variant = await this.variants.findOne(ctx, args.productVariantId);
    if (!variant?.customFields.limitedSale || !(await this.stock.settings(variant)).queue) return null;
    if (!this.link.identityKey) throw new InternalServerError('The waiting room needs the option identityKey of HoldfastPlugin.');
    const { sku } = this.link.item(variant);
    return { sku, identityToken: await signIdentityToken({ user: this.link.user(customer), sku }, this.link.identityKey) };
  }
}

/** Notices that a cart is emptied, for which Vendure publishes no OrderLineEvent. */
class HoldfastOrderInterceptor implements OrderInterceptor {
  private holds!: Holds;

  init(injector: Injector): void {
    this.holds = injector.get(Holds);
  }

  async willRemoveItemFromOrder(ctx: RequestContext, order: Order): Promise<void> {
    await this.holds.touchLines(ctx, order);
  }
}

function configure(config: RuntimeVendureConfig): RuntimeVendureConfig {
  const { customFields, orderOptions, catalogOptions } = config;
  customFields.ProductVariant = [...(customFields.ProductVariant ?? []), ...VARIANT_FIELDS];
  customFields.OrderLine = [...(customFields.OrderLine ?? []), ...LINE_FIELDS];
  orderOptions.process = [...orderOptions.process, new HoldfastOrderProcess()];
  orderOptions.orderInterceptors = [...orderOptions.orderInterceptors, new HoldfastOrderInterceptor()];
  catalogOptions.stockDisplayStrategy = new HoldfastStockDisplayStrategy(catalogOptions.stockDisplayStrategy);
  catalogOptions.stockLocationStrategy = new HoldfastStockLocationStrategy(catalogOptions.stockLocationStrategy);
  return config;
}

let pluginOptions: HoldfastPluginOptions | undefined;

function createLink(): Link {
  if (!pluginOptions) throw new Error('List HoldfastPlugin.init({ nodes, adminNodes }) in plugins, and not HoldfastPlugin.');
  return new Link(pluginOptions);
}

/** Sells the variants that have the custom field `limitedSale` through Holdfast. */
@VendurePlugin({
  imports: [PluginCommonModule],
  entities: [HoldfastHold, HoldfastSale, HoldfastFeed],
  providers: [
    { provide: Link, useFactory: createLink },
    { provide: APP_INTERCEPTOR, useClass: ProviderInterceptor },
    HoldfastCharges,
    Holds,
    Reconciler,
    Stock,
    Tasks,
  ],
  exports: [HoldfastCharges],
  shopApiExtensions: { schema: SHOP_SCHEMA, resolvers: [WaitingRoomResolver] },
  configuration: configure,
  compatibility: '^3.7.3',
})
export class HoldfastPlugin implements OnApplicationBootstrap, OnModuleDestroy {
  static init(options: HoldfastPluginOptions): typeof HoldfastPlugin {
    pluginOptions = options;
    return HoldfastPlugin;
  }

  constructor(
    private readonly events: EventBus,
    private readonly globalSettings: GlobalSettingsService,
    private readonly i18n: I18nService,
    private readonly holds: Holds,
    private readonly link: Link,
    private readonly reconciler: Reconciler,
    private readonly tasks: Tasks,
  ) {}

  onApplicationBootstrap(): void {
    const { events, holds, tasks } = this;
    this.i18n.addTranslation('en', TRANSLATIONS);

    // Blocking handlers run in the transaction of the change, so a crash cannot lose their marks.
    const id = 'holdfast';
    const touch = async (ctx: RequestContext, order: Order) => void (await holds.touch(ctx, order.id));
    events.registerBlockingEventHandler({ id, event: OrderLineEvent, handler: ({ ctx, order }) => holds.touchLines(ctx, order) });
    events.registerBlockingEventHandler({ id, event: RefundStateTransitionEvent, handler: ({ ctx, order }) => touch(ctx, order) });
    events.registerBlockingEventHandler({ id, event: PaymentStateTransitionEvent, handler: (event) => this.onPayment(event) });
    events.registerBlockingEventHandler({ id, event: ProductVariantEvent, handler: (event) => this.checkVariants(event) });

    events.ofType(ProductVariantEvent).subscribe(({ entity }) => tasks.recount(entity.map((variant) => variant.id)));
    events.ofType(StockMovementEvent).subscribe(({ stockMovements }) => {
      tasks.recount(stockMovements.map((movement) => movement.productVariant.id));
    });
    events.ofType(UnitsReturnedEvent).subscribe(({ variantIds }) => tasks.recount(variantIds));
    tasks.start();
  }

  async onModuleDestroy(): Promise<void> {
    await this.tasks.stop();
    this.link.client.close();
  }

  /** Sees every payment, even if the cart has been reopened and the order process does not run. */
  private async onPayment({ ctx, order, fromState, toState }: PaymentStateTransitionEvent): Promise<void> {
    const hasHold = await this.holds.touch(ctx, order.id);
    const isNewMoney = fromState !== 'Authorized' && ['Authorized', 'Settled'].includes(toState);
    if (hasHold && isNewMoney) await this.reconciler.noticePayment(ctx, order.id);
  }

  private async checkVariants({ ctx, entity, type }: ProductVariantEvent): Promise<void> {
    if (type === 'deleted') return;
    for (const variant of entity.filter(({ customFields }) => customFields.limitedSale)) {
      if (tracksInventory(variant, await this.globalSettings.getSettings(ctx))) continue;
      throw new UserInputError('A limited sale needs its stock. Turn on "Track inventory" for the variant.');
    }
  }
}
