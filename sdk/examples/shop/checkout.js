// Turns a cart into an order. The invariant: Holdfast has no order whose key the shop has not stored.

import { randomUUID } from 'node:crypto';
import { NotExecutedError } from 'holdfast-sdk';
import { holdfast } from './config.js';
import { advance, carts, priceOf, purchases, remember } from './store.js';

/** @import { PlaceResult } from 'holdfast-sdk' */
/** @import { Cart, Offer, Purchase } from './store.js' */

/** Prices the cart, and stores the result for the Buy button. @param {Cart} cart */
export async function makeOffer(cart) {
  const { user, change, offer } = cart;
  const codes = cart.code ? [cart.code] : [];
  const lines = cart.lines.map((line) => ({ ...line, unit_price: priceOf(line.sku) }));
  const goods = lines.map(({ sku, qty, unit_price }) => ({ sku, qty, unit_price })); // without tickets
  // With order_id, a coupon that this order already holds counts as available.
  const quote = await holdfast.quotes.create({ user, codes, lines: goods, order_id: change?.order.id });
  const same = offer?.quote.total === quote.total; // Another total needs another key.
  cart.offer = same ? { ...offer, quote } : { quote, lines, codes, key: randomUUID() };
  return cart.offer;
}

/** @param {string} user @param {Offer} offer */
export function buy(user, offer) {
  /** @type {Purchase} */
  const purchase = { user, ...offer, state: 'unknown', refusals: [], refunds: new Map() };
  // One transaction, before the first attempt: the key is stored, and a second click finds no cart.
  purchases.set(purchase.key, purchase);
  carts.delete(user);
  purchase.firstAttempt = place(purchase, { retry: false });
}

/** @param {Purchase} purchase @param {{ retry: boolean }} options */
async function place(purchase, { retry }) {
  const { key, user, lines, codes, quote } = purchase;
  const order = { user, lines, codes, expected_total: quote.total, client_ref: key };
  try {
    record(purchase, await holdfast.orders.place(order, { key, retry }));
  } catch (error) {
    console.warn(`Purchase ${key}: ${error}`);
    // After an OutcomeUnknownError the order may exist, so the state stays "unknown".
    if (error instanceof NotExecutedError) {
      purchase.refusals = [{ code: error.code }];
      advance(purchase, 'refused');
    }
  }
}

/** @param {Purchase} purchase @param {PlaceResult} result */
function record(purchase, result) {
  if (result.outcome === 'accepted') {
    remember(purchase, result.order);
  } else {
    purchase.newQuote = result.problem.quote; // comes with price_changed
    purchase.refusals = result.problem.refused ?? [{ code: result.code }];
    advance(purchase, result.order?.state ?? 'refused'); // The key's order may have ended.
  }
}

/** Finds out whether the order exists, and places it if not. @param {Purchase} purchase */
export async function resolve(purchase) {
  if (purchase.state === 'unknown') await place(purchase, { retry: true });
}

/** Blocks the key, or cancels its order if that is unpaid. @param {Purchase} purchase */
export async function abandon(purchase) {
  const { key, lines } = purchase;
  record(purchase, await holdfast.orders.abandon({ lines }, { key }));
}
