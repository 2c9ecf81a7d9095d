package deadline

import (
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"holdfast/stock"
)

// queueModel runs random operations on a Queue and on a sorted slice.
type queueModel struct {
	t    *rapid.T
	got  Queue
	want []Item
	now  stock.Time
	next uint64
}

func (m *queueModel) push(e Item) {
	m.got.Push(e)
	i, found := slices.BinarySearchFunc(m.want, e, func(a, b Item) int {
		switch {
		case a.Before(b):
			return -1
		case b.Before(a):
			return 1
		}
		return 0
	})
	if !found {
		m.want = slices.Insert(m.want, i, e)
	}
}

func (m *queueModel) some(n int) {
	step := rapid.SampledFrom([]stock.Time{0, 1, 1 << 20, 1 << 31, 1 << 33}).Draw(m.t, "step")
	back := rapid.SampledFrom([]stock.Time{0, 0, 5, 1 << 21, 1 << 34}).Draw(m.t, "back")
	for i := range n {
		m.now += step
		m.next++
		m.push(Item{max(0, m.now-back*stock.Time(i%7)), m.next})
	}
}

// compact compacts with a random share of stale items.
func (m *queueModel) compact(rounds int) {
	keep := rapid.Uint64Range(1, 20).Draw(m.t, "keep")
	is := func(e Item) bool { return e.Counter%keep == 0 }
	before := m.got.Len()
	for range rounds {
		m.got.Compact(0, is)
	}
	if before > CompactSlack && m.got.Len() == before && rounds > before {
		m.t.Logf("nothing was out of date")
	}
	left := m.all()
	gone := slices.DeleteFunc(slices.Clone(m.want), func(e Item) bool { return slices.Contains(left, e) })
	if slices.ContainsFunc(gone, is) {
		m.t.Fatal("an item that is not out of date was taken out")
	}
	m.want = slices.DeleteFunc(m.want, func(e Item) bool { return slices.Contains(gone, e) })
}

func (m *queueModel) all() (all []Item) {
	for _, c := range m.got.chunks {
		for i := range c.items {
			all = append(all, c.at(i))
		}
	}
	return all
}

func (m *queueModel) check() {
	if all := m.all(); !slices.Equal(all, m.want) || m.got.Len() != len(all) {
		m.t.Fatalf("%d items, reported as %d, want %d", len(all), m.got.Len(), len(m.want))
	}
	for _, c := range m.got.chunks {
		if len(c.items) == 0 || len(c.items) > chunkSize {
			m.t.Fatalf("a chunk of %d", len(c.items))
		}
	}
}

func TestDeadlineQueueMatchesSlice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &queueModel{t: t}
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			switch rapid.IntRange(0, 5).Draw(t, "what") {
			case 0, 1, 2:
				m.some(rapid.SampledFrom([]int{1, 10, chunkSize, 2*chunkSize + 1}).Draw(t, "items"))
			case 3, 4:
				for range min(len(m.want), rapid.SampledFrom([]int{1, 100, chunkSize + 3}).Draw(t, "pops")) {
					if e, ok := m.got.First(); !ok || e != m.want[0] {
						t.Fatalf("first is %v, want %v", e, m.want[0])
					}
					m.got.Pop()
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
	var a Queue
	for i, at := range []stock.Time{math.MaxInt64, 5, math.MaxInt64 - 1, 0, math.MaxInt64} {
		a.Push(Item{at, uint64(i + 1)})
	}
	for _, want := range []Item{{0, 4}, {5, 2}, {math.MaxInt64 - 1, 3}, {math.MaxInt64, 1}, {math.MaxInt64, 5}} {
		if e, ok := a.First(); !ok || e != want {
			t.Errorf("%v, want %v", e, want)
		}
		a.Pop()
	}
	if _, ok := a.First(); ok || a.Len() != 0 {
		t.Error("something is left")
	}
}

// Sorted input costs 8 bytes per item, and compaction releases unused capacity.
func TestDeadlineQueueIsCompact(t *testing.T) {
	var a Queue
	const n = 100_000
	for i := range uint64(n) {
		a.Push(Item{stock.Time(i / 3), i + 1})
	}
	if a.Cap() > n+chunkSize {
		t.Errorf("%d items have the room of %d", n, a.Cap())
	}
	is := func(e Item) bool { return e.Counter%50 == 0 }
	for range n {
		a.Compact(n/50, is)
	}
	if a.Len() > 2*n/50+CompactSlack || a.Cap() > 3*a.Len()+2*chunkSize {
		t.Errorf("%d items are left, with the room of %d in %d chunks", a.Len(), a.Cap(), len(a.chunks))
	}
}
