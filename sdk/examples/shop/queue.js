// The waiting room of the hot product. The browser waits at the node, and returns with a ticket.

import { request } from 'node:http';
import { pipeline } from 'node:stream';
import express from 'express';
import { signIdentityToken } from 'holdfast-sdk';
import { identityKey, waitingRoomUrl } from './config.js';
import { PageError } from './pages.js';
import { HOT_SKU, purchasesOf, setLine } from './store.js';

/** @import { Request, Response } from 'express' */

/** @param {Request} req @param {Response} res */
export async function sendToQueue(req, res) {
  const { user } = res.locals;
  const token = await signIdentityToken({ user, sku: HOT_SKU }, identityKey);
  res.cookie('holdfast_identity', token, { path: '/queue', sameSite: 'lax', secure: req.secure });
  const used = usedTicketOf(user);
  res.redirect(303, `/queue/${HOT_SKU}${used ? `#used=${encodeURIComponent(used)}` : ''}`);
}

/** Returns the ticket that the waiting page must discard, if there is one. @param {string} user */
function usedTicketOf(user) {
  return purchasesOf(user)
    .filter(
      ({ state, refusals }) =>
        state === 'cancelled' || state === 'expired' || refusals.some(({ code }) => code === 'ticket_used'),
    )
    .flatMap(({ lines }) => lines)
    .find(({ ticket }) => ticket)?.ticket;
}

/**
 * The waiting page posts here without a click, so this places no order.
 *
 * @param {Request} req @param {Response} res
 */
export function takeTurn(req, res) {
  const { sku, ticket } = req.body ?? {};
  if (sku !== HOT_SKU || typeof ticket !== 'string') throw new PageError(400, 'The queue ticket is missing.');
  setLine(res.locals.user, { sku, qty: 1, ticket }); // Holdfast checks the ticket with the order.
  res.redirect(303, '/cart'); // has the Buy button
}

/**
 * Serves the node's waiting-room listener under the shop's host name, so that the waiting page can
 * read the cookie. In production nginx does this, because the crowd must not reach the shop.
 */
export const waitingRoomProxy = express.Router();

waitingRoomProxy.all(['/queue.js', '/queue/:sku', '/v1/queues/:sku/:action'], (req, res) => {
  // A header that announces trailers would make Node.js throw, outside of Express's error handling.
  const { cookie, trailer, ...headers } = req.headers;
  const options = {
    method: req.method,
    path: req.originalUrl,
    headers,
    agent: false,
    signal: AbortSignal.timeout(30_000),
  };
  const upstream = request(waitingRoomUrl, options, (response) => {
    res.writeHead(response.statusCode ?? 502, response.headers);
    pipeline(response, res, () => {}); // A failure closes both streams, and the page retries.
  });
  upstream.on('error', () => (res.headersSent ? res.destroy() : res.sendStatus(502)));
  req.pipe(upstream);
});
