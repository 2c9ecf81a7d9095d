// One side of BenchmarkOrdersAgainstFetch: many callers place orders, each one after the other.
//
//   node bench/orders.mjs sdk|fetch NODES SKU
//
// It prints the orders per second after a warm-up, and the number of all accepted orders.

import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Holdfast } from '../dist/index.js';

const CALLERS = 1024;
const WARMUP_MS = 2000;
const MEASURE_MS = 4000;
const TIMEOUT_MS = 120_000;

const [side, nodes, sku] = process.argv.slice(2);

function withSdk() {
  const holdfast = new Holdfast({ nodes, timeoutMs: TIMEOUT_MS });
  return async (user) => {
    const result = await holdfast.orders.place({ sku, user });
    if (result.outcome !== 'accepted') throw new Error(`refused: ${result.code}`);
  };
}

/** This side also sends to the leader, so that it loses nothing by forwarding. */
function withFetch() {
  let node = nodes.split(',')[0];
  const placeOnce = async (user, key, retry) => {
    const headers = { 'Content-Type': 'application/json', 'Idempotency-Key': key, 'Idempotency-Retry': retry };
    const response = await fetch(`${node}/v1/orders`, { method: 'POST', headers, body: JSON.stringify({ sku, user }) });
    const body = await response.json();
    const leader = response.headers.get('Holdfast-Leader');
    if (leader) node = `http://${leader}`;
    return response.ok ? undefined : new Error(body.code);
  };
  // A connection can be closed while it waits for its first request, so this side must retry too.
  return async (user) => {
    const key = randomUUID();
    const deadline = performance.now() + TIMEOUT_MS;
    for (let attempt = 1; ; attempt++) {
      const error = await placeOnce(user, key, attempt > 1).catch((cause) => cause);
      if (!error) return;
      if (performance.now() > deadline) throw error;
      await sleep(100 * attempt);
    }
  };
}

const place = { sdk: withSdk, fetch: withFetch }[side]();
let accepted = 0;
let running = true;
const callers = Array.from({ length: CALLERS }, async (_, i) => {
  while (running) {
    await place(`user-${i}`);
    accepted++;
  }
});

// The warm-up also lasts until the callers have their connections.
await sleep(WARMUP_MS);
while (accepted < 2 * CALLERS) await sleep(100);
const before = { accepted, time: performance.now() };
await sleep(MEASURE_MS);
while (accepted === before.accepted) await sleep(100);
const rate = ((accepted - before.accepted) * 1000) / (performance.now() - before.time);
running = false;
await Promise.all(callers);
console.log(rate, accepted);
