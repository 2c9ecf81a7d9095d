// The results of /v1/explain: the timeline of an order, and why a user got no unit.

import { h } from './dom.js';
import { amount, lineText, moment, number, orderLink, plural, refundReason, refusal } from './format.js';
import { search } from './listing.js';

// explain returns an explanation, or { error }.
export const explain = (query) => search('v1/explain', query).catch((error) => ({ error }));

// explainUser also tries the text as an idempotency key.
export async function explainUser(sku, text) {
  const byUser = await explain({ sku, user: text });
  if (byUser.verdict !== 'not_seen') return byUser;
  const byKey = await explain({ sku, key: text });
  return byKey.facts?.length > 0 ? byKey : byUser;
}

const verdicts = {
  confirmed: ['good', '✓', 'Bought'],
  held: ['held', '●', 'Held, not paid yet'],
  open: ['held', '○', 'Ordered, not paid yet'],
  entered: ['available', '○', 'Entered, has not won yet'],
  lost: ['muted', '■', 'Did not win'],
  expired: ['muted', '■', 'Expired unpaid'],
  cancelled: ['muted', '■', 'Cancelled'],
  returned: ['muted', '■', 'Returned'],
  outcome_unknown: ['held', '?', 'Outcome unknown'],
  internal: ['held', '?', 'Outcome unknown'],
  not_seen: ['muted', '○', 'Nothing found'],
};

export function explanationCard(explanation, now) {
  const { verdict, summary, error, refusals_since: since } = explanation;
  if (error) return h('section.card.verdict', h('p.error', `The user's refusals cannot be read. ${error.message}`));
  const [colour, symbol, label] = verdicts[verdict] ?? ['bad', '✕', refusal(verdict)];
  return h('section.card.verdict.timeline',
    h('h2', { id: 'verdict', 'data-colour': colour }, h('span', { 'aria-hidden': 'true' }, symbol, ' '), label),
    h('p.summary', summary),
    timeline(explanation, now, true),
    h('p.note', `Refusals are recorded since ${moment(since, now)}.`));
}

export function timeline(explanation, now, linksOrders) {
  if (!explanation) return h('p.placeholder', 'Loading…');
  if (explanation.error) return h('p.error', `The timeline cannot be read. ${explanation.error.message}`);
  return [
    explanation.warnings.map((text) => h('div.alert', { 'data-colour': 'held' }, h('b', 'Incomplete: '), text)),
    h('ol', explanation.facts.map((f) => step(f, now, linksOrders))),
  ];
}

const facts = {
  'order.held': ['held', 'Held'],
  'order.opened': ['held', 'Ordered'],
  'order.entered': ['available', 'Entered'],
  'order.confirmed': ['good', 'Bought'],
  'payment.refund_due': ['bad', 'Refund due'],
  'payment.refunded': ['good', 'Refunded'],
  'stock.depleted': ['muted', 'No unit left'],
  'stock.replenished': ['available', 'Units available again'],
  refused: ['bad', 'Refused'],
  outcome_unknown: ['held', 'Outcome unknown'],
};

function details(f, now) {
  const money = (label, value) => value != null && `${label} ${amount(value)}`;
  const units = f.lines ? f.lines.map(lineText).join(', ') : f.qty && plural(f.qty, 'unit');
  const payment = f.payment_id && `payment ${f.payment_id}`;
  if (f.code) return [refusal(f.code), f.count > 1 && `${number(f.count)} times since ${moment(f.first_at, now)}`, `on ${f.node}`];
  if (f.type === 'order.returned') return [units, money('pay back', f.refund_amount)];
  if (f.type.startsWith('payment.refund')) return [refundReason(f.reason), payment, money('amount', f.paid_amount), f.owner && `API key “${f.owner}”`];
  return [units, f.expires_at && `until ${moment(f.expires_at, now)}`,
    f.score && `score ${number(f.score)}`, f.wave && `wave ${f.wave}`, f.incentive && `incentive ${number(f.incentive)}`,
    money('total', f.total), money('paid', f.paid_amount), payment, f.late && 'late', f.sku_deleted && 'SKU deleted'];
}

function step(f, now, linksOrder) {
  const [colour, label] = f.won ? ['held', 'Won'] : facts[f.type] ?? ['muted', refusal(f.type.replace(/^order\./, '').replace('.', '_'))];
  return h('li',
    h('b', { 'data-colour': colour }, label),
    h('p', details(f, now).filter(Boolean).join(' · '), linksOrder && f.order && [' · ', h('a', { href: orderLink(f.order) }, f.order)]),
    h('time.when', { datetime: f.at, title: f.at }, moment(f.at, now)));
}
