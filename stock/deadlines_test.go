package stock

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// queueModel runs random operations on a deadlineIndex and on a sorted slice.
type queueModel struct {
	t    *rapid.T
	got  deadlineIndex
	want []deadlineEntry
	now  Time
	next uint64
}

func (m *queueModel) push(e deadlineEntry) {
	m.got.push(e)
	i, found := slices.BinarySearchFunc(m.want, e, func(a, b deadlineEntry) int {
		switch {
		case a.before(b):
			return -1
		case b.before(a):
			return 1
		}
		return 0
	})
	if !found {
		m.want = slices.Insert(m.want, i, e)
	}
}

func (m *queueModel) some(n int) {
	step := rapid.SampledFrom([]Time{0, 1, 1 << 20, 1 << 31, 1 << 33}).Draw(m.t, "step")
	back := rapid.SampledFrom([]Time{0, 0, 5, 1 << 21, 1 << 34}).Draw(m.t, "back")
	for i := range n {
		m.now += step
		m.next++
		m.push(deadlineEntry{max(0, m.now-back*Time(i%7)), m.next})
	}
}

// compact compacts with a random share of stale entries.
func (m *queueModel) compact(rounds int) {
	keep := rapid.Uint64Range(1, 20).Draw(m.t, "keep")
	is := func(e deadlineEntry) bool { return e.counter%keep == 0 }
	before := m.got.len()
	for range rounds {
		m.got.compact(0, is)
	}
	if before > compactSlack && m.got.len() == before && rounds > before {
		m.t.Logf("nothing was out of date")
	}
	left := m.all()
	gone := slices.DeleteFunc(slices.Clone(m.want), func(e deadlineEntry) bool { return slices.Contains(left, e) })
	if slices.ContainsFunc(gone, is) {
		m.t.Fatal("an entry that is not out of date was taken out")
	}
	m.want = slices.DeleteFunc(m.want, func(e deadlineEntry) bool { return slices.Contains(gone, e) })
}

func (m *queueModel) all() (all []deadlineEntry) {
	for _, c := range m.got.chunks {
		for i := range c.entries {
			all = append(all, c.at(i))
		}
	}
	return all
}

func (m *queueModel) check() {
	if all := m.all(); !slices.Equal(all, m.want) || m.got.len() != len(all) {
		m.t.Fatalf("%d entries, reported as %d, want %d", len(all), m.got.len(), len(m.want))
	}
	for _, c := range m.got.chunks {
		if len(c.entries) == 0 || len(c.entries) > deadlineChunkSize {
			m.t.Fatalf("a chunk of %d", len(c.entries))
		}
	}
}

func TestDeadlineQueueMatchesSlice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &queueModel{t: t}
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			switch rapid.IntRange(0, 5).Draw(t, "what") {
			case 0, 1, 2:
				m.some(rapid.SampledFrom([]int{1, 10, deadlineChunkSize, 2*deadlineChunkSize + 1}).Draw(t, "entries"))
			case 3, 4:
				for range min(len(m.want), rapid.SampledFrom([]int{1, 100, deadlineChunkSize + 3}).Draw(t, "pops")) {
					if e, ok := m.got.first(); !ok || e != m.want[0] {
						t.Fatalf("first is %v, want %v", e, m.want[0])
					}
					m.got.pop()
					m.want = m.want[1:]
				}
			case 5:
				m.compact(rapid.SampledFrom([]int{1, 100, 3000}).Draw(t, "rounds"))
			}
			m.check()
		}
	})
}

// Deadlines saturate at the maximum time and must still sort last.
func TestDeadlineQueueAtMaxTime(t *testing.T) {
	var a deadlineIndex
	for i, at := range []Time{math.MaxInt64, 5, math.MaxInt64 - 1, 0, math.MaxInt64} {
		a.push(deadlineEntry{at, uint64(i + 1)})
	}
	for _, want := range []deadlineEntry{{0, 4}, {5, 2}, {math.MaxInt64 - 1, 3}, {math.MaxInt64, 1}, {math.MaxInt64, 5}} {
		if e, ok := a.first(); !ok || e != want {
			t.Errorf("%v, want %v", e, want)
		}
		a.pop()
	}
	if _, ok := a.first(); ok || a.len() != 0 {
		t.Error("something is left")
	}
}

