// The result of one attempt, and what it proves about the request.

import { NotExecutedError, PriceChangedError, RefusedError, type ErrorCode } from './errors.js';
import type { OrderState, Problem } from './types.js';

export type Reply = Success | Failure;

export interface Success {
  ok: true;
  body: Record<string, unknown>;
  replayed: boolean;
  /** Set if the body repeats an earlier response, whose state may be outdated. */
  currentState: OrderState | undefined;
}

export interface Failure {
  ok: false;
  code: ErrorCode;
  /** False only if it is certain that this attempt has no effect, now or later. */
  maybeExecuted: boolean;
  /** Another attempt may get another result. */
  transient: boolean;
  retryAfterMs: number;
  problem?: Problem;
  /** Describes a failure without a problem. */
  text?: string;
  cause?: unknown;
}

/** Returns a transient failure without a response from Holdfast. */
export function noAnswer(code: ErrorCode, maybeExecuted: boolean, text: string, cause?: unknown): Failure {
  return { ok: false, code, maybeExecuted, transient: true, retryAfterMs: 0, text, cause };
}

export function problemFailure(problem: Problem, retryAfterMs: number): Failure {
  const { code, status } = problem;
  const maybeExecuted = status >= 500 && status !== 503;
  const transient = status >= 500 || status === 429 || status === 408;
  return { ok: false, code, maybeExecuted, transient, retryAfterMs, problem };
}

/**
 * Converts a failed item of a batch. An item has no Retry-After, so it gets the server's usual one.
 */
export function itemFailure(problem: unknown): Failure {
  if (!isProblem(problem)) {
    return noAnswer('bad_response', true, 'An item of the batch has neither a result nor a problem.');
  }
  return problemFailure(problem, problem.status === 503 ? 1000 : problem.status === 429 ? 2000 : 0);
}

/**
 * Distinguishes Holdfast's errors from a gateway's JSON, which proves nothing about the request.
 */
export function isProblem(value: unknown): value is Problem {
  const { type, code, status } = (value ?? {}) as Partial<Problem>;
  return typeof code === 'string' && typeof status === 'number' && String(type).startsWith('urn:holdfast:problem:');
}

const DECIDED_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  'not_started',
  'ended',
  'frozen',
  'sku_not_found',
  'variant_not_found',
  'order_not_found',
  'outcome_not_seen',
  'ticket_required',
  'ticket_not_active',
  'ticket_used',
]);

/** Reports whether a leader refused the request after it had looked up the request's key. */
export function isRefusal(problem: Problem | undefined): problem is Problem {
  return problem !== undefined && (problem.status === 409 || problem.status === 422 || DECIDED_CODES.has(problem.code));
}

export function describe({ problem, text }: Failure): string {
  if (!problem) return text ?? '';
  const { sku, variant, ref, field, reason, state, bound, differs } = problem;
  const facts = [sku, variant && `variant ${variant}`, ref && `ref ${ref}`, field, reason, state, bound, differs?.join(', ')];
  const extra = facts.filter(Boolean).join(': ');
  return `${problem.code} (${problem.status}): ${problem.detail}${extra && ` (${extra})`}`;
}

const NEXT_STEPS: Partial<Record<ErrorCode, string>> = {
  unauthenticated: 'Check the options apiKey and adminApiKey.',
  forbidden: 'Check the roles of the keys in the options apiKey and adminApiKey.',
  route_not_found: 'Check that the option nodes has public listeners, and adminNodes admin listeners.',
  diverted: 'Place the order, and all its retries, with a client of the overflow cluster.',
};

/** Returns the error of a call that certainly had no effect. */
export function notExecuted(failure: Failure, key?: string): NotExecutedError {
  const { code, problem, retryAfterMs, cause } = failure;
  const details = { problem, key, retryAfterMs, cause };
  if (code === 'price_changed') return new PriceChangedError(code, describe(failure), details);
  if (isRefusal(problem)) return new RefusedError(code, describe(failure), details);
  const nextStep = NEXT_STEPS[code] ?? (failure.transient ? 'It is safe to call again later.' : '');
  return new NotExecutedError(code, `Not executed: ${describe(failure)} ${nextStep}`.trimEnd(), details);
}
