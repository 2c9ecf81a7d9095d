// The shop's data. It is in memory, so a restart loses it. In a real shop each table is in the
// database, and the comments that mention a transaction show what must be written together.

/** The product that has a waiting room. */
export const HOT_SKU = 'sneaker';

/** Holdfast has only the stock. Names and prices, here in cents, belong to the shop. */
export const products = new Map([
  [HOT_SKU, { name: 'Limited sneaker', price: 140_00, stock: 3, maxQty: 1 }],
  ['cap', { name: 'Cap', price: 25_00, stock: 5, maxQty: 3 }],
  ['socks', { name: 'Socks', price: 9_00, stock: 100, maxQty: 5 }],
]);

/** Coupons and gifts are SKUs too, so an order holds and releases them together with the goods. */
export const COUPON_SKUS = ['coupon-welcome', 'coupon-sample'];
export const GIFT_SKU = 'stickers';

/** @typedef {{ sku: string, qty: number, ticket?: string }} Line */

/**
 * @typedef {object} Cart
 * @property {string} user
 * @property {Line[]} lines
 * @property {string} code The promotion code that the user has entered, or "".
 * @property {Offer} [offer] What the cart's page showed last. Every change of the cart removes it.
 * @property {Change} [change] Is set if the cart replaces the goods of a held order.
 */

/** @typedef {{ purchase: Purchase, order: import('holdfast-sdk').Order }} Change */

/**
 * @typedef {object} Offer
 * @property {import('holdfast-sdk').Quote} quote
 * @property {(Line & { unit_price: number })[]} lines The goods. Holdfast adds coupons and gifts.
 * @property {string[]} codes
 * @property {string} key The idempotency key. Other lines, codes or totals get a new key.
 * @property {boolean} [sent] The offer was sent as a change, so sending it again is a retry.
 */

/**
 * @typedef {object} Progress
 * @property {State} state
 * @property {Promise<void>} [firstAttempt] Takes the place of a lock on the purchase's row.
 * @property {import('holdfast-sdk').Order} [order]
 * @property {{ code: string, sku?: string }[]} refusals
 * @property {import('holdfast-sdk').Quote} [newQuote] The price after a refusal with price_changed.
 * @property {string} [lastChange] The key of the offer that has changed the order last.
 * @property {string} [paymentId] The payment that has bought the order.
 * @property {Map<string, { reason: string, paid: boolean, amount?: number }>} refunds One per payment
 *   that bought nothing, at most 16, and one per return, which has an amount.
 */

/** @typedef {{ user: string } & Offer & Progress} Purchase An offer whose Buy button was clicked. */
/** @typedef {import('holdfast-sdk').OrderState | 'unknown' | 'refused' | 'shipped'} State */

const MAX_ROWS = 10_000;

/**
 * A map with a bound. A full table rejects new rows, because evicting a row could lose a paid order.
 *
 * @template Row
 * @extends {Map<string, Row>}
 */
export class Table extends Map {
  /** @param {string} key @param {Row} row */
  set(key, row) {
    if (this.size >= MAX_ROWS && !this.has(key)) {
      throw new RangeError(`A table of the example has ${MAX_ROWS} rows. Restart the example to empty it.`);
    }
    return super.set(key, row);
  }
}

/** @type {Table<Cart>} By user. */
export const carts = new Table();
/** @type {Table<Purchase>} By idempotency key. */
export const purchases = new Table();
/** @type {Table<{ purchase: Purchase, amount: number }>} An outbox, by the ID of the return's event. */
export const returnsToRefund = new Table();
/** @type {Table<string>} Money that needs a person, by the ID of the payment or refund. */
const reviews = new Table();
/** How far the shop has read the change feed. */
export const feedPosition = { cursor: 'start' };

/** @param {string} id @param {string} reason */
export function review(id, reason) {
  if (!reviews.has(id)) console.error(`${id} needs a person: ${reason}`);
  reviews.set(id, reason);
}

/**
 * Replaces a line of the user's cart. The quantity 0 removes it.
 *
 * @param {string} user @param {Line} line
 */
export function setLine(user, line) {
  const cart = carts.get(user);
  const lines = (cart?.lines ?? []).filter(({ sku }) => sku !== line.sku);
  if (line.qty > 0) lines.push(line);
  if (lines.length === 0) carts.delete(user);
  else carts.set(user, { user, lines, code: cart?.code ?? '', change: cart?.change });
}

/** @param {string} user @param {string} code */
export function setCode(user, code) {
  const cart = carts.get(user);
  if (cart) carts.set(user, { user, lines: cart.lines, code, change: cart.change });
}

/** Returns the user's purchases, newest first. @param {string} user */
export function purchasesOf(user) {
  return [...purchases.values()].filter((purchase) => purchase.user === user).reverse();
}

/** Returns the list price of one unit. @param {string} sku */
export const priceOf = (sku) => products.get(sku)?.price ?? NaN;

/** @type {State[]} A late payment can confirm an expired order. */
const STATES = [
  'unknown',
  'refused',
  'entered',
  'lost',
  'open',
  'held',
  'cancelled',
  'expired',
  'confirmed',
  'shipped',
  'returned',
];

/**
 * Moves a purchase forward, but never back. Responses and the feed arrive in any order, so "held"
 * can come after "expired".
 *
 * @param {Purchase} purchase @param {State} state
 */
export function advance(purchase, state) {
  if (STATES.indexOf(state) > STATES.indexOf(purchase.state)) purchase.state = state;
}

/**
 * Stores a response's order unless it is outdated, as a replay can be.
 *
 * @param {Purchase} purchase @param {import('holdfast-sdk').Order} order
 */
export function remember(purchase, order) {
  if (!purchase.order || order.updated_at >= purchase.order.updated_at) purchase.order = order;
  advance(purchase, order.state);
}
