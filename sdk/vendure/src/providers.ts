// Connects Vendure's Stripe and Mollie plugins to HoldfastCharges. Their webhooks only log a charge
// that the order cannot accept, and they have no hook for that, so their requests are intercepted.
// Each provider's SDK is loaded on first use, because a shop has it only with that plugin.

import { Injectable, type CallHandler, type ExecutionContext, type NestInterceptor } from '@nestjs/common';
import {
  ActiveOrderService,
  internal_getRequestContext,
  OrderService,
  parseContext,
  PaymentMethodService,
  RequestContextService,
  type CurrencyCode,
  type ID,
  type LanguageCode,
  type PaymentMethod,
  type RequestContext,
} from '@vendure/core';
import { lastValueFrom, of, type Observable } from 'rxjs';
import { HoldfastCharges, type Charge } from './charges.js';
import { Holds } from './holds.js';
import { smallestCoin } from './money.js';

type Request = NonNullable<RequestContext['req']> & { rawBody?: Buffer };

/** A charge whose authenticity has been verified. */
type Webhook = { ctx: RequestContext; orderCode: string; charge: Charge };

@Injectable()
export class ProviderInterceptor implements NestInterceptor {
  constructor(
    private readonly activeOrders: ActiveOrderService,
    private readonly contexts: RequestContextService,
    private readonly methods: PaymentMethodService,
    private readonly orders: OrderService,
    private readonly charges: HoldfastCharges,
    private readonly holds: Holds,
  ) {}

  async intercept(context: ExecutionContext, next: CallHandler): Promise<Observable<unknown>> {
    switch (`${context.getClass()?.name}.${context.getHandler()?.name}`) {
      // Mollie's intent needs no case, because it runs the checks of the order processes itself.
      case 'StripeResolver.createStripePaymentIntent': {
        const ctx = internal_getRequestContext(parseContext(context).req, context);
        const order = await this.activeOrders.getActiveOrder(ctx, undefined);
        if (order) await this.charges.hold(ctx, order.id);
        return next.handle();
      }
      case 'StripeController.webhook': {
        const { req, res } = parseContext(context);
        const result = await this.deliver(req, await this.readStripe(req), next);
        if (!res.headersSent) res.sendStatus(200);
        return of(result);
      }
      case 'MollieController.webhook': {
        const { req } = parseContext(context);
        return of(await this.deliver(req, await this.readMollie(req), next));
      }
      default:
        return next.handle();
    }
  }

  /** Records the charge of an order in a limited sale, and leaves all else to the payment plugin. */
  private async deliver(req: Request, webhook: Webhook | undefined, next: CallHandler): Promise<unknown> {
    if (!webhook) return lastValueFrom(next.handle());
    let result: unknown;
    let orderId = await this.limitedOrder(webhook);
    if (!orderId) {
      this.holds.unlimitedRequests.add(req);
      result = await lastValueFrom(next.handle());
      this.holds.unlimitedRequests.delete(req);
      // Another tab may have added a limited line meanwhile.
      orderId = await this.limitedOrder(webhook);
    }
    if (orderId) await this.charges.record(webhook.ctx, orderId, webhook.charge);
    return result;
  }

  private async limitedOrder({ ctx, orderCode }: Webhook): Promise<ID | undefined> {
    const order = await this.orders.findOneByCode(ctx, orderCode, ['lines', 'lines.productVariant']);
    if (!order) return undefined;
    const limited = !order.orderPlacedAt && this.holds.limitedLines(order).length > 0;
    return limited || (await this.holds.find(ctx, order.id)) ? order.id : undefined;
  }

  private async readStripe(req: Request): Promise<Webhook | undefined> {
    const signature = req.headers['stripe-signature'];
    if (!signature || !req.rawBody) return undefined;
    const event = JSON.parse(req.rawBody.toString());
    const intent = event.data?.object;
    const { channelToken, orderCode, languageCode } = intent?.metadata ?? {};
    if (event.type !== 'payment_intent.succeeded' || typeof channelToken !== 'string' || !orderCode) return undefined;

    const ctx = await this.context(req, channelToken, languageCode);
    const { errors, webhooks }: import('stripe').default = require('stripe')('verifying needs no API key');
    const hasSigned = (method: PaymentMethod) => {
      const secret = argument(method, 'stripe', 'webhookSecret');
      try {
        return secret && webhooks.constructEvent(req.rawBody!, signature, secret);
      } catch (error) {
        if (error instanceof errors.StripeSignatureVerificationError) return false;
        throw error;
      }
    };
    // A method that was disabled after the intent counts too, because the money has been taken.
    const signers = (await this.methods.findAll(ctx)).items.filter(hasSigned);
    const method = signers.find(({ enabled }) => enabled) ?? signers[0];
    if (!method) return undefined;
    const currency: CurrencyCode = intent.currency.toUpperCase();
    const amount = intent.amount_received * smallestCoin(currency);
    const metadata = { paymentIntentId: intent.id, paymentIntentAmountReceived: intent.amount_received };
    return { ctx, orderCode, charge: { method: method.code, transactionId: intent.id, amount, currency, state: 'Settled', metadata } };
  }

  /** Mollie signs nothing. Its webhook has only an ID, with which the payment is fetched. */
  private async readMollie(req: Request): Promise<Webhook | undefined> {
    const channelToken = String(req.params.channelToken);
    const method = await this.methods.findOne(await this.context(req, channelToken), String(req.params.paymentMethodId));
    const apiKey = method && argument(method, 'mollie-payment-handler', 'apiKey');
    if (!apiKey || !req.body?.id) return undefined;
    const mollie = require('@mollie/api-client') as typeof import('@mollie/api-client');
    const payment = await mollie.default({ apiKey }).payments.get(String(req.body.id));
    if (payment.status !== 'paid' && payment.status !== 'authorized') return undefined;

    const { id, mode, profileId, authorizedAt, paidAt } = payment;
    const state = payment.status === 'paid' ? 'Settled' : 'Authorized';
    const amount = Math.round(Number(payment.amount.value) * 100);
    const currency = payment.amount.currency as CurrencyCode;
    const metadata = { paymentId: id, status: state, amount, method: payment.method, mode, profileId, authorizedAt, paidAt };
    const ctx = await this.context(req, channelToken, (payment.metadata as { languageCode?: LanguageCode } | null)?.languageCode);
    return { ctx, orderCode: payment.description, charge: { method: method.code, transactionId: id, amount, currency, state, metadata } };
  }

  private context(req: Request, channelOrToken: string, languageCode?: LanguageCode): Promise<RequestContext> {
    return this.contexts.create({ apiType: 'admin', req, channelOrToken, languageCode });
  }
}

function argument({ handler }: PaymentMethod, handlerCode: string, name: string): string | undefined {
  return handler.code === handlerCode ? handler.args.find((arg) => arg.name === name)?.value : undefined;
}
