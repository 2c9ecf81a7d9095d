// This file defines what a command is. Each command is one type, in a file with its encoding and
// its rule, and one row in the table in command_kinds.go. See docs/design/recipes.md.

package ledger

import "holdfast/stock"

// Request is a command or a query.
type Request interface {
	// Kind returns the number of the type, which selects its [Traits].
	Kind() Kind
	// Target returns what the request addresses.
	Target() Target
	// fields encodes or decodes the request.
	fields(*stock.Codec)
}

// Command is one change in the log. Its outcome depends only on the state and the command (R1).
type Command interface {
	Request
	// Head returns the metadata with the idempotency key, or nil for a command without a key.
	Head() *Meta
}

// ledgerCommand changes one SKU.
type ledgerCommand interface {
	Command
	// apply is the command's rule. It runs on every replica, after the commit.
	apply(*Ledger) stock.Outcome
}

// shardCommand changes the state of the shard itself.
type shardCommand interface {
	Command
	applyToShard(*Book, stock.Position) stock.Outcome
}

// broadcastCommand changes the shard, and then each SKU in its reach.
type broadcastCommand interface {
	ledgerCommand
	shardCommand
	reach(*Book, stock.Position) Reach
}

// query reads one SKU on the leader.
type query interface {
	Request
	// answer returns Reply with the outcome, or Join after attaching the flight to another.
	answer(*Admission, *Ledger, stock.Time, *Flight) (Action, stock.Outcome)
}

// ShardQuery reads a whole shard on the leader.
type ShardQuery interface {
	Request
	// AnswerShard returns the outcome. refunds is RefundSKUs.Answer of the shard's set.
	AnswerShard(b *Book, refunds func(*FindRefunds) stock.Outcome) stock.Outcome
	// forShadow reports whether the query reads shadow SKUs instead of real ones.
	forShadow() bool
}

// previewer is a command that can save its log entry. The method is optional, because apply reaches
// the same outcome.
type previewer interface {
	// preview returns true and the outcome if the command can never change anything, for example
	// because it repeats an earlier command. The caller has passed the ownership check.
	preview(*Ledger) (stock.Outcome, bool)
}

// admitter is a command that replaces the common admission, after the ownership check.
type admitter interface {
	admit(a *Admission, l *Ledger, clock stock.Time, f *Flight) (Action, stock.Outcome)
}

// claimer is a command that needs stock or memory.
type claimer interface {
	// claim returns what the command would use if it were applied at the leader's clock.
	claim(l *Ledger, clock stock.Time) claim
}

// claim is what admission checks and reserves for a command while it is in flight.
type claim struct {
	// units are taken from the available stock. Orders that need them wait for the outcome (R10).
	units int64
	// record is set if the command stores a row that takes no stock; see Admission.MaxRecords.
	record bool
	// refunds is the number of refund records that the owner would have after the command, or 0 if
	// the command adds none; see Admission.MaxRecords.
	refunds int64
	// settles is set if the command completes an unpaid order or refund. It passes under any memory
	// pressure.
	settles bool
}

func claimOf(r Request, l *Ledger, clock stock.Time) claim {
	if c, ok := r.(claimer); ok {
		return c.claim(l, clock)
	}
	return claim{}
}

// Target is what a request addresses: a SKU, an order or a whole shard. Routing, the ownership
// check and a SKU's share of the admission tokens all follow from it. It is zero for a command that
// the shard's leader proposes itself.
type Target struct {
	// SKU is valid if IsSKU, and Order if IsOrder. If IsLedger, Order has only Partition and SKU.
	SKU   string
	Order stock.OrderID

	scope     scope
	partition stock.Partition // of scopeShard
}

type scope uint8

const (
	scopeSKU scope = iota + 1
	scopeOrder
	scopePayment
	scopeShard
	scopeLedger
)

func skuTarget(name string) Target { return Target{scope: scopeSKU, SKU: name} }

// orderTarget addresses an order in memory. Only its owner or an administrator may change it.
func orderTarget(id stock.OrderID) Target { return Target{scope: scopeOrder, Order: id} }

// paymentTarget is like orderTarget, but the order may have left memory.
func paymentTarget(id stock.OrderID) Target { return Target{scope: scopePayment, Order: id} }

// shardTarget addresses the shard that has the partition.
func shardTarget(p stock.Partition) Target { return Target{scope: scopeShard, partition: p} }

// ledgerTarget addresses a SKU by its number. Only nodes send such requests, so they have no
// ownership check.
func ledgerTarget(p stock.Partition, number uint32) Target {
	return Target{scope: scopeLedger, Order: stock.OrderID{Partition: p, SKU: number}}
}

// IsLedger reports whether the request addresses a SKU by its number.
func (t Target) IsLedger() bool { return t.scope == scopeLedger }

// IsSKU reports whether the request addresses a SKU by its name.
func (t Target) IsSKU() bool { return t.scope == scopeSKU }

// IsOrder reports whether the request addresses an order or one of its payments.
func (t Target) IsOrder() bool { return t.scope == scopeOrder || t.scope == scopePayment }

// OutlivesOrder reports whether the request is also valid for an order that has left memory.
func (t Target) OutlivesOrder() bool { return t.scope == scopePayment }

// Partition returns the partition of the SKU or order, which determines the shard.
func (t Target) Partition() stock.Partition {
	if t.IsOrder() || t.IsLedger() {
		return t.Order.Partition
	}
	if t.scope == scopeShard {
		return t.partition
	}
	return stock.PartitionOf(t.SKU)
}

// Meta is the metadata of every client command.
type Meta struct {
	// Caller is the API key name, or "" without authentication. It scopes Key.
	Caller string
	// Key is the idempotency key. Clients choose it for orders, returns and adjustments; otherwise
	// the receiving node generates it (R5).
	Key string
	// Deadline is the log time from which Apply refuses the command. Zero means none.
	Deadline stock.Time
	// Retry marks a command that may have a duplicate in flight. Its refusal goes through the log
	// and is remembered until Deadline, so the duplicate cannot succeed later (R4).
	Retry bool
	// Admin allows changing the orders of other callers. Only Pay and MarkRefunded log it.
	Admin bool `msgpack:"-"`
}

// Head returns m.
func (m *Meta) Head() *Meta { return m }

func (m *Meta) late(now stock.Time) bool { return m.Deadline != 0 && now >= m.Deadline }

// CallerOf returns the key name that a request is made with, and whether it may change the orders
// of others. Both are zero for a request that names no caller.
func CallerOf(r Request) (name string, admin bool) {
	if c, ok := r.(Command); ok && c.Head() != nil {
		return c.Head().Caller, c.Head().Admin
	}
	if q, ok := r.(interface{ caller() string }); ok {
		return q.caller(), false
	}
	return "", false
}
