// This file has the table of all commands and queries. Other packages ask the table about a request
// instead of listing types, so a new command cannot be forgotten in one of them.

package ledger

import (
	"cmp"
	"iter"
	"math"
	"reflect"
	"strconv"
)

// Kind identifies the type of a command or query. The numbers are part of the log format and are
// never reused. Their order means nothing.
type Kind uint8

// The commands.
const (
	KindPlace        Kind = 1
	KindConfirm      Kind = 2
	KindCancel       Kind = 3
	KindReturn       Kind = 4
	KindFence        Kind = 5
	KindExpire       Kind = 6
	KindPay          Kind = 7
	KindMarkRefunded Kind = 8
	KindAmend        Kind = 9
	KindInit         Kind = 16
	KindOpenTerm     Kind = 17
	KindCreate       Kind = 18
	KindUpdate       Kind = 19
	KindAdjust       Kind = 20
	KindFreeze       Kind = 21
	KindSettings     Kind = 22
	KindFlushSpan    Kind = 24
	KindRaiseLevel   Kind = 25
	KindHashMark     Kind = 26
	KindRaiseEpoch   Kind = 27
	KindAdvanceQueue Kind = 28
	KindUpsert       Kind = 29
	KindEraseUser    Kind = 30
	KindDelete       Kind = 31
	KindBeginPlace   Kind = 32
	KindBeginChange  Kind = 33
	KindPrepare      Kind = 34
	KindDecide       Kind = 35
	KindResolve      Kind = 36
	KindDone         Kind = 37
	KindRepair       Kind = 38
	KindSubmitDraw   Kind = 39
	KindForget       Kind = 40
	KindReopen       Kind = 41
)

// The queries. They travel between nodes but never enter the log.
const (
	kindGetOrder     Kind = 101
	kindGetOutcome   Kind = 102
	kindGetSKU       Kind = 103
	kindSyncQueue    Kind = 104
	kindGetShortfall Kind = 105
	kindCheck        Kind = 106
	kindGetDraw      Kind = 107
	kindListOrders   Kind = 110
	kindFindRefunds  Kind = 111
	kindListRefunds  Kind = 112
	kindListVariants Kind = 113
	kindGetSupply    Kind = 114
	kindFindOrders   Kind = 115
)

