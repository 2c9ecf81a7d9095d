// The Node.js client of Holdfast. README.md shows how to use it.
//
// An order travels through these files, which is also the order in which to read them:
//
//   orders.ts     turns a call into a request, and its last reply into one of three results
//   retry.ts      repeats the request until its outcome is known or its deadline has passed
//   group.ts      sends the first attempts of concurrent calls as one batch
//   transport.ts  sends one HTTP request to the node that routes.ts selects
//
// The invariant of the package: once an attempt may have been executed, the call reports either a
// decision that took this attempt into account, or an OutcomeUnknownError.
//
// The package has one CommonJS build, which ES modules import too.
//
// Unlike the Go client, it does not spread the orders for a sold-out SKU over the voters. That
// would complicate the one loop on which safety depends, and grouping already turns a crowd of
// refusals into few requests.

export { Holdfast, type HoldfastOptions, type Server } from './client.js';
export { verifyDraw, type Draws } from './draws.js';
export {
  DrawVerificationError,
  HoldfastError,
  NotExecutedError,
  OutcomeUnknownError,
  PriceChangedError,
  RefusedError,
  WebhookVerificationError,
  type ErrorCode,
} from './errors.js';
export type { Feed, FeedParams, FollowOptions } from './feed.js';
export type { BatchOutcome, Orders, PlaceOptions } from './orders.js';
export type { PaymentNotice, PaymentProvider, Payments, ReviewCase, Settlement } from './payments.js';
export { signIdentityToken, type IdentityParams, type Queues } from './queues.js';
export type { Quotes } from './quotes.js';
export type { Skus } from './skus.js';
export type * from './types.js';
export { verifyWebhook, type WebhookHeaders, type WebhookPage } from './webhooks.js';
