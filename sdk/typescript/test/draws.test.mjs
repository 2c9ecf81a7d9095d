// Exports with several pages. The conformance suite covers the verification.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { DrawVerificationError, verifyDraw } from '../dist/index.js';
import { clientOf, errorOf, fakeNode } from './fake.mjs';

/** Returns a draw whose entries have these scores. `won` selects the winners by their score. */
function drawOf(seedByte, scores, won = () => false) {
  const seed = Buffer.alloc(32, seedByte);
  const commitment = createHash('sha256').update(seed).digest();
  const entries = scores.map((score, i) => ({ id: `h${i}`, qty: 1, score, wave: '', result: won(score) ? 'won' : 'entered' }));
  const digest = entries.reduce((d, e) => createHash('sha256').update(d).update(`${e.id},1,${e.score},,`).digest(), commitment);
  return {
    state: 'drawn',
    commitment: commitment.toString('hex'),
    seed: seed.toString('hex'),
    digest: digest.toString('hex'),
    public_value: '',
    entries,
  };
}

/** Exports from a node that has one entry per page, and the draw at(n) at request n. */
async function exportFrom(t, at) {
  const node = await fakeNode(t, ({ line }, n) => {
    const { entries, ...draw } = at(n);
    const i = Number(/cursor=(\d+)/.exec(line)?.[1] ?? 0);
    return { body: { ...draw, entries: [entries[i]], next_cursor: i + 1 < entries.length ? `${i + 1}` : undefined } };
  });
  return clientOf(t, node).draws.export('lamp');
}

const inTurn = (...draws) => (n) => draws[Math.min(n, draws.length) - 1];
const unfair = drawOf(1, [2, 1], (score) => score === 1);

test('an export verifies although an entry wins with every request', async (t) => {
  const scores = [-2, -7, -3, -8, -11, -12];
  const draw = await exportFrom(t, (n) => drawOf(1, scores, (score) => -score <= n));
  assert.deepEqual(draw, drawOf(1, scores, (score) => score >= -3));
  assert.equal(verifyDraw(draw).length, scores.length);
});

test('an export keeps an entry that was passed over', async (t) => {
  const draw = await exportFrom(t, inTurn(unfair));
  assert.deepEqual(draw, unfair);
  assert.throws(() => verifyDraw(draw), DrawVerificationError);
});

test('an export notices a change between its pages', async (t) => {
  const [drawn, other] = [drawOf(1, [2, 1]), drawOf(2, [2, 1])];
  const sealed = { ...drawn, state: 'sealed', seed: undefined, public_value: undefined };
  assert.deepEqual(await exportFrom(t, inTurn(sealed, drawn)), drawn);
  const changes = {
    'a new SKU': [drawn, other],
    'a new SKU after a sealed page': [sealed, other],
    'a new SKU at the second read': [unfair, unfair, other],
    'a restore': [drawn, sealed],
    'a restore and another value': [drawn, { ...drawn, public_value: '7' }],
  };
  for (const [name, draws] of Object.entries(changes)) {
    assert.equal((await errorOf(exportFrom(t, inTurn(...draws)))).code, 'draw_changed', name);
  }
});

test('the verification of anything but a draw fails with its error', () => {
  for (const value of [null, '{}', [], {}, { ...unfair, entries: [null] }, { ...unfair, seed: 1 }]) {
    assert.throws(() => verifyDraw(value), DrawVerificationError);
  }
});
