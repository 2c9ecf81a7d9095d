// Dialogs: the actions of the role admin, and the choice of a SKU or a currency.

import { call, keyedSender, may, skuPath } from './api.js';
import { stockBar } from './charts.js';
import { ask, closeDialog, inform } from './dialog.js';
import { h, table } from './dom.js';
import { amount, currency, editLink, itemName, number, plural, saleLink, saleState, skusLink, storeCurrency } from './format.js';
import { variantField } from './variants.js';

export function saleActions(state) {
  const { sku } = state.watch;
  if (!sku || !may(state, 'admin')) return null;
  const button = (id, label, action, disabled) => h('button', { id, disabled, onclick: () => ask(state, action(sku, state)) }, label);
  return [
    h('button', { id: 'edit', onclick: () => state.go(editLink(sku.sku)) }, 'Edit settings'),
    sku.state === 'frozen' ? button('freeze', 'Unfreeze', unfreeze) : button('freeze', 'Freeze sales', freeze),
    button('adjust', 'Adjust stock', adjust),
    button('end', 'End sale', end, sku.state === 'ended'),
  ];
}

const freeze = ({ sku, entries }) => ({
  title: `Freeze ${sku}?`,
  effect: ['New orders are refused until you unfreeze. Buyers can still pay for their holds, and unpaid holds still expire.',
    entries > 0 && ' No entry wins or loses in the meantime.'],
  button: 'Freeze sales',
  danger: true,
  run: (body) => call('POST', `${skuPath(sku)}/freeze`, { body }).then(() => `${sku} is frozen.`),
});

const unfreeze = ({ sku }) => ({
  title: `Unfreeze ${sku}?`,
  effect: 'Orders are accepted again at once, if the sale is open.',
  button: 'Unfreeze',
  run: (body) => call('POST', `${skuPath(sku)}/unfreeze`, { body }).then((s) => (s.recovering
    ? `${sku} is recovering from a restore, and stays frozen until you run “holdfast cluster reopen”.`
    : `${sku} is no longer frozen.`)),
});

// The closing time of a SKU with a draw or with entries is final once it has passed.
function afterTheEnd({ draw, entries }) {
  if (draw && draw.state !== 'drawn') return 'The draw is called off, and all entries lose. This cannot be undone.';
  if (draw || entries > 0) return 'Entries that do not fit into the available units lose. This cannot be undone.';
  return 'To reopen the sale, change its closing time in the settings.';
}

const end = ({ sku, state: saleIs, draw, entries }, state) => ({
  title: `End the sale of ${sku}?`,
  effect: 'The closing time is set to now, and new orders are refused. Buyers can still pay for their holds. '
    + afterTheEnd({ draw, entries }),
  button: 'End sale',
  danger: true,
  irreversible: Boolean(draw) || entries > 0,
  async run({ reason }) {
    // closes_at must be after opens_at, so a sale that has not opened loses its opening time.
    const opens = state.watch.sku?.sku === sku ? Date.parse(state.watch.sku.opens_at) >= state.now : saleIs === 'upcoming';
    const body = { closes_at: new Date(state.now).toISOString(), reason, ...(opens && { opens_at: null }) };
    await call('PATCH', skuPath(sku), { body });
    return `The sale of ${sku} has ended.`;
  },
});

export function adjust({ sku, stock, variant_count: variants }, state) {
  const send = keyedSender();
  return {
    title: `Adjust the stock of ${sku}`,
    subject: `adjust ${sku}`,
    effect: `The stock is ${plural(stock, 'unit')}${variants ? ` in ${plural(variants, 'variant')}` : ''}. `
      + 'Added units go on sale at once. Only available units can be removed.',
    fields: [variants && variantField(state, sku), h('label', h('span', 'Units to add ', h('span.note', 'negative to remove')),
      h('input', { name: 'delta', type: 'number', step: 1, required: true }))],
    needsReason: true,
    button: 'Adjust stock',
    errors: { variant_not_found: (body) => `${sku} has no variant “${body.variant}”. Upper and lower case differ.` },
    run: ({ variant, delta, reason }) => send(`${skuPath(sku)}/adjustments`, { variant, delta: Number(delta), reason })
      .then((s) => `The stock of ${itemName(sku, variant)} is now ${number((s.variant ?? s).stock)}.`),
  };
}