// kinds has a row for each Kind. A row does not compile unless its type has the methods that its
// function requires, and TestEveryKind checks the rest. The table of operations in TigerBeetle and
// the registry of commands in Consul follow the same idea.
var kinds = [math.MaxUint8 + 1]Traits{
	KindPlace:        forLedger[Place](Traits{Class: Client, RefusedFrom: HighPressure, Replays: true, duplicates: byRule}),
	KindFence:        forLedger[Fence](Traits{Class: Client, RefusedFrom: HighPressure, duplicates: byRule}),
	KindConfirm:      forLedger[Confirm](Traits{Class: Client, RefusedFrom: CriticalPressure}),
	KindAmend:        forLedger[Amend](Traits{Class: Client}),
	KindCancel:       forLedger[Cancel](Traits{Class: Client, duplicates: byRule}),
	KindReturn:       forLedger[Return](Traits{Class: Client, RefusedFrom: CriticalPressure, Replays: true}),
	KindPay:          forLedger[Pay](Traits{Class: Client, RefusedFrom: CriticalPressure}),
	KindMarkRefunded: forLedger[MarkRefunded](Traits{Class: Client, RefusedFrom: CriticalPressure, duplicates: byRule}),

	KindBeginPlace:  forLedger[BeginPlace](Traits{Class: Client, RefusedFrom: HighPressure, Replays: true, duplicates: byRule}),
	KindBeginChange: forLedger[BeginChange](Traits{Class: Client, RefusedFrom: HighPressure}),
	KindPrepare:     forLedger[Prepare](Traits{Class: Client, RefusedFrom: HighPressure, duplicates: byRule}),
	KindDecide:      forLedger[Decide](Traits{Class: Completion, duplicates: byRule}),
	KindResolve:     forLedger[Resolve](Traits{Class: Completion, duplicates: byRule}),
	KindForget:      forLedger[Forget](Traits{Class: Completion, duplicates: byRule}),
	KindDone:        forLedger[Done](Traits{Class: Completion, duplicates: byRule}),

	KindCreate: forNewSKU[Create](Traits{Class: Catalogue, RefusedFrom: CriticalPressure, duplicates: rememberOutcome}),
	KindUpsert: forNewSKU[Upsert](Traits{Class: Catalogue, RefusedFrom: CriticalPressure, duplicates: rememberOutcome, rowless: true}),
	KindUpdate: forLedger[Update](Traits{Class: Operator, duplicates: rememberOutcome}),
	KindFreeze: forLedger[Freeze](Traits{Class: Operator, duplicates: rememberOutcome, rowless: true}),
	KindDelete: forLedger[Delete](Traits{Class: Operator, duplicates: rememberOutcome, rowless: true}),
	KindAdjust: forLedger[Adjust](Traits{Class: Operator, Replays: true}),

	KindSubmitDraw: forLedger[SubmitDraw](Traits{Class: Operator, duplicates: rememberOutcome}),
	KindEraseUser:  forShard[EraseUser](Traits{Class: Catalogue, NeedsLedgers: true, duplicates: byRule}),
	KindReopen:     forShard[Reopen](Traits{Class: Operator, duplicates: byRule}),

	KindExpire:       forLedger[Expire](Traits{Class: Leader, Housekeeping: true}),
	KindAdvanceQueue: forLedger[AdvanceQueue](Traits{Class: Leader}),
	KindRepair:       forLedger[Repair](Traits{Class: Leader}),
	KindInit:         forShard[Init](Traits{Class: Leader, Housekeeping: true, OpensTerm: true}),
	KindOpenTerm:     forShard[OpenTerm](Traits{Class: Leader, Housekeeping: true, OpensTerm: true}),
	KindHashMark:     forShard[HashMark](Traits{Class: Leader, Housekeeping: true}),
	KindFlushSpan:    forAll[FlushSpan](Traits{Class: Leader, Housekeeping: true}),
	KindRaiseLevel:   forAll[RaiseLevel](Traits{Class: Leader, Housekeeping: true}),
	KindRaiseEpoch:   forAll[RaiseEpoch](Traits{Class: Leader, DeletesShadows: true}),
	KindSettings:     forAll[SetSettings](Traits{Class: Leader, duplicates: byRule}),

	kindGetOrder:   forQuery[GetOrder](Traits{Class: Client}),
	kindGetOutcome: forQuery[GetOutcome](Traits{Class: Client}),
	kindCheck:      forQuery[Check](Traits{Class: Client, RefusedFrom: HighPressure, Forecast: true}),
	kindGetSupply:  forQuery[GetSupply](Traits{Class: Client}),
	kindGetSKU:     forQuery[GetSKU](Traits{Class: Catalogue}),
	kindSyncQueue:  forQuery[SyncQueue](Traits{Class: WaitingRoom}),

	kindGetShortfall: forQuery[GetShortfall](Traits{Class: Catalogue}),
	kindGetDraw:      forQuery[GetDraw](Traits{Class: Catalogue}),
	kindListOrders:   forQuery[ListOrders](Traits{Class: Client}),
	kindListRefunds:  forQuery[ListRefunds](Traits{Class: Catalogue}),
	kindListVariants: forQuery[ListVariants](Traits{Class: Catalogue}),
	// No ledger answers FindRefunds; see RefundSKUs.
	kindFindRefunds: define[FindRefunds](Traits{Class: Catalogue}, toShard),
	// Only a detached ledger answers FindOrders itself; see Book.ownerOfSearch.
	kindFindOrders: define[FindOrders](Traits{Class: Catalogue}, toShard),
}

// Traits are the facts about one kind of request. They are read-only.
type Traits struct {
	// Class selects the limits that apply to the request.
	Class Class
	// RefusedFrom is the lowest pressure that refuses the command, because it adds a record to
	// memory. With NoPressure, the command always passes.
	RefusedFrom MemoryPressure
	// Replays is set if the command is stored with the client's key, so that a duplicate gets the
	// first outcome with Outcome.Replayed.
	Replays bool
	// Housekeeping is set if the leader proposes the command even while no client is active. Such a
	// command does not count as work that needs a comparison of the replicas' hashes (R24).
	Housekeeping bool
	// OpensTerm is set if a new leader admits requests only after applying the command (R14).
	OpensTerm bool
	// Forecast is set for a query whose OK means that a command would be proposed. It obeys the
	// limits of that command, and its OK promises nothing.
	Forecast bool
	// DeletesShadows is set if the command may delete all shadow SKUs of its shard (R40).
	DeletesShadows bool
	// NeedsLedgers is set if no ledger may be detached, because the outcome depends on all of them.
	NeedsLedgers bool

	duplicates duplicates
	// rowless is set if the rule writes to no table, so that an idle ledger stays small.
	rowless bool

	// The row's function, such as forLedger, sets the remaining fields.

	// Name is the name of the Go type.
	Name string
	// New returns an empty request of this kind.
	New func() Request

	clone     func(Request) Request
	recipient recipient
}

