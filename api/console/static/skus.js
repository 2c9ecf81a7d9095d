// The SKUs view: one page of the catalogue, and the dialogs that count and delete a SKU.
// The page never holds more than pageSize SKUs, so the size of the catalogue does not matter.

import { call, may, skuPath } from './api.js';
import { ask, askAfter, inform } from './dialog.js';
import { h, pagerBar, table } from './dom.js';
import { clock, editLink, itemName, moment, number, orderLink, plural, saleLink, saleState, skusLink, sum } from './format.js';
import { findVariant, scanVariants, variantField } from './variants.js';

const pageSize = 25;
const refreshMs = 3000; // Every request queries the leaders of all shards.
const typingMs = 200;
let typing;

// openSKUs returns the view's state for the prefix in a URL.
export const openSKUs = (prefix) => ({
  prefix,
  shortfall: false, // lists only the SKUs with a shortfall
  cursors: [], // lead from the first page to the wanted page
  page: null, // the last response; it stays on the screen while another page loads
  error: null,
  wanted: 0, // counts the queries, so that a late response cannot replace a newer one
  shown: -1, // the query of the last response or error
  at: 0, // the server time of the last request
});

export async function loadSKUs(state) {
  const { skus } = state;
  if (Math.abs(state.now - skus.at) >= refreshMs) await fetchPage(state);
  return {};
}

async function fetchPage(state) {
  const { skus } = state, { prefix, shortfall, wanted } = skus, cursor = skus.cursors.at(-1);
  const query = new URLSearchParams({ limit: pageSize, ...(prefix && { prefix }), ...(shortfall && { shortfall }), ...(cursor && { cursor }) });
  const position = { prefix, shortfall, first: skus.cursors.length * pageSize + 1 };
  skus.at = state.now;
  const { page, error } = await call('GET', `v1/skus?${query}`).then((p) => ({ page: { ...p, ...position } }), (e) => ({ error: e.message }));
  if (wanted !== skus.wanted) return;
  // If a refresh fails, the old figures stay below the error. Rows of another query do not.
  if (page || skus.shown !== wanted) skus.page = page;
  Object.assign(skus, { error, shown: wanted });
  state.draw();
}

// show changes the query, or repeats it after an action.
function show(state, query = {}, delayMs = 0) {
  if (state.view !== 'skus') return;
  Object.assign(state.skus, query).wanted++;
  clearTimeout(typing);
  typing = setTimeout(() => {
    if (state.view !== 'skus' || !state.watch) return;
    history.replaceState(null, '', skusLink(state.skus.prefix));
    fetchPage(state);
  }, delayMs);
  state.draw();
}

export const skusActions = (state) => may(state, 'admin') && h('button.primary', { id: 'create', onclick: () => state.go('#create') }, 'Create SKU');

export function skusView(state) {
  const { prefix, shortfall, page, error } = state.skus;
  const headings = ['SKU', 'State', '#Available', '#Held', '#Sold', '#Shortfall', '#Counted', '#Actions'];
  return h('main.skus', h('section.card',
    h('label.prefix', 'Name starts with', h('input', {
      id: 'prefix', type: 'search', value: prefix, maxlength: 128, placeholder: 'Case-sensitive', autocomplete: 'off',
      autocapitalize: 'none', spellcheck: 'false', oninput: (event) => show(state, { prefix: event.target.value, cursors: [] }, typingMs),
    })),
    h('label.check.only-short', h('input', {
      id: 'only-short', type: 'checkbox', checked: shortfall, onchange: (event) => show(state, { shortfall: event.target.checked, cursors: [] }),
    }), 'Only SKUs with a shortfall'),
    h('p.error', { role: 'alert' }, error && `Cannot ${page ? 'refresh the list' : 'list the SKUs'}. ${error}`),
    page?.skus.length > 0 ? table('SKUs', headings, page.skus.map((s) => row(state, s))) : !error && h('p.placeholder', emptyText(page)),
    pager(state)));
}

function emptyText(page) {
  if (!page) return 'Loading…';
  if (page.first > 1) return 'There are no further SKUs.';
  if (page.shortfall) return page.prefix ? `No SKU that starts with “${page.prefix}” has a shortfall.` : 'No SKU has a shortfall.';
  return page.prefix ? `No name starts with “${page.prefix}”.` : ['There are no SKUs yet. To load a CSV file, run ', h('code', 'holdfast sku import'), '.'];
}

function pager(state) {
  const { page, cursors, wanted, shown } = state.skus;
  const turnTo = (to) => () => {
    if (wanted === shown) show(state, { cursors: to });
  };
  const last = page && page.first + page.skus.length - 1;
  const range = page?.skus.length > 0 && `${number(page.first)} to ${number(last)}${page.next_cursor ? ', and more' : ` of ${number(last)}`}`;
  return pagerBar(range, cursors.length > 0 && turnTo(cursors.slice(0, -1)), page?.next_cursor && turnTo([...cursors, page.next_cursor]));
}

