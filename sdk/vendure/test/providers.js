// Vendure's real Stripe and Mollie plugins. Stripe's SDK calls a local stand-in, and Mollie's is
// replaced, because it accepts only Mollie's certificates.

const { once } = require('node:events');
const http = require('node:http');
const { text } = require('node:stream/consumers');
const { MolliePlugin } = require('@vendure/payments-plugin/package/mollie');
const { StripePlugin } = require('@vendure/payments-plugin/package/stripe');
const { StripeService } = require('@vendure/payments-plugin/package/stripe/stripe.service');
const Stripe = require('stripe');

const SECRET = 'made-up';
const PLUGINS = [StripePlugin.init({}), MolliePlugin.init({ vendureHost: 'http://127.0.0.1' })];

function createMethod(shop, code, handler, args) {
  const input = { code, enabled: true, translations: [{ languageCode: 'en', name: code }] };
  input.handler = { code: handler, arguments: args.map((name) => ({ name, value: SECRET })) };
  return shop.admin.call('mutation ($input: CreatePaymentMethodInput!) { createPaymentMethod(input: $input) { id } }', { input });
}

async function post(url, body, headers) {
  const response = await fetch(url, { method: 'POST', body, headers: { 'Content-Type': 'application/json', ...headers } });
  await response.text();
  return response.status;
}

class StripeStandIn {
  /** The refunded amounts, by intent. */
  refunds = new Map();
  #intents = new Map();

  async start(shop) {
    this.shop = shop;
    this.server = http.createServer(async (request, response) => {
      const reply = this.#serve(request, new URLSearchParams(await text(request)));
      response.writeHead(200, { Connection: 'close' }).end(JSON.stringify(reply));
    });
    await once(this.server.listen(0, '127.0.0.1').unref(), 'listening');
    const client = new Stripe(SECRET, { protocol: 'http', host: '127.0.0.1', port: this.server.address().port });
    shop.app.get(StripeService).getStripeClient = async () => Object.assign(client, { webhookSecret: SECRET });
    await createMethod(shop, 'stripe', 'stripe', ['apiKey', 'webhookSecret']);
  }

  async intent(buyer) {
    return this.#intents.get(await buyer.call('mutation { createStripePaymentIntent }'));
  }

  /** Reports that the intent was paid, and returns the webhook's status. */
  pay(intent, secret = SECRET) {
    const payload = JSON.stringify({ type: 'payment_intent.succeeded', data: { object: intent } });
    const signature = new Stripe(SECRET).webhooks.generateTestHeaderString({ payload, secret });
    return post(`${this.shop.url}/payments/stripe`, payload, { 'Stripe-Signature': signature });
  }

  #serve(request, form) {
    const amount = Number(form.get('amount'));
    if (request.url === '/v1/refunds') {
      this.refunds.set(form.get('payment_intent'), amount);
      return { status: 'succeeded' };
    }
    const id = `pi_${request.headers['idempotency-key']}`;
    const metadata = Object.fromEntries(['channelToken', 'orderCode', 'orderId'].map((name) => [name, form.get(`metadata[${name}]`)]));
    this.#intents.set(id, { id, amount_received: amount, currency: form.get('currency'), metadata });
    return { client_secret: id };
  }
}

class MollieStandIn {
  #payments = [];

  async start(shop) {
    this.shop = shop;
    const create = async (input) => {
      const id = String(this.#payments.length);
      this.#payments.push({ ...input, id });
      return { id, getCheckoutUrl: () => id };
    };
    require('@mollie/api-client').default = () => ({ payments: { create, get: async (id) => this.#payments[id] } });
    await createMethod(shop, 'mollie', 'mollie-payment-handler', ['apiKey', 'redirectUrl']);
  }

  async intent(buyer) {
    const { url, message } = await buyer.call(`mutation {
      setOrderBillingAddress(input: { streetLine1: "Ring 1", city: "Wien", postalCode: "1010", countryCode: "AT" }) { __typename }
      createMolliePaymentIntent(input: { paymentMethodCode: "mollie" }) { ... on MolliePaymentIntent { url } ... on ErrorResult { message } }
    }`);
    if (message) throw new Error(message);
    return this.#payments[url];
  }

  pay(payment, status) {
    payment.status = status;
    return post(this.shop.url + new URL(payment.webhookUrl).pathname, JSON.stringify({ id: payment.id }));
  }
}

module.exports = { mollie: new MollieStandIn(), PLUGINS, stripe: new StripeStandIn() };
