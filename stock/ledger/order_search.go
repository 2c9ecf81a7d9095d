// This file has one step of a search for orders across SKUs. Package cluster/search sends the
// steps. A step runs in an actor that sells, so its work is bounded.

package ledger

import (
	"bytes"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/paged"
)

// The work of a step is counted in rows that are read one after another.
const (
	// MaxSearchWork ends a step after about a millisecond.
	MaxSearchWork = 1 << 15
	// jumpWork is for following a pointer to memory that is probably not cached.
	jumpWork = 4
	// unpackWork is for unpacking or sorting a row, and for decoding one line of a cart.
	unpackWork = 8
)

const (
	// A step returns its first few small orders whole, which saves most searches a round trip.
	maxWholeOrders = 8
	maxWholeSize   = 8
	// maxMatchBytes exceeds the size of a Match or a RowSpan.
	maxMatchBytes = 64
)

// FindOrders examines the rows of a span from the top, until its work is used up. The outcome has
// Page.Found, and some of the matches in Page.Orders. A cart is found at its coordinator.
type FindOrders struct {
	Reader
	Filter stock.OrderFilter
	// Partition is any partition of the shard.
	Partition stock.Partition
	Span      stock.RowSpan
	// Only the first Limit orders between After and Before match. Both are exclusive and optional.
	After, Before stock.SortKey
	Limit         int
	// PassDetached continues below a detached ledger. Otherwise the step ends there, and
	// Found.Rest has at most one span.
	PassDetached bool
	// Shadow selects shadow SKUs instead of real ones.
	Shadow bool
}

// Kind implements [Request].
func (*FindOrders) Kind() Kind { return kindFindOrders }

// Target implements [Request].
func (q *FindOrders) Target() Target { return shardTarget(q.Partition) }

func (q *FindOrders) fields(codec *stock.Codec) {
	codeKind(codec, kindFindOrders, 14)
	codeReader(codec, &q.Reader)
	codec.Text(&q.Filter.User, stock.MaxUserBytes)
	codec.SKUName(&q.Filter.SKU)
	stock.Uint(codec, &q.Filter.State, math.MaxUint8)
	codec.Text(&q.Filter.PaymentID, stock.MaxPaymentIDBytes)
	codec.Text(&q.Filter.ClientRef, stock.MaxClientRefBytes)
	stock.Uint(codec, &q.Partition, stock.Partitions-1)
	codec.RowSpan(&q.Span)
	codec.SortKey(&q.After)
	codec.SortKey(&q.Before)
	stock.Uint(codec, &q.Limit, stock.MaxPageSize+1)
	codec.Bool(&q.PassDetached)
	codec.Bool(&q.Shadow)
}

func (q *FindOrders) maxPageBytes() int {
	return (q.Limit+stock.MaxSpans)*maxMatchBytes + maxWholeOrders*(stock.MaxOrderBytes+maxWholeSize*stock.MaxLineBytes)
}

func (q *FindOrders) forShadow() bool { return q.Shadow }

// reach returns the numbers of the SKUs in the span.
func (q *FindOrders) reach() Reach {
	r := Reach{First: uint32(q.Span.Low >> 32), Last: uint32(q.Span.High >> 32)}
	if q.Shadow {
		r.First |= stock.ShadowBit
		r.Last |= stock.ShadowBit
	}
	return r
}

// spanOf returns the part of the span that a SKU has.
func (q *FindOrders) spanOf(number uint32) stock.RowSpan {
	base := uint64(number&^stock.ShadowBit) << 32
	return stock.RowSpan{High: min(q.Span.High, base|math.MaxUint32), Low: max(q.Span.Low, base)}
}

// ownerOfSearch returns the ledger at the top of the span if that is detached. All other steps have
// no owner, and go to AnswerShard.
func (b *Book) ownerOfSearch(q *FindOrders) Owner {
	if s := b.slot(q.reach().Last); s != nil && s.ledger == nil {
		return s.owner()
	}
	return Owner{}
}

