// Sends concurrent orders, payments, cancellations, changes and returns as batches. A call that
// finds no request in flight for its lane leaves at the end of the current turn of the event loop.
// Later calls wait in the lane, and leave together when that request ends. Groups therefore grow
// with the load, and a single call is not delayed.
//
// Invariants:
//
//   - The calls of a lane name the same shards, so an election delays no call for other shards.
//   - Payments have separate lanes, so they never wait for orders.
//   - A group has no marked retries, because Idempotency-Retry applies to a whole request.
//   - The server's timeout ends before the deadline of every call in the group.
//   - A group's request is withdrawn when its last caller has left, and not earlier.
//   - If the server rejects a group as malformed, each of its calls is sent alone.

import { isText } from './input.js';
import { partitionOfSku } from './partitions.js';
import { itemFailure, type Reply } from './reply.js';
import type { Call } from './retry.js';
import type { Attempt, Done, Request, Transport, Withdraw } from './transport.js';
import type { OrderState } from './types.js';

/** A full lane leaves at once. A group is answered as a whole, so a larger one would be slower. */
const MAX_GROUP = 256;
/** Calls wait at most this long for the request in flight, which may be stalled. */
const MAX_WAIT_MS = 100;
/** A longer body is sent alone, so a full group stays far below the size limit of a batch. */
const MAX_BODY_LENGTH = 4096;
/** Exceeds every valid text. */
const MAX_TEXT_LENGTH = 512;
const MAX_LIST_LENGTH = 16;

/** A single route rejects these fields, but they would change the meaning of an item. */
const ITEM_FIELDS = ['op', 'id', 'key'];
/** Only batches reach these bounds. New orders accept them, because they limit a flood. */
const BATCH_BOUNDS: unknown[] = ['max-batch-wait', 'max-body-memory'];

const TEXT_FIELDS = ['sku', 'variant', 'ref', 'user', 'client_ref', 'ticket', 'wave', 'shop'];
const NUMBER_FIELDS = ['qty', 'amount', 'unit_price', 'expected_total', 'hold_ttl_ms', 'score'];
const LIST_FIELDS = ['any_of', 'tags', 'codes', 'exclude'];

