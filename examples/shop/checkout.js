// Turns a cart into an order. The invariant: Holdfast has no order whose key the shop has not stored.

import { NotExecutedError } from 'holdfast-sdk';
import { holdfast } from './config.js';
import { advance, carts, purchases } from './store.js';

/** @import { PlaceResult } from 'holdfast-sdk' */
/** @import { Cart, Purchase } from './store.js' */

/** @param {Cart} cart */
export function buy(cart) {
  /** @type {Purchase} */
  const purchase = { ...cart, state: 'unknown', refusals: [], confirmedRows: new Set(), refunds: new Map() };
  // One transaction, before the first attempt: the key is stored, and a second click finds no cart.
  purchases.set(purchase.key, purchase);
  carts.delete(cart.user);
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
