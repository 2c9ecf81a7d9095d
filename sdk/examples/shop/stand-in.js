// A local stand-in for the parts of Stripe that the shop uses: Checkout, refunds, signed webhooks
// and the export of payments. Stripe's own SDK calls it. It moves no money, and its payment page
// has buttons for things that go wrong. A real shop deletes this file.

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import express from 'express';
import Stripe from 'stripe';
import { html, money, page } from './pages.js';
import { Table } from './store.js';

/** @import { Response } from 'express' */
/** @typedef {ReturnType<typeof newSession>} Session */
/** @typedef {{ id: string, amount: number, status: string, metadata: unknown }} Refund */
/** @typedef {{ amount: number, currency: string, refunds: Refund[] }} Payment */

const MAX_DELIVERIES = 8;
const SHIPPING = 4_90;

/** @param {string} prefix */
const newId = (prefix) => `${prefix}_${randomBytes(12).toString('hex')}`;
const apiKey = 'sk_test_standin';
const webhookSecret = 'whsec_standin';
let origin = '';
let loseNextRefund = false;

/** @type {Table<Session>} */
const sessions = new Table();
/** @type {Table<Payment>} By PaymentIntent. */
const payments = new Table();
/** @type {Table<Refund>} By idempotency key. */
const replays = new Table();

/** @type {Record<string, { label: string, shipping?: number, discount?: number, currency?: string }>} */
const WAYS_TO_PAY = {
  card: { label: 'Pay' },
  debit: { label: 'Pay by bank debit' },
  shipping: { label: 'Add shipping', shipping: SHIPPING },
  underpay: { label: 'Add shipping, and take €1 off', shipping: SHIPPING, discount: 1_00 },
  yen: { label: 'Pay the same number of yen', currency: 'jpy' },
};

const app = express();
app.use(express.static(fileURLToPath(new URL('public', import.meta.url))));
app.use(express.urlencoded({ extended: true, limit: '8kb' }));

/** Listens on a free port, and returns the shop's settings for it. */
export async function startStandIn() {
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  origin = `http://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}`;
  console.log(`Stripe:  ${origin}/payments.csv (the stand-in's export)`);
  return { SHOP_STRIPE_URL: origin, SHOP_STRIPE_KEY: apiKey, SHOP_STRIPE_WEBHOOK_SECRET: webhookSecret };
}

/** @param {Response} res @param {string} message @param {string} [code] */
function reject(res, message, code, status = 400) {
  res.status(status).json({ error: { type: 'invalid_request_error', code, message } });
}

app.use('/v1', (req, res, next) => {
  if (req.get('authorization') === `Bearer ${apiKey}`) next();
  else reject(res, 'The API key is wrong.', undefined, 401);
});

/** @param {any} params The form that the SDK has sent. */
function newSession({ line_items: [{ price_data, quantity }], metadata, expires_at, success_url }) {
  const id = newId('cs_test');
  const amount = price_data.unit_amount * quantity;
  return {
    id,
    object: 'checkout.session',
    url: `${origin}/pay/${id}`,
    success_url: String(success_url),
    status: 'open',
    payment_status: 'unpaid',
    payment_intent: /** @type {string | null} */ (null),
    currency: String(price_data.currency),
    amount_subtotal: amount,
    amount_total: amount,
    total_details: { amount_discount: 0, amount_shipping: 0, amount_tax: 0 },
    expires_at: Number(expires_at ?? Math.floor(Date.now() / 1000) + 24 * 3600),
    metadata,
  };
}

app.post('/v1/checkout/sessions', (req, res) => {
  const session = newSession(req.body);
  const minutes = (session.expires_at - Date.now() / 1000) / 60;
  if (minutes < 30 || minutes > 24 * 60) return reject(res, 'expires_at must be in 30 minutes to 24 hours.');
  if (session.amount_total < 50) return reject(res, 'The total must be at least 50 cents.', 'amount_too_small');
  sessions.set(session.id, session);
  res.json(session);
});

/** @param {Payment} payment */
const refundedOf = ({ refunds }) => refunds.reduce((sum, { amount }) => sum + amount, 0);

app.get('/v1/refunds', (req, res) => {
  res.json({ object: 'list', has_more: false, data: payments.get(String(req.query.payment_intent))?.refunds ?? [] });
});

app.post('/v1/refunds', (req, res) => {
  const key = req.get('idempotency-key') ?? newId('key');
  if (replays.has(key)) return void res.json(replays.get(key));
  const payment = payments.get(req.body.payment_intent);
  if (!payment) return reject(res, 'There is no such payment.', 'resource_missing');
  const left = payment.amount - refundedOf(payment);
  const amount = Number(req.body.amount ?? left);
  if (left === 0) return reject(res, 'The payment is already refunded.', 'charge_already_refunded');
  if (!(amount >= 1 && amount <= left)) return reject(res, `The amount must be from 1 to ${left}.`);
  const refund = { id: newId('re'), amount, status: 'succeeded', metadata: req.body.metadata ?? {} };
  payment.refunds.push(refund);
  if (loseNextRefund) {
    loseNextRefund = false;
    return void res.status(500).set('Stripe-Should-Retry', 'false').json({ error: { type: 'api_error' } });
  }
  replays.set(key, refund);
  res.json(refund);
});

