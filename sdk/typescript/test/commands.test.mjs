import assert from 'node:assert/strict';
import { test } from 'node:test';
import { partitionOfOrder, partitionOfSku } from '../dist/partitions.js';
import { Routes } from '../dist/routes.js';
import { accept, clientOf, fakeNode, marks, problem } from './fake.mjs';

// A node has issued this ID for an order of this SKU.
const [SKU, ID] = ['sneaker', 'hmmk7m2q111'];
const order = { id: ID, state: 'confirmed' };
const payment = { result: 'confirmed', order };

function succeed({ line, body }) {
  if (!body.orders) return { body: line.endsWith('/payments') ? payment : order };
  return { body: { results: body.orders.map(({ op }) => (op === 'pay' ? { payment } : { order })) } };
}

test("partitions are the server's", () => {
  const name = `ü${'abcdefghijklmnopqrstuvwxyz'.repeat(5)}`;
  const partitions = [1, 3, 7, 14, 30, 31, 46, 127].map((length) => partitionOfSku(name.slice(0, length)));
  assert.deepEqual(partitions, [317, 879, 674, 1005, 632, 967, 315, 900]);
  const own = partitionOfSku(SKU);
  assert.deepEqual([ID, ID.toUpperCase(), 'o1'].map(partitionOfOrder), [own, own, undefined]);
});

test('one response routes all partitions of its shard', () => {
  const routes = new Routes('nodes', 'a:1');
  routes.learn(1, { 'holdfast-shard': '3', 'holdfast-partitions': `6${'0'.repeat(254)}1` });
  const shards = [0, 1, 2, 3, 1022, 1023].map((partition) => routes.shardOf(partition));
  assert.deepEqual(shards, [0, 3, 3, 0, 0, 3]);
});

test('calls go to the leader, with separate groups for payments and for each set of shards', async (t) => {
  const leader = await fakeNode(t, succeed);
  const headers = { 'Holdfast-Shard': '1', 'Holdfast-Leader': leader.host };
  const first = await fakeNode(t, (request) => ({ ...accept(request), headers }));
  const { orders, payments } = clientOf(t, [first, leader]);
  const cart = (key, sku) => orders.place({ user: 'ada', lines: [{ sku: SKU }, { sku }] }, { key });
  await cart('a', SKU);
  const results = await Promise.all([
    payments.report(ID, { payment_id: 'p' }),
    payments.confirm(ID, { payment_id: 'p' }),
    orders.cancel(ID),
    orders.update(ID, { qty: 2 }),
    orders.return(ID),
    ...[cart('b', SKU), cart('c', 'x'), cart('d', 'x'), cart('e', 'y')],
    orders.get(ID),
    orders.cancel(ID, { id: 'another' }),
    orders.cancel(ID, { reason: 'r'.repeat(5000) }),
  ]);
  assert.deepEqual(results.slice(0, 5), [payment, order, order, order, order]);
  const groups = leader.requests.flatMap(({ body }) => body.orders?.map(({ op, key }) => op ?? key).join(' ') ?? []);
  assert.deepEqual(groups.sort(), ['c d', 'cancel change return b', 'pay confirm']);
  assert.equal(first.requests.length, 1);
});

for (const [cause, response, marked] of [
  ['a limit on batches', problem(503, 'overloaded', { bound: 'max-batch-wait' }, { 'Retry-After': '3600' }), false],
  ['results of another kind', { body: { results: [{ order }, { order }] } }, true],
]) {
  test(`payments are sent alone after ${cause}`, async (t) => {
    const node = await fakeNode(t, (request) => (request.body.orders ? response : succeed(request)));
    const { payments } = clientOf(t, node);
    const results = await Promise.all(['p', 'q'].map((payment_id) => payments.report(ID, { payment_id })));
    assert.deepEqual(results, [payment, payment]);
    assert.deepEqual(marks(node), [false, marked, marked]);
  });
}
