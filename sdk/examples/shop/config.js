// The shop's settings. They come from environment variables, which start.js sets.

import { Holdfast } from 'holdfast-sdk';
import Stripe from 'stripe';

/** @param {string} name */
function setting(name) {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set. Set it, or run start.js, which also starts a node.`);
  return value;
}

export const holdfast = new Holdfast({
  nodes: setting('SHOP_NODES'), // the public listeners, separated by commas
  apiKey: setting('SHOP_ORDER_KEY'), // has the role "order"
  adminNodes: setting('SHOP_ADMIN_NODES'), // only for the feed
  adminApiKey: setting('SHOP_READ_KEY'), // has the role "read"
  timeoutMs: Number(process.env.SHOP_TIMEOUT_MS ?? 10_000), // for all attempts of a call
});

const standIn = process.env.SHOP_STRIPE_URL ? new URL(process.env.SHOP_STRIPE_URL) : undefined;
export const stripe = new Stripe(
  setting('SHOP_STRIPE_KEY'),
  standIn && { protocol: 'http', host: standIn.hostname, port: standIn.port },
);
export const webhookSecret = setting('SHOP_STRIPE_WEBHOOK_SECRET');
/** Holdfast's amounts have no currency, so the shop must check it. */
export const CURRENCY = 'eur';

/** The shop's own address, which is set once it listens. A request's Host header can be forged. */
export const site = { origin: '' };
export const identityKey = setting('SHOP_IDENTITY_KEY');
export const waitingRoomUrl = setting('SHOP_WAITING_ROOM');
export const port = Number(process.env.PORT ?? 3000);
