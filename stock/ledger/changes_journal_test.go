package ledger

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"holdfast/stock"
)

// Storage reads ahead to measure its lag. That must not trim changes that are not yet durable.
func TestJournalKeepsUnflushedChanges(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 1000))
	for i := range 100 {
		apply(2, order("shoe", "u", fmt.Sprint("k", i), 1))
	}
	ahead := b.Changes(Span{Since: 50, Limit: 10})
	if again := b.Changes(Span{Since: 0, Limit: 1000}); len(again.Orders) != 100 {
		t.Fatalf("after a look ahead to %d, %d of 100 orders are reported", ahead.UpTo, len(again.Orders))
	}
	// Trimmed changes are rebuilt if storage requests them again.
	b.Changes(Span{Since: 60, Limit: 10, Durable: 60})
	if n := b.journal.changes.n; n > 60 {
		t.Errorf("%d entries are kept of 42 that are not durable", n)
	}
	if again := b.Changes(Span{Since: 0, Limit: 1000}); len(again.Orders) != 100 {
		t.Fatalf("after the sink went back, %d of 100 orders are reported", len(again.Orders))
	}
}

func TestJournalOverflow(t *testing.T) {
	b, apply := shard(t)
	b.journal.max = 10
	apply(1, create("shoe", 1000))
	for i := range 100 {
		apply(2, order("shoe", "u", fmt.Sprint("k", i), 1))
		if b.journal.changes.n > 10 {
			t.Fatalf("%d entries of at most 10", b.journal.changes.n)
		}
	}
	reported := make(map[uint64]bool)
	since := uint64(0)
	for range 100 {
		c := b.Changes(Span{Since: since, Limit: 7, Durable: since})
		for _, o := range c.Orders {
			reported[o.ID.Counter] = true
		}
		since = c.UpTo
		if since == b.index {
			break
		}
	}
	if len(reported) != 100 || since != b.index {
		t.Fatalf("%d of 100 orders are reported, up to %d of %d", len(reported), since, b.index)
	}
}

// A backlog above the limit is rebuilt once, although orders keep arriving while storage reads it.
func TestJournalIsRebuiltOnce(t *testing.T) {
	b, apply := shard(t)
	b.journal.max = 10
	apply(1, create("shoe", 1000))
	for i := range 200 {
		apply(2, order("shoe", "u", fmt.Sprint("k", i), 1))
	}
	resets := b.journal.resets
	for since := uint64(0); since < b.index; {
		apply(2, order("shoe", "u", fmt.Sprint("late", since), 1))
		since = b.Changes(Span{Since: since, Limit: 7, Durable: since}).UpTo
	}
	if n := b.journal.resets - resets; n != 1 {
		t.Errorf("the journal was reset %d times, want once for the rebuild", n)
	}
}

func TestNewOrdersOfOneEntryShareAJournalEntry(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 1000))
	b.TakeChangeCount()
	at := b.Begin(Header{Clock: 2}, b.index+1)
	for i := range 100 {
		b.Apply(at, order("shoe", "u", fmt.Sprint("k", i), 1))
	}
	if n := b.TakeChangeCount(); n != 100 {
		t.Errorf("%d changes are counted, want 100", n)
	}
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"recorded", func() {}},
		{"merged", func() { b.Attach(b.Detach(1)) }},
		{"rebuilt", func() { b.journal.reset(b.index) }},
	} {
		step.run()
		c := b.Changes(Span{Since: at.Index - 1, Limit: 1000, Durable: at.Index - 1})
		if len(c.Orders) != 100 || b.journal.changes.n != 1 {
			t.Errorf("%s: %d orders from %d entries, want 100 from 1", step.name, len(c.Orders), b.journal.changes.n)
		}
	}
}