func (q *FindOrders) answer(_ *Admission, l *Ledger, _ stock.Time, _ *Flight) (Action, stock.Outcome) {
	s := newSearchStep(q)
	if s.searchLedger(l) {
		s.stopBelow(l.number)
	}
	return Reply, s.outcome(func(uint32) *Ledger { return l })
}

// AnswerShard implements [ShardQuery]. It executes a step on the attached ledgers.
func (q *FindOrders) AnswerShard(b *Book, _ func(*FindRefunds) stock.Outcome) stock.Outcome {
	s := newSearchStep(q)
	s.Evicted = b.flushed > 0 && !q.Shadow
	if q.Filter.User == "" {
		s.searchSlots(b.slotsIn(q.reach()))
		return s.outcome(b.Ledger)
	}
	numbers := b.journal.users.candidates(q.Filter.User, q.reach(), stock.MaxExamined)
	slots := make([]*slot, len(numbers))
	for i, number := range numbers {
		slots[i] = b.slot(number)
	}
	complete := s.searchSlots(slices.Compact(slots))
	if complete && len(numbers) == stock.MaxExamined {
		s.stopBelow(numbers[0])
	}
	return s.outcome(b.Ledger)
}

// searchStep is the state of one FindOrders. Its search methods return false if the step has ended,
// and Rest is then complete.
type searchStep struct {
	stock.Found
	// q is a copy, because Before moves up as matches are found.
	q                         FindOrders
	sku, paymentID, clientRef []byte
}

func newSearchStep(q *FindOrders) *searchStep {
	f := &q.Filter
	return &searchStep{q: *q, sku: []byte(f.SKU), paymentID: []byte(f.PaymentID), clientRef: []byte(f.ClientRef)}
}

// stopAt leaves the rows at and below a position to the next step.
func (s *searchStep) stopAt(position uint64) {
	if position > s.q.Span.Low {
		s.Rest = append(s.Rest, stock.RowSpan{High: position, Low: s.q.Span.Low})
	}
}

func (s *searchStep) stopBelow(number uint32) { s.stopAt(s.q.spanOf(number).Low - 1) }

func (s *searchStep) searchSlots(slots []*slot) bool {
	for _, slot := range slices.Backward(slots) {
		switch {
		case slot.ledger == nil && s.q.PassDetached && len(s.Rest) < stock.MaxSpans-1:
			s.Rest = append(s.Rest, s.q.spanOf(slot.number))
		case slot.ledger == nil || s.Work >= MaxSearchWork:
			s.stopAt(s.q.spanOf(slot.number).High)
			return false
		case !s.searchLedger(slot.ledger):
			return false
		}
	}
	return true
}

func (s *searchStep) searchLedger(l *Ledger) bool {
	s.Work += jumpWork
	_, hasOrdered := l.findCaller(s.q.Caller)
	if !hasOrdered && !s.q.Admin {
		return true
	}
	span := s.q.spanOf(l.number)
	low := span.Low & math.MaxUint32
	next := min(span.High&math.MaxUint32, l.rows.len())
	if s.q.Filter.User == "" {
		next = s.scanPages(l, next, low)
	} else {
		next = s.followUser(l, next, low)
	}
	if next <= low {
		return true
	}
	s.stopAt(span.Low - low + next)
	return false
}

// scanPages examines the counters from high down to above low. It returns the next counter.
func (s *searchStep) scanPages(l *Ledger, high, low uint64) uint64 {
	for high > low && s.Work < MaxSearchWork {
		k := (high - 1) / paged.PageRows
		end := max(low, k*paged.PageRows)
		s.Work += jumpWork
		if !s.mayMatchIn(l, l.rows.pages[k]) {
			high = end
		}
		for ; high > end && s.Work < MaxSearchWork; high-- {
			s.examine(l, high)
		}
	}
	return high
}

func (s *searchStep) mayMatchIn(l *Ledger, pg *rowPage) bool {
	if pg == nil || !s.overlaps(pg.oldest, pg.newest) {
		return false
	}
	return len(s.sku) == 0 || pg.hasCarts || s.q.Filter.SKU == l.spec.SKU
}

