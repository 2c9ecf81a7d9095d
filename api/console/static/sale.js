// The Sale view.

import { chooseSKU } from './actions.js';
import { may } from './api.js';
import { columns, kinds, meter, stockBar, stockChart } from './charts.js';
import { alertItem, eventList } from './cluster.js';
import { card, h, pill } from './dom.js';
import { entryPanel } from './entries.js';
import { amount, currency, duration, moment, number, percent, plural, refusal, saleState, sum, zoneAt } from './format.js';
import { ratePanel } from './traffic.js';
import { variantPanel } from './variants.js';

const forecastSeconds = 5;
// What fits into a panel. The Cluster view has the rest.
const shownRefusals = 4, shownAlerts = 2, shownEvents = 8;

export function saleView(state) {
  const { watch, seconds } = state, { sku } = watch;
  return h('main.sale',
    sku ? [heroPanel(state), entryPanel(state), historyPanel(state), variantPanel(state)] : missingPanel(state),
    revenuePanel(sku?.revenue),
    ratePanel('orders', 'All orders/s', seconds),
    expiringPanel(sku?.expiring ?? []),
    refusalPanel(sku?.refusals ?? {}),
    attentionPanel(watch),
    // Orders would hide the cause of an alert.
    card('recent', 'Recent events', null, eventList(watch.events.filter((e) => !e.order || watch.alerts.length === 0), shownEvents)));
}

export function saleHeading(state) {
  const { watch: { sku }, now } = state;
  const name = sku?.sku ?? (state.sku || 'Sale');
  const title = h('h1', h('button.picker', { id: 'choose', title: 'Choose a SKU', onclick: () => chooseSKU(state) },
    h('span', name)));
  if (!sku) return title;
  let period = sku.opens_at && `${sku.state === 'upcoming' ? 'opens' : 'since'} ${moment(sku.opens_at, now)}`;
  if (sku.state === 'ended' && sku.closes_at) period = `at ${moment(sku.closes_at, now)}`;
  return [title, pill(saleState(sku.state), 'state'), h('span.period', period)];
}

const missingPanel = (state) => h('section.card.missing',
  h('h2', state.sku ? 'This SKU does not exist' : 'No sale to show yet'),
  h('p', 'Choose a SKU in the ', h('a', { href: '#skus' }, 'SKUs view'), '.'),
  may(state, 'admin') && h('a.button.primary', { href: '#create' }, 'Create a SKU'));

function revenuePanel(revenue) {
  if (!revenue) return card('tile.revenue', 'Revenue', null, h('p.value', '–'));
  const { gross, returned, units_without_amount: omitted } = revenue;
  const net = gross === '0' && omitted > 0 ? '–' : amount(BigInt(gross) - BigInt(returned));
  return card('tile.revenue', 'Revenue', !currency() && 'in minor units, such as cents',
    h('p.value', { id: 'revenue', style: `--length:${net.length}` }, net),
    h('p.note', 'Sales ', h('b', amount(gross)), ' − returns ', h('b', amount(returned))),
    omitted > 0 && h('p.note', `Excludes ${plural(omitted, 'unit')} sold without a price.`));
}

function heroPanel(state) {
  const { sku } = state.watch;
  const soldOut = sku.state === 'sold_out' && sku.stock > 0;
  const labels = { sold: 'Sold', held: 'Held (unpaid)', available: 'Available' };
  // Long numbers get a smaller font. Up to 99,999, the size is constant.
  const style = `--stock-length:${number(sku.stock).length};--length:${Math.max(6, number(sku.available).length)}`;
  return h('section.card.hero', { style },
    h('h2', 'Available'),
    h(soldOut ? 'p.figure.sold-out' : 'p.figure', soldOut ? 'Sold out' : number(sku.available)),
    h('p.outlook', soldOut ? ['all ', h('b', number(sku.stock)), ' units are sold']
      : ['of ', h('b', number(sku.stock)), h('span', outlook(state)?.replace(/^/, ' · '))]),
    stockBar(sku, sku.stock),
    h('dl.counters', kinds.map((kind) => h('div',
      h('dt', h(`i.swatch.${kind}`), labels[kind]),
      h('dd.count', { id: kind }, number(sku[kind])),
      h('dd.note', percent(sku[kind] / (sku.stock || 1)))))));
}

