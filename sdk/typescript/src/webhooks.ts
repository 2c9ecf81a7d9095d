// Verifies the requests of "holdfast feed relay", which follow the Standard Webhooks specification.

import { Webhook } from 'standardwebhooks';
import { invalidArgument, WebhookVerificationError } from './errors.js';
import { parseExactly, restoreVersion } from './feed.js';
import { secretText } from './input.js';
import type { FeedEvent, FeedPage } from './types.js';

/** The headers of a request, as node:http, Express or the Fetch API provide them. */
export type WebhookHeaders = Record<string, string | string[] | undefined> | { get(name: string): string | null };

/** The content of a webhook. With the relay's `--single`, it has one event and no cursors. */
export interface WebhookPage {
  events: FeedEvent[];
  cursor?: string;
  next_cursor?: string;
}

const SIGNED_HEADERS = ['webhook-id', 'webhook-timestamp', 'webhook-signature'];

/**
 * Verifies the signature and the age of a webhook, and returns its events. `body` must be the raw
 * body. `secret` is the content of the secret file, which has two lines during a rotation.
 *
 * @throws WebhookVerificationError if the request is not from the relay.
 */
export function verifyWebhook(
  body: string | Uint8Array,
  headers: WebhookHeaders,
  secret: string | Uint8Array,
): WebhookPage {
  if (typeof body !== 'string' && !(body instanceof Uint8Array)) {
    throw invalidArgument(
      "The body must be the raw string or Buffer. In Express, use express.raw({ type: '*/*', limit: '4mb' }) for this route.",
    );
  }
  const text = typeof body === 'string' ? body : Buffer.from(body).toString();
  const verifiers = secretText('webhook secret', secret).split(/\s+/).map(newVerifier);
  const signed = Object.fromEntries(SIGNED_HEADERS.map((name) => [name, headerOf(headers, name)]));
  let reason = '';
  for (const verifier of verifiers) {
    try {
      verifier.verify(text, signed);
    } catch (error) {
      reason = (error as Error).message;
      continue;
    }
    return parseWebhook(text);
  }
  throw new WebhookVerificationError(
    `Invalid webhook: ${reason}. If it is from the relay, check the secret, both clocks, and that the body is unchanged.`,
  );
}

function newVerifier(secret: string): Webhook {
  if (!/^whsec_[A-Za-z0-9+/]{16,}={0,2}$/.test(secret)) {
    throw invalidArgument(
      'The webhook secret must be whsec_ and base64. Pass the content of the secret file, not its path.',
    );
  }
  return new Webhook(secret);
}

function headerOf(headers: WebhookHeaders, name: string): string {
  if (typeof headers.get === 'function') return headers.get(name) ?? '';
  return String(Object.entries(headers).find(([other]) => other.toLowerCase() === name)?.[1] ?? '');
}

function parseWebhook(text: string): WebhookPage {
  const message = parseExactly(text) as FeedEvent | { type: 'feed.page'; data: FeedPage };
  const page = message.type === 'feed.page' ? message.data : { events: [message] };
  page.events.forEach(restoreVersion);
  return page;
}