// stateOf follows stock.Availability.State, because a listing has no state.
export function stateOf(s, now) {
  if (s.frozen) return 'frozen';
  if (Date.parse(s.closes_at) <= now) return 'ended';
  const later = (time) => Date.parse(time) > now;
  if (later(s.opens_at) || (s.waves?.length > 0 && s.waves.every((w) => later(w.opens_at)))) return 'upcoming';
  if (s.commitment && (!s.draw_at || later(s.draw_at))) return 'entering';
  // A listing does not show whether the entries fit. If none does, the SKU is in fact open.
  // With variants, entries usually wait for a sold-out size, while the others sell.
  if (s.available > 0) return s.entries > 0 && !s.variant_count ? 'allocating' : 'open';
  return s.held > 0 ? 'sold_out_pending' : 'sold_out';
}

export function autoFreezeNote(s) {
  const { min_orders: orders, max_abandoned_percent: abandoned, max_units_per_minute: units } = s.auto_freeze ?? {};
  const limits = [];
  if (abandoned != null) limits.push(`${abandoned} % abandoned of at least ${plural(orders, 'order')}`);
  if (units != null) limits.push(`${plural(units, 'unit')} per minute`);
  return limits.length > 0 && h('div.note.auto-freeze', `freezes above ${limits.join(', or ')}`);
}

function row(state, s) {
  const { now, watch: { role } } = state, [colour, symbol, label] = saleState(stateOf(s, now));
  const units = (name, n, content = number(n)) => h(`td.right.units${n ? '' : '.none'}`, { 'data-label': name }, content);
  const button = (kind, text, onclick) => h(`button.small.${kind}`, { onclick, 'aria-label': `${text} ${s.sku}` }, text);
  const short = number(s.shortfall);
  return h('tr',
    h('th', { scope: 'row' }, h('a', { href: saleLink(s.sku) }, s.sku), s.public && h('span.tag', 'public'),
      s.recovering === true && h('span.tag', 'recovering'),
      s.variant_count > 0 && h('span.tag', plural(s.variant_count, 'variant')),
      s.entries > 0 && h('span.tag', `${number(s.entries)} entered`), autoFreezeNote(s)),
    h('td.state', { 'data-colour': colour }, h('span', { 'aria-hidden': 'true' }, symbol, ' '), label),
    units('Available', s.available), units('Held', s.held), units('Sold', s.sold),
    units('Shortfall', s.shortfall, !s.shortfall ? '–' : role === 'view' ? h('b', { 'data-colour': 'bad' }, short)
      : h('button.small.shortfall', { onclick: () => (s.variant_count ? showShortVariants : showShortfall)(state, s), 'aria-label': `${short} short: orders of ${s.sku}` }, `${short} short`)),
    h('td.right.when', s.counted_at && moment(s.counted_at, now)),
    h('td.right.row-actions', !may(state, 'admin') ? h('a', { href: editLink(s.sku), 'aria-label': `Settings of ${s.sku}` }, 'Settings') : [
      button('edit-sku', 'Edit', () => state.go(editLink(s.sku))),
      button('count-sku', 'Count', () => (s.variant_count ? ask(state, chooseVariant(state, s.sku))
        : askAfter(state, `Cannot count ${s.sku}`, () => count(state, s.sku)))),
      button('delete-sku', 'Delete', () => ask(state, remove(state, s)))]));
}

const numberField = (name, label, note) => h('label', h('span', label, ' ', h('span.note', note)),
  h('input', { name, type: 'number', min: 0, max: Number.MAX_SAFE_INTEGER, step: 1, required: true }));
const checkbox = (name, label, note) => h('label.check', h('input', { name, type: 'checkbox' }), h('span', label, h('span.note', note)));

const balance = (available, shortfall) => (shortfall > 0 ? `a shortfall of ${plural(shortfall, 'unit')}` : `${plural(available, 'unit')} available`);

const chooseVariant = (state, sku) => ({
  title: `Count a variant of ${sku}`,
  effect: ['Each variant is counted separately. To count many from a file, use ', h('code', 'holdfast sku import'), '.'],
  fields: variantField(state, sku),
  noReason: true,
  button: 'Continue',
  next: ({ variant }) => count(state, sku, variant),
});

// count fixes sold_seen and counted_at before the operator counts, so that later sales are subtracted
// and a later count wins. The time is the node's, because the browser's clock may be wrong.
async function count(state, sku, variant) {
  const seen = variant ? (await findVariant(sku, variant)).variant : await call('GET', skuPath(sku));
  if (seen.variant !== variant) throw new Error(`${variant} is a group. Enter one of its variants, such as ${seen.variant}.`);
  const { server_time: serverTime } = await call('GET', `v1/watch?since=${Math.floor(state.now / 1000)}`);
  // The node's clock may be behind the clock that dated the last count.
  const at = Math.max(Date.parse(serverTime), (Date.parse(seen.counted_at) || 0) + 1);
  const preview = (onHand) => (onHand ? `Without further sales, this leaves ${balance(onHand - seen.held, seen.held - onHand)}.`
    : `Holdfast expects ${plural(Math.max(0, seen.available + seen.held - seen.shortfall), 'unit')}.`);
  return {
    title: `Count ${itemName(sku, variant)}`,
    effect: `Enter the units that were unsold at ${clock(at)}. Include held units (${number(seen.held)}), but not sold units that `
      + 'wait for shipping or are returned later. The sale continues: Holdfast subtracts the sales and adds the returns from now on.',
    fields: (values) => [numberField('on_hand', 'Units on hand', 'replaces the current number'), h('output.note', preview(values.on_hand))],
    noReason: true,
    button: 'Save count',
    errors: { stale_count: () => 'The stock was counted or adjusted after this dialog opened, so nothing was saved. Close the dialog and count again.' },
    async run({ on_hand: onHand }) {
      const body = { variant, on_hand: Number(onHand), sold_seen: seen.sold_total, returned_seen: seen.returned_total, counted_at: new Date(at).toISOString() };
      const counted = await call('POST', `${skuPath(sku)}/counts`, { body });
      show(state);
      const { available, shortfall } = counted.variant ?? counted;
      return `${itemName(sku, variant)} has ${balance(available, shortfall)}.`;
    },
  };
}

