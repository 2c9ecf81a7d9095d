package ledger

import (
	"strings"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/deadline"
	"holdfast/stock/internal/hashindex"
	"holdfast/stock/internal/paged"
	"holdfast/stock/internal/statehash"
)

// Ledger holds the counters, orders and idempotency keys of one SKU. Its state depends only on the
// commands addressed to it (R1, R3). One actor owns it; it is not safe for concurrent use.
type Ledger struct {
	// spec has the current settings. Its Stock stays that of the creation; see currentSpec.
	spec stock.Spec
	// balance has the units of a plain SKU, or the sum of the variants; see variant.go.
	balance balance.Balance
	// creation is the original spec, for recognizing a repeated Create; nil while it equals spec.
	creation *stock.Spec
	// settings is shared by the ledgers of a shard, so it is replaced and never changed.
	settings *stock.Settings
	level    uint16

	epoch     uint16
	issuer    stock.Issuer // of new orders
	number    uint32
	partition stock.Partition
	frozen    bool
	broken    bool

	createdAt stock.Time
	// deletion is nil until the SKU is deleted.
	deletion *deletion
	// recovery is nil unless the SKU is or was recovering.
	recovery *recovery
	// allocation is nil unless the SKU has ranks or waves, or has had a waitlist.
	allocation *allocation

	// now and index belong to the last command; version is the index of the last change.
	now            stock.Time
	index, version uint64

	// tables is noTables while the ledger is idle.
	*tables
	outcomes outcomeCache

	journal *Journal
}

type scopedKey struct {
	caller uint32
	key    string
}

// newLedger returns a ledger without units.
func newLedger(spec stock.Spec, number uint32, epoch uint16, issuer stock.Issuer, settings *stock.Settings, journal *Journal) *Ledger {
	// Decoded strings share the memory of their log entry.
	spec.SKU = strings.Clone(spec.SKU)
	spec.PublicSource = strings.Clone(spec.PublicSource)
	spec.Waves = stock.Waves(strings.Clone(string(spec.Waves)))
	return &Ledger{
		spec: spec, settings: settings, tables: noTables,
		number: number, epoch: epoch, issuer: issuer, partition: stock.PartitionOf(spec.SKU),
		journal: journal,
	}
}

// Name returns the SKU's name.
func (l *Ledger) Name() string { return l.spec.SKU }

// Number returns the SKU's number in its shard.
func (l *Ledger) Number() uint32 { return l.number }

// Hot reports whether the spec requests a dedicated actor.
func (l *Ledger) Hot() bool { return l.spec.Hot }

// Broken reports whether an invariant was violated, which freezes the SKU permanently.
func (l *Ledger) Broken() bool { return l.broken }

// touch records a change of the SKU itself for storage.
func (l *Ledger) touch() {
	l.version = l.index
	l.noteChange(0)
}

// tables holds a ledger's rows. It is allocated lazily, because many SKUs are never used.
type tables struct {
	rows    rows
	users   userTable
	returns paged.Table[returnRecord]
	refunds paged.Table[refundRecord]
	adjusts []*adjustment
	callers []string
	records records
	// variants is nil for a plain SKU.
	variants *variantTable

	// hash is the incremental sum of the hashes of all rows, users, returns and refunds. Replicas
	// compare it to detect divergence (R24).
	hash uint64
	// activity is nil until Spec.AutoFreeze has counted an order.
	activity *activity
	// waiting is the number of open, held and entered orders. Only countRow changes it.
	waiting     int64
	adjustsHash statehash.Chain
	// revenue is the sum of worthOf over all sold rows, including the evicted rows.
	revenue stock.Revenue
	// maybeSold is the highest counter of an order that may have been sold and is not in memory.
	maybeSold uint64
	// forgottenUpTo is the time of the latest sale whose reservation a Forget has dropped (R37).
	forgottenUpTo stock.Time
	// queue is nil unless Spec.Queue is set.
	queue *queueRecord
	// unpaidAfter is the last counter before Spec.MaxUnpaid was turned on. Only later orders count,
	// so turning it on scans no rows.
	unpaidAfter uint64

	// The remaining fields are derived from the tables above.
	keys       hashindex.Index      // (caller, key) -> counter
	names      hashindex.Index      // user name -> user number + 1
	returnKeys map[scopedKey]uint64 // (caller, key) -> position in returns
	lastReturn map[uint64]uint64    // counter -> position in returns + 1
	adjustAt   map[outcomeKey]*adjustment
	callerAt   map[string]uint32   // nil up to fewCallers
	uses       []callerUse         // by caller
	refundsOf  map[uint64][]uint64 // counter -> ascending positions in refunds
	unpaid     map[uint32]int32    // user number -> open and held orders, for Spec.MaxUnpaid
	refundsDue int64               // unpaid refunds
	// crowd counts the users from indexedUsers on who have rows.
	crowd int
	// cartRows has the reservation of each order that the ledger participates in.
	cartRows map[packedID]uint32
	// carts is nil until the ledger has a row of an order with several SKUs.
	carts *cartQueues
	// inProgress has the counters of the orders with an open transaction or a Decision.
	inProgress map[uint64]bool
	// decided is the result of TakeDecided, from the log entry decidedAt.
	decided   []stock.OrderID
	decidedAt uint64
	// due sorts pending orders by deadline. sales sorts confirmed and returned orders by last
	// change (see saleGroup), and settled the other rows. All may hold stale entries; see
	// compactDeadlines.
	due, sales, settled deadline.Queue
	// orphans sorts the paid refunds whose order has left memory by last change, as position + 1.
	orphans  deadline.Queue
	expiring expiringUnits
	// deleteRetryAt delays the timed deletion after a refusal. No outcome depends on it.
	deleteRetryAt stock.Time
	// buf is scratch space for one command.
	buf []byte
	// orderSlab is set by Preallocate.
	orderSlab []stock.Order
}

