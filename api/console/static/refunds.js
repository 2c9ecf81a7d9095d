// The Refunds view: the payments of all SKUs that bought nothing and are not paid back yet. The list
// does not refresh by itself, so that no row moves while the operator works at the payment provider.

import { may } from './api.js';
import { ask } from './dialog.js';
import { card, h, table } from './dom.js';
import { amount, amountUnit, currency, moment, number, orderLink, plural, refundReason } from './format.js';
import { listingBody, openListing, saveCSV, search } from './listing.js';
import { markRefunded } from './order-actions.js';

const maxRefunds = 100000; // The browser keeps them in memory.

// dueRefunds returns a source for a Listing.
export const dueRefunds = (filter) => async (position) => {
  const page = await search('v1/refunds', { ...filter, ...position });
  return { rows: page.refunds, cursor: page.next_cursor };
};

export async function loadRefunds(state) {
  const view = state.refunds;
  if (view.list) return {};
  const oldestFirst = () => {
    view.list.rows.sort((a, b) => Date.parse(a.due_at) - Date.parse(b.due_at));
    return { rows: [] };
  };
  view.readAt = state.now;
  view.list = openListing(state, [dueRefunds(), oldestFirst]);
  view.list.fill(maxRefunds);
  return {};
}

export function refundsActions(state) {
  const { list } = state.refunds;
  const columns = ['payment_id', 'amount', 'reason', 'due_at', 'order_id', 'sku'];
  const onclick = (event) => event.detail < 2 && saveCSV('refunds', state.now, columns, list.rows);
  return [
    h('button', { id: 'refresh', onclick: () => state.go('#refunds') }, 'Refresh'),
    h('button', { id: 'export', disabled: !list?.complete || list.rows.length === 0, onclick }, 'Export CSV'),
  ];
}

export function refundsView(state) {
  const { list, readAt } = state.refunds;
  const open = (action, refund) => ask(state, {
    ...action,
    async run(values) {
      const notice = await action.run(values);
      list.rows = list.rows.filter((other) => other !== refund);
      if (list.shown.length === 0 && list.page > 0) list.turn(list.page - 1);
      return notice;
    },
  });
  const title = list?.complete ? `${plural(list.rows.length, 'payment')} to pay back` : 'Payments to pay back';
  return h('main.order-list', card('records', title, readAt && `as of ${moment(readAt, state.now)} · ${amountUnit()}`,
    h('p.note', 'These payments bought nothing. Pay each back at your payment provider, and then mark it here.',
      list?.rows.length >= maxRefunds && ` With more than ${number(maxRefunds)}, the list is not sorted; holdfast order refunds prints them all.`),
    listingBody(list, (refunds) => refundsTable(state, refunds, open), 'No refund is due.')));
}

// refundsTable passes the dialog of a row's button, and the row's refund, to open.
export function refundsTable(state, refunds, open) {
  const mayMark = may(state, 'support'), namesOrder = state.view !== 'order';
  const row = (f, i) => h('tr',
    h('th.text', { scope: 'row' }, f.payment_id),
    h('td.right', h('b', amount(f.amount)), f.amount != null && !currency() && h('div.note', amountUnit())),
    h('td', refundReason(f.reason)),
    namesOrder && h('td.text', h('a', { href: orderLink(f.order_id) }, f.order_id), h('div.note', f.sku)),
    h('td.when', moment(f.due_at, state.now)),
    mayMark && h('td.right.end', h('button.small',
      { id: `refund-${i}`, 'aria-label': `Mark as refunded: ${f.payment_id}`, onclick: () => open(markRefunded(f), f) }, 'Mark as refunded')));
  return table('Refunds due', ['Payment', '#Amount', 'Reason', namesOrder && 'Order', 'Due since', mayMark && '#Action'].filter(Boolean), refunds.map(row));
}
