package ledger

import (
	"cmp"
	"maps"
	"slices"
	"sort"

	"holdfast/stock"
)

// DefaultJournalRows is the default limit of journal entries, 24 bytes each. It bounds the memory
// at 64 MiB while the database is down. The new orders of one SKU in one log entry share an entry.
const DefaultJournalRows = 64 << 20 / 24

// Journal records which rows changed at which log index, so that a flush need not scan all rows. It
// is not replicated state: when full it resets, and is later rebuilt from the rows.
type Journal struct {
	changes changeList
	// The journal is complete for log indexes above from.
	from        uint64
	max         int
	rebuilt     int   // entries after the last rebuild, until they are trimmed; see full
	recorded    int64 // changes since TakeChangeCount
	transitions Transitions
	uncounted   Transitions // of shadow ledgers; never read
	resets      int
	events      *eventBuffer // nil without a change feed
	// evicted is the highest version that a flush mark has removed from memory.
	evicted uint64
	// noReply is set during ApplyNoReply.
	noReply bool
	// lastCart is here because the ledgers of one actor share their journal.
	lastCart cartCache
	// users is the same in all journals of a shard.
	users *userIndex
	// In a detached ledger's journal: the log index and the parent's resets at the fork.
	forkIndex  uint64
	forkResets int
}

// SetJournalLimit limits the entries of the shard's journal and of journals forked from it.
func (b *Book) SetJournalLimit(max int) { b.journal.max = max }

// record adds an entry for an order or one of its refunds. Counter 0 means the SKU itself.
func (j *Journal) record(index uint64, number uint32, counter uint64) {
	j.add(refTo(index, number, counter))
}

// noteVariant records for storage that a named variant has changed. Call it once per log entry,
// when the variant gets that entry's index as its version.
func (l *Ledger) noteVariant(v variant) {
	if !l.Shadow() {
		l.journal.add(refToVariant(l.index, l.number, v))
	}
}

func (j *Journal) add(ref changeRef) {
	j.recorded++
	last := j.changes.fromEnd(1)
	if last != nil && last.variants != ref.variants { // Orders alternate with their variants.
		last = j.changes.fromEnd(2)
	}
	if last != nil && last.continuedBy(ref) {
		last.last = max(last.last, ref.last)
		return
	}
	if j.full() {
		j.reset(ref.index)
	}
	j.changes.push(ref)
}

// full lets a rebuilt journal double. If it reset at the next change, every read of a large backlog
// would scan all rows again.
func (j *Journal) full() bool { return j.changes.n >= max(j.max, 2*j.rebuilt) }

func (j *Journal) reset(upTo uint64) {
	j.changes = changeList{}
	j.from = upTo
	j.rebuilt = 0
	j.resets++
}

// Span selects changed rows.
type Span struct {
	// Since is the exclusive lower bound of the log index.
	Since uint64
	// Limit is a soft limit on the number of rows.
	Limit int
	// Durable is the index up to which storage has all rows, so the journal can be trimmed.
	Durable uint64
	// Applied is the index of the last applied entry.
	Applied uint64
}

// examinedPerRow bounds the rows that Changes examines, as a multiple of Span.Limit. In a backlog,
// a million consecutive rows may have changed again, and no order is served while they are skipped.
const examinedPerRow = 8

// Changes returns the current version of the rows that changed in a span. The function ledgers
// looks up a SKU number and returns nil if it is detached or removed; all visits every ledger.
func (j *Journal) Changes(s Span, ledgers func(uint32) *Ledger, all func(func(*Ledger))) stock.Changes {
	if s.Since < j.from {
		j.rebuild(s.Since, all)
	}
	j.trim(min(s.Durable, s.Since))
	out := stock.Changes{UpTo: max(s.Applied, s.Since)}
	touched := make(map[uint32]*Ledger)
	last := uint64(0)
	examined := 0
	first := j.changes.search(func(n changeRef) bool { return n.index > s.Since })
	out.Orders = slices.Grow(out.Orders, j.expectedRows(first, s.Limit))
	for i := first; i < j.changes.n; i++ {
		n := j.changes.at(i)
		work := max(out.Rows()+len(touched), examined/examinedPerRow)
		if work >= s.Limit && n.index != last {
			out.UpTo = n.index - 1
			out.More = true
			break
		}
		last = n.index
		l := ledgers(n.number)
		if l == nil {
			continue
		}
		touched[n.number] = l
		examined += int(n.last-n.first) + 1
		if n.variants {
			l.appendChangedVariants(&out, n)
			continue
		}
		for counter := uint64(n.first); counter <= uint64(n.last); counter++ {
			l.appendChanged(&out, counter, n.index)
		}
	}
	out.SKUs = slices.Grow(out.SKUs, len(touched))
	for _, number := range slices.Sorted(maps.Keys(touched)) {
		l := touched[number]
		if !l.hasSuccessor() {
			out.SKUs = append(out.SKUs, *l.View())
		}
		if l.Deleted() && l.hasVariants() {
			out.DeletedVariants = append(out.DeletedVariants, l.address())
		}
	}
	return out
}

