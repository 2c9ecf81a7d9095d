// Follows the change feed, which reports what no response can: that a hold has expired. Shipping
// and the refunds of returns start here too, because the feed repeats an event that a crash has
// interrupted.

import { holdfast } from './config.js';
import { advance, feedPosition, purchases, returnsToRefund } from './store.js';

/** @import { EventLine, FeedEvent } from 'holdfast-sdk' */
/** @import { Purchase } from './store.js' */

export async function followFeed() {
  const pages = holdfast.feed.follow({ cursor: feedPosition.cursor, types: ['order', 'payment'] });
  for await (const page of pages) {
    // One transaction: the effects of the page and its cursor are stored together, or not at all.
    for (const event of page.events) apply(event);
    feedPosition.cursor = page.next_cursor;
  }
}

/** @param {FeedEvent} event */
function apply(event) {
  const purchase = 'client_ref' in event.data && purchases.get(event.data.client_ref ?? '');
  if (!purchase) return; // The feed has the orders of all API keys.
  switch (event.type) {
    case 'order.confirmed':
      purchase.paymentId = event.data.payment_id;
      ship(purchase, event.data.lines);
      break;
    case 'order.returned':
      if (event.data.refund_amount) returnsToRefund.set(event.id, { purchase, amount: event.data.refund_amount });
      break;
    case 'order.expired':
      advance(purchase, 'expired');
      break;
    case 'order.cancelled':
      advance(purchase, 'cancelled');
      break;
    case 'payment.refund_due':
    case 'payment.refunded':
      purchase.refunds.set(event.data.payment_id, {
        reason: event.data.reason,
        paid: event.type === 'payment.refunded',
      });
  }
}

/**
 * A real shop inserts a row into an outbox table, in the page's transaction.
 *
 * @param {Purchase} purchase @param {EventLine[]} lines They lack a gift that had run out.
 */
function ship(purchase, lines) {
  advance(purchase, 'shipped');
  const parcel = lines.filter(({ kind }) => kind !== 'coupon');
  console.log(`Shipping purchase ${purchase.key}: ${parcel.map(({ sku, qty }) => `${qty} ${sku}`).join(', ')}`);
}
