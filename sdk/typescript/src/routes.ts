// Selects the node for each request. Any node accepts any request, so a wrong choice costs only a
// forwarding hop.
//
// A leader hint selects among the configured nodes and never adds one. The API key therefore goes
// only to addresses that the caller has configured, with the configured scheme.

import { invalidArgument } from './errors.js';
import { PARTITIONS } from './partitions.js';

/**
 * A hint for a failed node is ignored for this long. The time doubles with each further failure.
 */
const MIN_COOLDOWN_MS = 1000;
const MAX_COOLDOWN_MS = 60_000;

/** A timeout counts as a failure only after this time, so an impatient caller diverts no others. */
const SILENCE_MS = 1000;

/**
 * During an outage, one call tries a silent node this often. The other calls skip it, because a
 * machine without power does not even refuse connections.
 */
const PROBE_INTERVAL_MS = 10_000;

/** One listener of one node. */
export class Node {
  readonly url: URL;
  /** A proxy's path prefix, without a final slash. */
  readonly prefix: string;
  failedAt = -Infinity;
  /** Is 0 unless the last request ended late and without a response. */
  probeAt = 0;
  #failures = 0;
  #silentSince: number | undefined;

  constructor(option: string, address: string) {
    const text = address.includes('://') ? address : `http://${address}`;
    const url = URL.canParse(text) ? new URL(text) : undefined;
    // The message does not quote the address, because that may contain a password.
    if (!url || !['http:', 'https:'].includes(url.protocol) || url.username || url.password || url.search) {
      throw invalidArgument(`Each address in ${option} must look like http://host:port, without a user or a query.`);
    }
    this.url = url;
    this.prefix = url.pathname.replace(/\/+$/, '');
    if (/\/v1(\/|$)/.test(url.pathname) && (this.prefix.startsWith('/v1') || this.prefix.endsWith('/v1'))) {
      throw invalidArgument(`${url.href} in ${option} must end before /v1, which the client appends.`);
    }
  }

  /**
   * The address in the form of the header Holdfast-Leader. A node behind a prefix matches no hint.
   */
  get hint(): string {
    const port = this.url.port || (this.url.protocol === 'https:' ? '443' : '80');
    return `${this.url.hostname}:${port}${this.prefix}`;
  }

  get available(): boolean {
    const cooldown = Math.min(MIN_COOLDOWN_MS * 2 ** (this.#failures - 1), MAX_COOLDOWN_MS);
    return this.#failures === 0 || performance.now() - this.failedAt >= cooldown;
  }

  succeeded(): void {
    this.#failures = 0;
    this.#silentSince = undefined;
  }

  failed(): void {
    if (this.available) this.#failures++; // Concurrent requests count as one failure.
    this.failedAt = performance.now();
  }

  /** Records a request that got no response, although one was due from the given time on. */
  unanswered(since: number): void {
    const now = performance.now();
    this.probeAt = now - since >= SILENCE_MS ? now + PROBE_INTERVAL_MS : 0;
  }

  /** Records a request that got no decision, although one was due from the given time on. */
  timedOut(since: number): void {
    this.#silentSince ??= since;
    if (performance.now() - this.#silentSince >= SILENCE_MS) this.failed();
  }
}

/** The public or the admin listeners of a cluster. */
export class Routes {
  readonly #nodes: Node[];
  readonly #byHint: Map<string, Node>;
  /** By partition. 0 means unknown. */
  readonly #shards = new Uint16Array(PARTITIONS);
  /** The latest Holdfast-Partitions of each shard. */
  readonly #owned = new Map<number, string>();
  readonly #leaders = new Map<number, Node | undefined>();
  #outageUntil = 0;

  constructor(option: string, addresses: string | readonly string[] = []) {
    const list: unknown = typeof addresses === 'string' ? addresses.split(',') : addresses;
    if (!Array.isArray(list) || !list.every((address) => typeof address === 'string')) {
      throw invalidArgument(`The option ${option} must be a list of addresses such as http://127.0.0.1:8080.`);
    }
    this.#nodes = list.map((address) => new Node(option, address.trim()));
    this.#byHint = new Map(this.#nodes.map((node) => [node.hint, node]));
  }

  get isEmpty(): boolean {
    return this.#nodes.length === 0;
  }

  /** Returns 0 if the shard is unknown. */
  shardOf(partition: number | undefined): number {
    return partition === undefined ? 0 : this.#shards[partition]!;
  }

  noteOpenBreaker(): void {
    this.#outageUntil = performance.now() + PROBE_INTERVAL_MS;
  }

  /** Returns the nodes that a call can still try. */
  candidates(tried: readonly Node[]): readonly Node[] {
    const now = performance.now();
    if (tried.length === 0 && now >= this.#outageUntil) return this.#nodes;
    return this.#nodes.filter((node) => now >= node.probeAt && !tried.includes(node));
  }

  pick(partition: number | undefined, avoid: Node | undefined, tried: readonly Node[] = []): Node {
    const candidates = this.candidates(tried);
    const node = this.#best(partition, avoid, candidates.length > 0 ? candidates : this.#nodes);
    if (node.probeAt > 0) node.probeAt = performance.now() + PROBE_INTERVAL_MS;
    return node;
  }

  /**
   * Prefers the shard's leader, and then the node whose last failure is oldest. It returns `avoid`
   * only if there is no other node. The list must not be empty.
   */
  #best(partition: number | undefined, avoid: Node | undefined, nodes: readonly Node[]): Node {
    const leader = this.#leaders.get(this.shardOf(partition));
    if (leader?.available && leader !== avoid && nodes.includes(leader)) return leader;
    return nodes.reduce((best, node) =>
      best === avoid || (node !== avoid && node.failedAt < best.failedAt) ? node : best,
    );
  }

  /** Records the hints in the response to a request for the partition. */
  learn(partition: number, headers: Record<string, unknown>): void {
    const shard = Number(headers['holdfast-shard']);
    if (!Number.isInteger(shard) || shard < 1 || shard > 0xffff) return;
    this.#shards[partition] = shard;
    this.#leaders.set(shard, this.#byHint.get(String(headers['holdfast-leader']).toLowerCase()));

    const owned = headers['holdfast-partitions'];
    if (typeof owned !== 'string' || owned.length !== PARTITIONS / 4 || owned === this.#owned.get(shard)) return;
    this.#owned.set(shard, owned);
    for (let p = 0; p < PARTITIONS; p++) {
      if (parseInt(owned.charAt(p >> 2), 16) & (8 >> p % 4)) this.#shards[p] = shard;
    }
  }
}