// expectedRows estimates the orders that Changes finds from the entry at a position on, so that
// their array need not grow. Like Changes, it passes the limit to complete a log entry.
func (j *Journal) expectedRows(from, limit int) (rows int) {
	last := uint64(0)
	for i := from; i < j.changes.n; i++ {
		n := j.changes.at(i)
		if rows >= limit && n.index != last {
			break
		}
		last = n.index
		rows += int(n.last-n.first) + 1
	}
	return rows
}

// appendChanged appends an order and its refunds if they last changed at index. A row that changed
// again has a later entry.
func (l *Ledger) appendChanged(out *stock.Changes, counter, index uint64) {
	if r := l.find(counter); r.isOrder() && r.version == index {
		out.Orders = append(out.Orders, stock.Order{})
		l.viewInto(&out.Orders[len(out.Orders)-1], counter, &r)
	}
	for _, at := range l.refundsOf[counter] {
		if f := l.refunds.At(at); f.version == index {
			out.Refunds = append(out.Refunds, *l.viewRefund(f))
		}
	}
}

// appendChangedVariants skips a deleted SKU, whose rows could overwrite those of its successor.
func (l *Ledger) appendChangedVariants(out *stock.Changes, n changeRef) {
	if l.Deleted() {
		return
	}
	for v := variant(n.first); v <= variant(n.last); v++ {
		if l.variantVersion(v) == n.index {
			out.Variants = append(out.Variants, l.viewVariant(v))
		}
	}
}

// trim drops only durable entries, because a failed flush requests the others again.
func (j *Journal) trim(durable uint64) {
	j.changes.shift(j.changes.search(func(n changeRef) bool { return n.index > durable }))
	j.from = max(j.from, durable)
	j.rebuilt = min(j.rebuilt, j.changes.n)
}

func (j *Journal) rebuild(since uint64, all func(func(*Ledger))) {
	j.reset(since)
	var found []changeRef
	all(func(l *Ledger) {
		if l.Shadow() {
			return
		}
		if l.version > since {
			found = appendChange(found, refTo(l.version, l.number, 0))
		}
		for v := variant(1); l.version > since && v <= variant(l.variantCount()); v++ {
			if version := l.variantVersion(v); version > since {
				found = appendChange(found, refToVariant(version, l.number, v))
			}
		}
		for i, r := range l.rows.all() {
			if r.version > since && r.isOrder() {
				found = appendChange(found, refTo(r.version, l.number, uint64(i+1)))
			}
		}
		for _, f := range l.refunds.All() {
			if f.version > since {
				found = appendChange(found, refTo(f.version, l.number, f.counter))
			}
		}
	})
	j.changes.add(sortChanges(found))
	j.rebuilt = j.changes.n
}

// fork returns the journal for a ledger that is detached at index. If scanning the ledger's rows is
// cheaper than scanning this journal, the fork starts empty and is rebuilt on demand.
func (j *Journal) fork(number uint32, rows, index uint64) *Journal {
	o := &Journal{from: index, max: j.max, forkIndex: index, forkResets: j.resets, events: j.events.fork(), users: j.users}
	if uint64(j.changes.n) > rows {
		return o
	}
	o.from = j.from
	for i := range j.changes.n {
		if n := j.changes.at(i); n.number == number {
			o.changes.push(n)
		}
	}
	return o
}

// merge adds the entries of a fork. Entries from before the fork are still present unless j was
// reset, so the cost is normally proportional to the entries added since.
func (j *Journal) merge(o *Journal) {
	j.noteEvicted(o.evicted)
	from := 0
	if o.forkResets == j.resets {
		from = o.changes.search(func(n changeRef) bool { return n.index >= o.forkIndex })
	}
	back := o.changes.take(from)
	if o.forkResets != j.resets || o.resets > 0 {
		j.from = max(j.from, o.from)
	}
	if len(back) == 0 {
		return
	}
	tail := j.changes.take(j.changes.search(func(n changeRef) bool { return n.index >= back[0].index }))
	j.changes.add(sortChanges(append(tail, back...)))
}

// sortChanges also joins entries that overlap, so that each row appears once per index.
func sortChanges(refs []changeRef) []changeRef {
	slices.SortFunc(refs, func(a, b changeRef) int {
		return cmp.Or(cmp.Compare(a.index, b.index), cmp.Compare(a.number, b.number),
			cmp.Compare(bit(a.variants), bit(b.variants)), cmp.Compare(a.first, b.first))
	})
	joined := refs[:0]
	for _, ref := range refs {
		joined = appendChange(joined, ref)
	}
	return joined
}

// appendChange extends the last entry if ref continues it, and appends ref otherwise.
func appendChange(refs []changeRef, ref changeRef) []changeRef {
	n := len(refs)
	if n == 0 || !refs[n-1].continuedBy(ref) {
		return append(refs, ref)
	}
	refs[n-1].last = max(refs[n-1].last, ref.last)
	return refs
}

// Changes returns the changed rows of the attached ledgers.
func (b *Book) Changes(s Span) stock.Changes {
	s.Applied = b.index
	changes := b.journal.Changes(s, b.Ledger, b.Each)
	changes.Erasures = b.erasuresIn(s.Since, changes.UpTo)
	return changes
}

