// Turns a cart into an order. The invariant: Holdfast has no order whose key the shop has not stored.

import { randomUUID } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { NotExecutedError } from 'holdfast-sdk';
import { holdfast } from './config.js';
import { advance, carts, priceOf, purchases } from './store.js';

/** @import { PlaceResult } from 'holdfast-sdk' */
/** @import { Cart, Offer, Purchase } from './store.js' */

/** Prices the cart, and stores the result for the Buy button. @param {Cart} cart */
export async function makeOffer(cart) {
  const quote = await holdfast.quotes.create({
    user: cart.user,
    codes: cart.code ? [cart.code] : [],
    lines: cart.lines.map(({ sku, qty }) => ({ sku, qty, unit_price: priceOf(sku) })),
  });
  // The quote adds the amounts, the coupon and the gift. The cart's line adds its queue ticket.
  const lines = quote.order_lines.map((line) => ({ ...cart.lines.find(({ sku }) => sku === line.sku), ...line }));
  const key = cart.offer && isDeepStrictEqual(cart.offer.lines, lines) ? cart.offer.key : randomUUID();
  cart.offer = { quote, lines, key };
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
  const { key, user, lines } = purchase;
  try {
    record(purchase, await holdfast.orders.place({ user, lines, client_ref: key }, { key, retry }));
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
    purchase.order = result.order;
    advance(purchase, result.order.state);
  } else {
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
