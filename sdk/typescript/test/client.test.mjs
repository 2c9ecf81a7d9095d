import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { Socket } from 'node:net';
import { test } from 'node:test';
import { inspect, promisify } from 'node:util';
import { parse } from 'yaml';
import { Holdfast } from '../dist/index.js';
import { Routes } from '../dist/routes.js';
import { accept, ADA, clientOf, errorOf, fakeNode, marks, problem, scripted } from './fake.mjs';

const run = promisify(execFile);

/** One call for each operation of the contract. */
const METHODS = {
  placeOrder: (h) => h.orders.place(ADA),
  placeBatch: (h) =>
    h.orders.placeBatch([
      { key: 'a', ...ADA },
      { key: 'b', ...ADA },
    ]),
  listOrders: (h) => h.orders.list(ADA).next(),
  getOrder: (h) => h.orders.get('ID'),
  updateOrder: (h) => h.orders.update('ID', {}),
  cancelOrder: (h) => h.orders.cancel('ID'),
  returnOrder: (h) => h.orders.return('ID'),
  getOutcome: (h) => h.orders.outcome('SKU', 'KEY'),
  fenceKey: (h) => h.orders.fence('SKU', 'KEY'),
  confirmOrder: (h) => h.payments.confirm('ID', {}),
  reportPayment: (h) => h.payments.report('ID', {}),
  markRefunded: (h) => h.payments.markRefunded('ID', {}),
  listRefunds: (h) => h.payments.listRefunds().next(),
  createQuote: (h) => h.quotes.create({}),
  joinQueue: (h) => h.queues.join('SKU', {}),
  getPosition: (h) => h.queues.position('SKU', 'ticket'),
  getAvailability: (h) => h.skus.availability('SKU'),
  getAvailabilities: (h) => h.skus.availabilities(['SKU']),
  listSkus: (h) => h.skus.list().next(),
  upsertSkus: (h) => h.skus.upsert([{}]),
  createSku: (h) => h.skus.create('SKU', {}),
  updateSku: (h) => h.skus.update('SKU', {}),
  deleteSku: (h) => h.skus.delete('SKU'),
  getSku: (h) => h.skus.get('SKU'),
  addVariants: (h) => h.skus.addVariants('SKU', {}),
  listVariants: (h) => h.skus.listVariants('SKU').next(),
  getVariantAvailability: (h) => h.skus.variantAvailability('SKU'),
  adjustSku: (h) => h.skus.adjust('SKU', {}),
  countSku: (h) => h.skus.count('SKU', {}),
  getShortfall: (h) => h.skus.shortfall('SKU'),
  getDraw: (h) => h.draws.get('SKU'),
  submitDraw: (h) => h.draws.submit('SKU', {}),
  freezeSku: (h) => h.skus.freeze('SKU'),
  unfreezeSku: (h) => h.skus.unfreeze('SKU'),
  eraseUser: (h) => h.skus.eraseUser('ada'),
  readFeed: (h) => h.feed.read({ cursor: 'now' }),
  getLive: (h) => h.server.live(),
  getReady: (h) => h.server.ready(),
  getVersion: (h) => h.server.version(),
  getContract: (h) => h.server.contract(),
};

test('every operation for shops has a method, which calls its route with the right key', async (t) => {
  const { paths } = parse(readFileSync(new URL('../../../api/openapi.yaml', import.meta.url), 'utf8'), {
    maxAliasCount: -1,
  });
  const node = await fakeNode(t, () => problem(403, 'forbidden'));
  const holdfast = clientOf(t, node, { apiKey: 'public\n', adminApiKey: Buffer.from('admin\n') });
  const covered = [];
  for (const [path, item] of Object.entries(paths)) {
    for (const [method, { operationId: id, tags }] of Object.entries(item)) {
      const forOperators = tags?.includes('cluster') || path === '/v1/promotions' || id === 'getMetrics' || id === 'getProfile';
      if (!id || (forOperators && !item.servers && id !== 'readFeed')) continue;
      assert.ok(METHODS[id], `${id} has no method`);
      await METHODS[id](holdfast).catch(() => {});
      const { line, headers } = node.requests.pop();
      assert.equal(
        line.split('?')[0],
        `${method} ${path}`.replace(/^\w+|\{\w+\}/g, (name) => name.toUpperCase()).replace(/[{}]/g, ''),
      );
      assert.equal(headers.authorization, item.servers || tags.includes('node') ? 'Bearer public' : 'Bearer admin', id);
      covered.push(id);
    }
  }
  assert.deepEqual(covered.sort(), Object.keys(METHODS).sort());
});