// noTables is shared by all idle ledgers and must stay zero. Call allocTables before writing.
var noTables = new(tables)

func (l *Ledger) idle() bool { return l.tables == noTables }

func (l *Ledger) allocTables() {
	if l.idle() {
		l.tables = new(tables)
	}
}

func (l *Ledger) releaseEmptyTables() {
	if l.rows.len() == 0 && l.users.len() == 0 && l.returns.Len() == 0 && len(l.adjusts) == 0 && len(l.callers) == 0 &&
		l.queue == nil && !l.hasVariants() {
		l.tables = noTables
	}
}

// created returns the spec that the SKU was created with.
func (l *Ledger) created() *stock.Spec {
	if l.creation == nil {
		return &l.spec
	}
	return l.creation
}

// currentSpec returns the spec with the current stock.
func (l *Ledger) currentSpec() stock.Spec {
	spec := l.spec
	spec.Stock = l.balance.Stock()
	return spec
}

// conflict returns the exclusion that keeps the SKU from one of the wanted features, or nil.
func (l *Ledger) conflict(wanted stock.Features) *stock.Exclusion {
	return l.spec.Features().Conflict(wanted)
}

// keepCreation must be called before changing the spec.
func (l *Ledger) keepCreation() {
	if l.creation == nil {
		l.creation = new(l.spec)
	}
}

// Revenue returns the worth of the SKU's lines in all orders that were ever sold.
func (l *Ledger) Revenue() stock.Revenue { return l.revenue }

// Live returns how many orders, reservations, stubs and fences are in memory.
func (l *Ledger) Live() uint64 { return l.rows.live() }

// Orders returns every order in memory, by counter.
func (l *Ledger) Orders() []stock.Order {
	var orders []stock.Order
	for i, r := range l.rows.all() {
		if r.isOrder() {
			orders = append(orders, *l.view(i+1, r))
		}
	}
	return orders
}

// View returns the current state of the SKU.
func (l *Ledger) View() *stock.SKU {
	c := l.balance.Counters()
	s := &stock.SKU{
		Spec: l.currentSpec(), Number: l.number, Available: c.Available, Held: c.Held, Sold: c.Sold,
		SoldTotal: c.SoldTotal, ReturnedTotal: c.ReturnedTotal, Shortfall: c.Shortfall, CountedAt: c.CountedAt,
		Frozen: l.frozen || l.broken, Recovering: l.recovering(), Broken: l.broken, Version: l.version,
		CreatedAt: l.createdAt, DeletedAt: l.deletedAt(), Variants: int64(l.variantCount()),
	}
	if a := l.allocation; a != nil {
		s.Entries = a.entries
		s.Commitment = a.commitment
		s.DrawsAt = a.DrawAt
	}
	return s
}

// Availability returns the public part of View.
func (l *Ledger) Availability() stock.Availability {
	c := l.balance.Counters()
	v := stock.Availability{
		SKU: l.spec.SKU, Frozen: l.frozen || l.broken, Available: c.Available, Held: c.Held, Sold: c.Sold,
		Shortfall: c.Shortfall, OpensAt: l.spec.OpensAt, ClosesAt: l.spec.ClosesAt, Public: l.spec.Public, Index: l.version,
		AutoFrozen: l.autoFrozen(), Recovering: l.recovering() && !l.broken, Variants: int64(l.variantCount()),
	}
	if a := l.allocation; a != nil {
		v.Entries = a.entries
		v.Draw = a.Draw
		v.DrawAt = a.DrawAt
		v.OpensAt = l.firstOpening()
		v.Allocating = l.balance.Takeable() > 0 && l.allUnitsKept()
	}
	return v
}
