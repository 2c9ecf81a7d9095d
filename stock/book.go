package stock

import (
	"fmt"
)

// Book is the state of a shard: partitions, settings, log time and one Ledger per SKU. The ledger
// of a hot SKU is detached: its own actor applies its commands, in log order. A Book is not safe
// for concurrent use.
type Book struct {
	level      uint16
	epoch      uint16
	partitions []Partition
	owned      [Partitions]bool
	settings   Settings
	now        Time
	index      uint64
	flushed    uint64
	outcomes   outcomeCache

	slots  []*slot // by SKU number - 1
	byName map[string]*slot
	// (earliest deadline, SKU number); may hold stale entries
	due     deadlineQueue
	journal *Journal

	// sum == the sum of cachedHash over all slots. Hash refreshes the dirty slots (R24).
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

// Owner looks up the SKU of a command or query.
func (b *Book) Owner(r any) Owner {
	switch r := r.(type) {
	case *Place:
		return b.ownerOfSKU(r.SKU)
	case *Fence:
		return b.ownerOfSKU(r.SKU)
	case *Expire:
		return b.ownerOfSKU(r.SKU)
	case *Create:
		return b.ownerOfSKU(r.Spec.SKU)
	case *Update:
		return b.ownerOfSKU(r.SKU)
	case *Adjust:
		return b.ownerOfSKU(r.SKU)
	case *Freeze:
		return b.ownerOfSKU(r.SKU)
	case *GetOutcome:
		return b.ownerOfSKU(r.SKU)
	case *AdvanceQueue:
		return b.ownerOfSKU(r.SKU)
	case *SyncQueue:
		return b.ownerOfSKU(r.SKU)
	case *GetSKU:
		return b.ownerOfSKU(r.SKU)
	}
	if id, ok := OrderOf(r); ok {
		return b.ownerOfOrder(id)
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
func (b *Book) NotFound(r any) Outcome {
	if q, ok := r.(Request); ok && !b.Owns(q.Partition()) {
		return invalid("sku", "wrong shard")
	}
	if _, ok := OrderOf(r); ok {
		return refuse(OrderNotFound)
	}
	return refuse(SKUNotFound)
}

// Apply applies the next command of the log. It panics if the command's ledger is detached. The
// caller passes broadcast commands to detached ledgers; see WillBroadcast.
func (b *Book) Apply(at Position, c Command) Outcome {
	switch c := c.(type) {
	case *Init:
		return b.init(c)
	case *SetSettings:
		return b.setSettings(at, c)
	case *OpenTerm, *HashMark:
	case *FlushSpan:
		b.flushed = max(b.flushed, c.Index)
	case *RaiseLevel:
		b.level = max(b.level, c.Level)
	case *RaiseEpoch:
		b.epoch = max(b.epoch, c.Epoch)
	default:
		return b.applyToSKU(at, c, false)
	}
	if IsBroadcast(c) {
		b.broadcast(at, c)
	}
	return Outcome{Code: OK}
}

func (b *Book) applyToSKU(at Position, c Command, noReply bool) Outcome {
	o := b.Owner(c)
	if create, ok := c.(*Create); ok && o.Number == 0 {
		return b.create(at, create)
	}
	switch {
	case o.Number == 0:
		return b.NotFound(c)
	case o.Ledger == nil:
		panic(fmt.Sprintf("stock: %T for a detached ledger", c))
	}
	s := b.slots[o.Number-1]
	b.markDirty(s)
	o.Ledger.noReply = noReply
	out := o.Ledger.Apply(at, c)
	o.Ledger.noReply = false
	b.reschedule(s)
	return out
}

// ApplyNoReply is like Apply, but omits Outcome.Order for a new order.
func (b *Book) ApplyNoReply(at Position, c Command) Outcome {
	if _, ok := c.(*Place); ok {
		return b.applyToSKU(at, c, true)
	}
	return b.Apply(at, c)
}

// IsBroadcast reports whether a command addresses many ledgers; see Reaches.
func IsBroadcast(c Command) bool {
	switch c.(type) {
	case *SetSettings, *FlushSpan, *RaiseEpoch, *RaiseLevel:
		return true
	}
	return false
}

// init ignores a second Init, which a leader may propose before the first is applied.
func (b *Book) init(c *Init) Outcome {
	if b.Initialized() {
		return Outcome{Code: OK}
	}
	if out := c.Settings.refusal(); out.Code != 0 {
		return out
	}
	b.epoch, b.settings = c.Epoch, c.Settings
	b.setPartitions(c.Partitions)
	return Outcome{Code: OK}
}

func (b *Book) setPartitions(partitions []Partition) {
	b.partitions = partitions
	b.owned = [Partitions]bool{}
	for _, p := range partitions {
		b.owned[p%Partitions] = true
	}
}

// setSettings is the only writer of b.outcomes, which must not depend on which ledgers are
// detached.
func (b *Book) setSettings(at Position, c *SetSettings) Outcome {
	b.outcomes.expire(at.Now)
	if out := b.checkSettings(at, c); out.Code != 0 {
		return out
	}
	b.settings = c.Settings
	b.broadcast(at, c)
	out := Outcome{Code: OK}
	b.outcomes.remember(adminKey(&c.Meta), c.Deadline, at.Now, out)
	return out
}

// checkSettings returns the outcome of a duplicate, late or invalid command, or else zero.
func (b *Book) checkSettings(at Position, c *SetSettings) Outcome {
	if out, ok := b.outcomes.get(adminKey(&c.Meta), at.Now); ok {
		return out
	}
	if c.late(at.Now) {
		return refuse(DeadlineExceeded)
	}
	return c.Settings.refusal()
}

func (b *Book) broadcast(at Position, c Command) {
	slots := b.slots
	if span, ok := c.(*FlushSpan); ok {
		last := min(int(span.Last), len(slots))
		slots = slots[min(max(int(span.First), 1)-1, last):last]
	}
	for _, s := range slots {
		if s.ledger != nil {
			b.markDirty(s)
			s.ledger.Apply(at, c)
		}
	}
}

func (b *Book) create(at Position, c *Create) Outcome {
	switch {
	case !b.Owns(PartitionOf(c.Spec.SKU)):
		return b.NotFound(c)
	case c.late(at.Now):
		return refuse(DeadlineExceeded)
	}
	if field, reason := c.Spec.Check(); field != "" {
		return invalid(field, reason)
	}
	if c.Spec.LatePaymentMS > b.settings.RetentionMS {
		return invalid("late_payment_ms", lateRange)
	}
	l := newLedger(c.Spec, uint32(len(b.slots)+1), b.epoch, b.settings, b.journal)
	l.level, l.now, l.index = b.level, at.Now, at.Index
	l.switchFeatures(&Spec{})
	l.touch()
	b.journal.events.begin(l)
	l.recordSKU(EventCreated, skuChange{})
	b.slots = append(b.slots, nil)
	b.insert(l)
	out := Outcome{Code: OK, SKU: l.View()}
	l.outcomes.remember(adminKey(&c.Meta), c.Deadline, at.Now, out)
	return out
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

// Reaches reports whether a broadcast command applies to the SKU number.
func Reaches(c Command, number uint32) bool {
	span, ok := c.(*FlushSpan)
	return !ok || span.First <= number && number <= span.Last
}

// WillBroadcast reports whether detached ledgers must apply the command too. That excludes a
// SetSettings that will not take effect. Call it before Apply.
func (b *Book) WillBroadcast(at Position, c Command) bool {
	set, ok := c.(*SetSettings)
	if !ok {
		return IsBroadcast(c)
	}
	return b.checkSettings(at, set).Code == 0
}

// Epoch returns the epoch of new order IDs.
func (b *Book) Epoch() uint16 { return b.epoch }

// Partitions returns the shard's fixed partitions. The caller must not modify the slice.
func (b *Book) Partitions() []Partition { return b.partitions }
