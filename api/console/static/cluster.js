// The Cluster view, and the parts of it that the Sale view shows too.

import { balance, transfer } from './actions.js';
import { call, consoleURL } from './api.js';
import { meter } from './charts.js';
import { card, h, pill, table } from './dom.js';
import { clock, compact, eventText, millis, moment, number, orderLink, percent } from './format.js';
import { latencyPanel, pipelinePanel, ratePanel } from './traffic.js';

const shownEvents = 12, shownChanges = 5;

export async function loadCluster() {
  const [overview, { shards }] = await Promise.all([call('GET', 'v1/cluster'), call('GET', 'v1/cluster/shards')]);
  return { cluster: { ...overview, shards } };
}

// States and leaders come from /v1/watch, which also works without a quorum. state.cluster adds
// details.
export function clusterView(state) {
  const { watch, viewError } = state;
  return h('main.cluster',
    ratePanel('requests', 'Requests/s', state.seconds),
    latencyPanel(state.seconds),
    pipelinePanel(watch),
    h('div.sites', [...new Set(watch.nodes.map((n) => n.site))].map((site) => sitePanel(site, state))),
    shardPanel(state),
    card('alerts', ['Needs attention', watch.alerts.length > 0 && h('span.badge', watch.alerts.length)], null,
      watch.alerts.length === 0 && !viewError && h('p.placeholder', 'Nothing right now.'),
      viewError && alertItem({ text: 'Cluster details are out of date', action: viewError }),
      watch.alerts.map((a) => alertItem(a))),
    changePanel(state),
    card('log', 'Recent events', null, eventList(watch.events, shownEvents)));
}

const isStandby = (node) => node.standby_lag_ms != null;

// A lag needs reports from both sites. Without them, zero would look like a healthy standby.
function standbyLag(nodes, watch) {
  const down = (n) => n.state === 'unreachable';
  const cutOff = watch.nodes.every((n) => isStandby(n) || down(n));
  if (cutOff || nodes.some((n) => down(n) && n.standby_lag_ms === 0)) return 'unknown';
  return millis(Math.max(...nodes.map((n) => n.standby_lag_ms)));
}

// The server sorts the nodes by site and zone. A cluster with one site needs no heading.
function sitePanel(site, state) {
  const nodes = state.watch.nodes.filter((n) => n.site === site);
  const role = isStandby(nodes[0]) ? `standby, lag ${standbyLag(nodes, state.watch)}` : 'primary';
  return h('div.site',
    nodes.length < state.watch.nodes.length && h('h2', `Site ${site} `, h('span.note', role)),
    h('div.node-cards', nodes.map((n) => nodeCard(n, state))));
}

function nodeCard(node, { watch, cluster }) {
  const details = cluster?.nodes.find((n) => n.id === node.id) ?? {};
  const down = node.state === 'unreachable';
  const [colour, symbol] = { alive: ['good', '●'], unreachable: ['bad', '✕'] }[node.state] ?? ['held', '○'];
  const { memory_used_bytes: used, memory_limit_bytes: limit, clock_offset_ms: offset } = details;
  const bytes = (n) => `${compact(n)}B`;
  const fact = (name, value) => h('div', h('dt', name), h('dd', value ?? '–'));
  const gauge = (name, share, text) => [
    h('span', name), meter(down ? 0 : share, 'available'), h('span.right', h('b', down ? '–' : text))];
  return h('section.card.node', { 'data-state': node.state },
    h('div.node-head',
      h('h2', node.id),
      pill([colour, symbol, node.state]),
      node.zone ? h('span.zone', `zone ${node.zone}`) : null,
      h('span.note', node.id === watch.node ? 'serves this page' : node.admin && h('a', { href: consoleURL(node) }, `Open ${node.id}`))),
    h('div.stages', gauge('CPU', node.cpu, percent(node.cpu)), gauge('Memory', limit && used / limit, used ? bytes(used) : '–')),
    h('dl.facts',
      isStandby(node) ? fact('Standby lag', standbyLag([node], watch)) : fact('Shards led', watch.shards.filter((s) => s.leader === node.id).length),
      fact('Database lag', down ? null : millis(node.db_lag_ms) + (node.flush_postponed ? ', postponed for CPU' : '')),
      fact('Clock offset', down || offset == null ? null : `${offset} ms`),
      fact('Public address', details.http),
      fact('Peer address', details.peer),
      fact('Version', details.version)));
}

