import { Draws } from './draws.js';
import { invalidArgument, NotExecutedError } from './errors.js';
import { Feed } from './feed.js';
import { Grouper } from './group.js';
import { checkOptions, secretText, VISIBLE_ASCII } from './input.js';
import { Orders } from './orders.js';
import { Payments } from './payments.js';
import { Queues } from './queues.js';
import { Quotes } from './quotes.js';
import { Retrier, type Call } from './retry.js';
import { Routes } from './routes.js';
import { Skus } from './skus.js';
import { Transport } from './transport.js';
import type { CallOptions, Check, Version } from './types.js';

export interface HoldfastOptions {
  /**
   * The public listeners, such as `http://10.0.0.1:8080`, as a list or separated by commas. Use the
   * host and port that each node advertises, so that orders can go straight to their leader.
   */
  nodes?: string | readonly string[] | undefined;
  /** The admin listeners, such as `http://10.0.0.1:8081`. For `skus`, `draws` and `feed`. */
  adminNodes?: string | readonly string[] | undefined;
  /** The API key, or the content of its file. */
  apiKey?: string | Uint8Array | undefined;
  /** Replaces `apiKey` on the admin listeners. */
  adminApiKey?: string | Uint8Array | undefined;
  /** The certificates of a private CA, in PEM. They replace the CAs that Node.js trusts. */
  ca?: string | Uint8Array | undefined;
  /** The time for all attempts of a call. The default is 10,000, which outlasts an election. */
  timeoutMs?: number | undefined;
  /**
   * The time for one attempt, at most 60,000. The default is 5,000. Use one value in all processes.
   */
  attemptTimeoutMs?: number | undefined;
  /**
   * `false` sends each call in a separate request. By default, concurrent orders, payments,
   * cancellations, changes and returns share requests.
   */
  grouping?: boolean | undefined;
  /** Repeats orders, changes and payments that a restore has lost. Never set it for the requests of buyers. */
  recovery?: boolean | undefined;
}

const OPTIONS = [
  'nodes',
  'adminNodes',
  'apiKey',
  'adminApiKey',
  'ca',
  'timeoutMs',
  'attemptTimeoutMs',
  'grouping',
  'recovery',
];

/** A client of one cluster. Create it once, and share it in the whole process. */
export class Holdfast {
  readonly orders: Orders;
  readonly quotes: Quotes;
  readonly payments: Payments;
  readonly skus: Skus;
  readonly draws: Draws;
  readonly queues: Queues;
  readonly feed: Feed;
  readonly server: Server;
  readonly #retrier: Retrier;

  /** Checks the options, and does not connect yet. */
  constructor(options: HoldfastOptions) {
    checkOptions(options, OPTIONS);
    const { timeoutMs = 10_000, attemptTimeoutMs = 5000, grouping = true } = options;
    if (typeof timeoutMs !== 'number' || !(timeoutMs > 0)) {
      throw invalidArgument('The option timeoutMs must be a positive number.');
    }
    if (!Number.isInteger(attemptTimeoutMs) || attemptTimeoutMs < 1 || attemptTimeoutMs > 60_000) {
      throw invalidArgument('The option attemptTimeoutMs must be an integer from 1 to 60000.');
    }
    const apiKey = parseApiKey('apiKey', options.apiKey);
    const adminApiKey = parseApiKey('adminApiKey', options.adminApiKey) ?? apiKey;
    const listeners = { routes: new Routes('nodes', options.nodes), apiKey, recovery: options.recovery === true };
    const admin = { routes: new Routes('adminNodes', options.adminNodes), apiKey: adminApiKey };
    if (listeners.routes.isEmpty && admin.routes.isEmpty) {
      throw invalidArgument("The option nodes is missing. For a local node, pass nodes: ['http://127.0.0.1:8080'].");
    }
    const transport = new Transport(listeners, admin, attemptTimeoutMs, parseCa(options.ca));
    this.#retrier = new Retrier(transport, timeoutMs, attemptTimeoutMs);
    const grouper = new Grouper(transport, grouping);
    this.orders = new Orders(this.#retrier, grouper);
    this.quotes = new Quotes(this.#retrier);
    this.payments = new Payments(this.#retrier, grouper);
    this.skus = new Skus(this.#retrier);
    this.draws = new Draws(this.#retrier);
    this.queues = new Queues(this.#retrier);
    this.feed = new Feed(this.#retrier);
    this.server = new Server(this.#retrier);
  }

  /**
   * Ends all running calls as an abort would, and closes the connections. An idle client does not
   * keep the process alive, so a script need not call it.
   */
  close(): void {
    this.#retrier.close();
  }
}

function parseApiKey(option: string, value: HoldfastOptions['apiKey']): string | undefined {
  if (value === undefined || value === '') return undefined;
  const key = secretText(`option ${option}`, value);
  if (!VISIBLE_ASCII.test(key)) {
    throw invalidArgument(`The option ${option} must be one API key, without spaces and without "Bearer".`);
  }
  return key;
}

function parseCa(value: HoldfastOptions['ca']): string | undefined {
  if (value === undefined) return undefined;
  const pem = secretText('option ca', value);
  if (!pem.includes('-----BEGIN CERTIFICATE-----')) {
    throw invalidArgument('The option ca must be the content of a PEM file, not its path.');
  }
  return pem;
}

/** Describes the node that the client currently prefers. */
export class Server {
  readonly #retrier: Retrier;

  /** @internal */
  constructor(retrier: Retrier) {
    this.#retrier = retrier;
  }

  /** Returns if a node's process is running, and throws otherwise. */
  async live(options: CallOptions = {}): Promise<void> {
    await this.#retrier.read(this.#call('/livez', 'live'), options);
  }

  /** Reports whether the node can serve requests. A node that is not ready is not an error. */
  async ready(options: CallOptions = {}): Promise<{ ready: boolean; checks: Check[] }> {
    const call: Call = { ...this.#call('/readyz?verbose', 'ready'), mayRetry: (failure) => !failure.problem?.checks };
    try {
      return await this.#retrier.read(call, options);
    } catch (error) {
      if (error instanceof NotExecutedError && error.problem?.checks)
        return { ready: false, checks: error.problem.checks };
      throw error;
    }
  }

  /** Returns the node's build. */
  async version(options: CallOptions = {}): Promise<Version> {
    return this.#retrier.read(this.#call('/version', 'version'), options);
  }

  /** Returns the node's OpenAPI document. */
  async contract(options: CallOptions = {}): Promise<Record<string, unknown>> {
    return this.#retrier.read(this.#call('/openapi.json', 'openapi'), options);
  }

  #call(path: string, expect: string): Call {
    return { admin: this.#retrier.transport.routes(false).isEmpty, method: 'GET', path, expect };
  }
}
