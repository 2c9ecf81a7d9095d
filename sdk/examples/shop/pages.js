// The shop's HTML. Every page is built with the tag html, which escapes all values.

import { COUPON_SKU, GIFT_SKU, HOT_SKU, priceOf, products } from './store.js';

/** @import { Availability, Quote } from 'holdfast-sdk' */
/** @import { Cart, Line, Offer, Purchase, State } from './store.js' */

/** An error whose message is for the user. */
export class PageError extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

class Markup {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }
}

/** @param {TemplateStringsArray} strings @param {...(string | number | Markup | Markup[])} values */
export function html(strings, ...values) {
  /** @param {string | number | Markup} value */
  const escape = (value) =>
    value instanceof Markup ? value.text : String(value).replace(/[&<>"']/g, (c) => `&#${c.charCodeAt(0)};`);
  return new Markup(
    String.raw({ raw: strings }, ...values.map((value) => [value].flat().map(escape).join(''))),
  );
}

/** @param {number} cents */
export const money = (cents) => (cents / 100).toLocaleString('en', { style: 'currency', currency: 'EUR' });

/** The names of the promotions in promotions.yaml, and of their SKUs. */
const NAMES = new Map([
  ['cap-sale', '20 % off caps'],
  ['welcome', '5 % welcome discount'],
  ['spend', '€5 off from €50'],
  [COUPON_SKU, 'Welcome coupon'],
  [GIFT_SKU, 'Stickers'],
]);

/** @param {string} id A SKU or a promotion. */
const nameOf = (id) => products.get(id)?.name ?? NAMES.get(id) ?? id;

/** @param {string} title @param {Markup} content */
export function page(title, content) {
  return html`<!doctype html>
<html lang="en">
<head>
  <meta charset="utf-8">
  <meta name="viewport" content="width=device-width, initial-scale=1">
  <title>${title} · Example shop</title>
  <link rel="icon" href="data:,">
  <link rel="stylesheet" href="/style.css">
  <script type="module" src="/live.js"></script>
</head>
<body>
  <header><a href="/">Example shop</a><nav><a href="/cart">Cart</a><a href="/orders">Orders</a></nav></header>
  <main>${content}</main>
  <footer>Holdfast keeps the stock. No money moves, and nothing is shipped.</footer>
</body>
</html>`.text;
}

/** @param {string} message */
export function errorPage(message) {
  return page('Sorry', html`<div class="card"><h1>Sorry</h1><p>${message}</p></div>`);
}

/** @type {Record<string, string>} */
const SALE_STATES = {
  sold_out: 'Sold out',
  sold_out_pending: 'All reserved, but some may return',
  allocating: 'Reserved for the waitlist',
};

/** @param {Availability[]} stock */
export function productsPage(stock) {
  const cards = [...products].map(([sku, { name, price, maxQty }]) => {
    const sale = stock.find((availability) => availability.sku === sku);
    const left =
      sale?.state === 'open'
        ? `${sale.available} left`
        : (SALE_STATES[sale?.state ?? ''] ?? 'Not available right now');
    const join = html`<form method="post" action="/join"><button class="primary">Join the queue</button></form>`;
    const add = html`
      <form method="post" action="/cart">
        <select name="qty" aria-label="Quantity of ${name}">${Array.from({ length: maxQty }, (_, i) => html`<option>${i + 1}</option>`)}</select>
        <button class="primary" name="sku" value="${sku}" aria-label="Add to cart: ${name}">Add to cart</button>
      </form>`;
    return html`
      <li class="card" id="${sku}">
        <svg aria-hidden="true"><use href="/products.svg#${sku}"/></svg>
        <h2><span>${name}</span> <span>${money(price)}</span></h2>
        <p class="note">${left}</p>
        ${sku === HOT_SKU ? join : add}
      </li>`;
  });
  return page('Products', html`<h1>Products</h1><ul class="products">${cards}</ul>`);
}

/**
 * Lists the goods at their list prices, the gift, and what each promotion saves.
 *
 * @param {Quote} quote @param {{ sku: string }[]} ordered @param {(line: Line) => Markup | string} control
 */
function receipt(quote, ordered, control = () => '') {
  const rows = quote.lines.map(
    (line) =>
      html`<li><span>${line.qty} × ${nameOf(line.sku)}</span>${control(line)}<span>${money(line.qty * priceOf(line.sku))}</span></li>`,
  );
  if (ordered.some(({ sku }) => sku === GIFT_SKU))
    rows.push(html`<li class="saving"><span>1 × ${nameOf(GIFT_SKU)}</span><span>Free</span></li>`);
  const parts = quote.lines.flatMap(({ discounts }) => discounts);
  for (const id of quote.applied) {
    const saving = parts.filter(({ promotion }) => promotion === id).reduce((sum, { amount }) => sum + amount, 0);
    if (saving > 0) rows.push(html`<li class="saving"><span>${nameOf(id)}</span><span>−${money(saving)}</span></li>`);
  }
  return html`<ul class="rows">${rows}<li class="total"><span>Total</span><span>${money(quote.total)}</span></li></ul>`;
}

/** @param {Quote} quote */
function codeNote({ applied, skipped, unknown_codes }) {
  if (unknown_codes?.length) return 'This code does not exist.';
  if (skipped.some(({ promotion }) => promotion === 'welcome')) return 'This code is not available right now.';
  return applied.includes('welcome') ? 'The code works once per buyer.' : 'Try the code HELLO.';
}

export function emptyCartPage() {
  return page('Cart', html`<div class="card"><h1>Your cart is empty</h1><a href="/">See the products</a></div>`);
}

/** @param {Cart} cart @param {Offer} offer */
export function cartPage(cart, { quote, lines, key }) {
  /** @param {Line} line */
  const remove = ({ sku }) => html`
    <form method="post" action="/cart">
      <input type="hidden" name="qty" value="0">
      <button name="sku" value="${sku}" aria-label="Remove ${nameOf(sku)}">Remove</button>
    </form>`;
  return page(
    'Cart',
    html`
    <div class="card">
      <h1>${cart.lines.some(({ ticket }) => ticket) ? 'It is your turn to buy' : 'Your cart'}</h1>
      ${receipt(quote, lines, remove)}
      <form method="post" action="/cart/code">
        <label for="code">Code</label>
        <input id="code" name="code" value="${cart.code}" maxlength="32" autocomplete="off" aria-describedby="code-note">
        <button>Apply</button>
      </form>
      <p class="note" id="code-note">${codeNote(quote)}</p>
      <p class="note">Nothing is reserved until you click Buy. <a href="/">Continue shopping</a></p>
      <form method="post" action="/orders"><button class="primary" name="key" value="${key}">Buy</button></form>
    </div>`,
  );
}

/** @type {Record<State, { heading: string, text: string, actions: [path: string, label: string][] }>} */
const VIEWS = {
  unknown: {
    heading: 'Not confirmed yet',
    text: 'We got no answer, so this order may or may not exist. You have paid nothing. Please do not order again.',
    actions: [
      ['check', 'Check again'],
      ['cancel', 'Cancel the order'],
    ],
  },
  refused: { heading: 'Not ordered', text: 'Nothing was reserved.', actions: [['again', 'Try again']] },
  // An order with lines never becomes an entry, so this shop does not reach these two states.
  entered: { heading: 'Entered', text: 'Nothing is reserved yet.', actions: [['cancel', 'Cancel the order']] },
  lost: { heading: 'Not won', text: 'Other buyers got the items.', actions: [] },
  open: {
    heading: 'Not reserved',
    text: 'This shop sells only SKUs in mode hold.',
    actions: [['cancel', 'Cancel the order']],
  },
  held: {
    heading: 'Reserved for you',
    text: 'Pay before the reservation ends.',
    actions: [
      ['pay', 'Go to payment'],
      ['cancel', 'Cancel the order'],
    ],
  },
  cancelled: {
    heading: 'Cancelled',
    text: 'The items are on sale again.',
    actions: [['again', 'Try again']],
  },
  expired: {
    heading: 'Reservation expired',
    text: 'No payment came in time, so the items are on sale again.',
    actions: [['again', 'Try again']],
  },
  confirmed: { heading: 'Paid', text: 'We are packing your order.', actions: [] },
  shipped: { heading: 'Shipped', text: 'Thank you for your order.', actions: [] },
  returned: { heading: 'Returned', text: 'We have taken the items back.', actions: [] },
};

/** @type {Record<string, string>} By problem code. */
const REFUSALS = {
  sold_out: 'Sold out.',
  sold_out_pending: 'Other buyers have reserved the rest. Some may return soon.',
  insufficient_stock: 'Fewer are left than you wanted.',
  entries_waiting: 'The rest is reserved for buyers on the waitlist.',
  limit_exceeded: 'You have reached the limit per buyer.',
  ticket_required: 'Please join the queue.',
  ticket_not_active: 'It is not your turn yet.',
  ticket_used: 'Your turn is over. You can join the queue again.',
  fenced: 'You have cancelled this order.',
};

/** @type {Record<string, string>} By the reason of the refund. */
const REFUNDS = { duplicate: 'You paid twice.', too_late: 'Your payment came too late.' };

/** @param {Purchase} purchase */
export function orderPage({ key, state, quote, lines, order, refusals, refunds }) {
  const { heading, text, actions } = VIEWS[state];
  const notes = [text];
  if (state === 'held' && order?.expires_at) {
    notes.push(
      `It ends at ${new Date(order.expires_at).toLocaleTimeString('en', { timeZoneName: 'short' })}.`,
    );
  }
  for (const { sku, code } of state === 'refused' ? refusals : []) {
    notes.push(`${sku ? `${nameOf(sku)}: ` : ''}${REFUSALS[code] ?? 'We cannot take this order right now.'}`);
  }
  if (order && lines.length > order.lines.length) notes.push('The gift is no longer available.');
  for (const { reason, paid } of refunds.values()) {
    notes.push(
      `${REFUNDS[reason] ?? 'A payment bought nothing.'} We ${paid ? 'have refunded' : 'will refund'} ${money(quote.total)}.`,
    );
  }
  const buttons = actions.map(
    ([path, label], i) => html`
    <form method="post" action="/orders/${key}/${path}"><button class="${i === 0 ? 'primary' : ''}">${label}</button></form>`,
  );
  return page(
    'Order',
    html`
    <div class="card" data-live aria-live="polite">
      <h1 class="${state}">${heading}</h1>
      ${notes.map((note) => html`<p>${note}</p>`)}
      ${receipt(quote, order?.lines ?? lines)}
      ${buttons.length > 0 ? html`<div class="actions">${buttons}</div>` : ''}
    </div>`,
  );
}

/** @param {Purchase[]} purchases */
export function ordersPage(purchases) {
  const rows = purchases.map(
    ({ key, quote, state }) => html`
    <li><a href="/orders/${key}">${quote.lines.map(({ sku }) => nameOf(sku)).join(', ')}</a><span>${VIEWS[state].heading}</span></li>`,
  );
  return page(
    'Orders',
    html`<div class="card"><h1>${rows.length > 0 ? 'Your orders' : 'No orders yet'}</h1><ul class="rows">${rows}</ul></div>`,
  );
}
