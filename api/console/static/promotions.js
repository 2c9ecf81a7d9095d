// The Promotions view: the rules, and the counters of their coupons and gifts. The API returns the
// whole set, but each SKU costs a request, so the view reads only the SKUs of the visible page.

import { call, skuPath } from './api.js';
import { kinds, stockBar } from './charts.js';
import { h, pagerBar, table } from './dom.js';
import { amount, moment, number, saleLink, saleState } from './format.js';
import { autoFreezeNote, stateOf } from './skus.js';

const pageSize = 25;
const refreshMs = 3000;
// Browsers open six connections to a host. Reads from a failed shard must leave some to the poll.
const parallelReads = 3;
const shownItems = 3; // of a promotion's SKUs or tiers

// openPromotions returns the view's initial state.
export const openPromotions = () => ({
  set: null, // the last response
  error: null,
  search: '',
  first: 0, // the page's offset in the matching promotions
  skus: new Map(), // { sku } or { error } by name, for the visible page
  at: 0, // the server time of the last refresh; 0 makes the next poll refresh
});

export async function loadPromotions(state) {
  const { promotions: view } = state;
  if (Math.abs(state.now - view.at) < refreshMs) return {};
  view.at = state.now;
  try {
    view.set = await call('GET', 'v1/promotions');
    view.error = null;
  } catch (error) {
    view.error = error.message;
  }
  state.draw();
  await readSKUs(state, view);
  return {};
}

// readSKUs stops early if the operator leaves the page or the view.
async function readSKUs(state, view) {
  const names = [...new Set(pageOf(view).rows.flatMap(skusOf))];
  view.skus = new Map([...view.skus].filter(([name]) => names.includes(name)));
  const read = async () => {
    while (names.length > 0 && state.promotions === view && view.at > 0) {
      const name = names.shift();
      const result = await call('GET', skuPath(name)).then((sku) => ({ sku }), (error) => ({ error }));
      view.skus.set(name, result);
      state.draw();
    }
  };
  await Promise.all(Array.from({ length: parallelReads }, read));
}

const skusOf = (p) => [p.coupon, p.budget, p.gift].filter(Boolean);

function pageOf(view) {
  const wanted = view.search.trim().toLowerCase();
  const matches = (p) => [p.id, p.code, p.shop, skusOf(p), p.skus, p.get_skus, p.tags, p.exclude_tags].flat()
    .some((text) => text?.toLowerCase().includes(wanted));
  const all = view.set?.promotions.filter(matches) ?? [];
  const first = view.first < all.length ? view.first : 0; // The set may have shrunk.
  return { rows: all.slice(first, first + pageSize), first, total: all.length };
}

function show(state, query) {
  Object.assign(state.promotions, query, { at: 0 });
  state.draw();
}

export function promotionsView(state) {
  const { set, error, search } = state.promotions, page = pageOf(state.promotions);
  return h('main.promotions', h('section.card',
    h('label.prefix', 'Search', h('input', {
      id: 'search', type: 'search', value: search, maxlength: 128, placeholder: 'ID, code, shop, tag or SKU', autocomplete: 'off',
      autocapitalize: 'none', spellcheck: 'false', oninput: (event) => show(state, { search: event.target.value, first: 0 }),
    })),
    h('p.error', { role: 'alert' }, error && `Cannot ${set ? 'refresh' : 'list'} the promotions. ${error}`),
    page.total > 0 ? table('Promotions', ['Promotion', 'State', 'Offer', 'Coupon, budget and gift'], page.rows.map((p) => row(state, p)))
      : !error && h('p.placeholder', emptyText(set, search)),
    page.total > 0 && pager(state, page)));
}

function emptyText(set, search) {
  if (!set) return 'Loading…';
  if (set.promotions.length > 0) return `No promotion matches “${search}”.`;
  return ['There are no promotions. To load a YAML file, run ', h('code', 'holdfast promotions apply'), '.'];
}

function pager(state, { rows, first, total }) {
  const turnTo = (offset) => offset >= 0 && offset < total && (() => show(state, { first: offset }));
  const range = `${number(first + 1)} to ${number(first + rows.length)} of ${number(total)}`;
  return pagerBar(`${range} · version ${state.promotions.set.version}`, turnTo(first - pageSize), turnTo(first + pageSize));
}

