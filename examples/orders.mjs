// Places orders in groups, at the leader. Needs Node.js 18. See ordering.md.
//
//   const place = orderClient(['http://10.0.0.1:8080', 'http://10.0.0.2:8080'], apiKey);
//   const { status, order, replayed, current_state, problem } = await place('cart-7', 'sneaker', 'ann');
//
// Status 504 means that the outcome is still unknown. A replayed order is now in current_state.
export function orderClient(nodes, apiKey, timeoutMs = 5000, attempts = 5) {
  const queues = new Map(); // by SKU, while a request is in flight
  const leaders = new Map(); // by SKU
  let fallback = 0;

  async function send(sku, orders, retry) {
    const node = leaders.get(sku) ?? nodes[fallback % nodes.length];
    const headers = { 'Content-Type': 'application/json', 'Request-Timeout-Ms': timeoutMs, 'Idempotency-Retry': retry };
    if (apiKey) headers.Authorization = `Bearer ${apiKey}`;
    try {
      const signal = AbortSignal.timeout(timeoutMs + 1000);
      const response = await fetch(`${node}/v1/orders:batch`, {
        method: 'POST', headers, body: JSON.stringify({ orders }), redirect: 'error', signal,
      });
      const body = await response.json();
      // The API key goes only to configured nodes.
      leaders.set(sku, nodes.find((n) => n.endsWith(`//${response.headers.get('Holdfast-Leader')}`)));
      if (!leaders.get(sku) && !response.ok) fallback++;
      if (body.results?.length === orders.length) return body.results;
      if (body.code) return orders.map(() => ({ status: response.status, problem: body }));
    } catch { /* no usable response */ }
    leaders.delete(sku);
    fallback++;
    return orders.map(() => ({ status: 504 }));
  }

  // Retries travel in their own batch, because Idempotency-Retry applies to a whole request.
  async function settle(sku, calls, attempt = 1) {
    const results = await send(sku, calls.map((c) => c.order), attempt > 1);
    const unknown = calls.filter((call, i) => {
      const { status } = results[i];
      const decided = attempt === 1 ? status < 500 || status === 503 : [201, 409, 422, 423].includes(status);
      if (decided || attempt === attempts) call.resolve(decided ? results[i] : { ...results[i], status: 504 });
      return !decided && attempt < attempts;
    });
    if (unknown.length > 0) setTimeout(settle, 100 * attempt, sku, unknown, attempt + 1);
  }

  async function drain(sku, queue) {
    queues.set(sku, queue);
    while (queue.length > 0) {
      await settle(sku, queue.splice(0, 1000));
      await new Promise(setImmediate); // lets the answered callers order again
    }
    queues.delete(sku);
  }

  return (key, sku, user, qty = 1) => new Promise((resolve, reject) => {
    if (!Number.isSafeInteger(qty)) return reject(new TypeError('qty must be an integer')); // would fail the batch
    const call = { order: { key: `${key}`, sku: `${sku}`, user: `${user}`, qty }, resolve };
    if (queues.has(sku)) queues.get(sku).push(call);
    else drain(sku, [call]);
  });
}
