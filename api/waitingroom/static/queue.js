// Holdfast's waiting room for browsers. The module joins a queue and polls the position. It never
// orders: a hold for an absent user would block a unit until it expires.

const timeoutMs = 10_000;
const maxBackoffMs = 30_000;
// Nodes accept one join and one poll per user in 500 ms. The limit on joins covers all SKUs.
const minPauseMs = 600;
// The API is beside this module, also below a proxy's prefix.
const base = new URL('.', import.meta.url);

// A page can load this module from two URLs. All copies share this symbol.
const errorBrand = Symbol.for('holdfast.QueueError');

/** A response that a retry cannot change. code is the problem code, such as identity_invalid. */
export class QueueError extends Error {
  constructor(problem) {
    super(problem.field && problem.reason ? `${problem.field} ${problem.reason}` : problem.detail ?? problem.code);
    this.name = 'QueueError';
    this.code = problem.code;
    this[errorBrand] = true;
  }

  static [Symbol.hasInstance](value) {
    return this === QueueError ? errorBrand in Object(value) : super[Symbol.hasInstance](value);
  }
}

/**
 * Waits until the user may order, and resolves with the ticket, or with null if the sale has ended.
 * A sold-out SKU is still polled, because units can return.
 *
 * @param {object} options
 * @param {string} options.sku
 * @param {string | function(): (string | Promise<string>)} options.identity The identity token.
 * @param {function(object)} [options.onPosition] Receives each position.
 * @param {function(string)} [options.onActive] Receives the active ticket.
 * @param {function(string, boolean): (string | Promise<string>)} [options.onQuestion] Returns the
 *     user's answer. The second argument is true if the previous answer was not accepted.
 * @param {function(string)} [options.onRetry] Receives the problem code, or "unreachable".
 * @param {string} [options.used] A ticket that an order refused with ticket_used. Polls do not
 *     detect that, so the module must be told to discard the ticket and to join again.
 * @param {AbortSignal} [options.signal]
 */
export async function wait(options) {
  const { sku, signal, onPosition, onActive } = options;
  const store = ticketStore(sku, userOf(await identityOf(options)));
  if (options.used) store.remove(options.used);
  let ticket = store.get();
  for (;;) {
    let position;
    if (ticket) {
      position = await call(options, 'position', { headers: { 'Queue-Ticket': ticket } }, 'ticket_required');
    } else {
      position = await join(options);
      // Another tab may have joined an earlier cohort in the meantime.
      ticket = store.get() ?? store.set(position.ticket);
      if (ticket !== position.ticket) continue;
    }
    if (position.code) { // The ticket belongs to an earlier queue or cluster, or was revoked.
      store.remove(ticket);
      await sleep(jitter(2 * minPauseMs), signal);
      ticket = store.get();
      continue;
    }
    onPosition?.(position);
    if (position.state === 'ended') return null;
    if (position.state === 'active') {
      onActive?.(ticket);
      return ticket;
    }
    await sleep(Math.max(position.poll_after_ms, minPauseMs), signal);
  }
}

// join answers challenges until a node issues a ticket.
async function join(options) {
  let challenge, answer;
  for (;;) {
    const token = await identityOf(options);
    if (!token) throw new QueueError({ code: 'identity_invalid', detail: 'There is no identity token.' });
    const reply = await call(options, 'tickets', {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({ identity_token: token, challenge, answer }),
    }, 'challenge_required');
    if (!reply.code) return reply;
    const readyAt = performance.now() + Math.max(reply.wait_ms ?? 0, minPauseMs);
    if (reply.question && reply.challenge !== challenge) { // An early join gets the same challenge.
      if (!options.onQuestion) throw new QueueError(reply);
      answer = await options.onQuestion(reply.question, answer !== undefined);
    }
    challenge = reply.challenge;
    await sleep(readyAt - performance.now(), options.signal);
  }
}

// call returns a successful response or the expected problem. It retries while nodes are
// unreachable or overloaded, which is safe because joins and polls are idempotent.
async function call({ sku, signal, onRetry }, action, init, expected) {
  const url = new URL(`v1/queues/${encodeURIComponent(sku)}/${action}`, base);
  for (let backoffMs = 1000; ; backoffMs = Math.min(2 * backoffMs, maxBackoffMs)) {
    signal?.throwIfAborted();
    let response, body;
    const attempt = new AbortController();
    const timer = setTimeout(() => attempt.abort(), timeoutMs);
    try {
      response = await fetch(url, { ...init, cache: 'no-store', signal: attempt.signal });
      body = await response.json();
    } catch {
      // There was no response, or it came from a proxy.
    }
    clearTimeout(timer);
    signal?.throwIfAborted();
    if (body?.code === expected || response?.ok && body?.state) return body;
    if (body?.code && !body.retryable && response.status < 500) throw new QueueError(body);
    onRetry?.(body?.code ?? 'unreachable');
    const retryAfterMs = 1000 * Number(response?.headers.get('Retry-After')) || 0;
    await sleep(jitter(Math.max(retryAfterMs, backoffMs)), signal);
  }
}

// ticketStore keeps the ticket across reloads: a new join would be in a later cohort. Without an
// identity token, the stored ticket is used, because tokens can expire during the wait.
function ticketStore(sku, user) {
  const key = `holdfast-ticket:${base.pathname.slice(1)}${sku}`; // Each prefix may be another cluster.
  const attempt = (action) => {
    try {
      return action();
    } catch {
      return undefined; // Storage is blocked or full, or its content is damaged.
    }
  };
  const get = () => {
    const stored = attempt(() => JSON.parse(localStorage.getItem(key)));
    return user === undefined || stored?.user === user ? stored?.ticket : undefined;
  };
  return {
    get,
    set(ticket) {
      attempt(() => localStorage.setItem(key, JSON.stringify({ user, ticket })));
      return ticket;
    },
    remove(ticket) {
      if (get() === ticket) attempt(() => localStorage.removeItem(key));
    },
  };
}

const identityOf = ({ identity }) => typeof identity === 'function' ? identity() : identity;

// userOf returns the token's subject without verifying it.
function userOf(token) {
  try {
    return JSON.parse(atob(token.split('.')[1].replaceAll('-', '+').replaceAll('_', '/'))).sub;
  } catch {
    return undefined;
  }
}

// jitter keeps browsers that failed together from retrying together.
const jitter = (ms) => ms * (1 + Math.random() / 2);

function sleep(ms, signal) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => {
      clearTimeout(timer);
      reject(signal.reason);
    };
    const timer = setTimeout(() => {
      signal?.removeEventListener('abort', abort);
      resolve();
    }, Math.min(ms, 2 ** 31 - 1)); // A longer delay would overflow to 0.
    signal?.addEventListener('abort', abort, { once: true });
  });
}
