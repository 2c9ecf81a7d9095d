// The dialogs of the role support. Each request is safe to repeat: a cancellation and a marked refund
// are final, a deadline is absolute, and a return has an idempotency key.

import { call, keyedSender, orderPath } from './api.js';
import { h } from './dom.js';
import { amountWithUnit, itemName, moment, number } from './format.js';

const minuteMs = 60000;
const effect = (change, money) => [change, ' ', h('b', 'Holdfast moves no money.'), ' ', money];
const errors = {
  invalid_state: ({ state }) => `The order has changed since you opened it, and is ${state}. Close this dialog to see it.`,
};

export const cancel = ({ id, state }) => ({
  title: `Cancel order ${id}?`,
  effect: effect(`${state === 'held' ? 'Its units are released at once.' : 'It can no longer get any units.'} This cannot be undone.`,
    'If the buyer still pays, the payment appears under Refunds.'),
  button: 'Cancel order',
  dismiss: 'Keep order',
  danger: true,
  irreversible: true,
  errors,
  run: (body) => call('POST', `${orderPath(id)}/cancel`, { body }).then(() => `Order ${id} is cancelled.`),
});

export function extend(order, now) {
  const deadline = Date.parse(order.expires_at);
  const tooLong = ({ max_hold_ms: limit }) => {
    const minutes = Math.floor((Date.parse(order.won_at ?? order.created_at) + limit - deadline) / minuteMs);
    return `Staff can exceed an order’s longest hold by seven days, so ${minutes > 0 ? `you can add at most ${number(minutes)} min` : 'this order cannot be extended again'}.`;
  };
  return {
    title: `Extend order ${order.id}`,
    effect: effect(`The buyer can pay until ${moment(deadline, now)}. A deadline cannot be shortened again.`,
      'The payment page of your provider may have its own deadline.'),
    fields: h('label', 'Minutes to add', h('input', { name: 'minutes', type: 'number', min: 1, max: 525600, value: 10, required: true })),
    button: 'Extend deadline',
    errors: { ...errors, hold_above_max: tooLong },
    async run({ minutes, reason }) {
      const body = { expires_at: new Date(deadline + minutes * minuteMs).toISOString(), reason };
      const extended = await call('PATCH', orderPath(order.id), { body });
      return `The buyer can now pay until ${moment(extended.expires_at, now)}.`;
    },
  };
}

// valueOfUnits returns the share of a line's amount for its first units, rounded like stock.Amount.
export const valueOfUnits = (line, units) => (units ? (BigInt(line.amount ?? 0) * BigInt(units)) / BigInt(line.qty) : 0n);

function debtText({ payment_id: payment }, owed) {
  if (!payment) return 'No payment is recorded, so there is nothing to pay back.';
  if (owed == null) return `The item has no amount here. Look up what to pay back of payment ${payment} in your shop.`;
  return owed > 0 ? `Pay back ${amountWithUnit(owed)} of payment ${payment}.` : 'There is nothing to pay back.';
}

export function returnLine(order, index) {
  const line = order.lines[index], { sku, variant, ref = '', returned_qty: returned = 0 } = line;
  const name = itemName(sku, variant), left = line.qty - returned;
  // The key names the line as the page shows it. So a second tab that does not show the
  // first return yet repeats that return, and does not add another.
  const send = keyedSender(() => `console-${order.id}-${index}-${returned}`);
  const preview = (qty) => Number.isInteger(qty) && qty >= 1 && qty <= left
    && debtText(order, line.amount == null ? null : valueOfUnits(line, returned + qty) - valueOfUnits(line, returned));
  return {
    title: `Return ${name}`,
    subject: `return ${order.id} ${index}`,
    effect: effect('The units are taken back from the buyer. This cannot be undone.',
      'Pay the buyer back at your payment provider, unless your shop does that for each return. Returns do not appear under Refunds.'),
    fields: ({ qty = 1 }) => [
      h('label', h('span', 'Units ', h('span.note', `the buyer has ${number(left)}`)),
        h('input', { name: 'qty', type: 'number', min: 1, max: left, value: 1, required: true })),
      h('label.check', h('input', { name: 'restock', type: 'checkbox', checked: true }),
        h('span', 'Put the units on sale again', h('span.note', 'Otherwise they leave the stock, for example because they are damaged.'))),
      h('p', { id: 'debt', role: 'status' }, preview(Number(qty))),
    ],
    button: 'Return',
    danger: true,
    errors: { ...errors, idempotency_key_reused: () => 'Units of this item were returned in the meantime. Close this dialog to see them.' },
    async run({ qty, restock, reason }) {
      const after = await send(`${orderPath(order.id)}/return`, { sku, variant, ref, qty: Number(qty), restock: Boolean(restock), reason });
      return `Returned ${number(qty)} × ${name}. ${debtText(after, after.refund_amount)}`;
    },
  };
}

export const markRefunded = ({ order_id: id, payment_id: payment, amount: owed, reason: cause }) => ({
  title: `Mark ${payment} as refunded?`,
  effect: effect('The payment leaves the list of refunds, and the order stays as it is. This cannot be undone.', [
    `First pay back ${owed == null ? 'the payment' : amountWithUnit(owed)} at your payment provider.`,
    cause === 'duplicate' && ' Check there that the buyer really has two charges, because one charge can have two IDs.']),
  button: 'Mark as refunded',
  irreversible: true,
  run: ({ reason }) => call('POST', `${orderPath(id)}/refunds`, { body: { payment_id: payment, reason } })
    .then(() => `Payment ${payment} is marked as refunded.`),
});
