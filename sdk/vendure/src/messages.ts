// The messages with which the plugin refuses a transition. They are registered as Vendure's English
// translations, so a shop can add other languages under the same keys.

import { Logger, type Order, type RequestContext } from '@vendure/core';
import { HoldfastError } from 'holdfast-sdk';
import { LOG } from './options.js';

/** By code. `{name}` is the variant's name. The other variables are the fields of the refusal. */
const MESSAGES: Record<string, string> = {
  sold_out: '{name} is sold out.',
  sold_out_pending: '{name} is reserved by other customers. Try again in a few minutes.',
  insufficient_stock: '{name} has only {available} left.',
  entries_waiting: '{name} is reserved for customers on the waitlist.',
  limit_exceeded: '{name} is limited to {limit} per customer.',
  qty_above_max: '{name} is limited to {max_qty} per order.',
  too_many_unpaid: '{name} is in another unpaid order of yours.',
  not_started: '{name} is not on sale yet.',
  sku_not_found: '{name} is not on sale yet.',
  variant_not_found: '{name} is not on sale yet.',
  ended: '{name} is no longer on sale.',
  frozen: '{name} is not on sale at the moment.',
  ticket_required: '{name} is sold through the waiting room.',
  ticket_not_active: '{name} can be ordered when it is your turn in the waiting room.',
  ticket_used: '{name} needs a new turn in the waiting room.',
  account_required: '{name} is sold only to customers who are signed in.',
  refused: '{name} cannot be ordered.',
  unavailable: 'The stock cannot be reserved at the moment. Try again.',
  order_changed: 'The order has just changed. Reload it.',
  payment_pending: 'The payment has arrived, and the order will be completed shortly.',
  refund_due: 'The order cannot be completed. The payment will be refunded.',
};

export const TRANSLATIONS = { holdfast: MESSAGES };

/** Ends with the code in parentheses, because a transition's error has no other field for it. */
export function message(ctx: RequestContext, code: string, variables: object = {}): string {
  return `${ctx.translate(`holdfast.${code in MESSAGES ? code : 'refused'}`, variables)} (${code})`;
}

/** Returns a handler that logs a failed call to Holdfast, because the customer must not see it. */
export function refuse(ctx: RequestContext, order: Order, code: string): (error: unknown) => string {
  return (error) => {
    if (!(error instanceof HoldfastError)) throw error;
    Logger.error(`Order ${order.code} got no decision from Holdfast, and the plugin repairs what the call leaves behind. The client's error: ${error.message}`, LOG);
    return message(ctx, code);
  };
}