/** Reports whether an order is well-formed and not a cart, so that it cannot fail a whole batch. */
export function isPlainOrder(order: Record<string, unknown>): boolean {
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

/** What distinguishes a call for an existing order in a batch. */
interface Command {
  op: 'pay' | 'confirm' | 'cancel' | 'change' | 'return';
  id: string;
}

interface Member {
  /** Would send the call alone. */
  request: Request;
  /** Is absent for a new order. */
  command: Command | undefined;
  attempt: Attempt;
  done: Done;
  /** Changes when the call is sent. */
  withdraw: Withdraw;
}

/** Exists while calls wait, or while the calls that left last are in flight. */
interface Lane {
  name: string;
  waiting: Set<Member>;
  /** Counts the departures. Only the latest departure may trigger the next one. */
  departures: number;
  timer?: NodeJS.Timeout;
}

interface ItemResult {
  order?: Record<string, unknown>;
  payment?: Record<string, unknown>;
  replayed?: boolean;
  current_state?: OrderState;
  problem?: unknown;
}

export class Grouper {
  readonly #transport: Transport;
  readonly #lanes = new Map<Lane['name'], Lane>();
  /** Is false if only `placeBatch` groups. */
  readonly enabled: boolean;

  constructor(transport: Transport, enabled: boolean) {
    this.#transport = transport;
    this.enabled = enabled;
  }

  /** Returns the `send` of a call for an existing order. */
  forCommand(op: Command['op'], id: string, params: object): Call['send'] {
    return this.enabled ? this.sender(params, { op, id }) : undefined;
  }

  /**
   * Returns the `send` of a plain order, a cart or a command. The last two need no check of their
   * fields, because the server rejects only their item.
   */
  sender(params: object, command?: Command): Call['send'] {
    const fields = (params ?? {}) as Record<string, unknown>;
    if (ITEM_FIELDS.some((name) => fields[name] !== undefined)) return undefined;
    const lines = Array.isArray(fields['lines']) ? fields['lines'].flatMap((line) => partitionOfSku(line?.sku) ?? []) : [];
    return (attempt, done, request) => {
      const { partition, body = '' } = request;
      const fits = partition !== undefined && body.startsWith('{') && body.length <= MAX_BODY_LENGTH;
      if (!fits || attempt.inDoubt || attempt.avoid) return this.#transport.send(request, attempt, done);
      return this.#join(this.#laneOf(this.#laneName(partition, lines, command)), request, command, attempt, done);
    };
  }

  /** Names the order's shard, and then those of its lines. A partition replaces an unknown one. */
  #laneName(partition: number, lines: number[], command: Command | undefined): string {
    const routes = this.#transport.routes(false);
    const shardName = (p: number) => String(routes.shardOf(p) || `p${p}`);
    const home = shardName(partition);
    if (command?.op === 'pay' || command?.op === 'confirm') return `${home} payments`;
    return lines.length === 0 ? home : [...new Set([home, ...lines.map(shardName).sort()])].join(' ');
  }

  #join(lane: Lane, request: Request, command: Command | undefined, attempt: Attempt, done: Done): Withdraw {
    const leaveLane = () => {
      lane.waiting.delete(member);
      return false;
    };
    const member: Member = { request, command, attempt, done, withdraw: leaveLane };
    lane.waiting.add(member);
    if (lane.waiting.size >= MAX_GROUP) this.#depart(lane, lane.departures);
    return () => member.withdraw();
  }

  #laneOf(name: string): Lane {
    const known = this.#lanes.get(name);
    if (known) return known;
    const lane: Lane = { name, waiting: new Set(), departures: 0 };
    this.#lanes.set(name, lane);
    setImmediate(() => this.#depart(lane, 0));
    return lane;
  }

  /** Sends all waiting calls, unless another departure has followed the given one. */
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

    const body = `{"orders":[${group.map(batchItem).join(',')}]}`;
    const batch: Request = {
      method: 'POST',
      path: '/v1/orders:batch',
      body,
      partition: first.request.partition,
      expect: 'results',
    };
    const deadline = Math.min(...group.map((member) => member.attempt.deadline));
    const attempt: Attempt = { inDoubt: false, deadline };
    const callers = new Set(group);
    const withdrawBatch = this.#transport.send(batch, attempt, (reply) => {
      const malformed = !reply.ok && (reply.problem?.status === 400 || reply.problem?.status === 413);
      group.forEach((member, i) => {
        if (!callers.has(member)) return;
        const own = itemReply(reply, member, i, group.length);
        const metBatchBound = member.command && !own.ok && BATCH_BOUNDS.includes(own.problem?.bound);
        if (malformed || metBatchBound) this.#sendAlone(member, () => {});
        else member.done(own);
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
 * A batch has one timeout, so only calls with similar deadlines share a group: each keeps at least
 * three quarters of its time. Calls whose deadline has passed are left to their timers.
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

function batchItem({ request: { key, body = '{}' }, command }: Member): string {
  const head = command ? JSON.stringify({ ...command, key }).slice(0, -1) : `{"key":${JSON.stringify(key)}`;
  return body === '{}' ? `${head}}` : `${head},${body.slice(1)}`;
}

/** Returns the reply that one call of a batch would have got alone. */
function itemReply(batch: Reply, { request, command }: Member, index: number, size: number): Reply {
  if (!batch.ok) return batch;
  const results = batch.body['results'] as (ItemResult | null)[] | null;
  const item = results?.length === size ? results[index] : undefined;
  const body = command?.op === 'pay' ? item?.payment : item?.order;
  if (!item || !body?.[request.expect!]) return itemFailure(item?.problem);
  return { ok: true, body, replayed: item.replayed === true, currentState: item.current_state };
}
