// A simulated payment provider, with a payment page, signed webhooks and refunds. It moves no money.
// A real shop deletes this file and uses its provider's SDK.

import { randomBytes, randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import express from 'express';
import { Webhook } from 'standardwebhooks';
import { html, money, page, PageError } from './pages.js';
import { Table } from './store.js';

/** @typedef {{ orderId: string, amount: number, returnUrl: string }} CheckoutParams */
/** @typedef {{ id: string, orderId: string, refunded: boolean }} Charge */

const MAX_DELIVERIES = 8;
const signer = new Webhook(`whsec_${randomBytes(32).toString('base64')}`);
let webhookUrl = '';

/** @type {Table<CheckoutParams & { charges: Charge[] }>} */
const checkouts = new Table();
/** @type {Table<Charge>} */
const charges = new Table();

/** @param {string} url */
export function setWebhookUrl(url) {
  webhookUrl = url;
}

/** Returns the address of a new payment page. @param {CheckoutParams} params */
export function createCheckout(params) {
  const id = randomUUID();
  checkouts.set(id, { ...params, charges: [] });
  return `/provider/${id}`;
}

/**
 * Returns the charge that a webhook reports, or undefined if the webhook is forged or too old.
 *
 * @param {Buffer} body @param {import('node:http').IncomingHttpHeaders} headers
 */
export function verifyWebhook(body, headers) {
  try {
    return /** @type {Charge} */ (signer.verify(body, /** @type {Record<string, string>} */ (headers)));
  } catch {
    return undefined;
  }
}

/** Pays a charge back. A repeated call changes nothing. @param {string} chargeId */
export function refund(chargeId) {
  const charge = charges.get(chargeId);
  if (!charge) throw new Error(`The provider has no charge ${chargeId}.`);
  charge.refunded = true;
}

/** Reports whether the shop has accepted the webhook. @param {Charge} charge */
async function deliver(charge) {
  const body = JSON.stringify(charge);
  const now = new Date();
  const headers = {
    'content-type': 'application/json',
    'webhook-id': charge.id,
    'webhook-timestamp': String(Math.floor(now.getTime() / 1000)),
    'webhook-signature': signer.sign(charge.id, now, body),
  };
  try {
    const response = await fetch(webhookUrl, {
      method: 'POST',
      headers,
      body,
      signal: AbortSignal.timeout(30_000),
    });
    await response.body?.cancel();
    return response.ok;
  } catch {
    return false;
  }
}

/** @param {Charge} charge */
async function redeliver(charge) {
  for (let delivery = 2; delivery <= MAX_DELIVERIES; delivery++) {
    await sleep(250 * 2 ** delivery);
    if (await deliver(charge)) return;
  }
  console.error(`The provider has given up the webhook of charge ${charge.id}.`);
}

/** @param {string} id */
function findCheckout(id) {
  const checkout = checkouts.get(id);
  if (!checkout) throw new PageError(404, 'There is no such payment.');
  return checkout;
}

export const paymentPages = express.Router();

paymentPages.get('/provider/:id', (req, res) => {
  const checkout = findCheckout(req.params.id);
  const form = html`
    <p class="note">To pay too late, leave this page open until the reservation has ended.</p>
    <form method="post">
      <button class="primary" name="times" value="1">Pay</button>
      <button name="times" value="2">Pay twice</button>
    </form>`;
  const statement = html`<ul class="rows">${checkout.charges.map(({ refunded }) => html`<li>${refunded ? 'Refunded' : 'Charged'}</li>`)}</ul>`;
  res.send(
    page(
      'Simulated payment',
      html`
    <div class="card">
      <h1>Simulated payment of ${money(checkout.amount)}</h1>
      ${checkout.charges.length === 0 ? form : statement}
      <a href="${checkout.returnUrl}">Return to the order</a>
    </div>`,
    ),
  );
});

paymentPages.post('/provider/:id', express.urlencoded({ limit: '1kb' }), async (req, res) => {
  const checkout = findCheckout(req.params.id);
  if (checkout.charges.length === 0) {
    const times = req.body?.times === '2' ? 2 : 1;
    checkout.charges = Array.from({ length: times }, () => ({
      id: `ch_${randomUUID()}`,
      orderId: checkout.orderId,
      refunded: false,
    }));
    for (const charge of checkout.charges) {
      charges.set(charge.id, charge);
      const delivered = await deliver(charge);
      if (!delivered) void redeliver(charge);
    }
  }
  res.redirect(303, checkout.returnUrl);
});
