import assert from 'node:assert/strict';
import { getEventListeners, once } from 'node:events';
import { createServer } from 'node:net';
import { test } from 'node:test';
import { NotExecutedError, OutcomeUnknownError } from '../dist/index.js';
import { accept, ADA, clientOf, errorOf, event, fakeNode, marks, NEVER, problem, scripted } from './fake.mjs';

const held = { id: 'o1', state: 'held' };
const fenceFinds = (current_state) => ({ body: { outcome: 'accepted', current_state, order: held } });

test("a gateway's JSON neither accepts nor refuses an order", async (t) => {
  const gateway = [{ body: { ok: true } }, { status: 409, body: { code: 'sold_out', status: 409 } }, { text: 'null' }];
  const { node, holdfast } = await scripted(t, ...gateway, { status: 201, body: held });
  assert.equal((await holdfast.orders.place(ADA)).outcome, 'accepted');
  assert.deepEqual(marks(node), [false, true, true, true]);
});

test('an error does not keep the bytes of a malformed response', async (t) => {
  const echo = createServer((socket) => socket.on('error', () => {}).pipe(socket));
  await once(echo.listen(0, '127.0.0.1'), 'listening');
  t.after(() => echo.close());
  const holdfast = clientOf(t, { url: `http://127.0.0.1:${echo.address().port}` }, { apiKey: 'secret' });
  const { cause } = await errorOf(holdfast.skus.delete('lamp')); // This call is sent only once.
  assert.deepEqual([cause.code, cause.rawPacket], ['HPE_INVALID_CONSTANT', undefined]);
});

test('a broken code does not fail the order', async (t) => {
  const { node, holdfast } = await scripted(t, { status: 201, body: held });
  await holdfast.orders.place({ ...ADA, unit_price: 1, codes: ['\u{1f600}\ud83d'] });
  assert.deepEqual(node.requests[0].body.codes, ['\u{1f600}\ufffd']);
});

test('a retry repeats the order although the caller has changed its object', async (t) => {
  const { node, holdfast } = await scripted(t, 'drop', { status: 201, body: held });
  const params = { ...ADA };
  const placed = holdfast.orders.place(params);
  params.user = 'bob';
  await placed;
  assert.deepEqual(
    node.requests.map((request) => request.body),
    [ADA, ADA],
  );
});

test('a stored key stays unknown even if the call sends nothing', async (t) => {
  const { node, holdfast } = await scripted(t);
  const options = { key: 'k', signal: AbortSignal.abort() };
  assert.ok((await errorOf(holdfast.orders.place(ADA, options))) instanceof NotExecutedError);
  assert.ok((await errorOf(holdfast.orders.place(ADA, { ...options, retry: true }))) instanceof OutcomeUnknownError);
  assert.ok((await errorOf(holdfast.orders.abandon(ADA, options))) instanceof OutcomeUnknownError);
  assert.equal(node.requests.length, 0);
});

test('a replay in an unknown state is not accepted', async (t) => {
  const { holdfast } = await scripted(t, { status: 201, body: held, headers: { 'Holdfast-Order-State': 'archived' } });
  const result = await holdfast.orders.place(ADA);
  assert.deepEqual([result.outcome, result.code, result.order.state], ['refused', 'invalid_state', 'archived']);
});

for (const [state, outcome, code] of [
  ['confirmed', 'accepted'],
  ['expired', 'refused', 'order_expired'],
]) {
  test(`abandon finds that the order is ${state} just after the fence`, async (t) => {
    const { holdfast } = await scripted(t, fenceFinds('held'), problem(409, 'invalid_state', { state }));
    const result = await holdfast.orders.abandon(ADA, { key: 'k' });
    assert.deepEqual([result.outcome, result.code, result.order.state], [outcome, code, state]);
  });
}

test('abandon stays unknown until the cancellation has succeeded', async (t) => {
  const cancelled = { body: { ...held, state: 'cancelled' } };
  const { holdfast } = await scripted(
    t,
    fenceFinds('held'),
    problem(401, 'unauthenticated'),
    fenceFinds('held'),
    cancelled,
  );
  const error = await errorOf(holdfast.orders.abandon(ADA, { key: 'k' }));
  assert.equal((await error.abandon()).order.state, 'cancelled');
});

test('a cart is fenced at its first required SKU in the order of UTF-8', async (t) => {
  const { node, holdfast } = await scripted(t, { body: { outcome: 'fenced' } });
  const lines = [{ sku: 'a', optional: true }, { sku: '\u{1F600}' }, { sku: '\uFF21' }];
  await holdfast.orders.abandon({ user: 'ada', lines }, { key: 'a/b' });
  assert.equal(node.requests[0].line, 'POST /v1/skus/%EF%BC%A1/outcomes/a%2Fb/fence');
});

test('a change is unknown if the order is two revisions ahead after a lost response', async (t) => {
  const mismatch = (revision) => problem(409, 'revision_mismatch', { revision });
  const { holdfast } = await scripted(t, 'drop', mismatch(3), 'drop', mismatch(2), mismatch(3));
  for (const name of ['OutcomeUnknownError', 'RefusedError', 'RefusedError']) {
    await assert.rejects(holdfast.orders.update('o1', { qty: 2 }), { name });
  }
});

