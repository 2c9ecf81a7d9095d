// The Audit log view. It follows the newest page until the operator loads older entries.

import { call } from './api.js';
import { card, h, table } from './dom.js';
import { moment, number, orderLink, words } from './format.js';

const pageSize = 100;
const refreshMs = 3000; // Every request reads a file on every node.

export async function loadAudit(state) {
  if (state.audit && (state.audit.paused || state.now - state.audit.at < refreshMs)) return {};
  const page = await call('GET', `v1/audit?limit=${pageSize}`);
  return state.audit?.paused ? {} : { audit: { ...page, at: state.now } };
}

async function loadOlder(state) {
  const { audit } = state;
  audit.paused = true;
  try {
    const page = await call('GET', `v1/audit?limit=${pageSize}&cursor=${encodeURIComponent(audit.next_cursor)}`);
    if (state.audit === audit) state.audit = { ...page, entries: [...audit.entries, ...page.entries], paused: true };
  } catch (error) {
    state.notify(error.message);
  }
  state.draw();
}

export function auditView(state) {
  const { audit, viewError, now } = state;
  const rows = commands(audit?.entries ?? []).map((e) => row(e, now));
  const follow = () => {
    state.audit = null;
    state.draw();
  };
  return h('main.audit', card('entries', 'Commands and denied requests on all nodes',
    audit?.paused ? h('button.link', { onclick: follow }, 'Follow the newest entries') : 'newest first',
    h('p.error', viewError),
    h('p.error', audit?.unreachable?.length > 0 && `The entries of ${audit.unreachable.join(', ')} are missing: no response.`),
    rows.length > 0 ? table('Audit log', ['Time', 'Action', 'Reason', 'Result', 'Key', 'From', 'Node'], rows)
      : !viewError && h('p.placeholder', audit ? 'The audit log is empty.' : 'Loading…'),
    audit?.next_cursor && h('button.more', { id: 'older', onclick: () => loadOlder(state) }, 'Load older entries')));
}

// commands merges the two entries of a command, "request" and "response", into one.
function commands(entries) {
  const responses = new Map(), merged = [];
  for (const e of entries) {
    const id = JSON.stringify([e.node, e.request_id, e.call]), result = responses.get(id);
    if (e.event === 'request' && result) {
      result.change ??= e.change;
      responses.delete(id);
      continue;
    }
    merged.push({ ...e });
    if (e.event === 'response') responses.set(id, merged.at(-1));
  }
  return merged;
}

const actions = [
  [/^POST \/v1\/orders\/(\w+)\/cancel$/, 'Cancel order'],
  [/^POST \/v1\/orders\/(\w+)\/return$/, 'Return units of order'],
  [/^POST \/v1\/orders\/(\w+)\/refunds$/, 'Mark a refund of order'],
  [/^PATCH \/v1\/orders\/(\w+)$/, 'Change order'],
  [/^POST .*\/freeze$/, 'Freeze'],
  [/^POST .*\/unfreeze$/, 'Unfreeze'],
  [/^POST .*\/cluster\/reopen$/, 'Reopen after a restore'],
  [/^POST .*\/adjustments$/, 'Adjust'],
  [/^POST .*\/counts$/, 'Count'],
  [/^POST .*\/variants$/, 'Add variants to'],
  [/^POST .*\/draw$/, 'Draw'],
  [/^POST \/v1\/skus:batch$/, 'Batch of SKUs'],
  [/^POST \/v1\/users:erase$/, 'Erase a user'],
  [/^DELETE \/v1\/skus\//, 'Delete'],
  [/^PUT \/v1\/skus\//, 'Create'],
  [/^PATCH \/v1\/skus\//, 'Update'],
  [/^POST \/v1\/cluster\/shards\/(\d+)\/transfer$/, 'Transfer shard'],
  [/^POST \/v1\/cluster\/balance$/, 'Balance the cluster'],
  [/^PATCH \/v1\/cluster\/limits$/, 'Change limits'],
  [/^PUT \/v1\/promotions$/, 'Replace promotions'],
  [/^JOIN/, 'Join'],
];

function row(e, now) {
  const { reason, expected, ...change } = e.change?.constructor === Object ? e.change : {};
  const [pattern, verb] = (e.event !== 'denied' && actions.find(([p]) => p.test(e.call))) || [];
  const target = verb && e.call.match(pattern)[1];
  const subject = e.call.includes(' /v1/orders/') ? h('a', { href: orderLink(target) }, target) : target || e.sku;
  const action = verb ? [verb, subject && [' ', subject]] : e.call;
  const fields = Object.entries(change).filter(([name, v]) => name !== 'ref' || v)
    .map(([name, v]) => `${name} ${expected?.[name] === undefined ? '' : `${valueText(expected[name])} → `}${valueText(v)}`);
  if (e.omitted) fields.push(`${number(e.omitted)} earlier denials omitted`);
  const [colour, text] = result(e);
  return h('tr',
    h('td.when', moment(e.time, now)),
    h('td.action', { title: e.call }, h('b', action), h('div.note', fields.join(' · '))),
    h('td.reason', reason == null ? null : String(reason)),
    h('td.result', { 'data-colour': colour }, text),
    h('td.origin', e.key_name || 'no key'),
    h('td.origin', e.remote),
    h('td.origin', e.node));
}

// A list of objects, such as a set of promotions, is too long for a row.
function valueText(value) {
  if (value === null) return 'not set';
  if (typeof value === 'number') return number(value);
  if (Array.isArray(value) && value.some((item) => item?.constructor === Object)) return `(${number(value.length)})`;
  return value?.constructor === Object ? JSON.stringify(value) : value;
}

function result({ status, code }) {
  if (!status || status === 500 || status === 504) return ['held', '? outcome unknown'];
  return status < 300 ? ['good', '✓ done'] : ['bad', `✕ ${words(code ?? String(status))}`];
}
