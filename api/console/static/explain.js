// The Explain view: what happened to an order, or why a user got no unit. The query is in the URL,
// so that support staff can share it.

import { call } from './api.js';
import { card, h, table } from './dom.js';
import { itemName, moment, number, plural, refusal, words } from './format.js';

const timeoutMs = 8000; // below the timeout of call()
const subjects = { user: 'User', key: 'Idempotency key', order: 'Order ID' };

export const explainLink = (query) => `#explain/${new URLSearchParams(query)}`;

// openExplain returns the view's state for the query in a URL.
export function openExplain(search) {
  const query = Object.fromEntries(new URLSearchParams(search));
  const subject = Object.keys(subjects).find((name) => query[name]);
  return { query, subject: subject ?? 'user', pending: Boolean(subject) };
}

// A query scans files on several nodes, so it runs once and not with every poll.
export async function loadExplain({ explain }) {
  if (!explain.pending) return {};
  try {
    explain.result = await call('GET', `v1/explain?${new URLSearchParams(explain.query)}`,
      { headers: { 'Request-Timeout-Ms': timeoutMs } });
  } catch (error) {
    explain.error = error.message;
  }
  explain.pending = false;
  return {};
}

export function explainView(state) {
  const { result, error, pending, query } = state.explain;
  return h('main.explain',
    searchForm(state),
    h('div', { role: 'status' }, result ? verdictCard(result) : h('section.card',
      error ? h('p.error', error) : h('p.placeholder', pending ? 'Searching all nodes…'
        : 'Find out why a user got no unit, or what happened to an order.'))),
    result && card('timeline', 'Facts, oldest first', query.user && `refusals are recorded since ${moment(result.refusals_since, state.now)}`,
      result.facts.length === 0 ? h('p.placeholder', 'Nothing was found.')
        : table('Facts', ['Time', 'Fact', 'Details', 'Order'], result.facts.map((f) => row(f, state.now)))));
}

function searchForm(state) {
  const { explain } = state, { subject, query } = explain;
  explain.sku ??= query.sku ?? state.watch.sku?.sku ?? ''; // A later poll must not change the field.
  const onchange = (event) => {
    explain.subject = event.target.value;
    state.draw();
  };
  const onsubmit = (event) => {
    event.preventDefault();
    const { sku, subject: field } = event.target.elements;
    state.go(explainLink(subject === 'order' ? { order: field.value.trim() } : { sku: sku.value, [subject]: field.value }));
  };
  const input = (name, value, more) => h('input', { name, value, required: true, autocomplete: 'off', spellcheck: 'false', ...more });
  return h('form.card.query', { onsubmit },
    h('label', 'Search by', h('select', { name: 'by', onchange },
      Object.entries(subjects).map(([value, label]) => h('option', { value, selected: value === subject }, label)))),
    h('label', 'SKU', input('sku', explain.sku, { disabled: subject === 'order' })),
    h('label', subjects[subject], input('subject', query.user ?? query.key ?? query.order)),
    h('button.primary', { id: 'explain' }, 'Explain'));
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

function verdictCard({ verdict, summary, warnings }) {
  const [colour, symbol, label] = verdicts[verdict] ?? ['bad', '✕', refusal(verdict)];
  return h('section.card.verdict',
    h('h2', { id: 'verdict', 'data-colour': colour }, h('span', { 'aria-hidden': 'true' }, symbol, ' '), label),
    h('p.summary', summary),
    warnings.map((text) => h('div.alert', { 'data-colour': 'held' }, h('b', 'Incomplete: '), text)));
}

const facts = {
  'order.held': ['held', 'Held'],
  'order.opened': ['held', 'Ordered'],
  'order.entered': ['available', 'Entered'],
  'order.confirmed': ['good', 'Bought'],
  'payment.refund_due': ['bad', 'Refund due'],
  'stock.depleted': ['muted', 'No unit left'],
  'stock.replenished': ['available', 'Units available again'],
  refused: ['bad', 'Refused'],
  outcome_unknown: ['held', 'Outcome unknown'],
};

function lineText({ sku, variant, kind, ref, qty }) {
  const label = kind === 'goods' ? ref && ` “${ref}”` : ` (${kind} of ${ref})`;
  return `${number(qty)} × ${itemName(sku, variant)}${label ?? ''}`;
}

function row(f, now) {
  const [colour, label] = f.won ? ['held', 'Won'] : facts[f.type] ?? ['muted', refusal(f.type.replace(/^order\./, '').replace('.', '_'))];
  const details = f.code
    ? [refusal(f.code), f.count > 1 && `${number(f.count)} times since ${moment(f.first_at, now)}`, `on ${f.node}`]
    : [f.lines ? f.lines.map(lineText).join(', ') : f.qty && plural(f.qty, 'unit'), f.expires_at && `until ${moment(f.expires_at, now)}`,
      f.score && `score ${number(f.score)}`, f.wave && `wave ${f.wave}`, f.incentive && `incentive ${number(f.incentive)}`,
      f.total !== undefined && `total ${number(f.total)}`, f.paid_amount !== undefined && `paid ${number(f.paid_amount)}`,
      f.payment_id && `payment ${f.payment_id}`, f.owner && `key ${f.owner}`,
      f.late && 'late', f.reason && words(f.reason)];
  const { order } = f;
  return h('tr',
    h('td.when', moment(f.at, now)),
    h('td.result', { 'data-colour': colour }, label),
    h('td.details', details.filter(Boolean).join(' · ')),
    h('td.origin', order && h('a', { href: explainLink({ order }) }, order)));
}
