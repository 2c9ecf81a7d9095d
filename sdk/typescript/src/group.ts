// Sends concurrent orders as batches. An order that finds no request in flight for its shard leaves
// at the end of the current turn of the event loop. Later orders wait in a lane, and leave together
// when that request ends. Groups therefore grow with the load, and a single order is not delayed.
//
// Invariants:
//
//   - A group has one shard, so an election delays only the orders of that shard.
//   - A group has no marked retries, because Idempotency-Retry applies to a whole request.
//   - The server's timeout ends before the deadline of every order in the group.
//   - A group's request is withdrawn when its last caller has left, and not earlier.
//   - If the server rejects a group as malformed, each of its orders is sent alone.

import { isText } from './input.js';
import { itemFailure, type Reply } from './reply.js';
import type { Attempt, Done, Request, Transport, Withdraw } from './transport.js';
import type { Order, OrderState } from './types.js';

/** A full lane leaves at once. A group is answered as a whole, so a larger one would be slower. */
const MAX_GROUP = 256;
/** Orders wait at most this long for the request in flight, which may be stalled. */
const MAX_WAIT_MS = 100;
/** Exceeds every valid text, and keeps a full group far below the size limit of a batch. */
const MAX_TEXT_LENGTH = 512;
const MAX_LIST_LENGTH = 16;

const TEXT_FIELDS = ['sku', 'variant', 'ref', 'user', 'client_ref', 'ticket', 'wave', 'shop'];
const NUMBER_FIELDS = ['qty', 'amount', 'unit_price', 'expected_total', 'hold_ttl_ms', 'score'];
const LIST_FIELDS = ['any_of', 'tags', 'codes', 'exclude'];

/** Reports whether an order is well-formed and not a cart, so that it cannot fail a whole batch. */
export function fitsGroup(order: Record<string, unknown>): boolean {
  for (const name in order) {
    const value = order[name];
    if (value !== undefined && !fitsField(name, value)) return false;
  }
  return order['sku'] !== undefined && order['user'] !== undefined;
}

function fitsField(name: string, value: unknown): boolean {
  if (TEXT_FIELDS.includes(name)) return isShortText(value);
  if (NUMBER_FIELDS.includes(name)) return Number.isSafeInteger(value);
  if (LIST_FIELDS.includes(name)) return Array.isArray(value) && value.length <= MAX_LIST_LENGTH && value.every(isShortText);
  return name === 'waitlist' && typeof value === 'boolean';
}

const isShortText = (value: unknown) => isText(value) && value.length <= MAX_TEXT_LENGTH;

/** The request that would place an order alone. */
export type OrderRequest = Request & { sku: string; key: string; body: string };

interface Member {
  request: OrderRequest;
  attempt: Attempt;
  done: Done;
  /** Changes when the order is sent. */
  withdraw: Withdraw;
}

/** Exists while orders wait, or while the orders that left last are in flight. */
interface Lane {
  /** A shard, or a SKU whose shard is still unknown. */
  name: number | string;
  waiting: Set<Member>;
  /** Counts the departures. Only the latest departure may trigger the next one. */
  departures: number;
  timer?: NodeJS.Timeout;
}

interface ItemResult {
  order?: Order;
  replayed?: boolean;
  current_state?: OrderState;
  problem?: unknown;
}

export class Grouper {
  readonly #transport: Transport;
  readonly #lanes = new Map<Lane['name'], Lane>();

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Is like Transport.send, for an order that fits a group. */
  send(request: OrderRequest, attempt: Attempt, done: Done): Withdraw {
    if (attempt.inDoubt || attempt.avoid) return this.#transport.send(request, attempt, done);
    const lane = this.#laneOf(request.sku);
    const leaveLane = () => {
      lane.waiting.delete(member);
      return false;
    };
    const member: Member = { request, attempt, done, withdraw: leaveLane };
    lane.waiting.add(member);
    if (lane.waiting.size >= MAX_GROUP) this.#depart(lane, lane.departures);
    return () => member.withdraw();
  }

  #laneOf(sku: string): Lane {
    const name = this.#transport.routes(false).shardOf(sku) ?? sku;
    const known = this.#lanes.get(name);
    if (known) return known;
    const lane: Lane = { name, waiting: new Set(), departures: 0 };
    this.#lanes.set(name, lane);
    setImmediate(() => this.#depart(lane, 0));
    return lane;
  }

  /** Sends all waiting orders, unless another departure has followed the given one. */
  #depart(lane: Lane, after: number): void {
    if (lane.departures !== after) return;
    lane.departures++;
    clearTimeout(lane.timer);
    const groups = splitByDeadline([...lane.waiting]);
    lane.waiting.clear();
    if (groups.length === 0) {
      this.#lanes.delete(lane.name);
      return;
    }
    const departNext = () => this.#depart(lane, after + 1);
    lane.timer = setTimeout(departNext, MAX_WAIT_MS).unref();
    // setImmediate lets the answered callers order again. Otherwise they would miss the next group.
    for (const group of groups) this.#sendGroup(group, () => setImmediate(departNext));
  }

  #sendGroup(group: Member[], answered: () => void): void {
    const first = group[0]!;
    if (group.length === 1) return this.#sendAlone(first, answered);

    const items = group.map(({ request }) => `{"key":${JSON.stringify(request.key)},${request.body.slice(1)}`);
    const body = `{"orders":[${items.join(',')}]}`;
    const batch: Request = {
      method: 'POST',
      path: '/v1/orders:batch',
      body,
      sku: first.request.sku,
      expect: 'results',
    };
    const deadline = Math.min(...group.map((member) => member.attempt.deadline));
    const attempt: Attempt = { inDoubt: false, deadline };
    const callers = new Set(group);
    const withdrawBatch = this.#transport.send(batch, attempt, (reply) => {
      const malformed = !reply.ok && (reply.problem?.status === 400 || reply.problem?.status === 413);
      group.forEach((member, i) => {
        if (!callers.has(member)) return;
        if (malformed) this.#sendAlone(member, () => {});
        else member.done(itemReply(reply, i, group.length));
      });
      answered();
    });
    for (const member of group) {
      member.attempt.node = attempt.node;
      member.withdraw = () => {
        callers.delete(member);
        return callers.size > 0 || withdrawBatch();
      };
    }
  }

  #sendAlone(member: Member, answered: () => void): void {
    member.withdraw = this.#transport.send(member.request, member.attempt, (reply) => {
      member.done(reply);
      answered();
    });
  }
}

/**
 * A batch has one timeout, so only orders with similar deadlines share a group: each keeps at least
 * three quarters of its time. Orders whose deadline has passed are left to their timers.
 */
function splitByDeadline(members: Member[]): Member[][] {
  const now = performance.now();
  const groups = [];
  let rest = members.filter((member) => member.attempt.deadline > now);
  while (rest.length > 0) {
    const latest = Math.max(...rest.map((member) => member.attempt.deadline));
    const cutoff = latest - (latest - now) / 4;
    groups.push(rest.filter((member) => member.attempt.deadline >= cutoff));
    rest = rest.filter((member) => member.attempt.deadline < cutoff);
  }
  return groups;
}

/** Returns the reply that one order of a batch would have got alone. */
function itemReply(batch: Reply, index: number, size: number): Reply {
  if (!batch.ok) return batch;
  const results = batch.body['results'] as (ItemResult | null)[] | null;
  const item = results?.length === size ? results[index] : undefined;
  if (!item?.order) return itemFailure(item?.problem);
  return { ok: true, body: item.order, replayed: item.replayed === true, currentState: item.current_state };
}
