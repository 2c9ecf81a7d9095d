// Package ledger is the deterministic state machine that sells limited stock. It has no clock, I/O,
// goroutines or randomness, and no result depends on map order. So the same log produces the same
// outcomes and state on every replica. R1 to R40 refer to the rules in docs/design/protocol.md. The values
// that it takes and returns are in package stock.
//
// A [Book] is the state of a shard and holds one [Ledger] per SKU. An order passes through the
// package three times:
//
//  1. On the leader, [Admission.Admit] refuses it, parks it or reserves stock for it.
//  2. [ProposalWriter] encodes it into a Raft entry.
//  3. After the commit, [Ledger.Apply] decides it on every replica. Start reading at order_place.go,
//     where stock is checked and deducted.
//
// Every other command takes the same path. A command is one type, in one file with its encoding and
// its rule (order_cancel.go is a short one), and one row in the table in command_kinds.go.
//
// Later, [Book.Changes] feeds changed rows to storage and [Book.Cut] takes snapshots.
// [Book.TakeEvents] returns every single change, for the change feed.
//
// A SKU may have a waiting room (queue.go), or a raffle, a waitlist and waves (draw_entry.go).
//
// After every command, for every SKU:
//
//   - stock == available + held + sold, and none is negative. A violation marks the SKU broken.
//   - An idempotency key has deducted stock at most once.
//   - No accepted order exceeded its user's limit.
//   - Order states have only moved forward.
//   - A payment has one result: it bought its order, or it never will.
//
// Callers validate client input first ([stock.CheckText], [stock.CheckKey], [stock.Spec.Check]),
// and apply each ledger's commands in log order from one goroutine. Inside the package, a check
// returns a zero Outcome or Code if it passes.
package ledger