test('only a recovery client marks its requests', async (t) => {
  const { node, holdfast } = await scripted(t);
  await assert.rejects(holdfast.orders.get('id'));
  assert.equal(node.requests.pop().headers['holdfast-recovery'], undefined);
  await assert.rejects(clientOf(t, node, { recovery: true }).orders.get('id'));
  assert.equal(node.requests.pop().headers['holdfast-recovery'], 'true');
});

test('arguments that would arrive changed are rejected before any request', async (t) => {
  const { node, holdfast: h } = await scripted(t);
  const calls = {
    'a dot segment': () => h.skus.delete('..'),
    'an empty ID': () => h.orders.get(''),
    'a missing ID': () => h.orders.cancel(undefined),
    'a lone surrogate in a path': () => h.skus.get('\ud800'),
    'a lone surrogate in a query': () => h.orders.list({ sku: 'lamp', user: '\udc00' }).next(),
    'NaN, which would mean unchanged': () => h.orders.update('o1', { qty: NaN }),
    'an invalid date, which would clear the time': () => h.skus.update('lamp', { closes_at: new Date('soon') }),
    'a bigint': () => h.orders.place({ ...ADA, qty: 1n }),
    'a key with a space': () => h.orders.place(ADA, { key: 'a b' }),
    'a key under another name': () => h.orders.place(ADA, { idempotencyKey: 'k' }),
    'a key instead of options': () => h.orders.place(ADA, 'k'),
    'a retry without its key': () => h.orders.place(ADA, { retry: true }),
    'abandon without a key': () => h.orders.abandon(ADA, {}),
    'a ticket with a newline': () => h.queues.position('lamp', 'a\nb'),
    'a lost cursor': () => h.feed.follow({ cursor: undefined }).next(),
    'no admin listener': () => new Holdfast({ nodes: node.url }).skus.get('lamp'),
  };
  for (const [name, call] of Object.entries(calls)) await assert.rejects(call, { code: 'invalid_argument' }, name);
  assert.equal(node.requests.length, 0);
});

test('invalid options are rejected without showing a secret', () => {
  const nodes = 'localhost:8080';
  for (const options of [
    {},
    { nodes: [undefined] },
    { nodes: 'ftp://localhost' },
    { nodes: 'http://localhost/v1/' },
    { nodes: 'http://shop:SECRET@localhost' },
    { nodes, apiKey: 'Bearer SECRET' },
    { nodes, api_key: 'SECRET' },
    { nodes, ca: 'ca.pem' },
    { nodes, attemptTimeoutMs: 60_001 },
  ]) {
    assert.throws(
      () => new Holdfast(options),
      (error) => error.code === 'invalid_argument' && !inspect(error).includes('SECRET'),
    );
  }
});

test('hints match configured nodes with default ports and IPv6, and never a prefix', () => {
  const routes = new Routes('nodes', 'http://first:1, https://Shop.example, [::1]:8080, http://proxy:80/holdfast');
  const leaders = {
    'shop.example:443': 'shop.example',
    '[::1]:8080': '[::1]:8080',
    'proxy:80': 'first:1',
    'other:1': 'first:1',
  };
  for (const [hint, host] of Object.entries(leaders)) {
    routes.learn(0, { 'holdfast-shard': '1', 'holdfast-leader': hint });
    assert.equal(routes.pick(0).url.host, host);
  }
});

test('a private CA is trusted only if it is configured, and nothing is sent otherwise', async (t) => {
  const args =
    'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 -keyout -';
  const { stdout: pem } = await run('openssl', args.split(' '));
  const node = await fakeNode(t, accept, { key: pem, cert: pem });
  assert.equal((await clientOf(t, node, { ca: pem }).orders.place(ADA)).outcome, 'accepted');

  const stop = new AbortController();
  let failure;
  const onRetry = (error) => stop.abort((failure = error));
  await clientOf(t, node).feed.follow({ cursor: 'now' }, { signal: stop.signal, onRetry }).next();
  assert.equal(failure.code, 'unreachable');
  assert.match(failure.message, /option ca/);
  assert.equal(node.requests.length, 1);
});

