// A scripted node. The conformance suite runs the client against real nodes; these tests cover what
// it cannot see.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as http from 'node:http';
import * as https from 'node:https';
import { text } from 'node:stream/consumers';
import { Holdfast } from '../dist/index.js';

/**
 * Starts a node that passes each request to `respond`. That returns a response, possibly later, or
 * 'drop' to close the connection.
 */
export async function fakeNode(t, respond, tls) {
  const requests = [];
  const handle = async (req, res) => {
    const body = await text(req).catch(() => '');
    const request = { line: `${req.method} ${req.url}`, headers: req.headers, body: body && JSON.parse(body) };
    requests.push(request);
    const response = await respond(request, requests.length);
    if (response === 'drop') return void res.destroy();
    res.writeHead(response.status ?? 200, response.headers);
    res.end(response.text ?? JSON.stringify(response.body));
  };
  const server = tls ? https.createServer(tls, handle) : http.createServer(handle);
  server.keepAliveTimeout = 0;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const host = `127.0.0.1:${server.address().port}`;
  return { host, url: `${tls ? 'https' : 'http'}://${host}`, requests, server };
}

/** Returns a client whose timeouts no test reaches by accident. */
export function clientOf(t, nodes, options) {
  const urls = [nodes].flat().map((node) => node.url);
  const client = new Holdfast({
    nodes: urls,
    adminNodes: urls,
    timeoutMs: 200_000,
    attemptTimeoutMs: 60_000,
    ...options,
  });
  t.after(() => client.close());
  return client;
}

/** Returns a node and its client. The node gives these responses, in this order. */
export async function scripted(t, ...responses) {
  const node = await fakeNode(t, (_, n) => responses[n - 1] ?? problem(418, 'unexpected_request'));
  return { node, holdfast: clientOf(t, node) };
}

export function problem(status, code, fields, headers) {
  return {
    status,
    headers,
    body: { type: `urn:holdfast:problem:${code}`, status, code, detail: 'Detail.', ...fields },
  };
}

/** Accepts a single order or a whole batch. The ID of an order is its key. */
export function accept({ body, headers }) {
  const order = (id, user) => ({ id, user, state: 'held' });
  if (!body.orders) return { status: 201, body: order(headers['idempotency-key'], body.user) };
  return { body: { results: body.orders.map(({ key, user }) => ({ status: 201, order: order(key, user) })) } };
}

export const ADA = { sku: 'lamp', user: 'ada' };
export const NEVER = new Promise(() => {});

/** Returns the error with which a call must fail. */
export function errorOf(promise) {
  return promise.then(
    (value) => assert.fail(`the call returned ${JSON.stringify(value)}`),
    (error) => error,
  );
}

/** Returns a promise with a method `fire` that resolves it. */
export function event() {
  let fire;
  return Object.assign(new Promise((resolve) => (fire = resolve)), { fire });
}

export const marks = (node) => node.requests.map((request) => request.headers['idempotency-retry'] === 'true');
