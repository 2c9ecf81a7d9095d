// Dialogs: the actions of the role admin, and the choice of a SKU.

import { call, randomID, skuPath, sleep } from './api.js';
import { stockBar } from './charts.js';
import { h, render, table } from './dom.js';
import { itemName, number, plural, saleLink, saleState, skusLink } from './format.js';
import { variantField } from './variants.js';

const dialog = document.getElementById('dialog');
const adjustAttempts = 3, retryMs = 1000;
let current; // identifies the open dialog, so that a late response cannot draw into another

function show(...content) {
  dialog.replaceChildren();
  render(dialog, content);
  if (dialog.open) dialog.querySelector('input, button').focus(); // The focused element is gone.
  else dialog.showModal();
}

// ask shows the dialog of an action. action.run gets the form's values and returns the text of the
// notice. The dialog stays open until the action has succeeded or the operator closes it.
// action.fields may be a function of the form's values. action.errors replaces the API's text for
// some codes, where that text names routes instead of buttons.
// An action with next instead of run changes nothing, and returns the action that follows it.
export function ask(state, action) {
  let busy = false, error = null;
  let typed = {};
  let values; // kept after an unknown outcome, so that a retry repeats the same request
  const onsubmit = async (event) => {
    event.preventDefault();
    if (busy) return;
    if (!error?.unknown) values = Object.fromEntries(new FormData(event.target));
    busy = true;
    update();
    try {
      if (action.next) {
        const next = await action.next(values).catch((e) => Promise.reject(Object.assign(e, { unknown: false })));
        if (current === action && dialog.open) ask(state, next);
        return;
      }
      const notice = await action.run({ ...values, reason: values.reason || undefined });
      if (current === action) dialog.close();
      state.notify(notice);
    } catch (problem) {
      error = problem;
      error.message = action.errors?.[error.code]?.(error.body) ?? error.message;
      if (current !== action || !dialog.open) state.notify(`${action.button}: ${errorText(error)}`);
    }
    busy = false;
    update();
  };
  const oninput = (event) => {
    typed = Object.fromEntries(new FormData(event.currentTarget));
    update();
  };
  const describe = () => h('form', { onsubmit, oninput },
    h('h2', { id: 'dialog-title' }, action.title),
    h('p', action.effect),
    h('fieldset', { disabled: Boolean(error?.unknown) },
      typeof action.fields === 'function' ? action.fields(typed) : action.fields,
      !action.noReason && h('label', h('span', 'Reason ', h('span.note', action.needsReason ? 'for the audit log' : 'for the audit log, optional')),
        h('input', { name: 'reason', maxlength: 256, autocomplete: 'off', required: action.needsReason }))),
    h('p.error', { role: 'alert' }, error && errorText(error)),
    h('div.buttons',
      h('button', { type: 'button', autofocus: action.irreversible, onclick: () => dialog.close() }, error?.unknown ? 'Close' : 'Cancel'),
      h(action.danger ? 'button.danger' : 'button.primary', { id: 'submit', 'aria-disabled': busy && 'true' },
        busy ? 'Sending…' : error?.unknown ? 'Retry' : action.button)));
  const update = () => current === action && render(dialog, describe());
  current = action;
  show(describe());
}

// askAfter is ask for an action that needs data first. failure is the title if that data is missing.
export async function askAfter(state, failure, prepare) {
  const { view } = state;
  const { action, error } = await prepare().then((a) => ({ action: a }), (e) => ({ error: e }));
  if (dialog.open || state.view !== view || !state.watch) return; // The operator has moved on.
  if (error) inform(failure, h('p.error', error.message));
  else ask(state, action);
}

const errorText = (error) => (error.unknown ? `The outcome is unknown. ${error.message}` : error.message);

export function inform(title, ...content) {
  current = null;
  show(h('h2', { id: 'dialog-title' }, title), content,
    h('div.buttons', h('button', { onclick: () => dialog.close() }, 'Close')));
}

