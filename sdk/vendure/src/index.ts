// Sells Vendure's limited variants through Holdfast. README.md shows how to use it.
//
// Vendure's database and Holdfast share no transaction, so two invariants connect them:
//
//   1. An order with limited lines is placed only after Holdfast has sold it those units.
//   2. Any other difference between the two is temporary. It leaves a due row in the table of holds
//      or an event in Holdfast's feed, and either leads to Reconciler.reconcile.
//
// Read the files in this order:
//
//   process.ts     guards the order's transitions, and so keeps the first invariant
//   holds.ts       locks an order, and takes, sells and releases its units
//   reconciler.ts  makes one order and its hold agree, whatever has happened to them
//   stock.ts       sends Vendure's stock to Holdfast, and shows Holdfast's availability
//   tasks.ts       runs the reconciler, the counts and the feed in the background

export { HoldfastFeed, HoldfastHold, HoldfastSale } from './entities.js';
export type { HoldfastPluginOptions, SkuSettings } from './options.js';
export { HoldfastPlugin } from './plugin.js';
export { HoldfastRefundDueEvent } from './reconciler.js';