func TestChangesSkipsABoundedNumberOfRows(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 1000))
	since := b.index
	var ids []stock.OrderID
	for i := range 100 {
		ids = append(ids, apply(2, order("shoe", "u", fmt.Sprint("k", i), 1)).Order.ID)
	}
	for _, id := range ids {
		apply(3, &Cancel{Order: id})
	}
	c := b.Changes(Span{Since: since, Limit: 5})
	if len(c.Orders) != 0 || !c.More || c.UpTo != since+5*examinedPerRow {
		t.Errorf("%d orders in %d entries, more: %t", len(c.Orders), c.UpTo-since, c.More)
	}
	if c := b.Changes(Span{Since: c.UpTo, Limit: 1000}); len(c.Orders) != len(ids) || c.More {
		t.Errorf("the rest has %d orders, more: %t", len(c.Orders), c.More)
	}
}

// A row changed twice in one entry appears once, because a bulk upsert rejects duplicates.
func TestJournalReportsRowOnce(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 1000))
	id := apply(2, order("shoe", "u", "k", 10)).Order.ID
	apply(3, &Confirm{Meta: Meta{Key: "c"}, Order: id, PaymentID: "p"})
	at := b.Begin(Header{Clock: 4}, b.index+1)
	for _, key := range []string{"r1", "r2", "r3"} {
		if out := b.Apply(at, &Return{Meta: Meta{Key: key}, Order: id, Qty: 2, Restock: true}); out.Code != stock.OK {
			t.Fatal(out.Code)
		}
	}
	c := b.Changes(Span{Since: at.Index - 1, Limit: 100})
	if len(c.Orders) != 1 || c.Orders[0].ReturnedQty != 6 || c.UpTo != at.Index {
		t.Fatalf("%d rows up to %d: %+v", len(c.Orders), c.UpTo, c.Orders)
	}
}

// After Detach and Attach, each row appears once, including rows changed before Detach.
func TestJournalAfterReattach(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 1000))
	for i := range 20 {
		apply(2, order("shoe", "u", fmt.Sprint("k", i), 1))
	}
	l := b.Detach(1)
	if c := l.Changes(Span{Limit: 1000, Applied: b.index}); len(c.Orders) != 20 {
		t.Fatalf("detached, %d of 20 orders are reported", len(c.Orders))
	}
	b.Attach(l)
	c := b.Changes(Span{Limit: 1000})
	reported := make(map[uint64]int)
	for _, o := range c.Orders {
		reported[o.ID.Counter]++
	}
	if len(reported) != 20 || len(c.Orders) != 20 {
		t.Fatalf("back, %d rows of %d orders", len(c.Orders), len(reported))
	}
}

// Repeated Detach and Attach rebuilds neither journal.
func TestDetachDoesNotRebuildJournal(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 100_000))
	for i := range 5000 {
		apply(2, order("shoe", "u", fmt.Sprint("old", i), 1))
	}
	flushed := b.index
	b.Changes(Span{Since: flushed, Limit: 1, Durable: flushed})
	losses := b.journal.resets
	for i := range 50 {
		apply(3, order("shoe", "u", fmt.Sprint("cold", i), 1))
		l := b.Detach(1)
		at := b.Begin(Header{Clock: 3}, b.index+1)
		l.Apply(at, order("shoe", "u", fmt.Sprint("hot", i), 1))
		if i%2 == 0 {
			c := l.Changes(Span{Since: flushed, Limit: 1000, Durable: flushed, Applied: b.index})
			if len(c.Orders) != 2*i+2 {
				t.Fatalf("detached for the %dth time, %d orders are reported", i, len(c.Orders))
			}
		}
		if l.journal.resets > 0 {
			t.Fatal("the journal of a ledger was rebuilt after Detach")
		}
		b.Attach(l)
		if c := b.Changes(Span{Since: flushed, Limit: 1000, Durable: flushed}); len(c.Orders) != 2*i+2 {
			t.Fatalf("back for the %dth time, %d orders are reported", i, len(c.Orders))
		}
	}
	if b.journal.resets != losses {
		t.Error("the shard's journal was made again")
	}
}

