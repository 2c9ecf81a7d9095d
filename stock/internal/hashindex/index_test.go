package hashindex

import (
	"maps"
	"slices"
	"testing"

	"github.com/cespare/xxhash/v2"
	"pgregory.net/rapid"

	"holdfast/internal/testkit/longtest"
)

// A uniform hash, and hashes that collide in all bits or in the bits that the index uses.
var testHashes = map[string]func(uint32) uint32{
	"good": func(v uint32) uint32 {
		return uint32(xxhash.Sum64([]byte{byte(v), byte(v >> 8), byte(v >> 16), byte(v >> 24)}))
	},
	"none":                   func(uint32) uint32 { return 0 },
	"all bits set":           func(uint32) uint32 { return 1<<32 - 1 },
	"three values":           func(v uint32) uint32 { return v % 3 << 30 },
	"first bits alike":       func(v uint32) uint32 { return v & 0xFFFF },
	"last bits alike":        func(v uint32) uint32 { return v << 16 },
	"one differs":            func(v uint32) uint32 { return uint32(v%1000/999) << 31 },
	"in a row":               func(v uint32) uint32 { return v },
	"alike but for the last": func(v uint32) uint32 { return v & 1 },
}

// indexModel runs random operations on an index and on a map.
type indexModel struct {
	t    *rapid.T
	hash func(uint32) uint32
	got  Index
	want map[uint32]map[uint32]bool // by hash
	n    int
	next uint32
}

func (m *indexModel) add(n int) { m.addWith(n, m.got.Add) }

func (m *indexModel) build(n int) {
	var entries Slots
	m.addWith(n, entries.Add)
	if !m.got.Build(&entries, func(a, b uint32) bool { return a == b }) {
		m.t.Fatal("distinct positions are reported as duplicates")
	}
}

func (m *indexModel) addWith(n int, add func(hash, pos uint32)) {
	for range n {
		m.next++
		h := m.hash(m.next)
		add(h, m.next)
		if m.want[h] == nil {
			m.want[h] = make(map[uint32]bool)
		}
		m.want[h][m.next] = true
		m.n++
	}
}

// remove deletes existing positions and one missing position.
func (m *indexModel) remove(from uint32, n int) {
	for place := from; place < from+uint32(n); place++ {
		h := m.hash(place)
		m.got.Remove(h, place)
		if m.want[h][place] {
			delete(m.want[h], place)
			m.n--
		}
	}
}

func (m *indexModel) check() {
	if m.got.n != m.n {
		m.t.Fatalf("%d entries, want %d", m.got.n, m.n)
	}
	for h, want := range m.want {
		var got []uint32
		for p := m.got.Seek(h); ; {
			place := p.Next()
			if place == 0 {
				break
			}
			got = append(got, place)
		}
		slices.Sort(got)
		if !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
			m.t.Fatalf("hash %#x has %d positions, want %d", h, len(got), len(want))
		}
	}
}

func TestIndexAgainstAMap(t *testing.T) {
	longtest.FewChecks(t, 25)
	for name, hash := range testHashes {
		t.Run(name, func(t *testing.T) {
			most := 20_000
			if name != "good" {
				most = 2500 // collisions cost quadratic time
			}
			rapid.Check(t, func(t *rapid.T) {
				m := &indexModel{t: t, hash: hash, want: make(map[uint32]map[uint32]bool)}
				m.build(min(rapid.SampledFrom([]int{0, 0, 1, 700, 1000, 10_000}).Draw(t, "built"), most/2))
				for range rapid.IntRange(1, 8).Draw(t, "steps") {
					if rapid.IntRange(0, 2).Draw(t, "what") > 0 {
						m.add(min(rapid.SampledFrom([]int{1, 5, 6, 7, 100, 833, 5000}).Draw(t, "places"), most-int(m.next)))
					} else {
						from := rapid.Uint32Range(1, m.next+1).Draw(t, "from")
						m.remove(from, rapid.SampledFrom([]int{1, 2, 700, 10_000}).Draw(t, "gone"))
					}
				}
				m.check()
			})
		})
	}
}

// With uniform hashes, tables and directory stay small, and removal releases memory.
func TestIndexKeepsItsTablesSmall(t *testing.T) {
	var x Index
	const n = 200_000
	hash := testHashes["good"]
	slots := func() (sum int) {
		seen := make(map[*indexTable]bool)
		for _, t := range append(slices.Clone(x.tables), &x.only) {
			if !seen[t] {
				seen[t] = true
				sum += len(t.slots)
			}
		}
		return sum
	}
	for i := range uint32(n) {
		x.Add(hash(i+1), i+1)
		if n := int(i) + 1; n%997 == 0 && n > 5000 && slots() > n*8/5 {
			t.Fatalf("%d entries have %d slots", n, slots())
		}
	}
	for _, table := range x.tables {
		if len(table.slots) > indexSlots || mustGrow(table.n, len(table.slots)) {
			t.Fatalf("%d entries in a table of %d", table.n, len(table.slots))
		}
	}
	if len(x.tables) > 4*n/indexSlots*2 {
		t.Errorf("a directory of %d", len(x.tables))
	}
	for i := range uint32(n) {
		x.Remove(hash(i+1), i+1)
	}
	if s := slots(); x.n != 0 || s > indexSizes[0]*len(x.tables) {
		t.Errorf("%d entries and %d slots are left", x.n, s)
	}
}

// Every 416 hashes share one more leading bit, which would double the directory each time.
func TestIndexDirectoryIsNoLargerThanItsEntries(t *testing.T) {
	var x Index
	const levels = 20
	hash := func(v uint32) uint32 {
		level := v / (indexSlots * 13 / 32)
		return ^uint32(0)<<(32-level)&^(1<<(31-level)) | v*2654435761>>(level+1)&(1<<(31-level)-1)
	}
	n := uint32(levels * (indexSlots * 13 / 32))
	for v := range n {
		x.Add(hash(v), v+1)
	}
	if len(x.tables)*indexSparse > int(n) {
		t.Errorf("%d entries have a directory of %d places", n, len(x.tables))
	}
	for v := range n {
		p := x.Seek(hash(v))
		for place := p.Next(); place != v+1; place = p.Next() {
			if place == 0 {
				t.Fatalf("entry %d is not found", v)
			}
		}
	}
}
