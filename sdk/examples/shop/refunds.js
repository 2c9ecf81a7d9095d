// Pays money back through Stripe: payments that bought nothing, and returned goods.

import { setTimeout as sleep } from 'node:timers/promises';
import Stripe from 'stripe';
import { stripe } from './config.js';
import { returnsToRefund, review } from './store.js';

/**
 * Refunds once per key. Without an amount, it refunds the whole payment.
 *
 * @param {string} payment_intent @param {string} key @param {number} [amount]
 */
export async function refund(payment_intent, key, amount) {
  // Stripe may drop an idempotency key after 24 hours, but repeats a webhook for three days.
  for await (const earlier of stripe.refunds.list({ payment_intent })) {
    if (earlier.metadata?.key === key) return;
  }
  try {
    await stripe.refunds.create({ payment_intent, amount, metadata: { key } }, { idempotencyKey: key });
  } catch (error) {
    const refundedByHand = error instanceof Stripe.errors.StripeError && error.code === 'charge_already_refunded';
    if (!refundedByHand) throw error;
  }
}

/** @param {string} payment_intent */
async function hasManualRefund(payment_intent) {
  for await (const earlier of stripe.refunds.list({ payment_intent })) {
    if (!earlier.metadata?.key) return true;
  }
  return false;
}

/** Pays the refunds that the feed's consumer has stored. A failed one stays for the next round. */
export async function refundReturns() {
  for (;;) {
    for (const [key, { purchase, amount }] of returnsToRefund) {
      try {
        const payment = purchase.paymentId ?? '';
        if (await hasManualRefund(payment)) {
          review(key, `${payment} was refunded by hand, perhaps for this return of ${amount}.`);
        } else {
          await refund(payment, key, amount);
          purchase.refunds.set(key, { reason: 'return', amount, paid: true });
        }
      } catch (error) {
        console.warn(`Refund ${key}: ${error}`);
        if (!(error instanceof Stripe.errors.StripeInvalidRequestError)) continue;
        review(key, `Stripe rejects the refund of ${amount} for ${purchase.paymentId}.`); // a dispute, for example
      }
      returnsToRefund.delete(key);
    }
    await sleep(1000);
  }
}
