import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { test } from 'node:test';
import { signIdentityToken, verifyWebhook } from '../dist/index.js';
import { clientOf, fakeNode, NEVER, problem, scripted } from './fake.mjs';

const due = (reason, order, fields) => ({
  body: { result: 'refund_due', reason, order: { id: 'o1', ...order }, ...fields },
});
const marked = { body: { reason: 'duplicate', refunded_at: 'now' } };

const SETTLEMENTS = {
  'no order': { notice: { order_id: null }, responses: [], result: 'ignored', effects: [] },
  'a second charge': {
    responses: [due('duplicate', { payment_id: 'other' }), marked],
    result: 'refunded',
    effects: ['charge'],
  },
  'a refund that was paid before': {
    responses: [due('too_late', {}, { refunded_at: 'then' })],
    result: 'refunded',
    effects: [],
  },
  'one charge with two IDs': {
    responses: [due('duplicate', { payment_id: 'session' })],
    result: 'review',
    effects: ['same_charge'],
  },
  'a duplicate whose order has left memory': {
    responses: [due('duplicate')],
    result: 'review',
    effects: ['same_charge'],
  },
  'a revision that is no number': {
    notice: { revision: 'x' },
    responses: [],
    result: 'review',
    effects: ['invalid_argument'],
  },
  'no amount': { notice: { amount: undefined }, responses: [], result: 'NotExecutedError', effects: [] },
  'an amount with decimals': { notice: { amount: 47.5 }, responses: [], result: 'NotExecutedError', effects: [] },
  'a numeric payment ID': { notice: { payment_id: 5 }, responses: [], result: 'NotExecutedError', effects: [] },
  "the provider's refund of the only payment": {
    notice: { refunded: true, amount: undefined },
    responses: [problem(409, 'payment_bought_order')],
    result: 'review',
    effects: ['payment_bought_order'],
  },
  'a result that a later server has added': {
    responses: [{ body: { result: 'postponed', order: { id: 'o1' } } }],
    result: 'HoldfastError',
    effects: [],
  },
  'a result of a later release': {
    responses: [due('duplicate', { payment_id: 'other' }, { result: 'pending' })],
    result: 'HoldfastError',
    effects: [],
  },
  'a frozen SKU': { responses: [problem(423, 'frozen')], result: 'RefusedError', effects: [] },
  'a frozen SKU after a lost response': {
    responses: ['drop', problem(423, 'frozen')],
    result: 'OutcomeUnknownError',
    effects: [],
  },
};

for (const [name, { notice, responses, result, effects }] of Object.entries(SETTLEMENTS)) {
  test(`settle handles ${name}`, async (t) => {
    const { node, holdfast } = await scripted(t, ...responses);
    const seen = [];
    const provider = {
      chargeOf: async (id) => (id === 'session' ? 'charge' : id),
      refund: async (charge) => seen.push(charge),
      review: async ({ code }) => seen.push(code),
    };
    const settled = holdfast.payments.settle(
      { order_id: 'o1', payment_id: 'session', amount: 0, revision: '2', ...notice },
      provider,
    );
    assert.equal(
      await settled.then(
        (settlement) => settlement.result,
        (error) => error.name,
      ),
      result,
    );
    assert.deepEqual([seen, node.requests.length], [effects, responses.length]);
    for (const { line, body } of node.requests) {
      assert.deepEqual(
        body,
        line.endsWith('/payments') ? { payment_id: 'charge', amount: 0, revision: 2 } : { payment_id: 'charge' },
      );
    }
  });
}

const USER = 'a,"version":12345678901234567';
const EVENT = `{"type":"order.held","version":9007199254740993,"data":${JSON.stringify({ user: USER })}}`;
const PAGE = `{"cursor":"a","next_cursor":"b","events":[${EVENT}]}`;

