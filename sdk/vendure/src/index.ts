// Sells Vendure's limited variants through Holdfast. README.md shows how to use it.
//
// Vendure's database and Holdfast share no transaction, so three invariants connect them:
//
//   1. A limited unit is allocated only after Holdfast has sold it, or has taken it off sale.
//   2. A charge that a webhook reports becomes a payment, which places its order or is owed back.
//   3. Any other difference between the two is temporary. It leaves a due row in the table of holds
//      or an event in Holdfast's feed, and either leads to Reconciler.reconcile.
//
// Read the files in this order:
//
//   process.ts     holds and buys an order's units in its transitions
//   allocation.ts  sees every allocation, and so keeps the first invariant
//   charges.ts     keeps the second; providers.ts connects it to Stripe and Mollie
//   holds.ts       locks an order, and takes, sells and releases its units
//   reconciler.ts  makes one order and its hold agree, whatever has happened to them
//   stock.ts       sends Vendure's stock to Holdfast, and shows Holdfast's availability
//   tasks.ts       runs the reconciler, the counts and the feed in the background

export { HoldfastCharges, type Charge } from './charges.js';
export { HoldfastFeed, HoldfastHold, HoldfastSale } from './entities.js';
export type { HoldfastPluginOptions, SkuSettings } from './options.js';
export { HoldfastPlugin } from './plugin.js';
export { HoldfastRefundDueEvent } from './reconciler.js';