// The next refund is paid, but its response and its key are lost, as in an outage of over a day.
app.post('/lose-next-refund', (_req, res) => {
  loseNextRefund = true;
  res.sendStatus(204);
});

app.get('/payments.csv', (_req, res) => {
  const rows = [...payments].map(([id, payment]) => {
    const { amount, currency } = payment;
    const refunded = refundedOf(payment);
    const amounts = [amount, refunded].map((minor) => (currency === 'jpy' ? minor : (minor / 100).toFixed(2)));
    return `${id},${amounts.join(',')},${currency},${refunded === amount ? 'Refunded' : 'Paid'},\n`;
  });
  res.type('text/csv').send(`PaymentIntent ID,Amount,Amount Refunded,Currency,Status,Disputed Amount\n${rows.join('')}`);
});

/** Reports whether the shop has accepted the webhook. @param {URL} url @param {string} payload */
async function deliver(url, payload) {
  const headers = {
    'content-type': 'application/json',
    'stripe-signature': Stripe.webhooks.generateTestHeaderString({ payload, secret: webhookSecret }),
  };
  try {
    const response = await fetch(url, { method: 'POST', headers, body: payload, signal: AbortSignal.timeout(30_000) });
    await response.body?.cancel();
    return response.ok;
  } catch {
    return false;
  }
}

/** @param {URL} url @param {string} payload */
async function redeliver(url, payload) {
  for (let delivery = 2; delivery <= MAX_DELIVERIES; delivery++) {
    await sleep(100 * 2 ** delivery);
    if (await deliver(url, payload)) return;
  }
  console.error(`The stand-in has given up a webhook: ${payload}`);
}

/** Sends an event twice at once, because Stripe can do that too. @param {string} type @param {Session} session */
async function notify(type, session) {
  const url = new URL('/webhooks/stripe', session.success_url);
  const payload = JSON.stringify({ id: newId('evt'), object: 'event', type, data: { object: session } });
  const delivered = await Promise.all([deliver(url, payload), deliver(url, payload)]);
  if (delivered.includes(false)) void redeliver(url, payload);
}

/** @param {Session} session */
const isPayable = ({ status, expires_at }) => status === 'open' && Date.now() < expires_at * 1000;
/** @param {Session} session */
const isPending = ({ status, payment_status }) => status === 'complete' && payment_status === 'unpaid';

/** @param {Session} session */
function controls(session) {
  const payment = payments.get(session.payment_intent ?? '');
  if (payment) return html`<p>Charged ${money(payment.amount)}, refunded ${money(refundedOf(payment))}.</p>`;
  if (isPending(session)) return html`<form method="post"><button name="way" value="arrive">Let the debit arrive</button></form>`;
  if (!isPayable(session)) return html`<p>This page has expired.</p>`;
  const buttons = Object.entries(WAYS_TO_PAY).map(
    ([way, { label }], i) => html`<button class="${i === 0 ? 'primary' : ''}" name="way" value="${way}">${label}</button>`,
  );
  return html`
    <p class="note">Payable until <time>${new Date(session.expires_at * 1000).toISOString()}</time>.</p>
    <form method="post">${buttons}</form>`;
}

app.get('/pay/:id', (req, res) => {
  const session = sessions.get(req.params.id);
  if (!session) return void res.sendStatus(404);
  const content = html`
    <div class="card">
      <h1>Simulated payment of ${money(session.amount_subtotal)}</h1>
      ${controls(session)}
      <a href="${session.success_url}">Return to the order</a>
    </div>`;
  res.send(page('Simulated payment', content, html`<b>Stand-in for Stripe</b>`));
});

/** @param {Session} session */
function charge(session) {
  payments.set(String(session.payment_intent), { amount: session.amount_total, currency: session.currency, refunds: [] });
  session.payment_status = 'paid';
}

app.post('/pay/:id', async (req, res) => {
  const session = sessions.get(req.params.id);
  if (!session) return void res.sendStatus(404);
  const way = String(req.body?.way);
  if (isPayable(session)) {
    const { shipping = 0, discount = 0, currency = session.currency } = WAYS_TO_PAY[way] ?? {};
    session.status = 'complete';
    session.payment_intent = newId('pi');
    session.currency = currency;
    session.total_details = { amount_discount: discount, amount_shipping: shipping, amount_tax: 0 };
    session.amount_total += shipping - discount;
    if (way !== 'debit') charge(session);
    await notify('checkout.session.completed', session);
  } else if (isPending(session) && way === 'arrive') {
    charge(session);
    await notify('checkout.session.async_payment_succeeded', session);
  }
  res.redirect(303, session.payment_status === 'paid' ? session.success_url : session.url);
});
