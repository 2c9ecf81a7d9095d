// Connects Stripe Checkout: sends the user there, and receives Stripe's webhook. The invariant:
// a page opens only if the order's hold ends later than the page.

import express from 'express';
import { RefusedError } from 'holdfast-sdk';
import { CURRENCY, holdfast, site, stripe, webhookSecret } from './config.js';
import { PageError } from './pages.js';
import { refund } from './refunds.js';
import { review } from './store.js';

/** @import { Order } from 'holdfast-sdk' */
/** @import Stripe from 'stripe' */

const PAGE_MS = 31 * 60_000; // Stripe's minimum of 30 minutes, and one for the difference of clocks
const WEBHOOK_MS = 5 * 60_000; // for the webhook of a payment in the page's last second

/**
 * Returns the address to send the user to.
 *
 * @param {Order} held @param {string} returnPath
 */
export async function startPayment(held, returnPath) {
  if (held.total === 0) {
    // Stripe creates no payment for a free order.
    const { id, revision } = held;
    await holdfast.payments.confirm(id, { payment_id: `free-${id}-${revision}`, amount: 0, revision });
    return returnPath;
  }
  const pageEnd = Date.now() + PAGE_MS;
  // The total and the revision come from one response, because another tab can change both.
  const { id, total, revision } = await extendHold(held, pageEnd + WEBHOOK_MS);
  const price_data = { currency: CURRENCY, unit_amount: total, product_data: { name: `Order ${id}` } };
  const session = await stripe.checkout.sessions.create({
    mode: 'payment',
    line_items: [{ price_data, quantity: 1 }],
    metadata: { holdfast_order: id, revision, total: String(total) },
    expires_at: Math.floor(pageEnd / 1000),
    allowed_payment_method_types: ['card'], // A bank debit takes days, and the hold does not.
    success_url: site.origin + returnPath,
    cancel_url: site.origin + returnPath,
  });
  return session.url ?? returnPath;
}

/** @param {Order} order @param {number} until */
async function extendHold({ id }, until) {
  try {
    return await holdfast.orders.update(id, { expires_at: new Date(until).toISOString() });
  } catch (error) {
    if (!(error instanceof RefusedError)) throw error;
    console.warn(`Order ${id} gets no payment page: ${error}`);
    throw new PageError(409, 'We cannot reserve the items long enough for a payment. Cancel, and order again.');
  }
}

export const webhook = express.Router();

// The signature covers the exact bytes, so the body must not be parsed first.
webhook.post('/webhooks/stripe', express.raw({ type: '*/*', limit: '256kb' }), async (req, res) => {
  let event;
  try {
    event = stripe.webhooks.constructEvent(req.body, req.get('stripe-signature') ?? '', webhookSecret);
  } catch {
    return void res.sendStatus(400); // forged, or older than five minutes
  }
  // After an exception the response is a 5xx, and Stripe calls again.
  switch (event.type) {
    case 'checkout.session.completed':
    case 'checkout.session.async_payment_succeeded':
      await reportPayment(event.data.object);
      break;
    case 'refund.failed':
      review(event.data.object.id, `A refund of ${event.data.object.payment_intent} has failed.`);
  }
  res.sendStatus(204);
});

/** @param {Stripe.Checkout.Session} session */
async function reportPayment(session) {
  const { holdfast_order: order_id, revision } = session.metadata ?? {};
  const payment_id = session.payment_intent;
  if (!order_id) return; // Your Stripe account can have other sales.
  if (session.payment_status !== 'paid' || typeof payment_id !== 'string') return; // No money has moved.
  if (session.currency !== CURRENCY) return review(payment_id, `Order ${order_id} was paid in ${session.currency}.`);
  await holdfast.payments.settle(
    { order_id, payment_id, revision, amount: amountOf(session) },
    {
      refund: (id) => refund(id, `refund-${id}`), // must be idempotent
      review: ({ detail }) => review(payment_id, `Order ${order_id}: ${detail}`),
    },
  );
}

/**
 * Returns the whole charge, which is what Stripe's statement shows. If the goods are underpaid, it
 * returns only their part, so that shipping and tax cannot fill the gap.
 *
 * @param {Stripe.Checkout.Session} session
 */
function amountOf({ amount_subtotal, amount_total, total_details, metadata }) {
  const goods = (amount_subtotal ?? 0) - (total_details?.amount_discount ?? 0);
  return goods >= Number(metadata?.total) ? (amount_total ?? 0) : goods;
}
