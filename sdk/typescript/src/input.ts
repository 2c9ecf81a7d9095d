// Checks and encodes the caller's arguments. The server validates all values, so this file rejects
// only what would arrive changed, or could not be sent at all.

import { randomUUID } from 'node:crypto';
import { invalidArgument } from './errors.js';
import { partitionOfOrder } from './partitions.js';
import type { KeyOptions } from './types.js';

export const CALL_OPTIONS = ['timeoutMs', 'signal'];
export const WRITE_OPTIONS = [...CALL_OPTIONS, 'retry'];
export const KEY_OPTIONS = [...WRITE_OPTIONS, 'key'];

export const VISIBLE_ASCII = /^[!-~]+$/;
const LONE_SURROGATE = /\p{Surrogate}/u;

/** Rejects unknown options. Ignoring `idempotencyKey`, for example, could place a second order. */
export function checkOptions(options: object, allowed: readonly string[]): void {
  if (typeof options !== 'object' || options === null) {
    throw invalidArgument(`The options must be an object with some of: ${allowed.join(', ')}.`);
  }
  for (const name in options) {
    if (!allowed.includes(name)) {
      throw invalidArgument(`There is no option ${name}. Use some of: ${allowed.join(', ')}.`);
    }
  }
}

/** Returns the caller's idempotency key, or a new key. */
export function keyOf({ key, retry }: KeyOptions): string {
  if (key === undefined && retry) {
    throw invalidArgument('The option retry needs the key of the earlier call. Pass it as the option key.');
  }
  return key === undefined ? randomUUID() : checkKey(key);
}

export function checkKey(key: unknown): string {
  if (typeof key !== 'string' || key.length > 255 || !VISIBLE_ASCII.test(key) || key === '.' || key === '..') {
    throw invalidArgument('The key must be a string of 1 to 255 visible ASCII characters, other than "." and "..".');
  }
  return key;
}

/** Reports whether a value is a string that UTF-8 can represent. */
export function isText(value: unknown): value is string {
  return typeof value === 'string' && !LONE_SURROGATE.test(value);
}

/**
 * Encodes one segment of a path. A proxy would resolve a dot segment, and so call another route.
 */
export function segment(name: string, value: unknown): string {
  if (!isText(value) || value === '' || value === '.' || value === '..') {
    throw invalidArgument(`The ${name} must be a string of valid Unicode, other than "", "." and "..".`);
  }
  return encodeURIComponent(value);
}

/** Returns the path of a call for an order, and the partition whose leader should get it. */
export function orderRoute(id: string, suffix = ''): { path: string; partition: number | undefined } {
  return { path: `/v1/orders/${segment('order ID', id)}${suffix}`, partition: partitionOfOrder(id) };
}

export const skuPath = (sku: string) => `/v1/skus/${segment('SKU', sku)}`;

/** Encodes a query. URLSearchParams would turn two different broken names into the same name. */
export function query(params: object): string {
  const pairs = [];
  for (const [name, value] of Object.entries(params)) {
    if (value === undefined) continue;
    if (value === null || !isText(String(value))) {
      throw invalidArgument(`The parameter ${name} must not be null or contain a lone surrogate.`);
    }
    pairs.push(`${encodeURIComponent(name)}=${encodeURIComponent(value)}`);
  }
  return pairs.length === 0 ? '' : `?${pairs.join('&')}`;
}

/**
 * Encodes a body. JSON turns NaN and an invalid Date into null, which means "unchanged" or "clear".
 */
export function json(body: object): string {
  if (typeof body !== 'object' || body === null) {
    throw invalidArgument('The parameters must be an object.');
  }
  return JSON.stringify(body, function (this: Record<string, unknown>, name, value: unknown) {
    if (typeof value === 'bigint') {
      throw invalidArgument(`The field ${name} is a bigint. Convert it to a number or a string.`);
    }
    const original = this[name];
    if ((typeof original === 'number' || original instanceof Date) && !Number.isFinite(Number(original))) {
      throw invalidArgument(`The field ${name} is ${original}. Pass a valid value, or omit the field.`);
    }
    return name === 'codes' && Array.isArray(value) ? value.map(repairCode) : value;
  });
}

/** The server rejects JSON with a lone surrogate, but what a buyer types must not fail the call. */
function repairCode(code: unknown): unknown {
  return typeof code === 'string' ? code.split(LONE_SURROGATE).join('\ufffd') : code;
}

/** Returns a secret without the white space around it, such as the newline of a key file. */
export function secretText(name: string, secret: unknown): string {
  const text = secret instanceof Uint8Array ? new TextDecoder().decode(secret) : secret;
  if (typeof text !== 'string' || text.trim() === '') {
    throw invalidArgument(`The ${name} is missing. Pass the content of its file.`);
  }
  return text.trim();
}
