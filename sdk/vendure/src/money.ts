// Compares an order's payments with its total. All amounts are in Vendure's minor units.

import type { CurrencyCode, Order, OrderState } from '@vendure/core';

/** Adds up the payments in the given states, without their settled refunds. */
export function amountPaid(order: Order, states = ['Authorized', 'Settled']): number {
  let amount = 0;
  for (const payment of order.payments ?? []) {
    if (!states.includes(payment.state)) continue;
    amount += payment.amount;
    for (const refund of payment.refunds ?? []) amount -= refund.state === 'Settled' ? refund.total : 0;
  }
  return amount;
}

/** Returns the state that the order's payments allow, if they cover its total. */
export function paidState(order: Order): OrderState | undefined {
  if (amountPaid(order, ['Settled']) >= order.totalWithTax) return 'PaymentSettled';
  return amountPaid(order) >= order.totalWithTax ? 'PaymentAuthorized' : undefined;
}

/** Returns what the shop owes back. Less than a coin is the provider's rounding, and counts as 0. */
export function surplus(order: Order): number {
  const amount = amountPaid(order) - (order.state === 'Cancelled' ? 0 : order.totalWithTax);
  return amount > 0 && amount >= smallestCoin(order.currencyCode) ? amount : 0;
}

/** Vendure counts in hundredths even if a currency, such as the yen, has no fractions. */
export function smallestCoin(currency: CurrencyCode): number {
  const { maximumFractionDigits } = new Intl.NumberFormat('en', { style: 'currency', currency }).resolvedOptions();
  return maximumFractionDigits === 0 ? 100 : 1;
}
