// Requests to the node that served the page.

const requestTimeoutMs = 10000; // exceeds the API's default timeout
const keyedAttempts = 3, retryMs = 1000;

// rolesThatMay has the roles for each kind of control. It only hides what the node would refuse.
export const rolesThatMay = {
  read: ['read', 'admin'], // see promotions and the audit log, which contain unused codes
  orders: ['read', 'support', 'admin'], // see orders and refunds
  support: ['support', 'admin'], // change orders
  admin: ['admin'],
};
export const may = (state, kind) => rolesThatMay[kind].includes(state.watch?.role);

// The key lasts as long as the tab.
// A cookie would need shared sessions and CSRF protection.
export const storedKey = () => sessionStorage.getItem('key');
export const storeKey = (key) => (key ? sessionStorage.setItem('key', key) : sessionStorage.removeItem('key'));

// Problem is an error response, or a missing response with status 0.
export class Problem extends Error {
  constructor(status, body = {}) {
    const field = [body.field, body.reason].filter(Boolean).join(' ');
    super([body.detail ?? 'The node did not respond.', field && `(${field})`].filter(Boolean).join(' '));
    this.status = status;
    this.code = body.code;
    this.body = body;
    // A command may have been executed, unless the node itself reports otherwise.
    this.unknown = !body.code || status === 500 || status === 504;
  }
}

// call returns the response's JSON or throws a Problem. The path is relative, so that the console
// also works below a proxy's prefix.
export async function call(method, path, { body, headers, key = storedKey() } = {}) {
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(), requestTimeoutMs);
  let response, json;
  try {
    response = await fetch(path, {
      method, cache: 'no-store', signal: timeout.signal, body: body && JSON.stringify(body),
      headers: {
        ...headers,
        ...(body && { 'Content-Type': 'application/json' }),
        ...(key && { Authorization: `Bearer ${key}` }),
      },
    });
    json = await response.json();
  } catch {
    throw new Problem(0);
  } finally {
    clearTimeout(timer);
  }
  if (!response.ok) throw new Problem(response.status, json);
  return json;
}

export const errorText = (error) => (error.unknown ? `The outcome is unknown. ${error.message}` : error.message);

// keepDoubt returns the error of a retry. Once an attempt is in doubt, only a response that depends
// on the stored state resolves it. A 503, for example, covers only the retry.
export function keepDoubt(earlier, error) {
  const decided = [404, 409, 412, 422].includes(error.status) || error.code === 'invalid_value';
  if (!earlier?.unknown || error.unknown || decided) return error;
  return Object.assign(error, { unknown: true, message: `The retry failed too: ${error.message}` });
}

// keyedSender returns a function that posts a command with an idempotency key. It keeps the key
// while the outcome is unknown, also between calls, so each dialog needs its own sender, and a
// subject; see ask.
export function keyedSender(newKey = () => `console-${randomID()}`) {
  let key, last;
  return async (path, body) => {
    if (!last?.unknown) key = newKey();
    for (let attempt = 1; ; attempt++) {
      const headers = { 'Idempotency-Key': key, 'Idempotency-Retry': String(Boolean(last?.unknown)) };
      try {
        return await call('POST', path, { body, headers });
      } catch (error) {
        last = keepDoubt(last, error);
        if (!last.unknown || attempt === keyedAttempts) throw last;
      }
      await sleep(retryMs);
    }
  };
}

export const orderPath = (id) => `v1/orders/${encodeURIComponent(id)}`;
export const skuPath = (sku) => `v1/skus/${encodeURIComponent(sku)}`;
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

// randomID avoids crypto.randomUUID, which needs HTTPS or localhost.
export const randomID = () => [...crypto.getRandomValues(new Uint32Array(3))].map((n) => n.toString(36)).join('');

// consoleURL returns the address of another node's console.
export const consoleURL = (node) => `${location.protocol}//${node.admin}/${location.hash}`;