// overlaps reports whether an order that was created in a period can be between After and Before.
func (s *searchStep) overlaps(oldest, newest stock.Time) bool {
	if s.q.After.ID.Counter != 0 && oldest > s.q.After.CreatedAt {
		return false
	}
	return newest >= s.q.Before.CreatedAt
}

// followUser is like scanPages for the rows of Filter.User.
func (s *searchStep) followUser(l *Ledger, high, low uint64) uint64 {
	user, known := l.userAt(s.q.Filter.User)
	if !known {
		return 0
	}
	counter, examined := l.seekOrder(user, high)
	s.Work += unpackWork + examined
	for uint64(counter) > low && s.Work < MaxSearchWork {
		s.Work += unpackWork
		if r := l.rows.numbers(uint64(counter) - 1); !r.isOrderOf(user) {
			counter-- // seekOrder has not reached the user's list
			continue
		}
		s.examine(l, uint64(counter))
		counter = l.rows.link(counter).older
	}
	return uint64(counter)
}

// examine rejects most rows without unpacking them.
func (s *searchStep) examine(l *Ledger, counter uint64) {
	s.Work++
	b, pg := l.rows.packed(counter - 1)
	if b == nil || (s.q.Filter.State != 0 && s.q.Filter.State != b.state()) {
		return
	}
	clientRef, paymentID, created := b.searchFields(&pg.base)
	switch {
	case !s.overlaps(created, created):
	case len(s.clientRef) > 0 && !clientRef.Equal(&pg.base.ref, s.clientRef):
	case len(s.paymentID) > 0 && !paymentID.Equal(&pg.base.payment, s.paymentID) && !s.hasRefund(l, counter):
	case s.q.mayRead(l, b.caller()):
		s.consider(l, counter)
	}
}

// hasRefund ignores the refunds of other callers, who can report any payment ID for an order.
func (s *searchStep) hasRefund(l *Ledger, counter uint64) bool {
	for _, i := range l.refundsOf[counter] {
		s.Work += jumpWork
		if f := l.refunds.At(i); f.paymentID == s.q.Filter.PaymentID && !f.declined() && s.q.mayRead(l, f.caller) {
			return f.issuer == l.rows.numbers(counter-1).issuer
		}
	}
	return false
}

// consider applies the remaining conditions to a row, and keeps it if it is among the newest.
func (s *searchStep) consider(l *Ledger, counter uint64) {
	s.Work += unpackWork
	r := l.rows.numbers(counter - 1)
	m := stock.Match{SortKey: stock.SortKey{CreatedAt: r.created, ID: l.idOf(counter, &r)}}
	listed := s.q.After.ID.Counter != 0 && m.Compare(s.q.After) <= 0
	if listed || m.Compare(s.q.Before) >= 0 || !r.isOrder() {
		return
	}
	hasSKU := s.q.Filter.SKU == l.spec.SKU
	if len(r.cart) > 0 && (hasSKU || bytes.Contains(r.cart, s.sku)) {
		k := l.readCart(&r)
		hasSKU = stock.HasSKU(k.Lines, s.q.Filter.SKU)
		m.Size = k.Size()
		s.Work += m.Size * unpackWork
	}
	if len(s.sku) > 0 && !hasSKU {
		return
	}
	s.Matches = append(s.Matches, m)
	if len(s.Matches) == 2*s.q.Limit {
		s.Matches = stock.Newest(s.Matches, s.q.Limit)
		s.q.Before = s.Matches[s.q.Limit-1].SortKey
	}
}

func (s *searchStep) outcome(ledgerOf func(number uint32) *Ledger) stock.Outcome {
	s.Matches = stock.Newest(s.Matches, s.q.Limit)
	page := &stock.Page{Found: &s.Found}
	for _, m := range s.Matches[:min(len(s.Matches), maxWholeOrders)] {
		if m.Size <= maxWholeSize {
			l := ledgerOf(m.ID.SKU)
			r := l.find(m.ID.Counter)
			page.Orders = append(page.Orders, *l.view(m.ID.Counter, &r))
		}
	}
	return stock.Outcome{Code: stock.OK, Page: page}
}