// Changes returns the changed rows of a detached ledger. The caller sets s.Applied.
func (l *Ledger) Changes(s Span) stock.Changes {
	return l.journal.Changes(s,
		func(uint32) *Ledger { return l }, func(visit func(*Ledger)) { visit(l) })
}

// changeList is a chunked queue, so growing it copies no entries.
type changeList struct {
	chunks [][]changeRef // all but the last are full
	head   int           // entries removed from the first chunk
	n      int
}

// changeRef records that the rows with the counters first to last of one SKU changed at index.
type changeRef struct {
	index       uint64
	number      uint32
	first, last uint32
	// variants is set if first and last are the numbers of variants.
	variants bool
}

func refTo(index uint64, number uint32, counter uint64) changeRef {
	return changeRef{index, number, uint32(counter), uint32(counter), false}
}

func refToVariant(index uint64, number uint32, v variant) changeRef {
	return changeRef{index, number, uint32(v), uint32(v), true}
}

// continuedBy reports whether next starts within r or directly after it.
func (r *changeRef) continuedBy(next changeRef) bool {
	return r.index == next.index && r.number == next.number && r.variants == next.variants &&
		r.first <= next.first && next.first <= r.last+1
}

// The first chunk grows gradually to this size, because most journals are small.
const changeChunkSize = 4096

func (s *changeList) at(i int) changeRef {
	i += s.head
	return s.chunks[i/changeChunkSize][i%changeChunkSize]
}

// fromEnd returns the last entry for k = 1. It returns nil if the last chunk has fewer entries.
func (s *changeList) fromEnd(k int) *changeRef {
	if s.n < k {
		return nil
	}
	chunk := s.chunks[len(s.chunks)-1]
	if len(chunk) < k {
		return nil
	}
	return &chunk[len(chunk)-k]
}

func (s *changeList) push(n changeRef) {
	k := len(s.chunks) - 1
	switch {
	case k < 0:
		s.chunks = append(s.chunks, nil)
		k = 0
	case len(s.chunks[k]) == changeChunkSize:
		s.chunks = append(s.chunks, make([]changeRef, 0, changeChunkSize))
		k++
	}
	s.chunks[k] = append(s.chunks[k], n)
	s.n++
}

// search is sort.Search over the entries.
func (s *changeList) search(is func(changeRef) bool) int {
	return sort.Search(s.n, func(i int) bool { return is(s.at(i)) })
}

func (s *changeList) shift(k int) {
	s.n -= k
	for s.head += k; s.head >= changeChunkSize; s.head -= changeChunkSize {
		s.chunks[0] = nil
		s.chunks = s.chunks[1:]
	}
	if s.n == 0 && len(s.chunks) > 0 {
		s.chunks[0] = s.chunks[0][:0]
		s.head = 0
	}
}

// take removes and returns the entries from a position on.
func (s *changeList) take(from int) []changeRef {
	tail := make([]changeRef, 0, s.n-from)
	for i := from; i < s.n; i++ {
		tail = append(tail, s.at(i))
	}
	end := s.head + from
	s.n = from
	keep := (end + changeChunkSize - 1) / changeChunkSize
	clear(s.chunks[keep:])
	s.chunks = s.chunks[:keep]
	if keep > 0 {
		s.chunks[keep-1] = s.chunks[keep-1][:end-(keep-1)*changeChunkSize]
	}
	return tail
}

func (s *changeList) add(more []changeRef) {
	for _, n := range more {
		s.push(n)
	}
}

// TakeChangeCount returns and resets the number of row changes in the attached ledgers.
func (b *Book) TakeChangeCount() int64 { return b.journal.takeCount() }

// TakeChangeCount returns and resets the number of row changes in a detached ledger.
func (l *Ledger) TakeChangeCount() int64 { return l.journal.takeCount() }

func (j *Journal) takeCount() (n int64) {
	n = j.recorded
	j.recorded = 0
	return n
}

// Transitions counts order state changes for metrics. It is not replicated state.
type Transitions struct {
	// Returned includes partial returns.
	Accepted, Confirmed, Cancelled, Expired, Returned int64
	// Accepted includes the Entered orders, and does not count them again when they have Won.
	Entered, Won, Lost int64
	// EvictedEarly counts sold orders that left memory before the end of their retention.
	RefundsDue, EvictedEarly int64
	// Activated counts the queue tickets that became active.
	Activated int64
	// FirstDue is the earliest deadline of the expired orders, or 0.
	FirstDue stock.Time
}

// TakeTransitions returns and resets the counts of the attached ledgers.
func (b *Book) TakeTransitions() Transitions { return b.journal.transitions.take() }

// TakeTransitions returns and resets the counts of a detached ledger.
func (l *Ledger) TakeTransitions() Transitions { return l.journal.transitions.take() }

func (t *Transitions) take() (old Transitions) {
	old = *t
	*t = Transitions{}
	return old
}

func (t *Transitions) expire(due stock.Time) {
	t.Expired++
	if t.FirstDue == 0 || due < t.FirstDue {
		t.FirstDue = due
	}
}