test('groups are bounded, and each caller gets its order', async (t) => {
  const node = await fakeNode(t, accept);
  const holdfast = clientOf(t, node);
  const { signal } = new AbortController();
  const calls = Array.from({ length: 600 }, (_, i) =>
    holdfast.orders.place({ sku: 'lamp', user: `u${i}` }, { signal }),
  );
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  (await Promise.all(calls)).forEach(({ order, key }, i) => assert.deepEqual([order.user, order.id], [`u${i}`, key]));
  assert.deepEqual(node.requests.map((request) => request.body.orders.length).sort(), [256, 256, 88]);
});

test('malformed orders, priority orders and retries leave alone', async (t) => {
  const node = await fakeNode(t, accept);
  const { orders } = clientOf(t, node);
  const odd = [{ qty: '2' }, { qty: 1.5 }, { user: '\ud800' }, { user: undefined }, { colour: 'red' }, { lines: [] }];
  await Promise.all([
    ...[{}, {}, ...odd].map((fields) => orders.place({ ...ADA, ...fields })),
    orders.place(ADA, { priority: true }),
    orders.place(ADA, { key: 'k', retry: true }),
  ]);
  assert.deepEqual(
    node.requests.flatMap((request) => request.body.orders?.length ?? []),
    [2],
  );
});

test('the orders of a rejected group are sent alone', async (t) => {
  const node = await fakeNode(t, (request) =>
    request.body.orders ? problem(413, 'batch_too_large') : accept(request),
  );
  const results = await clientOf(t, node).orders.placeBatch([
    { key: 'a', ...ADA },
    { key: '', ...ADA },
    { key: 'b', ...ADA },
  ]);
  assert.deepEqual(
    results.map((result) => result.outcome),
    ['accepted', 'not_executed', 'accepted'],
  );
  assert.deepEqual(marks(node), [false, false, false]);
});

test('a batch response with a missing result decides none of its orders', async (t) => {
  const short = { body: { results: [{ status: 201, order: held }] } };
  const node = await fakeNode(t, (request) => (request.body.orders ? short : accept(request)));
  const results = await clientOf(t, node).orders.placeBatch([
    { key: 'a', ...ADA },
    { key: 'b', ...ADA },
  ]);
  assert.deepEqual(
    results.map((result) => result.order.id),
    ['a', 'b'],
  );
  assert.deepEqual(marks(node), [false, true, true]);
});

test('an abort affects only its caller, before and after the group has left', async (t) => {
  const [early, late] = [new AbortController(), new AbortController()];
  const node = await fakeNode(t, (request) => {
    late.abort();
    return accept(request);
  });
  const { orders } = clientOf(t, node);
  const unsent = errorOf(orders.place(ADA, { key: 'a', signal: early.signal }));
  const sent = errorOf(orders.place(ADA, { key: 'b', signal: late.signal }));
  const patient = orders.place(ADA, { key: 'c' });
  early.abort();
  assert.equal((await unsent).code, 'aborted');
  assert.deepEqual([(await sent).name, (await sent).key], ['OutcomeUnknownError', 'b']);
  assert.equal((await patient).order.id, 'c');
  assert.deepEqual(
    node.requests.map((request) => request.body.orders.map((order) => order.key)),
    [['b', 'c']],
  );
});

test('an impatient caller does not shorten the timeout of others', async (t) => {
  const node = await fakeNode(t, accept);
  const { orders } = clientOf(t, node);
  await Promise.all([orders.place(ADA), orders.place(ADA, { timeoutMs: 30_000 }), orders.place(ADA)]);
  assert.deepEqual(node.requests.map((request) => request.body.orders?.length ?? 1).sort(), [1, 2]);
});

test('orders do not wait for a stalled request, and close ends it as unknown', async (t) => {
  const arrived = event();
  const node = await fakeNode(t, (request, n) => {
    arrived.fire();
    return n === 1 ? NEVER : accept(request);
  });
  const holdfast = clientOf(t, node);
  const stalled = errorOf(holdfast.orders.place(ADA));
  await arrived;
  assert.equal((await holdfast.orders.place(ADA)).outcome, 'accepted');
  holdfast.close();
  assert.ok((await stalled) instanceof OutcomeUnknownError);
  await assert.rejects(holdfast.orders.place(ADA), { code: 'closed' });
  assert.equal(node.requests.length, 2);
});

test('a batch whose items have no leader moves later calls to another node', async (t) => {
  const item = { status: 503, problem: problem(503, 'no_leader').body };
  const cutOff = await fakeNode(t, () => ({ body: { results: [item, item] } }));
  const healthy = await fakeNode(t, accept);
  const { orders } = clientOf(t, [cutOff, healthy]);
  await orders.placeBatch([
    { key: 'a', ...ADA },
    { key: 'b', ...ADA },
  ]);
  await orders.place(ADA);
  assert.deepEqual([cutOff.requests.length, marks(healthy)], [1, [false, false, false]]);
});