function shardPanel(state) {
  const { watch, cluster } = state, admin = watch.role === 'admin' && watch.nodes.length > 1;
  const row = (shard) => {
    const details = cluster?.shards.find((s) => s.id === shard.id);
    const replicaCell = (node) => {
      const replica = details?.replicas.find((r) => r.node === node.id) ?? shard.replicas.find((r) => r.node === node.id);
      const behind = () => (isStandby(node) && replica.lag_ms ? millis(replica.lag_ms) : compact(replica.trailing));
      const role = isStandby(node) ? 'standby' : 'learner';
      const lag = node.id === shard.leader ? 'leader' : replica?.trailing > 0 ? `${behind()} behind` : 'in sync';
      const text = node.state === 'unreachable' ? 'down' : replica?.down || (replica?.role === 'learner' ? `${role}, ${lag}` : lag);
      return h('td.replica', replica && [replicaMark(node, shard), h('span.note', text)]);
    };
    return h('tr',
      h('th', { scope: 'row' }, shard.id, !shard.leader && h('span', { 'data-colour': 'bad' }, ' no leader')),
      watch.nodes.map(replicaCell),
      h('td.right', number(details?.term)),
      h('td.right', number(details?.commit_index)),
      admin && h('td.right', h('button.small',
        { id: `transfer-${shard.id}`, 'aria-label': `Transfer shard ${shard.id}`, onclick: () => transfer(state, shard) }, 'Transfer')));
  };
  const headings = ['Shard', ...watch.nodes.map((n) => ` ${n.id}`), '#Term', '#Log index', ...(admin ? ['#Leadership'] : [])];
  return card('shards', 'Shards', admin && h('button', { id: 'balance', onclick: () => balance(state) }, 'Balance'),
    table('Shards', headings, watch.shards.map(row)));
}

function changePanel({ cluster, now }) {
  const changes = cluster ? [...cluster.changes, ...cluster.ended.slice(-shownChanges).reverse()] : [];
  return card('changes', 'Membership changes', null,
    changes.length === 0 && h('p.placeholder', 'No change is running.'),
    changes.map((c) => {
      const step = c.steps?.find((s) => s.state !== 'done');
      const colour = c.state === 'aborted' || step?.state === 'failed' ? 'bad' : c.state === 'running' ? 'available' : 'good';
      return h('div.change',
        h('b', [c.kind, c.node].filter(Boolean).join(' ')),
        h('span.note', `${c.state} · ${c.steps_done} of ${c.steps_total} steps · ${moment(c.ended_at ?? c.started_at, now)}`),
        meter(c.steps_total ? c.steps_done / c.steps_total : 1, colour),
        h('p.note', [step?.step, step?.reason, c.reason].filter(Boolean).join(': ')));
    }));
}

const mark = (role) => h(`i.mark.${role}`, { role: 'img', 'aria-label': role });

function replicaMark(node, shard) {
  const replica = shard.replicas.find((r) => r.node === node.id);
  if (!replica) return null;
  if (node.state === 'unreachable' || replica.down) return mark('down');
  return mark(shard.leader === node.id ? 'leader' : 'follower');
}

export function alertItem({ severity, name, text, action }) {
  return h('div.alert', { 'data-colour': severity === 'page' ? 'bad' : 'held', title: name },
    h('b', severity === 'page' && 'Urgent: ', text), h('p', action));
}

export function eventList(events, most) {
  const newest = [...events].sort((a, b) => Date.parse(b.at) - Date.parse(a.at)).slice(0, most);
  if (newest.length === 0) return h('p.note', 'No recent events.');
  return h('ul.events', newest.map((e) => h('li',
    h('time.note', clock(e.at)),
    h('span', { 'data-colour': (e.type === 'node_unreachable' || e.type === 'frozen') && 'bad' }, eventText(e)),
    e.order && h('span.note', h('a', { href: orderLink(e.order) }, e.order)),
    e.available != null && h('span.note', `${number(e.available)} available`))));
}
