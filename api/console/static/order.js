// The page of an order: its lines, its money, the refunds that are due, and its timeline.

import { call, may, orderPath } from './api.js';
import { ask } from './dialog.js';
import { card, h, pill, table } from './dom.js';
import { amount, amountUnit, decode, itemName, moment, number, ordersLink, orderState, refusal, saleLink } from './format.js';
import { Listing, search } from './listing.js';
import { cancel, extend, returnLine, valueOfUnits } from './order-actions.js';
import { dueRefunds, refundsTable } from './refunds.js';
import { explain, timeline } from './timeline.js';

const refreshMs = 5000;

export const openOrder = (rest) => ({ id: decode(rest), refunds: [], readAt: 0 });

// readOrder returns null if there is no such order. An order that has left memory is archived.
export async function readOrder(id) {
  if (!/^h[0-9a-z]{10,40}$/i.test(id)) return null;
  try {
    return await call('GET', orderPath(id));
  } catch (error) {
    if (error.code !== 'order_not_found') throw error;
  }
  try {
    const { orders: [order], source } = await search('v1/orders', { id });
    return order ? { ...order, archived: source === 'database' } : null;
  } catch (error) {
    if (error.code === 'invalid_value') return null; // not an ID
    throw error;
  }
}

export async function loadOrder(state) {
  const view = state.order;
  if (state.now - view.readAt < refreshMs) return {};
  view.readAt = state.now;
  try {
    const isFinal = view.order === null || view.order?.archived;
    if (!isFinal) view.order = await readOrder(view.id);
    view.refunds = await readRefunds(view.id);
    view.error = null;
  } catch (error) {
    view.error = error.message;
  }
  loadTimeline(state, view);
  return {};
}

async function readRefunds(order) {
  const list = new Listing([dueRefunds({ order })], () => true);
  await list.fill(Infinity);
  if (list.error && list.error.body?.field !== 'order') throw list.error;
  return list.rows;
}

// The timeline scans files on several nodes, so it is read again only after a change or a failure.
async function loadTimeline(state, view) {
  const version = JSON.stringify([view.order, view.refunds]);
  if (view.explaining || version === view.explained) return;
  view.explaining = true;
  view.explanation = await explain({ order: view.id });
  view.explaining = false;
  view.explained = view.explanation.error ? null : version;
  state.draw();
}

// act opens a dialog. Its result stays on the page, because it can have an amount to pay back.
function act(state, action) {
  const view = state.order;
  const run = async (values) => {
    view.result = null;
    try {
      view.result = await action.run(values);
      return view.result;
    } finally {
      view.readAt = 0;
    }
  };
  ask(state, { ...action, run });
}

const mayChange = (state, ...states) => may(state, 'support') && states.includes(state.order.order?.state) && !state.order.order.archived;

export const orderHeading = ({ order: { id, order } }) => [h('h1', order?.id ?? (id || 'Order')), order && pill(orderState(order.state), 'state')];

export function orderActions(state) {
  const button = (id, label, action) => h('button', { id, onclick: () => act(state, action(state.order.order, state.now)) }, label);
  return [
    mayChange(state, 'held', 'open') && button('extend', 'Extend deadline', extend),
    mayChange(state, 'held', 'open', 'entered') && button('cancel', 'Cancel order', cancel),
  ];
}

export function orderView(state) {
  const { order, refunds, explanation, error, result } = state.order;
  const banner = (colour, ...text) => h('section.card', h('div.alert', { 'data-colour': colour }, text));
  const hasTimeline = order || explanation?.facts?.length > 0;
  return h('main.order-page',
    error && h('section.card', h('p.error', { role: 'alert' }, order ? 'This page may be outdated. ' : 'The order cannot be read. ', error)),
    result && banner('good', h('span', { id: 'result' }, result)),
    order?.archived && banner('held', 'This order has left memory, so it can no longer be changed. The page shows its copy in the database.'),
    refunds.length > 0 && card('records.due', 'Refunds due', 'These payments bought nothing. Pay them back at your payment provider.',
      refundsTable(state, refunds, (action) => act(state, action))),
    !order && !error && h('section.card', h('p.placeholder', order === undefined ? 'Loading…'
      : ['No order has this ID. ', h('a', { href: ordersLink({ q: state.order.id }) }, 'Search for it as a user or a payment ID')])),
    h('div.order-main', order && linesCard(state, order), hasTimeline && card('timeline', 'Timeline', 'oldest first', timeline(explanation, state.now))),
    order && h('div.order-side', moneyCard(order), detailsCard(order, state.now)));
}

function linesCard(state, order) {
  const mayReturn = mayChange(state, 'confirmed');
  const row = (line, i) => {
    const name = itemName(line.sku, line.variant);
    const returnable = line.kind !== 'coupon' && line.qty !== line.returned_qty;
    return h('tr',
      h('th.text', { scope: 'row' }, h('a', { href: saleLink(line.sku) }, name), line.kind !== 'goods' && h('span.tag', line.kind),
        h('div.note', [line.ref, line.unit_price != null && `${amount(line.unit_price)} each`,
          ...(line.discounts ?? []).map((d) => `${amount(d.amount)} off by ${d.promotion}`)].filter(Boolean).join(' · '))),
      h('td.right', { 'data-label': 'Units' }, number(line.qty)),
      h('td.right', { 'data-label': 'Returned' }, number(line.returned_qty)),
      h('td.right', { 'data-label': 'Amount' }, amount(line.amount)),
      mayReturn && h('td.right.end', returnable && h('button.small',
        { id: `return-${i}`, 'aria-label': `Return ${name}`, onclick: () => act(state, returnLine(order, i)) }, 'Return')));
  };
  return card('records.lines', 'Items', !may(state, 'support') && 'To change an order, sign in with a support key.',
    table('Items', ['Item', '#Units', '#Returned', '#Amount', ...(mayReturn ? ['#Action'] : [])], order.lines.map(row)),
    order.dropped?.map((line) => h('p.note', `Not included: ${itemName(line.sku, line.variant)}. ${refusal(line.code)}.`)));
}

// properties omits the terms without a value.
const properties = (terms) => h('dl.properties', Object.entries(terms).map(([name, value]) => value && [h('dt', name), h('dd', value)]));

function moneyCard({ lines, total, paid_amount: paid, payment_id: payment }) {
  const add = (values) => values.reduce((sum, value) => sum + BigInt(value), 0n);
  const discounts = add(lines.flatMap((line) => line.discounts ?? []).map((d) => d.amount));
  const returned = add(lines.map((line) => valueOfUnits(line, line.returned_qty ?? 0)));
  const paidText = paid == null ? 'yes, amount not reported' : amount(paid);
  return card('money', 'Money', amountUnit(), properties({
    Discounts: discounts > 0 && amount(-discounts),
    Total: total == null ? 'not reported' : h('b', amount(total)),
    Paid: payment ? paidText : 'no',
    'Bought with payment': payment,
    'Value of returns': returned > 0 && amount(returned),
  }));
}

function detailsCard(o, now) {
  const at = (time) => time && moment(time, now);
  return card('about', 'Details', null, properties({
    User: o.user ? h('a', { href: ordersLink({ q: o.user }) }, o.user) : 'erased',
    Reference: o.client_ref,
    Placed: at(o.created_at),
    Won: at(o.won_at),
    Deadline: ['held', 'open', 'expired'].includes(o.state) && at(o.expires_at),
    'Last change': at(o.updated_at),
    Wave: o.wave,
    Score: o.score != null && number(o.score),
    Revision: o.revision > 1 && number(o.revision),
  }));
}