export function transfer(state, { id, leader, replicas }) {
  const mayLead = (node) => state.watch.nodes.some((n) => n.id === node && n.state === 'alive' && n.standby_lag_ms == null);
  const targets = replicas.map((r) => r.node).filter((node) => node !== leader && mayLead(node));
  if (targets.length === 0) return inform(`Transfer shard ${id}`, h('p', 'No other voter of this shard is reachable.'));
  ask(state, {
    title: `Transfer the leadership of shard ${id}?`,
    effect: `${leader || 'No node'} leads this shard. Its orders wait during the transfer, and no order is lost.`,
    fields: h('label', 'New leader', h('select', { name: 'to' }, targets.map((node) => h('option', { value: node }, node)))),
    button: 'Transfer',
    run: (body) => call('POST', `v1/cluster/shards/${id}/transfer`, { body }).then((s) => `${s.leader} leads shard ${id}.`),
  });
}

export async function balance(state) {
  let plan;
  try {
    ({ plan } = await call('POST', 'v1/cluster/balance?dry_run=true'));
  } catch (error) {
    return inform('Cannot balance the cluster', h('p.error', error.message));
  }
  if (plan.length === 0) return inform('The cluster is balanced', h('p', 'The dry run found nothing to move.'));
  ask(state, {
    title: 'Balance the cluster?',
    effect: `Leaders and replicas are spread evenly. Orders wait while their shard changes leader. The dry run found ${plural(plan.length, 'step')}:`,
    fields: h('ol.plan', plan.map((step) => h('li', step))),
    button: 'Balance',
    run: (body) => call('POST', 'v1/cluster/balance', { body }).then(() => 'Balancing has started.'),
  });
}

export function chooseSKU({ watch }) {
  const onsubmit = (event) => {
    event.preventDefault();
    location.hash = saleLink(event.target.elements.sku.value);
    closeDialog();
  };
  const row = (s) => h('tr',
    h('th', { scope: 'row' }, h('a', { href: saleLink(s.sku), onclick: closeDialog }, s.sku), h('div.note', saleState(s.state)[2])),
    h('td.share', stockBar(s, s.available + s.held + s.sold)),
    h('td.right', number(s.available)),
    h('td.right', number(s.orders_per_s)));
  inform('Choose a SKU',
    h('form.search', { onsubmit },
      h('label', 'Name', h('input', { name: 'sku', required: true, autocomplete: 'off' })), h('button.primary', 'Show')),
    watch.skus.length > 0 && table('Busiest SKUs', ['Busiest SKUs', 'Stock', '#Available', '#Orders/s'], watch.skus.map(row)),
    h('div.links',
      h('a', { href: saleLink(''), onclick: closeDialog }, 'Always follow the busiest SKU'),
      h('a', { href: skusLink('') }, 'Search all SKUs')));
}

export function chooseCurrency(state) {
  const names = new Intl.DisplayNames('en', { type: 'currency' }), example = 9900;
  const options = Intl.supportedValuesOf('currency')
    .map((code) => h('option', { value: code, selected: code === currency() }, `${code} · ${names.of(code)}`));
  ask(state, {
    title: 'Show amounts in a currency',
    effect: 'Holdfast stores amounts in minor units, such as cents, without a currency. Your choice converts nothing, and applies only in this browser.',
    fields: ({ code }) => [
      h('label', 'Currency', h('select', { name: 'code' }, h('option', { value: '' }, 'None: minor units'), options)),
      h('output.note', `The amount ${example} appears as ${amount(example, code)}.`)],
    noReason: true,
    button: 'Apply',
    async run({ code }) {
      storeCurrency(code);
      return `Amounts are shown in ${code || 'minor units'}.`;
    },
  });
}
