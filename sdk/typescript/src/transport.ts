// Sends one attempt. It uses node:http, because an error of fetch does not show whether a request
// has left the process. It never retries and never follows a redirect.

import * as http from 'node:http';
import * as https from 'node:https';
import { isProblem, itemFailure, noAnswer, problemFailure, type Failure, type Reply } from './reply.js';
import type { Node, Routes } from './routes.js';
import type { OrderState } from './types.js';

/** A node closes a new connection after five idle seconds, so the client closes it first. */
const IDLE_TIMEOUT_MS = 4000;
const MAX_CONNECTIONS_PER_NODE = 256;
const MAX_RESPONSE_BYTES = 64 << 20;
const MAX_RETRY_AFTER_MS = 24 * 3600 * 1000;

export interface Request {
  admin?: boolean;
  method: 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE';
  path: string;
  body?: string;
  key?: string;
  headers?: Record<string, string>;
  /** The request goes to this partition's leader. */
  partition?: number | undefined;
  /** A field of every successful response. Without it, the response is a proxy's. */
  expect?: string;
  /** The time for which the server may hold a long poll. No timeout counts it. */
  waitMs?: number;
  parse?: (text: string) => unknown;
}

export interface Attempt {
  /** An earlier attempt may have been executed. */
  inDoubt: boolean;
  /** On the clock of performance.now. */
  deadline: number;
  /** The node of the previous attempt. */
  avoid?: Node | undefined;
  /** The nodes that have failed since the call met an open circuit breaker. */
  tried?: readonly Node[] | undefined;
  /** Is set when the attempt is sent. */
  node?: Node | undefined;
}

export type Done = (reply: Reply) => void;

/** Stops waiting for an attempt, and reports whether the attempt may reach a node. */
export type Withdraw = () => boolean;

/** The addresses of one kind of listener, and the API key for them. */
export interface Listeners {
  routes: Routes;
  apiKey: string | undefined;
  recovery?: boolean;
}

export class Transport {
  readonly #public: Listeners;
  readonly #admin: Listeners;
  readonly #attemptTimeoutMs: number;
  readonly #http: http.Agent;
  readonly #https: https.Agent;

  constructor(listeners: Listeners, admin: Listeners, attemptTimeoutMs: number, ca: string | undefined) {
    this.#public = listeners;
    this.#admin = admin;
    this.#attemptTimeoutMs = attemptTimeoutMs;
    // An agent's timeout closes only idle connections, and those do not keep the process alive.
    const pool = { keepAlive: true, timeout: IDLE_TIMEOUT_MS, maxSockets: MAX_CONNECTIONS_PER_NODE };
    this.#http = new http.Agent(pool);
    this.#https = new https.Agent({ ...pool, ca });
  }

