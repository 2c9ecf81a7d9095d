package ledger

import (
	"fmt"
	"math"
	"slices"
	"sort"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// Book is the state of a shard: partitions, settings, log time and one Ledger per SKU. The ledger
// of a hot SKU is detached: its own actor applies its commands, in log order. A Book is not safe
// for concurrent use.
type Book struct {
	level      uint16
	epoch      uint16
	issuer     stock.Issuer // of new orders
	partitions []stock.Partition
	owned      [stock.Partitions]bool
	settings   *stock.Settings
	now        stock.Time
	index      uint64
	flushed    uint64
	outcomes   outcomeCache
	// erasures waits for a flush mark, in log order. The elements are immutable.
	erasures []stock.Erasure
	// recovering is set from RaiseEpoch until Reopen. New real SKUs then start recovering (R41).
	recovering bool

	// lastNumber is the number of the newest real SKU, and lastShadow that of the newest shadow SKU
	// without ShadowBit. Numbers are never reused (R6).
	lastNumber, lastShadow uint32
	realNames, shadowNames nameHistory

	slots []*slot // sorted by SKU number
	// byName has the newest ledger of each name, which may be deleted.
	byName  map[string]*slot
	removed []uint32 // see Removed
	vacated int      // ledgers removed since the last shrink
	// (earliest deadline, SKU number); may hold stale entries
	due     deadline.Queue
	journal *Journal

	// sum == the sum of cachedHash over all slots. Hash refreshes the dirty slots when replicas
	// compare their state (R24).
	sum   uint64
	dirty []*slot
}

type slot struct {
	number uint32
	// dirty is set while the slot is in Book.dirty.
	dirty      bool
	ledger     *Ledger    // nil while detached
	dueAt      stock.Time // time of the slot's current entry in Book.due, or 0
	cachedHash uint64     // 0 while detached
	// previous starts the list of the name's older ledgers, which are all deleted. The list may
	// lack a ledger without keys.
	previous *slot
}

func (s *slot) owner() Owner { return Owner{Ledger: s.ledger, Number: s.number, slot: s} }

// position returns how many slots have a number of at most n. Numbers have gaps only after a ledger
// was removed, so most shards need no search.
func (b *Book) position(n uint32) int {
	if n > 0 && uint64(n) <= uint64(len(b.slots)) && b.slots[n-1].number == n {
		return int(n)
	}
	return sort.Search(len(b.slots), func(i int) bool { return b.slots[i].number > n })
}

// slot returns nil if the number is unused or its ledger was removed.
func (b *Book) slot(number uint32) *slot {
	if i := b.position(number); i > 0 && b.slots[i-1].number == number {
		return b.slots[i-1]
	}
	return nil
}

// Ledger returns the attached ledger with a SKU number, or nil. The SKU may be deleted.
func (b *Book) Ledger(number uint32) *Ledger {
	if s := b.slot(number); s != nil {
		return s.ledger
	}
	return nil
}

func (b *Book) slotsIn(r Reach) []*slot {
	from := b.position(max(r.First, 1) - 1)
	return b.slots[from:max(from, b.position(r.Last))]
}

// NewBook returns the state of a shard before the first entry of its log.
func NewBook() *Book {
	return &Book{
		level: stock.FirstLevel, settings: new(stock.DefaultSettings()), byName: make(map[string]*slot),
		journal: &Journal{max: DefaultJournalRows, users: new(userIndex)},
	}
}

// Begin starts a log entry. Log time advances to the proposal's clock and never goes back (R2).
func (b *Book) Begin(h Header, index uint64) stock.Position {
	b.now = max(b.now, h.Clock)
	b.index = index
	return stock.Position{Index: index, Now: b.now}
}

// Now returns log time.
func (b *Book) Now() stock.Time { return b.now }

// Index returns the log index of the last Begin.
func (b *Book) Index() uint64 { return b.index }

// Flushed returns the index of the last flush mark.
func (b *Book) Flushed() uint64 { return b.flushed }

// Erasures returns the erasures that no flush mark has passed. The caller must not modify them.
func (b *Book) Erasures() []stock.Erasure { return b.erasures }

// Settings returns the shard's settings.
func (b *Book) Settings() stock.Settings { return *b.settings }

// Owns reports whether the partition belongs to the shard.
func (b *Book) Owns(p stock.Partition) bool { return b.owned[p%stock.Partitions] }

// Initialized reports whether the log's first command has been applied.
func (b *Book) Initialized() bool { return len(b.partitions) > 0 }

// Owner identifies the ledger that handles a request.
type Owner struct {
	// Ledger is nil if the SKU is detached or does not exist.
	Ledger *Ledger
	// Number is the SKU number, or 0 if the SKU does not exist.
	Number uint32
	slot   *slot
}

// Detached reports whether a hot SKU actor owns the ledger.
func (o Owner) Detached() bool { return o.Ledger == nil && o.Number != 0 }

// Owner looks up the SKU that a command or query addresses. A deleted real ledger owns its orders.
// Any deleted ledger owns the requests for its name whose key it has (R4).
func (b *Book) Owner(r Request) Owner {
	target := r.Target()
	switch {
	case target.IsOrder(), target.IsLedger():
		return b.ownerOfOrder(target.Order)
	case target.IsSKU():
		return b.ownerOfSKU(target.SKU, r)
	}
	if q, ok := r.(*FindOrders); ok {
		return b.ownerOfSearch(q)
	}
	return Owner{}
}

func (b *Book) ownerOfSKU(sku string, r Request) Owner {
	s := b.byName[sku]
	switch {
	case s == nil:
		return Owner{}
	case s.previous != nil || s.deleted():
		return b.ownerAfterDeletion(s, r)
	}
	return s.owner()
}

func (b *Book) ownerOfOrder(id stock.OrderID) Owner {
	s := b.slot(id.SKU)
	if s == nil || !b.Owns(id.Partition) || (id.Shadow() && s.deleted()) {
		return Owner{}
	}
	return s.owner()
}

// NotFound returns the refusal for a request that has no Owner.
func (b *Book) NotFound(r Request) stock.Outcome {
	target := r.Target()
	switch {
	case !b.Owns(target.Partition()):
		return invalid("sku", "wrong shard")
	case target.IsOrder(), target.IsLedger():
		return refuse(stock.OrderNotFound)
	}
	return refuse(stock.SKUNotFound)
}

// Apply applies the next command of the log. It panics if the command's ledger is detached. The
// caller passes broadcast commands to detached ledgers; see Book.Reach.
func (b *Book) Apply(at stock.Position, c Command) stock.Outcome { return b.apply(at, c, false) }

// ApplyNoReply is like Apply, but may omit the Order, Transaction, Vote and Decision.
func (b *Book) ApplyNoReply(at stock.Position, c Command) stock.Outcome { return b.apply(at, c, true) }

func (b *Book) apply(at stock.Position, c Command, noReply bool) stock.Outcome {
	if !TraitsOf(c).ForShard() {
		return b.applyToSKU(at, c, noReply)
	}
	reach := b.Reach(at, c)
	out := c.(shardCommand).applyToShard(b, at)
	for _, s := range b.slotsIn(reach) {
		if s.ledger != nil {
			b.markDirty(s)
			s.ledger.Apply(at, c)
		}
	}
	b.removed = nil
	if mark, ok := c.(*FlushSpan); ok {
		b.removeDeleted(mark, at.Now)
	}
	return out
}

// Reach is a range of SKU numbers, from First to Last. The zero value contains no SKU.
type Reach struct{ First, Last uint32 }

var allSKUs = Reach{First: 1, Last: math.MaxUint32}

// Contains reports whether the SKU number is in the range.
func (r Reach) Contains(number uint32) bool { return r.First <= number && number <= r.Last }

// Reach returns the SKUs that must apply a command for the shard too. Call it before Apply.
func (b *Book) Reach(at stock.Position, c Command) Reach {
	if !TraitsOf(c).Broadcast() {
		return Reach{}
	}
	return c.(broadcastCommand).reach(b, at)
}

func (b *Book) applyToSKU(at stock.Position, c Command, noReply bool) stock.Outcome {
	o := b.Owner(c)
	switch {
	case o.Number == 0 && TraitsOf(c).CreatesSKU():
		return c.(shardCommand).applyToShard(b, at)
	case o.Number == 0:
		return b.NotFound(c)
	case o.Ledger == nil:
		panic(fmt.Sprintf("stock: %T for a detached ledger", c))
	}
	s := o.slot
	if deletion, ok := c.(*Delete); ok {
		return b.applyDelete(s, at, deletion)
	}
	b.markDirty(s)
	b.journal.noReply = noReply
	out := o.Ledger.Apply(at, c)
	b.journal.noReply = false
	b.reschedule(s)
	return out
}

func (b *Book) setPartitions(partitions []stock.Partition) {
	b.partitions = partitions
	b.owned = [stock.Partitions]bool{}
	for _, p := range partitions {
		b.owned[p%stock.Partitions] = true
	}
}

// insert adds a ledger at a position in b.slots.
func (b *Book) insert(position int, l *Ledger) {
	s := &slot{number: l.number, ledger: l}
	b.slots = slices.Insert(b.slots, position, s)
	b.link(s)
	b.markDirty(s)
	b.reschedule(s)
}

// Detach hands a ledger to a hot SKU actor and gives it a separate journal. MayDetach must be
// true, and the ledger must be attached again before a Delete is applied.
func (b *Book) Detach(number uint32) *Ledger {
	s := b.slot(number)
	l := s.ledger
	s.ledger = nil
	s.dueAt = 0
	b.sum -= s.cachedHash
	s.cachedHash = 0
	l.journal = b.journal.fork(number, l.rows.len(), b.index)
	return l
}

// Attach reverses Detach.
func (b *Book) Attach(l *Ledger) {
	s := b.slot(l.number)
	s.ledger = l
	b.journal.merge(l.journal)
	l.journal = b.journal
	b.markDirty(s)
	b.reschedule(s)
}

// Each visits the attached ledgers, deleted ones too, in order of SKU number.
func (b *Book) Each(visit func(*Ledger)) { b.eachIn(allSKUs, visit) }

func (b *Book) eachIn(r Reach, visit func(*Ledger)) {
	for _, s := range b.slotsIn(r) {
		if s.ledger != nil {
			visit(s.ledger)
		}
	}
}

// Epoch returns the number of restores in the shard's history.
func (b *Book) Epoch() uint16 { return b.epoch }

// Partitions returns the shard's fixed partitions. The caller must not modify the slice.
func (b *Book) Partitions() []stock.Partition { return b.partitions }