// Despite random detaching, journal overflow and rewinds, the sink ends up with every row.
func TestJournalsMissNothing(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 3))
		b, apply := shard(t)
		b.journal.max = 5 + rng.IntN(60)
		apply(1, create("shoe", 100_000))
		apply(1, create("hat", 100_000))
		detached := make(map[uint32]*Ledger)
		stored := make(map[stock.OrderID]stock.Order)
		cursor := uint64(0)
		durable := uint64(0)
		flushed := b.index
		ids := []stock.OrderID(nil)
		flush := func(limit int) {
			c := b.Changes(Span{Since: cursor, Limit: limit, Durable: durable})
			for _, l := range detached {
				part := l.Changes(Span{Since: cursor, Limit: limit, Durable: durable, Applied: b.index})
				c.UpTo, c.Orders = min(c.UpTo, part.UpTo), append(c.Orders, part.Orders...)
			}
			for _, o := range c.Orders {
				if o.Version > stored[o.ID].Version {
					stored[o.ID] = o
				}
			}
			cursor, flushed = c.UpTo, b.index
		}
		do := func(c Command) stock.Outcome {
			at := stock.Position{Index: b.index, Now: 5}
			// storage reads only between entries
			if b.index == flushed || rng.IntN(3) == 0 {
				at = b.Begin(Header{Clock: 5}, b.index+1)
			}
			if o := b.Owner(c); o.Detached() {
				return detached[o.Number].Apply(at, c)
			}
			return b.Apply(at, c)
		}
		for i := range 150 {
			switch number := uint32(1 + rng.IntN(2)); rng.IntN(8) {
			case 0:
				if l := detached[number]; l != nil {
					delete(detached, number)
					b.Attach(l)
				} else {
					detached[number] = b.Detach(number)
				}
			case 1:
				flush(1 + rng.IntN(20))
			case 2:
				durable = cursor
				if rng.IntN(10) == 0 {
					cursor, durable = cursor/2, cursor/2
				}
			case 3:
				if len(ids) > 0 {
					do(&Cancel{Meta: Meta{Key: fmt.Sprint("c", i)}, Order: ids[rng.IntN(len(ids))]})
				}
			default:
				ids = append(ids, do(order([]string{"shoe", "hat"}[number-1], "u", fmt.Sprint("k", i), 1)).Order.ID)
			}
		}
		for range 200 {
			flush(7)
		}
		for _, l := range detached {
			b.Attach(l)
		}
		sameRows(t, seed, b, stored)
	}
}

func sameRows(t *testing.T, seed uint64, b *Book, stored map[stock.OrderID]stock.Order) {
	t.Helper()
	b.Each(func(l *Ledger) {
		for _, o := range l.Orders() {
			if stored[o.ID] != o {
				t.Fatalf("seed %d: stored %+v, is %+v", seed, stored[o.ID], o)
			}
		}
	})
}

// BenchmarkMove detaches and attaches a large flushed SKU and reads its changes each time.
func BenchmarkMove(b *testing.B) {
	for _, orders := range []int{1_000, 1_000_000} {
		b.Run(fmt.Sprint("orders=", orders), func(b *testing.B) {
			book, apply := shard(b)
			apply(1, create("shoe", 1<<40))
			for i := range orders {
				apply(2, order("shoe", "u", fmt.Sprint("k", i), 1))
			}
			n := orders
			for b.Loop() {
				n++
				flushed := book.index
				apply(3, order("shoe", "u", fmt.Sprint("k", n), 1))
				l := book.Detach(1)
				l.Changes(Span{Since: flushed, Limit: 10, Durable: flushed, Applied: book.index})
				book.Attach(l)
				book.Changes(Span{Since: flushed, Limit: 10, Durable: flushed})
			}
		})
	}
}

func (s *changeList) all() (all []changeRef) {
	for i := range s.n {
		all = append(all, s.at(i))
	}
	return all
}

