// The panels that describe the traffic of the whole cluster.

import { meter, sparkline } from './charts.js';
import { card, h } from './dom.js';
import { compact, millis, number, words } from './format.js';

const sparklineSeconds = 60;
const recent = (seconds) => seconds.filter((s) => s.t >= seconds.at(-1).t - sparklineSeconds);

export function ratePanel(field, title, history) {
  const seconds = recent(history);
  const peak = Math.max(0, ...seconds.map((s) => s[field]));
  return card(`tile.${field}`, title, peak > 0 && `peak ${number(peak)}`,
    h('p.value', number(seconds.at(-1)?.[field])), sparkline(seconds, field));
}

// Percentiles are upper bounds of histogram buckets, and 0 in a second without requests.
export function latencyPanel(seconds) {
  const { p50, p99 } = seconds.at(-1) ?? {};
  const [value, unit] = millis(p99).split(' ');
  return card('tile.latency', 'Latency p99', p50 > 0 && `p50 ≤ ${millis(p50)}`,
    h('p.value', p99 > 0 ? [`≤ ${value} `, h('small', unit)] : ['– ', h('small', 'no requests')]),
    sparkline(recent(seconds), 'p99', 20));
}

const stages = {
  connections: 'Connections',
  pending_orders: 'Pending orders',
  fsync_p99_ms: 'Log fsync p99',
  commit_p99_ms: 'Commit p99',
  db_lag_ms: 'Database lag',
};

export function pipelinePanel({ pipeline, nodes }) {
  const postponed = nodes.some((n) => n.flush_postponed);
  return card('pipeline', 'Order pipeline', 'share of limit', h('div.stages', pipeline.map(({ stage, value, limit }) => {
    const share = limit ? value / limit : 0, format = stage.endsWith('_ms') ? millis : compact;
    const planned = postponed && stage === 'db_lag_ms';
    const colour = share >= 1 ? 'bad' : share >= 0.7 && !planned ? 'held' : null;
    const unit = format(limit).match(/ m?s$/)?.[0]; // A shared unit is written once.
    const text = unit && limit > 0 ? format(value).replace(new RegExp(`${unit}$`), '') : format(value);
    return [
      planned ? h('span', { title: 'The sale saturates the CPU' }, 'Flush postponed') : h('span', stages[stage] ?? words(stage)),
      meter(share, colour ?? 'available'),
      h('span.right', h('b', { 'data-colour': colour }, share >= 1 && '! ', text), limit > 0 && ` / ${format(limit)}`),
    ];
  })));
}
