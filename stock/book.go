package stock

import (
	"fmt"
	"math"
)

// Book is the state of a shard: partitions, settings, log time and one Ledger per SKU. The ledger
// of a hot SKU is detached: its own actor applies its commands, in log order. A Book is not safe
// for concurrent use.
type Book struct {
	level      uint16
	epoch      uint16
	issuer     Issuer // of new orders
	partitions []Partition
	owned      [Partitions]bool
	settings   Settings
	now        Time
	index      uint64
	flushed    uint64
	outcomes   outcomeCache
	// erasures waits for a flush mark, in log order. The elements are immutable.
	erasures []Erasure

	slots  []*slot // by SKU number - 1
	byName map[string]*slot
	// (earliest deadline, SKU number); may hold stale entries
	due     deadlineIndex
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
	ledger     *Ledger // nil while detached
	dueAt      Time    // time of the slot's current entry in Book.due, or 0
	cachedHash uint64  // 0 while detached
}

// NewBook returns the state of a shard before the first entry of its log.
func NewBook() *Book {
	return &Book{
		level: firstLevel, settings: DefaultSettings(), byName: make(map[string]*slot),
		journal: &Journal{max: DefaultJournalRows},
	}
}

// Begin starts a log entry. Log time advances to the proposal's clock and never goes back (R2).
func (b *Book) Begin(h Header, index uint64) Position {
	b.now, b.index = max(b.now, h.Clock), index
	return Position{Index: index, Now: b.now}
}

// Now returns log time.
func (b *Book) Now() Time { return b.now }

// Index returns the log index of the last Begin.
func (b *Book) Index() uint64 { return b.index }

// Flushed returns the index of the last flush mark.
func (b *Book) Flushed() uint64 { return b.flushed }

// Settings returns the shard's settings.
func (b *Book) Settings() Settings { return b.settings }

// Owns reports whether the partition belongs to the shard.
func (b *Book) Owns(p Partition) bool { return b.owned[p%Partitions] }

// Initialized reports whether the log's first command has been applied.
func (b *Book) Initialized() bool { return len(b.partitions) > 0 }

// Owner identifies the ledger that handles a request.
type Owner struct {
	// Ledger is nil if the SKU is detached or does not exist.
	Ledger *Ledger
	// Number is the SKU number, or 0 if the SKU does not exist.
	Number uint32
}

// Detached reports whether a hot SKU actor owns the ledger.
func (o Owner) Detached() bool { return o.Ledger == nil && o.Number != 0 }

// Owner looks up the SKU that a command or query addresses.
func (b *Book) Owner(r Request) Owner {
	target := r.Target()
	switch {
	case target.IsOrder():
		return b.ownerOfOrder(target.Order)
	case target.IsSKU():
		return b.ownerOfSKU(target.SKU)
	}
	return Owner{}
}

func (b *Book) ownerOfSKU(sku string) Owner {
	if s := b.byName[sku]; s != nil {
		return Owner{Ledger: s.ledger, Number: s.number}
	}
	return Owner{}
}

func (b *Book) ownerOfOrder(id OrderID) Owner {
	if id.SKU == 0 || int(id.SKU) > len(b.slots) || !b.Owns(id.Partition) {
		return Owner{}
	}
	return Owner{Ledger: b.slots[id.SKU-1].ledger, Number: id.SKU}
}

// NotFound returns the refusal for a request that has no Owner.
func (b *Book) NotFound(r Request) Outcome {
	target := r.Target()
	switch {
	case !b.Owns(target.Partition()):
		return invalid("sku", "wrong shard")
	case target.IsOrder():
		return refuse(OrderNotFound)
	}
	return refuse(SKUNotFound)
}

// Apply applies the next command of the log. It panics if the command's ledger is detached. The
// caller passes broadcast commands to detached ledgers; see Book.Reach.
func (b *Book) Apply(at Position, c Command) Outcome { return b.apply(at, c, false) }

// ApplyNoReply is like Apply, but omits Outcome.Order for a new order.
func (b *Book) ApplyNoReply(at Position, c Command) Outcome { return b.apply(at, c, true) }

func (b *Book) apply(at Position, c Command, noReply bool) Outcome {
	if !TraitsOf(c).ForShard() {
		return b.applyToSKU(at, c, noReply)
	}
	reach := b.Reach(at, c)
	out := c.(shardCommand).applyToShard(b, at)
	last := min(int(reach.Last), len(b.slots))
	for number := max(int(reach.First), 1); number <= last; number++ {
		if s := b.slots[number-1]; s.ledger != nil && s.ledger.changedBy(c) {
			b.markDirty(s)
			s.ledger.Apply(at, c)
		}
	}
	return out
}

// Reach is a range of SKU numbers, from First to Last. The zero value contains no SKU.
type Reach struct{ First, Last uint32 }

var allSKUs = Reach{First: 1, Last: math.MaxUint32}

// Contains reports whether the SKU number is in the range.
func (r Reach) Contains(number uint32) bool { return r.First <= number && number <= r.Last }

// Reach returns the SKUs that must apply a command for the shard too. Call it before Apply.
func (b *Book) Reach(at Position, c Command) Reach {
	if !TraitsOf(c).Broadcast() {
		return Reach{}
	}
	return c.(broadcastCommand).reach(b, at)
}

func (b *Book) applyToSKU(at Position, c Command, noReply bool) Outcome {
	o := b.Owner(c)
	switch {
	case o.Number == 0 && TraitsOf(c).CreatesSKU():
		return c.(shardCommand).applyToShard(b, at)
	case o.Number == 0:
		return b.NotFound(c)
	case o.Ledger == nil:
		panic(fmt.Sprintf("stock: %T for a detached ledger", c))
	}
	s := b.slots[o.Number-1]
	b.markDirty(s)
	b.journal.noReply = noReply
	out := o.Ledger.Apply(at, c)
	b.journal.noReply = false
	b.reschedule(s)
	return out
}

func (b *Book) setPartitions(partitions []Partition) {
	b.partitions = partitions
	b.owned = [Partitions]bool{}
	for _, p := range partitions {
		b.owned[p%Partitions] = true
	}
}

func (b *Book) insert(l *Ledger) {
	s := &slot{number: l.number, ledger: l}
	b.slots[l.number-1], b.byName[l.spec.SKU] = s, s
	b.markDirty(s)
	b.reschedule(s)
}

// Detach hands a ledger to a hot SKU actor and gives it a separate journal.
func (b *Book) Detach(number uint32) *Ledger {
	s := b.slots[number-1]
	l := s.ledger
	s.ledger, s.dueAt = nil, 0
	b.sum -= s.cachedHash
	s.cachedHash = 0
	l.journal = b.journal.fork(number, l.rows.len(), b.index)
	return l
}

// Attach reverses Detach.
func (b *Book) Attach(l *Ledger) {
	s := b.slots[l.number-1]
	s.ledger = l
	b.journal.merge(l.journal)
	l.journal = b.journal
	b.markDirty(s)
	b.reschedule(s)
}

// Each visits the attached ledgers in order of SKU number.
func (b *Book) Each(visit func(*Ledger)) {
	for _, s := range b.slots {
		if s.ledger != nil {
			visit(s.ledger)
		}
	}
}

// Epoch returns the number of restores in the shard's history.
func (b *Book) Epoch() uint16 { return b.epoch }

// Partitions returns the shard's fixed partitions. The caller must not modify the slice.
func (b *Book) Partitions() []Partition { return b.partitions }
