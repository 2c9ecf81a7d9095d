// Ends calls early while a shard is down. An open circuit breaker may only mean that its node is
// cut off, so the call first tries each other node once, without a pause.

import type { Failure } from './reply.js';
import type { Node, Routes } from './routes.js';

/** The state of a call that has met an open circuit breaker. */
export interface Outage {
  cause: Failure;
  /** The nodes that have an open breaker or did not respond. */
  tried: readonly Node[];
}

/** Notes a failed attempt. Any other problem comes from a node that may still serve the call. */
export function trackOutage(routes: Routes, failure: Failure, node?: Node, outage?: Outage): Outage | undefined {
  if (!node || !failure.transient) return undefined;
  const tried = [...(outage?.tried ?? []), node];
  if (failure.problem?.bound === 'circuit_breaker') {
    routes.noteOpenBreaker();
    return { cause: failure, tried };
  }
  return outage && !failure.problem ? { cause: outage.cause, tried } : undefined;
}
