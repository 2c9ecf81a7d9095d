// Package stock has the values that all parts of Holdfast exchange, with their limits and
// encodings. The commands, and the state that they change, are in stock/ledger, and the counters
// of units in stock/balance.
//
// Start with order.go and sku.go. A [SKU] is a [Spec] with counters, and an [Order] takes units of
// it. Every request ends in an [Outcome], whose [Code] tells a success from a refusal. Each change
// becomes an [Event] for the feed, and a row in [Changes] for storage. Settings, codes and event
// types each have one table, in spec.go, outcome.go and eventtype.go. exclusion.go has the table of
// the features that exclude each other.
//
// A [Codec] encodes and decodes a value with one list of its fields, which is beside the type.
// Changing such a list changes the bytes on disk and between nodes.
//
// Replicas run this code while they apply the log, so it has no clock, I/O, goroutines or
// randomness. R1, R2 and so on are the rules in docs/design/protocol.md.
package stock
