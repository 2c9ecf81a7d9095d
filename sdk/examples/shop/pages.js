// The shop's HTML. Every page is built with the tag html, which escapes all values.

import { GIFT_SKU, HOT_SKU, products } from './store.js';

/** @import { Availability, Line, Problem, Quote } from 'holdfast-sdk' */
/** @import { Cart, Offer, Purchase, State } from './store.js' */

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

/** The names of the promotions in promotions.yaml, and of their gift. */
const NAMES = new Map([
  ['cap-sale', '20 % off caps'],
  ['welcome', '5 % welcome discount'],
  ['spend', '€5 off from €50'],
  ['sample', 'Free sample'],
  [GIFT_SKU, 'Stickers'],
]);

/** @param {string} id A SKU or a promotion. */
const nameOf = (id) => products.get(id)?.name ?? NAMES.get(id) ?? id;

const NAVIGATION = html`<a href="/">Example shop</a><nav><a href="/cart">Cart</a><a href="/orders">Orders</a></nav>`;

/** @param {string} title @param {Markup} content */
export function page(title, content, header = NAVIGATION) {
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
  <header>${header}</header>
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
 * @param {{ lines: Line[], total?: number }} priced A quote or an order.
 * @param {(line: Line) => Markup | string} control
 */
function receipt({ lines, total = 0 }, control) {
  const rows = [];
  /** @type {Map<string, number>} */
  const savings = new Map();
  for (const line of lines.filter(({ kind }) => kind === 'goods')) {
    const { sku, qty, unit_price = 0, discounts = [] } = line;
    rows.push(html`<li><span>${qty} × ${nameOf(sku)}</span>${control(line)}<span>${money(qty * unit_price)}</span></li>`);
    for (const { promotion, amount } of discounts) savings.set(promotion, (savings.get(promotion) ?? 0) + amount);
  }
  for (const { sku, qty } of lines.filter(isGift))
    rows.push(html`<li class="saving"><span>${qty} × ${nameOf(sku)}</span><span>Free</span></li>`);
  for (const [id, saving] of savings)
    rows.push(html`<li class="saving"><span>${nameOf(id)}</span><span>−${money(saving)}</span></li>`);
  return html`<ul class="rows">${rows}<li class="total"><span>Total</span><span>${money(total)}</span></li></ul>`;
}

/** @param {Line} line */
const isGift = ({ kind }) => kind === 'gift';

/** @param {string} code @param {Quote} quote */
function codeNote(code, { applied, unknown_codes }) {
  if (!code) return 'Try the code HELLO, or SAMPLE with socks.';
  if (unknown_codes?.length) return 'This code does not exist.';
  const works = applied.includes('welcome') || applied.includes('sample');
  return works ? 'The code works once per buyer.' : 'This code is not available right now.';
}

export function emptyCartPage() {
  return page('Cart', html`<div class="card"><h1>Your cart is empty</h1><a href="/">See the products</a></div>`);
}

/** @param {Cart} cart @param {Offer} offer @param {Problem} [problem] Why a change was refused. */
export function cartPage(cart, { quote, key }, problem) {
  const { change } = cart;
  const heading = cart.lines.some(({ ticket }) => ticket) ? 'It is your turn to buy' : 'Your cart';
  const action = change ? `/orders/${change.purchase.key}/change` : '/orders';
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
      <h1>${change ? 'Change your order' : heading}</h1>
      ${problem ? html`<p role="alert">The change was not saved. ${refusalNote(problem)}</p>` : ''}
      ${receipt(quote, remove)}
      <form method="post" action="/cart/code">
        <label for="code">Code</label>
        <input id="code" name="code" value="${cart.code}" maxlength="32" autocomplete="off" aria-describedby="code-note">
        <button>Apply</button>
      </form>
      <p class="note" id="code-note">${codeNote(cart.code, quote)}</p>
      <p class="note">${change ? 'Your order stays as it is until you click Save.' : 'Nothing is reserved until you click Buy.'} <a href="/">Continue shopping</a></p>
      <form method="post" action="${action}"><button class="primary" name="key" value="${key}">${change ? 'Save' : 'Buy'}</button></form>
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
      ['edit', 'Change the order'],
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
  price_changed: 'The price has changed.',
  revision_mismatch: 'The order was changed in another tab.',
};

/** @param {{ code: string, sku?: string }} refusal */
function refusalNote({ sku, code }) {
  const subject = sku && code !== 'price_changed' ? `${nameOf(sku)}: ` : '';
  return subject + (REFUSALS[code] ?? 'We cannot take this order right now.');
}

/** @type {Record<string, string>} By the reason of the refund. */
const REFUNDS = {
  duplicate: 'You paid twice.',
  too_late: 'Your payment came too late.',
  changed: 'You changed the order after opening the payment page.',
  underpaid: 'Your payment was below the total.',
  return: 'Your return has arrived.',
};

/** @param {Purchase} purchase */
export function orderPage({ key, state, quote, newQuote, order, refusals, refunds }) {
  const { heading, text, actions } = VIEWS[state];
  const notes = [text];
  if (state === 'held' && order?.expires_at) {
    notes.push(
      `It ends at ${new Date(order.expires_at).toLocaleTimeString('en', { timeZoneName: 'short' })}.`,
    );
  }
  if (state === 'refused') notes.push(...refusals.map(refusalNote));
  if (state === 'refused' && newQuote) notes.push(`It was ${money(quote.total)}, and is now ${money(newQuote.total)}.`);
  if (order && quote.lines.some(isGift) && !order.lines.some(isGift)) notes.push('The gift is no longer available.');
  for (const { reason, paid, amount } of refunds.values()) {
    notes.push(
      `${REFUNDS[reason] ?? 'A payment bought nothing.'} We ${paid ? 'have refunded' : 'will refund'} ${amount ? money(amount) : 'that payment'}.`,
    );
  }
  /** @param {Line} line */
  const returnButton = ({ sku, qty, returned_qty: returned = 0 }) =>
    state !== 'shipped' || returned === qty
      ? ''
      : html`
    <form method="post" action="/orders/${key}/return">
      <input type="hidden" name="unit" value="${returned + 1}">
      <button name="sku" value="${sku}" aria-label="Return one: ${nameOf(sku)}">Return one</button>
    </form>`;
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
      ${receipt(order ?? newQuote ?? quote, returnButton)}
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
