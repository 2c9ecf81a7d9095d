// The shop's routes. Start reading here. README.md lists what is simplified.

import { createHash, randomBytes } from 'node:crypto';
import { fileURLToPath } from 'node:url';
import express from 'express';
import { HoldfastError } from 'holdfast-sdk';
import { heldOrderOf, returnUnit, saveChange, startChange } from './changes.js';
import { abandon, buy, makeOffer, resolve } from './checkout.js';
import { holdfast, port, site } from './config.js';
import { followFeed } from './feed.js';
import { cartPage, emptyCartPage, errorPage, orderPage, ordersPage, PageError, productsPage } from './pages.js';
import { startPayment, webhook } from './payments.js';
import { sendToQueue, takeTurn, waitingRoomProxy } from './queue.js';
import { refundReturns } from './refunds.js';
import { carts, HOT_SKU, products, purchases, purchasesOf, setCode, setLine } from './store.js';

/** @import { NextFunction, Request, Response } from 'express' */

const app = express();
app.disable('x-powered-by');
app.use(waitingRoomProxy);
app.use(express.static(fileURLToPath(new URL('public', import.meta.url))));
app.use((_req, res, next) => {
  res.set('Content-Security-Policy', "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'");
  res.set('Cache-Control', 'no-store');
  next();
});
app.use(webhook);
app.use(identifyUser, express.urlencoded({ limit: '2kb' }));

/**
 * Takes the place of a login: each browser is a user. Browsers do not send a SameSite cookie with a
 * form of another site, so requiring the cookie also rejects forged requests.
 *
 * @param {Request} req @param {Response} res @param {NextFunction} next
 */
function identifyUser(req, res, next) {
  let session = req.headers.cookie?.match(/(?:^|; )shop_session=([0-9a-f]{64})(?:;|$)/)?.[1];
  if (!session) {
    if (req.method === 'POST')
      throw new PageError(403, 'The shop needs cookies. Allow them, and start again.');
    session = randomBytes(32).toString('hex');
    res.cookie('shop_session', session, { httpOnly: true, sameSite: 'lax', secure: req.secure });
  }
  // The user's name appears in tickets and events, so it must not reveal the session.
  res.locals.user = `guest-${createHash('sha256').update(session).digest('hex').slice(0, 32)}`;
  next();
}

app.get('/', async (_req, res) => {
  // The stock is only for display, so the page does not depend on it.
  const results = await holdfast.skus
    .availabilities([...products.keys()], { timeoutMs: 1000 })
    .catch(() => []);
  res.send(productsPage(results.flatMap((result) => (result.status === 200 ? [result.availability] : []))));
});

app.post('/join', sendToQueue);
app.post('/turn', takeTurn); // the node's --checkout-url

app.get('/cart', async (_req, res) => {
  const change = carts.get(res.locals.user)?.change;
  // Another tab may have paid, cancelled or changed the order that this cart was to change.
  if (change && (await heldOrderOf(change.purchase))?.revision !== change.order.revision) carts.delete(res.locals.user);
  const cart = carts.get(res.locals.user);
  res.send(cart ? cartPage(cart, await makeOffer(cart)) : emptyCartPage());
});

app.post('/cart', (req, res) => {
  const sku = String(req.body?.sku);
  const qty = Number(req.body?.qty);
  const product = products.get(sku);
  if (!product) throw new PageError(404, `There is no product “${sku}”.`);
  const maxQty = sku === HOT_SKU ? 0 : product.maxQty; // Only the waiting room adds the hot product.
  if (!Number.isInteger(qty) || qty < 0 || qty > maxQty)
    throw new PageError(400, 'That quantity is not possible.');
  setLine(res.locals.user, { sku, qty });
  res.redirect(303, '/cart');
});

app.post('/cart/code', (req, res) => {
  setCode(res.locals.user, String(req.body?.code ?? '').trim()); // No code can make a quote fail.
  res.redirect(303, '/cart');
});