  routes(admin: boolean | undefined): Routes {
    return (admin ? this.#admin : this.#public).routes;
  }

  close(): void {
    this.#http.destroy();
    this.#https.destroy();
  }

  /** Starts an attempt. It calls `done` at most once, and not after the attempt was withdrawn. */
  send(request: Request, attempt: Attempt, done: Done): Withdraw {
    const routes = this.routes(request.admin);
    const node = routes.pick(request.partition, attempt.avoid, attempt.tried);
    attempt.node = node;
    const due = performance.now() + (request.waitMs ?? 0);
    const outgoing = this.#open(node, request, attempt);
    let sent = false;
    let ended = false;

    const end = (reply: Reply) => {
      if (ended) return;
      ended = true;
      recordHealth(node, reply, due);
      done(reply);
    };
    const fail = (error: Error) => end(connectionFailure(node, sent, error));
    // Nothing is written before the connection is ready, so `sent` is exact, and the wait for a
    // connection does not move the server's deadline.
    const write = () => {
      if (ended) return;
      sent = true;
      outgoing.setHeader('Request-Timeout-Ms', this.#serverTimeoutMs(request, attempt));
      outgoing.end(request.body);
    };
    outgoing.on('socket', (socket) => {
      if (socket.pending) socket.once(node.url.protocol === 'https:' ? 'secureConnect' : 'connect', write);
      else write();
    });
    outgoing.on('error', fail);
    outgoing.on('response', (response) => {
      response.on('error', fail);
      readText(response, (text) => {
        if (request.partition !== undefined) routes.learn(request.partition, response.headers);
        end(interpret(node, request, response, text));
      });
    });
    return () => {
      if (!ended) {
        ended = true;
        node.timedOut(due);
        node.unanswered(due);
        outgoing.destroy();
      }
      return sent;
    };
  }

  #open(node: Node, request: Request, attempt: Attempt): http.ClientRequest {
    const { apiKey, recovery } = request.admin ? this.#admin : this.#public;
    const headers: http.OutgoingHttpHeaders = { ...request.headers };
    if (apiKey) headers['Authorization'] = `Bearer ${apiKey}`;
    if (recovery) headers['Holdfast-Recovery'] = 'true';
    if (request.key) headers['Idempotency-Key'] = request.key;
    if (attempt.inDoubt) headers['Idempotency-Retry'] = 'true';
    if (request.body !== undefined) {
      headers['Content-Type'] = 'application/json';
      headers['Content-Length'] = Buffer.byteLength(request.body);
    }
    const options = {
      host: node.url.hostname.replace(/^\[|\]$/g, ''),
      port: node.url.port,
      method: request.method,
      path: node.prefix + request.path,
      headers,
    };
    return node.url.protocol === 'https:'
      ? https.request({ ...options, agent: this.#https })
      : http.request({ ...options, agent: this.#http });
  }

  #serverTimeoutMs(request: Request, attempt: Attempt): number {
    // The refusal of a retry is remembered until this timeout ends, and must outlast every earlier
    // attempt (R4). So a retry gets the full time, even if its caller has less.
    if (attempt.inDoubt) return this.#attemptTimeoutMs;
    // The server times out first, because it can report whether the request was executed.
    const left = attempt.deadline - performance.now() - (request.waitMs ?? 0);
    return Math.max(1, Math.floor(left - Math.min(left / 10, 100)));
  }
}

function readText(response: http.IncomingMessage, done: (text: string) => void): void {
  const chunks: Buffer[] = [];
  let size = 0;
  response.on('data', (chunk: Buffer) => {
    chunks.push(chunk);
    size += chunk.length;
    if (size > MAX_RESPONSE_BYTES) response.destroy(new Error(`the response exceeds ${MAX_RESPONSE_BYTES} bytes`));
  });
  response.on('end', () => done(Buffer.concat(chunks).toString()));
}

function interpret(node: Node, request: Request, response: http.IncomingMessage, text: string): Reply {
  const { statusCode: status = 0, headers } = response;
  const succeeded = status >= 200 && status < 300;
  const body = parseObject(text, (succeeded && request.parse) || JSON.parse);
  if (succeeded && body && (request.expect === undefined || request.expect in body)) {
    const currentState = headers['holdfast-order-state'] as OrderState | undefined;
    return { ok: true, body, replayed: headers['idempotent-replayed'] === 'true', currentState };
  }
  const retryAfterMs = parseRetryAfter(headers['retry-after']);
  if (!succeeded && isProblem(body)) return problemFailure(body, retryAfterMs);
  if (status === 400 && headers['holdfast-requires-tls']) {
    const advice = `${node.url.host} requires TLS. Start its address with https://.`;
    return { ...noAnswer('unreachable', false, advice), transient: false };
  }
  // The body is not quoted, because an error page can repeat the request's API key.
  const advice = `${node.url.origin} returned status ${status} without Holdfast's JSON. Check the address and any proxy.`;
  return { ...noAnswer('bad_response', true, advice), retryAfterMs };
}

function parseObject(text: string, parse: (text: string) => unknown): Record<string, unknown> | undefined {
  try {
    const value = parse(text);
    return typeof value === 'object' && value !== null ? (value as Record<string, unknown>) : undefined;
  } catch {
    return undefined;
  }
}

/** Holdfast sends seconds. A proxy may send a date. */
function parseRetryAfter(header: string | undefined): number {
  if (header === undefined) return 0;
  const ms = /^\d+$/.test(header) ? Number(header) * 1000 : Date.parse(header) - Date.now();
  return ms > 0 ? Math.min(ms, MAX_RETRY_AFTER_MS) : 0;
}

function connectionFailure(node: Node, sent: boolean, error: NodeJS.ErrnoException): Failure {
  // The error of a malformed response has its bytes, which can repeat the request's API key.
  Reflect.deleteProperty(error, 'rawPacket');
  const reason = error.code ?? error.message;
  if (sent) return noAnswer('connection_lost', true, `The connection to ${node.url.origin} broke (${reason}).`, error);
  let advice = 'Check the address, and that the node is running.';
  if (/SELF_SIGNED|UNABLE_TO_/.test(reason)) advice = 'Pass the certificate of its CA as the option ca.';
  else if (/CERT/.test(reason)) advice = "Check the names and dates in its certificate, and this machine's clock.";
  else if (/EPROTO|ERR_SSL/.test(reason)) advice = 'If the node does not use TLS, start its address with http://.';
  return noAnswer('unreachable', false, `Cannot connect to ${node.url.origin} (${reason}). ${advice}`, error);
}

/**
 * Counts a failure against a node if another node may do better. A batch counts as its first item.
 */
function recordHealth(node: Node, reply: Reply, due: number): void {
  const item = reply.ok && (reply.body['results'] as { problem?: unknown }[] | undefined)?.[0]?.problem;
  const result = item ? itemFailure(item) : reply;
  if (result.ok || result.problem) node.probeAt = 0;
  else node.unanswered(due);
  if (result.ok || !result.transient || ['overloaded', 'degraded', 'rate_limited'].includes(result.code)) {
    node.succeeded();
  } else if (result.code === 'deadline_exceeded' || result.code === 'outcome_unknown') {
    node.timedOut(due);
  } else {
    node.failed();
  }
}
