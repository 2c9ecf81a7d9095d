// The Orders view: one search box, two filters and the list. The query is in the URL, so that staff
// can share it. A search reads all shards, so it runs once and not with every poll.

import { h, pill, table } from './dom.js';
import { amount, lineText, moment, number, orderLink, ordersLink, orderState, orderStates, plural } from './format.js';
import { listingBody, openListing, saveCSV, search } from './listing.js';
import { readOrder } from './order.js';
import { explainUser, explanationCard } from './timeline.js';

const maxExported = 100000; // The browser keeps them in memory.
const shownLines = 3;
const filters = ['q', 'state', 'sku', 'source'];
const searchedFields = { user: 'user', payment_id: 'payment ID', client_ref: 'reference', sku: 'SKU' };

export function openOrders(rest) {
  const given = [...new URLSearchParams(rest)].filter(([name, value]) => filters.includes(name) && value);
  return { query: Object.fromEntries(given), seen: new Set() };
}

export async function loadOrders(state) {
  const view = state.orders, { q, sku } = view.query;
  if (view.list) return {};
  view.namesSKU = state.watch.skus.some((s) => s.sku === q);
  view.list = openListing(state, sources(view, view.query).map((source) => withDatabase(view, source)));
  view.list.turn(0);
  if (q && sku) explainUser(sku, q).then((explanation) => Object.assign(view, { explanation })).then(state.draw);
  return {};
}

// sources tries the text as each kind of identifier, because they can all look alike.
function sources(view, { q, ...filter }) {
  const unseen = (orders, match) => {
    const fresh = orders.filter((o) => !view.seen.has(o.id));
    fresh.forEach((o) => view.seen.add(o.id));
    return fresh.map((o) => ({ ...o, match }));
  };
  const byID = async () => {
    const order = await readOrder(q);
    const hasState = !filter.state || order?.state === filter.state;
    const hasSKU = !filter.sku || order?.lines.some((line) => line.sku === filter.sku);
    return { rows: unseen(order && hasState && hasSKU ? [order] : [], 'order ID') };
  };
  const byField = (field) => async (position) => {
    try {
      const page = await search('v1/orders', { source: 'memory', ...filter, ...(field && { [field]: q }), ...position });
      view.hasOlder ||= page.older_in_database;
      view.unsorted ||= page.partial;
      return { rows: unseen(page.orders, searchedFields[field]), cursor: page.next_cursor };
    } catch (error) {
      const cannotMatch = error.code === 'invalid_value' && error.body.field === field;
      if (cannotMatch || error.code === 'sku_not_found') return { rows: [] };
      throw error;
    }
  };
  if (!q) return [byField(null)];
  const fitsFilter = (field) => !filter[field] || filter[field] === q;
  // Only the user has an index, so the likeliest scan runs first.
  const scans = view.namesSKU ? ['sku', 'payment_id', 'client_ref'] : ['payment_id', 'client_ref', 'sku'];
  return [byID, ...['user', ...scans].filter(fitsFilter).map(byField)];
}

// withDatabase extends a source. The database is slow, so a search continues there by itself only
// after its last source, and only if memory had no match.
const withDatabase = (view, source) => async (position) => {
  const page = await source(position);
  const isLast = !page.cursor && view.list.sources.length === 1;
  view.continued = isLast && view.hasOlder && view.seen.size === 0 && view.query.source !== 'database';
  if (view.continued) view.list.sources.push(...sources(view, { ...view.query, source: 'database' }));
  return page;
};

export function ordersActions(state) {
  const { list, exporting } = state.orders;
  return h('button', { id: 'export', disabled: !list?.rows.length, 'aria-disabled': exporting && 'true', onclick: (event) => event.detail < 2 && exportOrders(state) },
    exporting ? `Reading ${plural(list.rows.length, 'order')}…` : 'Export CSV');
}

