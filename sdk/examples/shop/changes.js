// Changes an order after its placement: other goods before the payment, and returns after it.

import { RefusedError } from 'holdfast-sdk';
import { holdfast } from './config.js';
import { PageError } from './pages.js';
import { carts, remember } from './store.js';

/** @import { Change, Offer, Purchase } from './store.js' */

/** Reads the current order, because the feed may lag. @param {Purchase} purchase */
export async function heldOrderOf(purchase) {
  if (!purchase.order) return undefined;
  const order = await holdfast.orders.get(purchase.order.id);
  remember(purchase, order);
  return order.state === 'held' ? order : undefined;
}

/** Replaces the user's cart with the goods of a held order. @param {Purchase} purchase */
export async function startChange(purchase) {
  const order = await heldOrderOf(purchase);
  if (!order) throw new PageError(409, 'This order can no longer be changed.');
  const { user, codes } = purchase;
  const lines = order.lines.filter(({ kind }) => kind === 'goods').map(({ sku, qty }) => ({ sku, qty }));
  carts.set(user, { user, lines, code: codes[0] ?? '', change: { purchase, order } });
}

/**
 * Holdfast prices the order again, and inherits nothing, so the codes are sent again too. The call
 * is safe to repeat, so after an unknown outcome the user just clicks again.
 *
 * @param {Change} change @param {Offer} offer
 * @returns The problem, if the change was refused. The order then keeps what it had.
 */
export async function saveChange({ purchase, order }, offer) {
  const { key, lines, codes, quote, sent } = offer;
  const params = { revision: order.revision, lines, codes, expected_total: quote.total };
  offer.sent = true;
  try {
    remember(purchase, await holdfast.orders.update(order.id, params, { retry: sent }));
  } catch (error) {
    if (error instanceof RefusedError) return error.problem;
    throw error;
  }
  // The purchase's first lines stay, because they locate its idempotency key.
  Object.assign(purchase, { codes, quote, lastChange: key });
  carts.delete(purchase.user);
  return undefined;
}

/**
 * Takes one unit back. The refund follows from the feed, so a crash after this call cannot lose it.
 *
 * @param {Purchase} purchase @param {string} sku
 * @param {number} unit Counts the line's returns from 1, so a double click has the same key.
 */
export async function returnUnit(purchase, sku, unit) {
  const { order, state } = purchase;
  const line = order?.lines.find((line) => line.kind === 'goods' && line.sku === sku);
  const exists = line && Number.isInteger(unit) && unit >= 1 && unit <= line.qty;
  if (!order || !exists || (state !== 'shipped' && state !== 'returned'))
    throw new PageError(409, 'This item cannot be returned.');
  const key = `return-${purchase.key}-${sku}-${unit}`;
  remember(purchase, await holdfast.orders.return(order.id, { sku, qty: 1 }, { key }));
}
