// The Limits view: the degradation level and the rate limits of the whole cluster.

import { call, may } from './api.js';
import { ask } from './dialog.js';
import { h, pill } from './dom.js';
import { Form } from './form.js';

const path = 'v1/cluster/limits';

export const levels = {
  none: { label: 'Normal service', effect: 'All requests are served.' },
  reduced: { label: 'Reduced', effect: 'Buyers can order. Backups and lists of SKUs are rejected, also in this console.' },
  priority_only: { label: 'Priority only', effect: 'Like Reduced, and orders need priority, such as a ticket from the waiting room.' },
  payments_only: { label: 'Payments only', effect: 'Like Reduced, and all new orders are rejected. Buyers can still pay, cancel and return.' },
};

const fields = Object.entries({
  'Rate limits, per node': [
    ['enabled', 'boolean', 'Enforce the rate limits', 'Turns the three rates and the reports on.'],
    ['limited_rps', 'integer', 'Ordinary orders per second', 'Above this rate, only orders with priority pass (0: no limit).'],
    ['reject_rps', 'integer', 'All orders per second', 'Above this rate, no orders pass (0: no limit).'],
    ['payment_rps', 'integer', 'Payments per second', 'Above this rate, payments wait for up to a second (0: no limit).'],
    ['burst', 'integer', 'Burst', 'Orders that may arrive at once before the rates apply.'],
  ],
  'Rejected orders': [
    ['redirect_url', 'text', 'Page for rejected buyers', 'A URL that your shop receives with each rejection.'],
    ['divert_url', 'text', 'Overflow cluster', 'The URL of a second cluster that takes the orders above a rate.'],
  ],
  'Reports and tokens': [
    ['report_url', 'text', 'Pushgateway', 'The URL to which each node pushes its metrics.'],
    ['report_interval_ms', 'duration', 'Report interval', 'The time between two pushes.'],
    ['trace_ppm', 'integer', 'Traces per million', 'The share of the traces that the nodes export.'],
    ['identity_ttl_ms', 'duration', 'Age of identity tokens', 'The waiting room rejects older tokens.'],
  ],
}).flatMap(([group, rows]) => rows.map(([name, type, label, help]) => ({ name, type, label, help, group })));

export async function loadLimits(state) {
  const stored = await call('GET', path);
  state.limits?.follow(stored);
  return { limits: state.limits ?? new Form(fields, stored) };
}

export function limitsView(state) {
  const { limits: form, viewError } = state;
  return h('main.editor',
    h('p.error', { role: 'alert' }, viewError && `Cannot read the limits. ${viewError}`),
    h('section.card.group', h('h2', 'Degradation level'), h('ul.levels', Object.keys(levels).map((level) => levelItem(state, level)))),
    form?.describe(state, {
      readOnly: !may(state, 'admin'),
      effect: form.drafts.enabled ? 'All nodes apply the limits at once.' : 'The rates have no effect until you enforce them.',
      button: 'Save limits',
      save: (changes, reason) => save(form, changes, reason),
    }));
}

// The route takes no condition, so the form compares the stored limits just before it sends.
async function save(form, changes, reason) {
  const stored = await call('GET', path).catch((error) => Promise.reject(Object.assign(error, { unknown: false })));
  form.rejectConflicts(stored);
  form.reset(await call('PATCH', path, { body: { ...changes, reason } }));
  return 'The limits are saved.';
}

function levelItem(state, level) {
  const { label, effect } = levels[level], normal = level === 'none';
  const onclick = () => ask(state, {
    title: `Switch to “${label}”?`,
    effect: [effect, !normal && ' This applies to all SKUs, and lasts until you switch back.'],
    button: 'Switch',
    danger: !normal,
    run: ({ reason }) => call('PATCH', path, { body: { degradation: level, reason } }).then(() => `The level is now “${label}”.`),
  });
  return h('li', h('div', h('b', label), h('p.note', effect)),
    level === (state.watch.degradation ?? 'none') ? pill([normal ? 'good' : 'bad', '●', 'current'])
      : may(state, 'admin') && h('button.small', { id: `level-${level}`, 'aria-label': `Switch to ${label}`, onclick }, 'Switch'));
}