// Sorted input costs 8 bytes per entry, and compaction releases unused capacity.
func TestDeadlineQueueIsCompact(t *testing.T) {
	var a deadlineIndex
	const n = 100_000
	for i := range uint64(n) {
		a.push(deadlineEntry{Time(i / 3), i + 1})
	}
	if a.capacity() > n+deadlineChunkSize {
		t.Errorf("%d entries have the room of %d", n, a.capacity())
	}
	is := func(e deadlineEntry) bool { return e.counter%50 == 0 }
	for range n {
		a.compact(n/50, is)
	}
	if a.len() > 2*n/50+compactSlack || a.capacity() > 3*a.len()+2*deadlineChunkSize {
		t.Errorf("%d entries are left, with the room of %d in %d chunks", a.len(), a.capacity(), len(a.chunks))
	}
}

func (a *deadlineIndex) capacity() (n int) {
	for _, c := range a.chunks {
		n += cap(c.entries)
	}
	return n
}

// Stale queue entries stay bounded, and due orders are still found.
func TestQueuesDropStaleEntries(t *testing.T) {
	b, apply := shard(t)
	c := create("shoe", 1_000_000)
	c.Spec.HoldTTLMS, c.Spec.MaxQty = MaxHoldTTLMS, 100
	apply(1, c)
	l := b.slots[0].ledger
	var left []OrderID
	for i := range 20_000 {
		id := apply(2, order("shoe", "u", fmt.Sprint("k", i), 3)).Order.ID
		if i%1000 == 0 {
			left = append(left, id)
			continue
		}
		apply(Time(3+i), &Confirm{Meta: Meta{Key: "c"}, Order: id, PaymentID: "p"})
		for r := range i % 3 {
			apply(Time(4+i+r), &Return{Meta: Meta{Key: fmt.Sprint("r", i, r)}, Order: id, Qty: 1, Restock: true})
		}
		if due, settled := l.due.len(), l.settled.len(); due > 2*len(left)+compactSlack+compactSteps || settled > 2*i+compactSlack+compactSteps {
			t.Fatalf("after %d orders %d deadlines and %d changes are kept", i, due, settled)
		}
	}
	if l.due.capacity() > 8*compactSlack {
		t.Errorf("room for %d deadlines is kept", l.due.capacity())
	}
	for i := range left {
		at, ok := b.NextDue()
		if !ok {
			t.Fatalf("%d of %d deadlines are left", i, len(left))
		}
		apply(at, &Expire{SKU: "shoe"})
	}
	if v := l.View(); v.Held != 0 {
		t.Errorf("%+v", v)
	}
}

// Sold orders leave in the order of their last change, although most have no entry in the queue.
func TestSalesAreEvictedOldestFirst(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		const orders = 3*saleGroup + 1
		b, apply := shard(t)
		settings := DefaultSettings()
		settings.RetentionMS, settings.SoldRetentionMS, settings.EvictBatch = 1, 1, 1
		apply(1, &SetSettings{Meta: Meta{Key: "s"}, Settings: settings})
		c := create("shoe", 10*orders)
		c.Spec.MaxQty = 10
		apply(1, c)
		var ids []OrderID
		for i := range orders {
			ids = append(ids, apply(1, order("shoe", "u", fmt.Sprint(i), 10)).Order.ID)
		}
		now := Time(2)
		run := func(c Command) { b.Apply(b.Begin(Header{Clock: now}, b.Index()+1), c) }
		for step := range 4 * orders {
			id := rapid.SampledFrom(ids).Draw(rt, "order")
			switch what := rapid.IntRange(0, 19).Draw(rt, "what"); {
			case what < 10:
				run(&Confirm{Order: id, PaymentID: "p"})
			case what < 13:
				run(&Return{Meta: Meta{Key: fmt.Sprint("r", step)}, Order: id, Qty: 1})
			case what < 16:
				now++
			case what < 19:
				l := b.slots[0].ledger
				live, oldest := l.Live(), oldestSaleBefore(l, now)
				run(&FlushSpan{Index: b.Index(), Last: math.MaxUint32})
				if l.rows.state(oldest-1) != 0 || live-l.Live() != min(oldest, 1) {
					rt.Fatalf("%d orders were evicted, want order %d", live-l.Live(), oldest)
				}
			default:
				b = restored(t, b)
			}
		}
	})
}

// oldestSaleBefore scans the rows. It returns a counter, or 0.
func oldestSaleBefore(l *Ledger, now Time) uint64 {
	oldest := deadlineEntry{at: now}
	for i, r := range l.rows.all() {
		if e := (deadlineEntry{r.updated, i + 1}); r.sold() && e.before(oldest) {
			oldest = e
		}
	}
	return oldest.counter
}