const inUse = {
  unpaid_orders: 'The SKU has unpaid orders. Freeze it in the Sale view, and wait until they are paid, cancelled or expired.',
  selling: 'The SKU has had orders and is still on sale. Freeze it or end its sale in the Sale view first.',
};

function remove(state, { sku, id, available }) {
  let inDoubt = false;
  return {
    title: `Delete ${sku}?`,
    effect: `This cannot be undone. ${available > 0 ? `Its available stock (${number(available)}) leaves the sale, and the` : 'The'} name is free again. `
      + 'Its orders stay in the database, and can be read by ID until their retention ends.',
    fields: checkbox('purge', 'Purge its orders from memory now', 'Only if you expect no further retry, payment or return for them.'),
    button: 'Delete SKU',
    danger: true,
    irreversible: true,
    errors: { sku_in_use: (body) => inUse[body.reason], sku_replaced: () => 'The SKU was deleted and created again in the meantime. Reload the list.' },
    async run({ purge, reason }) {
      try {
        await call('DELETE', `${skuPath(sku)}?if_id=${id}${purge ? '&purge=true' : ''}`, { body: { reason } });
      } catch (error) {
        inDoubt ||= error.unknown;
        if (!inDoubt || !['sku_not_found', 'sku_replaced'].includes(error.code)) throw error;
      }
      show(state);
      return `${sku} is deleted.`;
    },
  };
}

// showShortVariants lists the first variants that have a shortfall.
async function showShortVariants(state, { sku, shortfall }) {
  const short = [];
  let unlisted = shortfall;
  try {
    for await (const { variant } of scanVariants(sku)) {
      if (variant.shortfall > 0) short.push(variant);
      unlisted -= variant.shortfall;
      if (unlisted <= 0 || short.length === pageSize) break;
    }
  } catch (error) {
    return inform(`Cannot read the shortfall of ${sku}`, h('p.error', error.message));
  }
  if (short.length === 0) return showCovered(sku);
  const variantRow = ({ variant, shortfall: units }) => h('tr', h('th', { scope: 'row' }, variant),
    h('td.right', h('button.small.shortfall', { onclick: () => showShortfall(state, { sku, variant }) }, `${number(units)} short`)));
  inform(`${sku} is ${plural(shortfall, 'unit')} short`,
    h('p.effect', 'Choose a variant to see its holds.', short.length === pageSize && unlisted > 0 && ` These are only the first ${pageSize}.`),
    table('Variants with a shortfall', ['Variant', '#Shortfall'], short.map(variantRow)));
}

const showCovered = (name) => inform(`${name} has no shortfall`, h('p', 'It has been covered in the meantime.'));

async function showShortfall(state, { sku, variant }) {
  const name = itemName(sku, variant), query = variant ? `?${new URLSearchParams({ variant })}` : '';
  let shortfall, orders;
  try {
    ({ shortfall, orders } = await call('GET', `${skuPath(sku)}/shortfall${query}`));
  } catch (error) {
    return inform(`Cannot read the shortfall of ${sku}`, h('p.error', error.message));
  }
  if (shortfall === 0) return showCovered(name);
  const unitsOf = (o) => sum(o.lines.filter((line) => line.sku === sku && line.variant === variant).map((line) => line.qty));
  const listed = sum(orders.map(unitsOf));
  const orderRow = (o) => h('tr',
    h('th', { scope: 'row' }, h('a', { href: orderLink(o.id) }, o.id), h('div.note', o.user)),
    h('td.right', number(unitsOf(o))),
    h('td.right.when', o.expires_at && moment(o.expires_at, state.now)));
  inform(`${name} is ${plural(shortfall, 'unit')} short`,
    h('p.effect', 'More units are held or sold than the last count found. Restock and count again',
      orders.length > 0 ? ', or cancel these newest holds. Until then, their buyers can still pay.' : '. There is no hold left to cancel.',
      orders.length > 0 && listed < shortfall && ` They cover only ${plural(listed, 'unit')}.`),
    orders.length > 0 && table('Newest holds', ['Order and user', '#Units', '#Held until'], orders.map(orderRow)));
}
