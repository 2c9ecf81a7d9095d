// Holdfast's module for browsers. wait joins a queue and polls the position, and countdown counts
// down to a sale. The module never orders: a hold for an absent user would block a unit until it
// expires.

const timeoutMs = 10_000;
const maxBackoffMs = 30_000;
// Nodes accept one join and one poll per user in 500 ms. The limit on joins covers all SKUs.
const minPauseMs = 600;
const tickMs = 100;
// A countdown notices within about this time that the sale was moved.
const maxRefreshMs = 20_000;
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
 * @param {function(number)} [options.onTick] Receives the seconds until the opening, down to 0.
 * @param {function({url: string, audio: boolean, again: boolean}): *} [options.onCaptcha] Shows the
 *     picture or recording at url. again is true if the previous answer was not accepted. It returns
 *     the user's digits, or {audio: boolean} for another CAPTCHA, or a promise of either.
 * @param {function(string)} [options.onRetry] Receives the problem code, or "unreachable".
 * @param {string} [options.used] A ticket that an order refused with ticket_used. Polls do not
 *     detect that, so the module must be told to discard the ticket and to join again.
 * @param {AbortSignal} [options.signal]
 */
export async function wait(options) {
  const timer = new Countdown(options.onTick);
  try {
    return await awaitTurn(options, timer);
  } finally {
    timer.stop();
  }
}

