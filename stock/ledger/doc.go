// Package ledger is the deterministic state machine that sells limited stock. It has no clock, I/O,
// goroutines or randomness, and no result depends on map order. So the same log produces the same
// outcomes and state on every replica. R1, R2 and so on are rules in docs/design/protocol.md. The
// values that it takes and returns are in package stock.
//
// A [Book] is the state of a shard and holds one [Ledger] per SKU. An order passes through the
// package three times:
//
//  1. On the leader, [Admission.Admit] refuses it, parks it or reserves stock for it.
//  2. [ProposalWriter] encodes it into a Raft entry.
//  3. After the commit, [Ledger.Apply] decides it on every replica.
//
// Every other command takes the same path. A command is one type, in one file with its encoding and
// its rule, and one row in the table in command_kinds.go.
//
// # Reading order
//
// These files have the core:
//
//	ledger.go       the state of one SKU
//	apply.go        what all commands have in common
//	order_place.go  the rule of a new order
//	order_demand.go its checks, and order_fit.go those of its lines and variants
//	units.go        Ledger.move, the one way from an order to the counters in stock/balance
//
// The other files start with their concept. Begin a concept at the file on the right:
//
//	order_      payment, cancellation, expiry, return and eviction   order_cancel.go
//	sku_        creation, settings, counts, freezes and deletion     sku_admin.go
//	variant_    sizes and seats, each with a balance                 variant.go
//	cart_       the two-phase commit of orders with several SKUs     cart.go
//	queue_      the waiting room                                     queue.go
//	draw_       raffles, waitlists and waves                         draw_entry.go
//	admission_  the leader's filter in front of the log              admission.go
//	command_    the table of commands, their encoding and repeats    command.go
//	book_       the shard                                            book.go
//	row_, user_ orders and users in memory                           row.go
//	changes_    rows for storage, and events for the feed            changes_journal.go
//	snapshot_   snapshots and the state hash                         snapshot.go
//
// Features that exclude each other are not compared here, but in stock/exclusion.go.
//
// # Invariants
//
// After every command, for every SKU and each of its variants:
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