function row(state, p) {
  const [colour, symbol, label] = promotionState(state, p);
  const time = (word, t) => t && h('div.note', `${word} ${moment(t, state.now)}`);
  return h('tr',
    h('th', { scope: 'row' }, p.id, p.code && h('div.note', 'code ', h('code', p.code)),
      p.rollout_percent < 100 && h('div.note', `for ${p.rollout_percent} % of users`)),
    h('td.state', { 'data-colour': colour }, h('span', { 'aria-hidden': 'true' }, symbol, ' '), label,
      time('from', p.starts_at), time('until', p.ends_at)),
    h('td.offer', offerText(p), h('div.note', scopeText(p))),
    h('td.budgets', p.coupon && budget(state, 'Coupon', p.coupon), p.budget && budget(state, 'Budget', p.budget),
      p.gift && budget(state, 'Gift', p.gift)));
}

// promotionState uses the reasons for which a quote skips a promotion, whatever the cart.
function promotionState({ promotions, now }, p) {
  if (Date.parse(p.ends_at) <= now) return ['muted', '■', 'ended'];
  if (Date.parse(p.starts_at) > now) return ['available', '○', 'not started'];
  if (p.rollout_percent === 0) return ['muted', '○', 'not rolled out'];
  const results = skusOf(p).map((name) => promotions.skus.get(name) ?? {});
  const blocks = ({ sku, error }) => (sku ? stateOf(sku, now) !== 'open' : error?.code === 'sku_not_found');
  if (results.some(blocks)) return ['bad', '■', 'unavailable'];
  return results.every(({ sku }) => sku) ? ['good', '●', 'active'] : ['muted', '○', 'unknown'];
}

const shortList = (items, separator) => items.slice(0, shownItems).join(separator)
  + (items.length > shownItems ? ` and ${number(items.length - shownItems)} more` : '');

function effectText(p) {
  if (p.type === 'threshold') return shortList(p.tiers.map((t) => `${amount(t.off)} off from ${amount(t.min_amount ?? 0)}`), ' · ');
  if (p.type === 'gift') return 'A gift';
  if (p.amount_off) return `${amount(p.amount_off)} off${p.per_unit ? ' each unit' : ''}`;
  if (p.type !== 'buy_get') return `${p.percent_off} % off`;
  const rewards = p.get_skus ? ` of ${shortList(p.get_skus, ', ')}` : '';
  return `Buy ${number(p.buy)}, get ${number(p.get)}${rewards} ${p.percent_off < 100 ? `at ${p.percent_off} % off` : 'free'}`;
}

const unitsText = (n) => `${number(n)} ${n === 1 ? 'unit' : 'units'}`;

function offerText(p) {
  return [
    effectText(p) + (p.min_amount ? ` from ${amount(p.min_amount)}` : ''),
    p.min_qty && `from ${unitsText(p.min_qty)}`,
    p.max_units && `on up to ${unitsText(p.max_units)}`,
    p.max_off && `at most ${amount(p.max_off)}`,
    p.exclusive && 'exclusive',
  ].filter(Boolean).join(', ');
}

function scopeText({ scope, shop, skus, tags, exclude_tags: excluded }) {
  return [
    `${scope === 'shop' ? `shop ${shop}` : scope}: ${skus?.length > 0 ? shortList(skus, ', ') : 'all SKUs'}`,
    tags && `tagged ${shortList(tags, ', ')}`,
    excluded && `not tagged ${shortList(excluded, ', ')}`,
  ].filter(Boolean).join(' · ');
}

function budget({ promotions, now }, kind, name) {
  const { sku, error } = promotions.skus.get(name) ?? {};
  if (!sku) {
    const problem = error?.code === 'sku_not_found' ? 'This SKU does not exist.' : error && `Cannot read the counters. ${error.message}`;
    return h('div.budget', `${kind} ${name}`, problem ? h('div.error', problem) : h('div.note', 'Loading…'));
  }
  const [colour, , label] = saleState(stateOf(sku, now));
  return h('div.budget',
    `${kind} `, h('a', { href: saleLink(name) }, name), ' · ', h('span', { 'data-colour': colour }, label),
    stockBar(sku, sku.stock),
    h('div.note', kinds.map((counter) => `${number(sku[counter])} ${counter}`).join(' · ')),
    autoFreezeNote(sku));
}