// TraitsOf returns the row of a request.
func TraitsOf(r Request) *Traits { return &kinds[r.Kind()] }

// Kinds iterates over the rows of the table.
func Kinds() iter.Seq2[Kind, *Traits] {
	return func(yield func(Kind, *Traits) bool) {
		for k := range kinds {
			if kinds[k].Name != "" && !yield(Kind(k), &kinds[k]) {
				return
			}
		}
	}
}

// String returns the name of the kind's type.
func (k Kind) String() string { return cmp.Or(kinds[k].Name, "Kind("+strconv.Itoa(int(k))+")") }

// Clone returns a shallow copy of a request, whose Meta can be changed without affecting r.
func Clone(r Request) Request { return TraitsOf(r).clone(r) }

// Class groups requests by their sender, so that a crowd of buyers cannot lock out an operator.
type Class uint8

const (
	// Client requests concern orders. They count towards their SKU's share of the admission tokens.
	Client Class = iota + 1
	// Catalogue requests create, count and read SKUs. They pass even if the SKU's share is used up.
	Catalogue
	// Operator requests change a running sale. They must pass under overload and with a full log,
	// because they may be the remedy.
	Operator
	// WaitingRoom requests carry the state of a queue between nodes.
	WaitingRoom
	// Completion requests are steps 4 to 6 of a cart. They release units and memory, so they
	// pass a full log and a drain, and are counted apart from all other classes (R34).
	Completion
	// Leader commands are proposed by a shard's leader itself, and are never forwarded.
	Leader
)

// CompletionLimit returns the separate limit of the class Completion, given that of the other
// classes. It has room for several batches of a resolver.
func CompletionLimit(common int) int { return max(common, 4096) }

// Reserved returns how much of a reserve the class may use when the common limit is reached. A node
// issues no tickets without the state of the queue, so the waiting room may use the reserve too.
// But browsers cause its requests, so it must leave half for operators.
func (c Class) Reserved(reserve int) int {
	switch c {
	case Operator:
		return reserve
	case WaitingRoom:
		return reserve / 2
	}
	return 0
}

// duplicates is what keeps a second copy of a command with a Meta from changing the outcome.
type duplicates uint8

const (
	// rememberRefusal is the default: the rule recognizes a copy of a command that succeeded, and
	// the ledger remembers the refusal of a retry (R4).
	rememberRefusal duplicates = iota
	// rememberOutcome makes the ledger remember every outcome (R5). It is for commands that another
	// command can undo.
	rememberOutcome
	// byRule leaves both cases to the rule: its refusals are final, or it remembers them itself.
	byRule
)

// recipient is the state that executes a request.
type recipient uint8

const (
	toLedger recipient = iota + 1
	toNewSKU           // the ledger if the SKU exists, and otherwise the shard
	toShard
	toAll // the shard and its ledgers
)

// ForShard reports whether the command addresses the shard instead of one SKU.
func (t *Traits) ForShard() bool { return t.recipient == toShard || t.recipient == toAll }

// Broadcast reports whether the shard's ledgers apply the command too; see Book.Reach.
func (t *Traits) Broadcast() bool { return t.recipient == toAll }

// CreatesSKU reports whether the command is valid for a SKU that does not exist.
func (t *Traits) CreatesSKU() bool { return t.recipient == toNewSKU }

func forLedger[T any, P interface {
	*T
	ledgerCommand
}](t Traits) Traits {
	return define[T, P](t, toLedger)
}

func forNewSKU[T any, P interface {
	*T
	ledgerCommand
	shardCommand
}](t Traits) Traits {
	return define[T, P](t, toNewSKU)
}

func forShard[T any, P interface {
	*T
	shardCommand
}](t Traits) Traits {
	return define[T, P](t, toShard)
}

func forAll[T any, P interface {
	*T
	broadcastCommand
}](t Traits) Traits {
	return define[T, P](t, toAll)
}

func forQuery[T any, P interface {
	*T
	query
}](t Traits) Traits {
	return define[T, P](t, toLedger)
}

func define[T any, P interface {
	*T
	Request
}](t Traits, to recipient) Traits {
	t.Name = reflect.TypeFor[T]().Name()
	t.recipient = to
	t.New = func() Request { return P(new(T)) }
	t.clone = func(r Request) Request { return P(new(*r.(P))) }
	return t
}