test('a version beyond 2^53 stays exact', async (t) => {
  const { holdfast } = await scripted(t, { text: PAGE });
  const [event] = (await holdfast.feed.read({ cursor: 'a' })).events;
  assert.deepEqual([event.version, event.data.user], [9007199254740993n, USER]);
  assert.equal(JSON.parse(JSON.stringify(event)).version, '9007199254740993');
});

test('follow resolves "now" without waiting, retries, and ends with its signal', async (t) => {
  const stop = new AbortController();
  const empty = { body: { cursor: 'a', next_cursor: 'a', events: [] } };
  const responses = [empty, 'drop', empty, { text: PAGE }];
  const node = await fakeNode(t, (_, n) => responses[n - 1] ?? stop.abort() ?? NEVER);
  const cursors = [];
  const pages = clientOf(t, node).feed.follow({ cursor: 'now', types: ['order', 'stock'] }, { signal: stop.signal });
  for await (const page of pages) cursors.push(page.next_cursor);
  assert.deepEqual(cursors, ['a', 'b']);
  const query = (cursor, wait) => `GET /v1/feed?cursor=${cursor}&types=order%2Cstock&wait_ms=${wait}`;
  const lines = node.requests.map((request) => request.line);
  assert.deepEqual(lines, [query('now', 0), ...['a', 'a', 'a', 'b'].map((cursor) => query(cursor, 20_000))]);
});

test('follow throws if its cursor has expired', async (t) => {
  const { holdfast } = await scripted(t, problem(410, 'cursor_expired'));
  await assert.rejects(holdfast.feed.follow({ cursor: 'a' }).next(), { code: 'cursor_expired' });
});

test('a webhook is verified with either secret of a rotation, in both formats', () => {
  const [older, newer] = [1, 2].map((byte) => Buffer.alloc(32, byte));
  const file = [older, newer].map((key) => `whsec_${key.toString('base64')}\n`).join('');
  const sign = (body, key, age = 0) => {
    const time = Math.floor(Date.now() / 1000) - age;
    const signature = createHmac('sha256', key).update(`id.${time}.${body}`).digest('base64');
    return { 'Webhook-Id': 'id', 'Webhook-Timestamp': String(time), 'Webhook-Signature': `v1,${signature}` };
  };
  const page = `{"type":"feed.page","data":${PAGE}}`;
  assert.equal(verifyWebhook(Buffer.from(page), sign(page, newer), file).next_cursor, 'b');
  assert.equal(verifyWebhook(EVENT, new Headers(sign(EVENT, older)), file).events[0].version, 9007199254740993n);
  for (const headers of [sign(EVENT, older), sign(page, Buffer.alloc(32)), sign(page, older, 3600), {}]) {
    assert.throws(() => verifyWebhook(page, headers, file), { name: 'WebhookVerificationError' });
  }
  assert.throws(() => verifyWebhook(JSON.parse(page), sign(page, older), file), /express\.raw/);
  assert.throws(() => verifyWebhook(page, sign(page, older), 'hook.secret'), /not its path/);
});

test('an identity token has the requested claims, and needs a string as its user', async (t) => {
  t.mock.timers.enable({ apis: ['Date'], now: 1_000_000 });
  const token = await signIdentityToken({ user: 'ada', sku: 'boots', ttlMs: 60_000 }, 'k'.repeat(32));
  assert.deepEqual(JSON.parse(Buffer.from(token.split('.')[1], 'base64url')), {
    sub: 'ada',
    aud: 'boots',
    iat: 1000,
    exp: 1060,
  });
  const checked = await signIdentityToken({ user: 'ada', skipCaptcha: true }, 'k'.repeat(32));
  assert.equal(JSON.parse(Buffer.from(checked.split('.')[1], 'base64url')).skip_captcha, true);
  await assert.rejects(signIdentityToken({ user: 7 }, 'key'), /String\(id\)/);
  await assert.rejects(signIdentityToken({ user: 'ada' }, 'identity.key'), /not its path/);
  await assert.rejects(signIdentityToken({ user: 'ada' }, undefined), { code: 'invalid_argument' });
});
