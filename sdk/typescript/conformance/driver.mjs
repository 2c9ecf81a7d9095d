// Connects the client to the conformance suite. docs/design/conformance.md defines the protocol.

import { createInterface } from 'node:readline';
import { inspect } from 'node:util';
import {
  Holdfast,
  NotExecutedError,
  OutcomeUnknownError,
  signIdentityToken,
  verifyDraw,
  verifyWebhook,
} from '../dist/index.js';

const clients = new Map(); // by name
const running = new Map(); // AbortController by call
const unknowns = new Map(); // OutcomeUnknownError by call

/**
 * These calls return a result of `place`. Each gets the client, the line and the call's options.
 */
const placements = {
  place: (h, c, o) => h.orders.place(c.body, { ...o, key: c.key ?? undefined, retry: c.retry }),
  resolve: (_, c, o) => unknowns.get(c.call).resolve(o),
  abandon: (_, c, o) => unknowns.get(c.call).abandon(o),
  abandon_key: (h, c, o) => h.orders.abandon(c.body, { ...o, key: c.key }),
};

/** These calls return a value. */
const calls = {
  open,
  settle,
  follow,
  interrupt: (_, c) => running.get(c.call)?.abort(),
  verify_webhook: (_, c) => verifyWebhook(c.payload, c.headers, c.secret).events,
  verify_draw: (_, c) => verifyDraw(c.draw, { commitment: c.commitment }),
  identity_token: (_, c) => signIdentityToken({ user: c.user, sku: c.sku }, c.secret),
  place_batch: async (h, c, o) =>
    (await h.orders.placeBatch(c.body.orders, o)).map(({ error, ...result }) => ({
      problem: error?.problem,
      ...result,
    })),
  quote: (h, c, o) => h.quotes.create(c.body, o),
  get_order: (h, c, o) => h.orders.get(c.order_id, o),
  list_orders: (h, c, o) => collect(h.orders.list(orderFilter(c), o)),
  change_order: (h, c, o) => h.orders.update(c.order_id, c.body, o),
  confirm: (h, c, o) => h.payments.confirm(c.order_id, c.body, o),
  report_payment: (h, c, o) => h.payments.report(c.order_id, c.body, o),
  mark_refunded: (h, c, o) => h.payments.markRefunded(c.order_id, c.body, o),
  list_refunds: (h, _, o) => collect(h.payments.listRefunds({}, o)),
  cancel_order: (h, c, o) => h.orders.cancel(c.order_id, {}, o),
  return_order: (h, c, o) => h.orders.return(c.order_id, c.body, { ...o, key: c.key }),
  get_outcome: (h, c, o) => h.orders.outcome(c.sku, c.key, o),
  fence: (h, c, o) => h.orders.fence(c.sku, c.key, o),
  availability: (h, c, o) => h.skus.availability(c.sku, o),
  availabilities: (h, c, o) => h.skus.availabilities(c.body.skus, o),
  variant_availability: (h, c, o) => h.skus.variantAvailability(c.sku, o),
  join_queue: (h, c, o) => h.queues.join(c.sku, { user: c.user }, o),
  queue_position: (h, c, o) => h.queues.position(c.sku, c.ticket, o),
  create_sku: (h, c, o) => h.skus.create(c.sku, c.body, o),
  update_sku: (h, c, o) => h.skus.update(c.sku, c.body, o),
  get_sku: (h, c, o) => h.skus.get(c.sku, o),
  delete_sku: (h, c, o) => h.skus.delete(c.sku, { if_id: c.if_id }, o),
  list_skus: (h, c, o) => collect(h.skus.list({ prefix: c.prefix }, o)),
  upsert_skus: (h, c, o) => h.skus.upsert(c.body.skus, {}, o),
  add_variants: (h, c, o) => h.skus.addVariants(c.sku, c.body, o),
  list_variants: (h, c, o) => collect(h.skus.listVariants(c.sku, { limit: c.limit }, o)),
  adjust: (h, c, o) => h.skus.adjust(c.sku, c.body, { ...o, key: c.key }),
  count: (h, c, o) => h.skus.count(c.sku, c.body, o),
  shortfall: (h, c, o) => h.skus.shortfall(c.sku, { variant: c.variant }, o),
  get_draw: (h, c, o) => h.draws.get(c.sku, { cursor: c.cursor, limit: c.limit }, o),
  submit_draw: (h, c, o) => h.draws.submit(c.sku, c.body, o),
  export_draw: (h, c, o) => h.draws.export(c.sku, o),
  freeze: (h, c, o) => h.skus.freeze(c.sku, {}, o),
  unfreeze: (h, c, o) => h.skus.unfreeze(c.sku, {}, o),
};

function open(_, call) {
  const client = new Holdfast({
    nodes: call.nodes,
    adminNodes: call.admin_nodes,
    apiKey: call.api_key,
    attemptTimeoutMs: call.attempt_timeout_ms,
  });
  clients.set(call.client, client);
  return print(client);
}

async function settle(client, { order_id, payment_id, amount, revision, refunded, refund_fails }, options) {
  const refunds = [];
  const provider = {
    refund(charge) {
      if (refund_fails) throw new Error('the provider is down');
      refunds.push(charge);
    },
    review() {},
  };
  const { result } = await client.payments.settle({ order_id, payment_id, amount, revision, refunded }, provider, options);
  return { result, refunds };
}

async function follow(client, { cursor, sku, limit, until }, { signal }) {
  const events = [];
  for await (const page of client.feed.follow({ cursor, sku, limit }, { signal })) {
    events.push(...page.events);
    if (page.events.some((event) => event.type === until)) return { events, cursor: page.next_cursor };
  }
  throw new Error('the feed ended');
}

function orderFilter(call) {
  const names = ['user', 'sku', 'state', 'payment_id', 'client_ref', 'source'];
  return Object.fromEntries(Object.entries(call).filter(([name]) => names.includes(name)));
}

async function collect(items) {
  const all = [];
  for await (const item of items) all.push(item);
  return all;
}

function print(value) {
  return inspect(value, { depth: null, showHidden: true });
}

async function execute(call) {
  const controller = new AbortController();
  running.set(call.id, controller);
  const args = [clients.get(call.client), call, { timeoutMs: call.timeout_ms, signal: controller.signal }];
  try {
    if (call.op in placements) return await placements[call.op](...args);
    return { outcome: 'ok', value: await calls[call.op](...args) };
  } catch (error) {
    const message = print(error);
    if (error instanceof NotExecutedError)
      return { outcome: 'not_executed', code: error.problem?.code, quote: error.quote, key: error.key, message };
    if (!(error instanceof OutcomeUnknownError)) return { outcome: 'error', message };
    unknowns.set(call.id, error);
    return { outcome: 'unknown', key: error.key, message };
  } finally {
    running.delete(call.id);
  }
}

const input = createInterface({ input: process.stdin });
input.on('line', async (line) => {
  const call = JSON.parse(line);
  const result = JSON.stringify({ id: call.id, ...(await execute(call)) });
  // An event prints its version as a string, and the protocol has a number.
  console.log(result.replace(/"version":"(\d+)"/g, '"version":$1'));
});
input.on('close', () => clients.forEach((client) => client.close()));