// exportOrders saves no partial file, because it could be mistaken for the whole list.
async function exportOrders(state) {
  const view = state.orders, { list } = view;
  if (view.exporting) return;
  view.exporting = true;
  await list.fill(maxExported + 1);
  view.exporting = false;
  if (list.rows.length > maxExported) {
    return state.notify(`Nothing was exported: more than ${number(maxExported)} orders match. Add a filter, or query the database.`);
  }
  if (!list.complete) return state.notify(`Nothing was exported. ${list.error?.message ?? 'The list was closed.'}`);
  const columns = ['id', 'created_at', 'updated_at', 'state', 'user', 'client_ref', 'items', 'total', 'paid_amount', 'payment_id'];
  saveCSV('orders', state.now, columns, list.rows.map((o) => ({ ...o, items: o.lines.map(lineText).join(', ') })));
  state.notify(`Exported ${plural(list.rows.length, 'order')}.`);
}

export function ordersView(state) {
  const { list, query, explanation } = state.orders;
  const describeRows = (orders) => table('Orders', ['Order', 'State', 'User', 'Items', '#Total', 'Placed'],
    orders.map((o) => row(o, state.now)));
  const empty = query.q || query.state || query.sku
    ? 'No order matches. Enter the whole text; upper and lower case differ.' : 'There are no orders yet.';
  const foundOtherwise = explanation?.verdict === 'not_seen' && list.rows.length > 0;
  return h('main.order-list',
    h('section.card.records', searchForm(state), hints(state), listingBody(list, describeRows, empty)),
    explanation && !foundOtherwise && explanationCard(explanation, state.now));
}

function searchForm(state) {
  const { query } = state.orders;
  const onsubmit = (event) => {
    event.preventDefault();
    const typed = [...new FormData(event.target)].map(([name, value]) => [name, value.trim()]);
    state.go(ordersLink({ ...query, ...Object.fromEntries(typed) }));
  };
  const input = (name, placeholder) => h('input',
    { name, placeholder, type: 'search', value: query[name], autocomplete: 'off', autocapitalize: 'none', spellcheck: 'false' });
  const option = (value, label) => h('option', { value, selected: value === (query.state ?? '') }, label);
  return h('form.order-search', { onsubmit, role: 'search' },
    h('label', 'Order ID, user, payment ID, reference or SKU', input('q', 'Paste what the buyer gave you')),
    h('label', 'State', h('select', { name: 'state', onchange: (event) => event.target.form.requestSubmit() },
      option('', 'any'), Object.keys(orderStates).map((name) => option(name, name)))),
    h('label', 'Only this SKU', input('sku', 'any')),
    h('button.primary', { id: 'search' }, 'Search'));
}

function hints({ orders: { query, list, hasOlder, unsorted, continued }, watch }) {
  const link = (id, change, text) => h('a', { id, href: ordersLink({ ...query, ...change }) }, text);
  const fromDatabase = query.source === 'database' || continued;
  const mayBeUser = query.q && !query.sku && list?.complete && list.rows.every((o) => o.match === 'user');
  const busiest = watch.sku?.sku;
  return [
    fromDatabase && h('p.note', 'This list is from the database. It may lag, and is not sorted by time. ',
      query.source && link('current', { source: '' }, 'Search current orders')),
    !fromDatabase && hasOlder && h('p.note', 'Older orders are missing from this list. ', link('older', { source: 'database' }, 'Search the database')),
    !fromDatabase && unsorted && h('p.note', 'The search ran in several parts, so later pages may have newer orders.'),
    mayBeUser && h('p.note', 'Was this user refused? To see why, also enter the SKU',
      busiest && [', such as ', link('refusals', { sku: busiest }, busiest)], '.'),
  ];
}

function row(o, now) {
  const more = o.lines.length - shownLines;
  return h('tr',
    h('th', { scope: 'row' }, h('a', { href: orderLink(o.id) }, o.id), o.match && h('div.note', `found by ${o.match}`)),
    h('td.end', pill(orderState(o.state))),
    h('td.text', o.user || h('span.note', 'erased'), h('div.note', o.client_ref)),
    h('td.text', o.lines.slice(0, shownLines).map(lineText).join(', '), more > 0 && h('span.note', ` and ${more} more`)),
    h('td.right', amount(o.total)),
    h('td.when.end', moment(o.created_at, now)));
}
