// Connects the payment provider: sends the user there, and receives the provider's webhook.

import express from 'express';
import { holdfast } from './config.js';
import * as provider from './provider.js';
import { advance, reviews } from './store.js';

/** @import { Purchase } from './store.js' */

/**
 * Returns the provider's payment page, or undefined if nothing is due.
 *
 * @param {Purchase} purchase
 */
export async function startPayment(purchase) {
  if (!purchase.order) return undefined;
  // The feed may lag, and a charge for an order that has ended would only cause a refund.
  const order = await holdfast.orders.get(purchase.order.id);
  advance(purchase, order.state);
  if (order.state !== 'held') return undefined;
  return provider.createCheckout({
    orderId: order.id,
    // Holdfast computes the refund of a return from these amounts, so charge exactly their sum.
    amount: order.lines.reduce((sum, { amount = 0 }) => sum + amount, 0),
    returnUrl: `/orders/${purchase.key}`,
  });
}

export const webhook = express.Router();

// The signature covers the exact bytes, so the body must not be parsed first.
webhook.post('/webhooks/payments', express.raw({ type: '*/*', limit: '16kb' }), async (req, res) => {
  const charge = provider.verifyWebhook(req.body, req.headers);
  if (!charge) return void res.sendStatus(400);
  // If settle throws, the response is a 5xx, and the provider calls again.
  await holdfast.payments.settle(
    { order_id: charge.orderId, payment_id: charge.id },
    {
      refund: (chargeId) => provider.refund(chargeId), // must be idempotent
      review: (reviewCase) => {
        reviews.set(reviewCase.payment_id, reviewCase);
        console.error('A payment needs a person:', reviewCase);
      },
    },
  );
  res.sendStatus(204);
});