test('an idle client lets its process exit', async (t) => {
  const node = await fakeNode(t, accept);
  const program = `
    const { Holdfast } = require(${JSON.stringify(new URL('../dist/index.js', import.meta.url).pathname)});
    const { orders } = new Holdfast({ nodes: '${node.url}', timeoutMs: Infinity, attemptTimeoutMs: 60000 });
    Promise.all([1, 2].map(() => orders.place({ sku: 'lamp', user: 'ada' }))).then(() =>
      setImmediate(() => console.log(process.getActiveResourcesInfo().filter((kind) => /Timeout|TCP/.test(kind)))));`;
  assert.equal((await run(process.execPath, ['--eval', program])).stdout, '[]\n');
});

test('the client closes an idle connection before the node would', async (t) => {
  const { node, holdfast } = await scripted(t, { body: { live: true } });
  const timeouts = t.mock.method(Socket.prototype, 'setTimeout');
  const connected = once(node.server, 'connection');
  await holdfast.server.live();
  const [serverSide] = await connected;
  const closed = once(serverSide, 'close');
  const { this: socket } = timeouts.mock.calls.find((call) => call.arguments[0] > 0 && call.arguments[0] < 5000);
  await new Promise(setImmediate);
  socket.emit('timeout');
  await closed;
});

test('a list continues after an empty page', async (t) => {
  const pages = [{ skus: [1], next_cursor: 'a+' }, { skus: [], next_cursor: 'b' }, { skus: [2] }];
  const { node, holdfast } = await scripted(t, ...pages.map((body) => ({ body })));
  const skus = [];
  for await (const sku of holdfast.skus.list({ prefix: 'a b' })) skus.push(sku);
  assert.deepEqual(skus, [1, 2]);
  assert.equal(node.requests[1].line, 'GET /v1/skus?prefix=a%20b&cursor=a%2B');
});

test('a lost read is not executed, and a lost deletion is not repeated', async (t) => {
  const { node, holdfast } = await scripted(
    t,
    'drop',
    problem(401, 'unauthenticated'),
    problem(503, 'no_leader'),
    'drop',
  );
  await assert.rejects(holdfast.skus.get('lamp'), { name: 'NotExecutedError', code: 'unauthenticated' });
  const error = await errorOf(holdfast.skus.delete('lamp'));
  assert.equal(error.name, 'OutcomeUnknownError');
  await assert.rejects(error.abandon(), TypeError);
  assert.deepEqual(marks(node), [false, false, false, false]);
});

test('a batch of SKUs resends only its undecided items', async (t) => {
  const failed = (status, code) => ({ status, problem: problem(status, code).body });
  const first = [{ status: 201, result: 'created' }, failed(504, 'outcome_unknown'), failed(400, 'invalid_value')];
  const second = [{ status: 200, result: 'unchanged' }];
  const { node, holdfast } = await scripted(t, { body: { results: first } }, { body: { results: second } });
  assert.deepEqual(await holdfast.skus.upsert([{ sku: 'a' }, { sku: 'b' }, { sku: 'c' }]), [
    first[0],
    second[0],
    first[2],
  ]);
  assert.deepEqual([node.requests[1].body, marks(node)], [{ skus: [{ sku: 'b' }] }, [false, true]]);
});

test('a stale count after a lost response, and an erasure after a 503, are unknown', async (t) => {
  const noLeader = problem(503, 'no_leader', {}, { 'Retry-After': '3600' });
  const { holdfast } = await scripted(t, 'drop', problem(409, 'stale_count'), noLeader);
  await assert.rejects(holdfast.skus.count('lamp', {}), { name: 'OutcomeUnknownError' });
  await assert.rejects(holdfast.skus.eraseUser('ada'), { name: 'OutcomeUnknownError' });
});

test('changed settings after a lost response are unknown', async (t) => {
  const { holdfast } = await scripted(t, 'drop', problem(409, 'settings_changed'));
  await assert.rejects(holdfast.skus.update('lamp', {}), { name: 'OutcomeUnknownError' });
});

test('a node that is not ready is a result', async (t) => {
  const checks = [{ name: 'leader', ok: false }];
  const { holdfast } = await scripted(t, problem(503, 'no_leader', { checks }));
  assert.deepEqual(await holdfast.server.ready(), { ready: false, checks });
});