func TestChangeListMatchesSlice(t *testing.T) {
	size := rapid.SampledFrom([]int{1, 2, changeChunkSize - 1, changeChunkSize, changeChunkSize + 1, 2*changeChunkSize + 5})
	rapid.Check(t, func(t *rapid.T) {
		var got changeList
		var want []changeRef
		next := uint64(0)
		for range rapid.IntRange(1, 20).Draw(t, "steps") {
			n := size.Draw(t, "entries")
			switch rapid.IntRange(0, 4).Draw(t, "what") {
			case 0, 1:
				for range n {
					next++
					got.push(refTo(next, 1, next))
					want = append(want, refTo(next, 1, next))
				}
			case 2, 3:
				n = min(n, len(want))
				got.shift(n)
				want = want[n:]
			case 4:
				n = min(n, len(want))
				if tail := got.take(n); !slices.Equal(tail, want[n:]) {
					t.Fatalf("%d entries were taken from %d on, want %d", len(tail), n, len(want)-n)
				}
				want = slices.Clone(want[:n])
			}
			if !slices.Equal(got.all(), want) {
				t.Fatalf("%d entries, want %d", got.n, len(want))
			}
			from := next / 2
			i := slices.IndexFunc(want, func(n changeRef) bool { return n.index > from })
			if i < 0 {
				i = len(want)
			}
			if at := got.search(func(n changeRef) bool { return n.index > from }); at != i {
				t.Fatalf("found at %d, want %d", at, i)
			}
			if most := (got.head+got.n)/changeChunkSize + 1; len(got.chunks) > most {
				t.Fatalf("%d entries in %d chunks", got.n, len(got.chunks))
			}
		}
	})
}

// Each transition counts once. Refusals and replays do not count.
func TestTransitionsCountOnce(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 10))
	var ids []stock.OrderID
	for _, key := range []string{"a", "b", "c", "d"} {
		ids = append(ids, apply(10, order("shoe", "u", key, 1)).Order.ID)
	}
	apply(11, order("shoe", "u", "a", 1))
	if got, want := b.TakeTransitions(), (Transitions{Accepted: 4}); got != want {
		t.Errorf("after four orders and a replay: %+v", got)
	}
	for range 2 {
		apply(12, &Confirm{Order: ids[0], PaymentID: "p"})
		apply(12, &Cancel{Order: ids[1]})
	}
	apply(13, &Return{Meta: Meta{Key: "r"}, Order: ids[0], Restock: true})
	if got, want := b.TakeTransitions(), (Transitions{Confirmed: 1, Cancelled: 1, Returned: 1}); got != want {
		t.Errorf("after each settlement twice: %+v", got)
	}
	first, _ := b.slots[0].ledger.due.First()
	due := first.At
	apply(due+5, &Expire{SKU: "shoe"})
	if got, want := b.TakeTransitions(), (Transitions{Expired: 2, FirstDue: due}); got != want {
		t.Errorf("after the deadline %v: %+v", due, got)
	}
	if got := b.TakeTransitions(); got != (Transitions{}) {
		t.Errorf("taken twice: %+v", got)
	}
}

// A detached ledger counts separately, and Attach does not merge its counts.
func TestTransitionsOfDetachedLedger(t *testing.T) {
	b, apply := shard(t)
	apply(1, create("shoe", 10))
	l := b.Detach(1)
	l.Apply(stock.Position{Index: 5, Now: 5}, order("shoe", "u", "a", 1))
	if got := b.TakeTransitions(); got != (Transitions{}) {
		t.Errorf("the shard's: %+v", got)
	}
	if got := l.TakeTransitions(); got != (Transitions{Accepted: 1}) {
		t.Errorf("the ledger's: %+v", got)
	}
	b.Attach(l)
	if got := b.TakeTransitions(); got != (Transitions{}) {
		t.Errorf("after it came back: %+v", got)
	}
}

// A sale of seats needs as few entries as a sale of a plain SKU, and flushes no other seats.
func TestJournalJoinsOrdersBetweenTheirVariants(t *testing.T) {
	b, apply := shard(t)
	c := create("shoe", 0)
	for i := range 100 {
		c.Variants = append(c.Variants, stock.VariantSpec{Name: fmt.Sprint(i), Stock: 1})
	}
	apply(1, c)
	before := b.journal.changes.n
	at := b.Begin(Header{Clock: 2}, b.index+1)
	for _, v := range c.Variants[:10] {
		seat := order("shoe", "u", v.Name, 1)
		seat.Variant = v.Name
		b.Apply(at, seat)
	}
	changes := b.Changes(Span{Since: at.Index - 1, Limit: 1000})
	if entries := b.journal.changes.n - before; entries != 2 || len(changes.Orders) != 10 || len(changes.Variants) != 10 {
		t.Errorf("%d entries, %d orders, %d variants", entries, len(changes.Orders), len(changes.Variants))
	}
}