function outlook({ watch: { sku }, seconds, now }) {
  const until = (time) => duration((Date.parse(time) - now) / 1000);
  if (sku.state === 'upcoming') return `opens in ${until(sku.opens_at)}`;
  if (sku.state === 'frozen') return 'sales are frozen';
  if (sku.state === 'ended') return 'the sale has ended';
  if (sku.state === 'entering') return 'kept for the draw';
  if (sku.state === 'allocating') return 'kept for entries';
  if (sku.available === 0) {
    const next = sku.expiring.findIndex(Boolean);
    return next < 0 ? null : `next hold ends in ${duration(next + 1)}`;
  }
  const recent = seconds.slice(-forecastSeconds - 1).filter((s) => s.stock);
  const perSecond = recent.length > 1 && (recent[0].stock[0] - recent.at(-1).stock[0]) / (recent.at(-1).t - recent[0].t);
  if (perSecond > 0) return `runs out in about ${duration(sku.available / perSecond)}`;
  return sku.closes_at && `closes in ${until(sku.closes_at)}`;
}

function historyPanel({ watch, seconds, now }) {
  const { sku } = watch;
  let points = seconds.filter((s) => s.stock).map(({ t, stock: [available, held, sold] }) => ({ t, available, held, sold }));
  // The chart starts when the sale opened, or else at the first order, if the history has either.
  // With a draw, the first hold is not the first order, and would cut off the draw.
  const opened = sku.opens_at ? points.findIndex((p) => p.t === Math.floor(Date.parse(sku.opens_at) / 1000)) : -1;
  const start = opened >= 0 || sku.draw ? opened : points.findIndex((p) => p.held + p.sold > 0) - 1;
  const origin = start >= 0 && start < points.length - 1 ? points[start].t : null;
  if (origin) points = points.slice(start);
  const title = origin ? `Stock since ${opened >= 0 ? 'the sale opened' : 'the first order'}` : `Stock, times in ${zoneAt(now)}`;
  const legend = kinds.map((kind) => h('span', h(`i.swatch.${kind}`), kind));
  return card('history', title, legend, points.length < 2
    ? h('p.placeholder', 'Collecting the first seconds…')
    : stockChart({ points, origin, stock: sku.stock, markers: markers(watch), size: plotSize() }));
}

function plotSize() {
  const plot = document.querySelector('.plot');
  if (!plot?.clientWidth) return { width: 22, height: 14 };
  const em = parseFloat(getComputedStyle(plot).fontSize);
  return { width: plot.clientWidth / em, height: plot.clientHeight / em };
}

// markers returns the events that explain the shape of the chart, oldest first.
function markers({ events, sku }) {
  const labels = {
    node_unreachable: (e) => [`${e.node} down`, 'bad'],
    leader_elected: (e) => e.shard === sku.shard && [`${e.node} elected`],
    frozen: () => ['frozen', 'bad'],
    unfrozen: () => ['unfrozen'],
    drawn: () => ['drawn', 'available'],
    sold_out: () => ['sold out', 'good'],
    sale_ended: () => ['ended'],
  };
  return events.filter((e) => (e.sku ?? sku.sku) === sku.sku).flatMap((e) => {
    const [text, colour] = labels[e.type]?.(e) || [];
    return text ? { t: Date.parse(e.at) / 1000, text, colour } : [];
  }).sort((a, b) => a.t - b.t);
}

function expiringPanel(units) {
  const pairs = Array.from({ length: 30 }, (_, i) => sum(units.slice(2 * i, 2 * i + 2)));
  return card('tile.expiring', 'Holds expiring', 'next 60 s',
    h('p.value', number(sum(units)), ' ', h('small', sum(units) === 1 ? 'unit' : 'units')),
    columns(pairs),
    h('div.scale', h('span', 'now'), h('span', '+30 s'), h('span', '+60 s')));
}

function refusalPanel(refusals) {
  let rows = Object.entries(refusals).filter(([, n]) => n > 0).sort((a, b) => b[1] - a[1]);
  const total = (some) => sum(some.map(([, n]) => n));
  if (rows.length > shownRefusals) {
    rows = [...rows.slice(0, shownRefusals - 1), ['other_reasons', total(rows.slice(shownRefusals - 1))]];
  }
  return card('refusals', 'Refusals by reason', rows.length > 0 && `${number(total(rows))} in total`,
    rows.length === 0 && h('p.placeholder', 'None since the nodes started.'),
    rows.map(([code, n]) => h('div.refusal', { title: code },
      h('span', refusal(code)), h('b', number(n)), meter(n / total(rows), 'muted'))));
}

function attentionPanel({ alerts, events }) {
  const more = alerts.length > shownAlerts;
  return card('attention', ['Needs attention', alerts.length > 0 && h('span.badge', alerts.length)],
    more && h('a', { href: '#cluster' }, `show ${plural(alerts.length, 'alert')}`),
    alerts.length === 0 && h('p.all-clear', h('b', { 'data-colour': 'good', 'aria-hidden': 'true' }, '✓ '), 'Nothing right now'),
    alerts.slice(0, shownAlerts).map((a) => alertItem(a)));
}