// The form has the key of the offer that the user saw. A double click sends the same key twice.
app.post('/orders', (req, res) => {
  const key = String(req.body?.key);
  const { offer, change } = carts.get(res.locals.user) ?? {};
  if (offer?.key === key && !change) buy(res.locals.user, offer);
  if (!purchases.has(key))
    throw new PageError(409, 'Your cart or its price has changed, so nothing was ordered. Check the cart.');
  res.redirect(303, `/orders/${key}`);
});

app.get('/orders', (_req, res) => {
  res.send(ordersPage(purchasesOf(res.locals.user)));
});

/** @param {string} key @param {Response} res */
async function findPurchase(key, res) {
  const purchase = purchases.get(key);
  if (!purchase || purchase.user !== res.locals.user) throw new PageError(404, 'You have no such order.');
  await purchase.firstAttempt; // A retry must not overtake the first attempt, which is not marked.
  return purchase;
}

app.get('/orders/:key', async (req, res) => {
  res.send(orderPage(await findPurchase(req.params.key, res)));
});

app.post('/orders/:key/check', async (req, res) => {
  await resolve(await findPurchase(req.params.key, res));
  res.redirect(303, `/orders/${req.params.key}`);
});

app.post('/orders/:key/cancel', async (req, res) => {
  await abandon(await findPurchase(req.params.key, res));
  res.redirect(303, `/orders/${req.params.key}`);
});

app.post('/orders/:key/pay', async (req, res) => {
  const order = await heldOrderOf(await findPurchase(req.params.key, res));
  const path = `/orders/${req.params.key}`;
  res.redirect(303, order ? await startPayment(order, path) : path);
});

app.post('/orders/:key/edit', async (req, res) => {
  await startChange(await findPurchase(req.params.key, res));
  res.redirect(303, '/cart');
});

app.post('/orders/:key/change', async (req, res) => {
  const purchase = await findPurchase(req.params.key, res);
  const key = String(req.body?.key);
  const cart = carts.get(purchase.user);
  if (cart?.change?.purchase === purchase && cart.offer?.key === key) {
    const problem = await saveChange(cart.change, cart.offer);
    if (problem) return void res.status(409).send(cartPage(cart, await makeOffer(cart), problem));
  }
  if (purchase.lastChange !== key) throw new PageError(409, 'This page was outdated. Check the cart and the order.');
  res.redirect(303, `/orders/${purchase.key}`);
});

// In a real shop, the warehouse does this when the parcel has come back.
app.post('/orders/:key/return', async (req, res) => {
  await returnUnit(await findPurchase(req.params.key, res), String(req.body?.sku), Number(req.body?.unit));
  res.redirect(303, `/orders/${req.params.key}`);
});

// Another try is a new purchase with a new key, so it starts at the cart.
app.post('/orders/:key/again', async (req, res) => {
  const { user, quote, codes } = await findPurchase(req.params.key, res);
  const lines = quote.lines.filter(({ kind }) => kind === 'goods');
  if (carts.get(user)?.change) carts.delete(user);
  for (const { sku, qty } of lines) {
    if (sku !== HOT_SKU) setLine(user, { sku, qty });
  }
  setCode(user, codes[0] ?? '');
  if (lines.some(({ sku }) => sku === HOT_SKU)) await sendToQueue(req, res);
  else res.redirect(303, '/cart');
});

app.use(() => {
  throw new PageError(404, 'There is no such page.');
});
app.use(showError);

/** @param {Error & { status?: number }} error @param {Request} req @param {Response} res @param {NextFunction} _next */
function showError(error, req, res, _next) {
  // Express's own errors for bad requests have a status too.
  if (error.status && error.status < 500) return void res.status(error.status).send(errorPage(error.message));
  console.error(`${req.method} ${req.path}:`, error);
  res
    .status(error instanceof HoldfastError ? 503 : 500)
    .send(errorPage('Something has failed. Check your orders, and try again.'));
}

const server = app.listen(port, '127.0.0.1', (error) => {
  if (error)
    throw new Error(`Cannot listen on port ${port}. Choose another port with the variable PORT.`, {
      cause: error,
    });
  site.origin = `http://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}`;
  console.log(`Shop:    ${site.origin}/`);
});

// The feed fails only if a person must act, for example after cursor_expired. The process then
// exits, because a shop that ships nothing should not sell.
await Promise.all([followFeed(), refundReturns()]);