async function awaitTurn(options, timer) {
  const { sku, signal, onPosition, onActive } = options;
  const store = ticketStore(sku, userOf(await identityOf(options)));
  if (options.used) store.remove(options.used);
  let ticket = store.get();
  for (;;) {
    let position;
    if (ticket) {
      const headers = { 'Queue-Ticket': ticket };
      position = await call(options, `${queuePath(sku)}/position`, { headers }, 'ticket_required');
    } else {
      timer.stop();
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
    timer.observe(position.server_time);
    if (position.state === 'upcoming') timer.start(position.opens_at);
    else timer.stop();
    if (position.state === 'ended') return null;
    if (position.state === 'active') {
      onActive?.(ticket);
      return ticket;
    }
    await sleep(Math.max(position.poll_after_ms, minPauseMs), signal);
  }
}

/**
 * Counts down by the server's clock, and resolves at zero. The SKU needs the setting public.
 *
 * @param {object} options
 * @param {string} options.sku
 * @param {'opens_at' | 'draw_at' | 'closes_at' | Date} [options.until] A time of the SKU, by default
 *     opens_at, or any other time, such as the start of the user's wave.
 * @param {function(number, object)} [options.onTick] Receives the seconds that remain, down to 0,
 *     and the SKU's availability.
 * @param {function(string)} [options.onRetry] Receives the problem code, or "unreachable".
 * @param {AbortSignal} [options.signal]
 */
export async function countdown({ sku, until = 'opens_at', onTick, onRetry, signal }) {
  const fixed = until instanceof Date && !isNaN(until);
  if (!fixed && !['opens_at', 'draw_at', 'closes_at'].includes(until)) {
    throw new TypeError('until must be opens_at, draw_at, closes_at or a valid Date.');
  }
  signal?.throwIfAborted();
  const done = new AbortController();
  signal?.addEventListener('abort', () => done.abort(), { signal: done.signal });
  const options = { onRetry, signal: done.signal };
  let availability, readAt;
  const timer = new Countdown((seconds) => {
    // The sale may have been moved while the tab was frozen, so the next response decides.
    if (seconds === 0 && performance.now() - readAt > 3 * maxRefreshMs) return;
    onTick?.(seconds, availability);
    if (seconds === 0) done.abort();
  });
  done.signal.addEventListener('abort', () => timer.stop());
  try {
    for (;;) {
      availability = await call(options, `v1/skus/${encodeURIComponent(sku)}/availability`);
      timer.observe((await call(options, 'v1/time')).server_time);
      readAt = performance.now();
      // A SKU without opens_at is open. The other times can be set later.
      const time = fixed ? until : { opens_at: 0, ...availability }[until];
      let refreshMs = maxRefreshMs;
      if (time === undefined) {
        timer.stop();
      } else {
        timer.start(time);
        refreshMs = Math.min(Math.max(timer.remainingMs() / 2, 2000), maxRefreshMs);
      }
      await sleep(jitter(refreshMs), done.signal);
    }
  } catch (error) {
    signal?.throwIfAborted();
    if (!done.signal.aborted) throw error;
  } finally {
    done.abort();
  }
}

// Countdown reports the seconds until a time of the server. It never uses the device's date.
//
// The network and caches only make a server_time older, and performance.now() only falls behind,
// when the device sleeps. So each response gives a lower bound of the server's clock, the highest
// bound is the best, and the countdown does not end early.
class Countdown {
  #offsets = []; // of the last responses, so that a corrected server clock takes effect
  #onTick;
  #interval;
  #end;

  constructor(onTick) {
    this.#onTick = onTick;
  }

  observe(serverTime) {
    this.#offsets = [...this.#offsets.slice(-7), Date.parse(serverTime) - performance.now()];
  }

  remainingMs() {
    return Math.max(0, this.#end - performance.now() - Math.max(...this.#offsets));
  }

  start(end) {
    this.stop();
    this.#end = new Date(end).getTime();
    let reported;
    const tick = () => {
      const seconds = Math.ceil(this.remainingMs() / 1000);
      if (seconds === reported) return;
      reported = seconds;
      this.#onTick?.(seconds);
    };
    this.#interval = setInterval(tick, tickMs);
    tick();
  }

  stop() {
    clearInterval(this.#interval);
  }
}

const queuePath = (sku) => `v1/queues/${encodeURIComponent(sku)}`;

// join answers challenges until a node issues a ticket.
async function join(options) {
  let challenge, answer;
  let audio = false;
  for (;;) {
    const token = await identityOf(options);
    if (!token) throw new QueueError({ code: 'identity_invalid', detail: 'There is no identity token.' });
    const reply = await call(options, `${queuePath(options.sku)}/tickets`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({ identity_token: token, challenge, answer, audio }),
    }, 'challenge_required');
    if (!reply.code) return reply;
    const receivedAt = performance.now();
    challenge = reply.challenge;
    if (reply.captcha) { // An early join gets its challenge back without one.
      if (!options.onCaptcha) throw new QueueError({ code: reply.code, detail: 'This SKU needs the option onCaptcha.' });
      answer = await options.onCaptcha({ url: reply.captcha, audio, again: answer !== undefined });
      if (typeof answer !== 'string') {
        audio = Boolean(answer.audio);
        challenge = undefined;
        answer = undefined;
      }
    }
    const waitMs = Math.max(challenge ? reply.wait_ms : 0, minPauseMs);
    await sleep(receivedAt + waitMs - performance.now(), options.signal);
  }
}

// call returns a successful response or the expected problem. It retries while nodes are
// unreachable or overloaded, which at worst costs the user another CAPTCHA.
async function call({ signal, onRetry }, path, init, expected) {
  const url = new URL(path, base);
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
    if (expected && body?.code === expected) return body;
    if (response?.ok && (body?.state || body?.server_time)) return body;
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

// sleep ends early if the device's date jumps against performance.now(). Either the device
// has slept, which also stops its timers, or its date was changed. Only the server can tell which.
function sleep(ms, signal) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const end = () => {
      clearTimeout(timer);
      clearInterval(watch);
      signal?.removeEventListener('abort', end);
      if (signal?.aborted) reject(signal.reason);
      else resolve();
    };
    const gap = () => Date.now() - performance.now();
    const before = gap();
    const watch = setInterval(() => {
      if (Math.abs(gap() - before) > 1000) end();
    }, minPauseMs);
    const timer = setTimeout(end, Math.min(ms, 2 ** 31 - 1)); // A longer delay would overflow to 0.
    signal?.addEventListener('abort', end);
  });
}