export function saleActions(state) {
  const { sku } = state.watch;
  const button = (id, label, action, disabled) => h('button', { id, disabled, onclick: () => ask(state, action(sku, state)) }, label);
  return [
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
  run: (body) => call('POST', `${skuPath(sku)}/unfreeze`, { body }).then(() => `${sku} is no longer frozen.`),
});

// The closing time of a SKU with a draw or with entries is final once it has passed.
function afterTheEnd({ draw, entries }) {
  if (draw && draw.state !== 'drawn') return 'The draw is called off, and all entries lose. This cannot be undone.';
  if (draw || entries > 0) return 'Entries that do not fit into the available units lose. This cannot be undone.';
  return 'To reopen the sale, use holdfast sku update.';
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

function adjust({ sku, stock, variant_count: variants }, state) {
  let key, inDoubt = false;
  // Once an attempt is in doubt, only a response that took the key into account resolves it.
  const send = async (body) => {
    if (!inDoubt) key = `console-${randomID()}`;
    for (let attempt = 1; ; attempt++) {
      const headers = { 'Idempotency-Key': key, 'Idempotency-Retry': String(inDoubt) };
      try {
        return await call('POST', `${skuPath(sku)}/adjustments`, { body, headers });
      } catch (error) {
        if (inDoubt && !error.unknown && error.status !== 409) {
          Object.assign(error, { unknown: true, message: `The retry failed too: ${error.message}` });
        }
        inDoubt = error.unknown;
        if (!inDoubt || attempt === adjustAttempts) throw error;
      }
      await sleep(retryMs);
    }
  };
  return {
    title: `Adjust the stock of ${sku}`,
    effect: `The stock is ${plural(stock, 'unit')}${variants ? ` in ${plural(variants, 'variant')}` : ''}. `
      + 'Added units go on sale at once. Only available units can be removed.',
    fields: [variants && variantField(state, sku), h('label', h('span', 'Units to add ', h('span.note', 'negative to remove')),
      h('input', { name: 'delta', type: 'number', step: 1, required: true }))],
    needsReason: true,
    button: 'Adjust stock',
    errors: { variant_not_found: (body) => `${sku} has no variant “${body.variant}”. Upper and lower case differ.` },
    run: ({ variant, delta, reason }) => send({ variant, delta: Number(delta), reason })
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

export async function rebalance(state) {
  let plan;
  try {
    ({ plan } = await call('POST', 'v1/cluster/balance?dry_run=true'));
  } catch (error) {
    return inform('Cannot plan a rebalance', h('p.error', error.message));
  }
  if (plan.length === 0) return inform('The cluster is balanced', h('p', 'The dry run found nothing to move.'));
  ask(state, {
    title: 'Rebalance the cluster?',
    effect: `Leaders and replicas are spread evenly. Orders wait while their shard changes leader. The dry run found ${plural(plan.length, 'step')}:`,
    fields: h('ol.plan', plan.map((step) => h('li', step))),
    button: 'Rebalance',
    run: (body) => call('POST', 'v1/cluster/balance', { body }).then(() => 'The rebalance has started.'),
  });
}

export function chooseSKU({ watch }) {
  const close = () => dialog.close();
  const onsubmit = (event) => {
    event.preventDefault();
    location.hash = saleLink(event.target.elements.sku.value);
    close();
  };
  const row = (s) => h('tr',
    h('th', { scope: 'row' }, h('a', { href: saleLink(s.sku), onclick: close }, s.sku), h('div.note', saleState(s.state)[2])),
    h('td.share', stockBar(s, s.available + s.held + s.sold)),
    h('td.right', number(s.available)),
    h('td.right', number(s.orders_per_s)));
  inform('Choose a SKU',
    h('form.search', { onsubmit },
      h('label', 'Name', h('input', { name: 'sku', required: true, autocomplete: 'off' })), h('button.primary', 'Show')),
    watch.skus.length > 0 && table('Busiest SKUs', ['Busiest SKUs', 'Stock', '#Available', '#Orders/s'], watch.skus.map(row)),
    h('div.links',
      h('a', { href: saleLink(''), onclick: close }, 'Always follow the busiest SKU'),
      h('a', { href: skusLink('') }, 'Search all SKUs')));
}
