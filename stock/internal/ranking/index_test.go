package ranking

import (
	"math/rand/v2"
	"slices"
	"testing"
)

const (
	testVariants = 6
	testWaves    = 2
)

type testEntry struct {
	variant uint32
	class   Class
	rank    Rank
}

// scan answers the queries of an Index from a sorted list. Variant v has the group v % 3.
type scan struct {
	entries                []testEntry
	takeable, held, wanted [testVariants + 1]int64
	room                   [testWaves + 1]int64
}

func (s *scan) fits(c Class) bool { return c.Qty <= s.room[c.Wave] }

// next returns the position of a variant's next entry, or -1.
func (s *scan) next(v uint32, ended bool) int {
	units := s.takeable[v]
	if !ended {
		units += s.held[v]
	}
	return slices.IndexFunc(s.entries, func(e testEntry) bool { return e.variant == v && e.class.Qty <= units && s.fits(e.class) })
}

func (s *scan) winner(ended bool) Rank {
	for i, e := range s.entries {
		if s.next(e.variant, ended) == i && e.class.Qty <= s.takeable[e.variant] {
			return e.rank
		}
	}
	return Rank{}
}

// change makes the same random change in both.
func (s *scan) change(x *Index, dice *rand.Rand, counter uint32) {
	units := func() int64 { return []int64{0, 0, 1, 1, 2, 3, 15, 16, 17}[dice.IntN(9)] }
	v := 1 + dice.Uint32N(testVariants)
	wave := uint8(1 + dice.IntN(testWaves))
	switch kind, at := dice.IntN(4), dice.IntN(30); {
	case kind == 0:
		s.takeable[v], s.held[v] = units(), units()
		x.SetUnits(v, s.takeable[v], s.held[v])
	case kind == 1:
		s.room[wave] = units()
	case at < len(s.entries):
		e := s.entries[at]
		s.entries = slices.Delete(s.entries, at, at+1)
		s.wanted[e.variant] -= e.class.Qty
		x.Want(e.variant, -e.class.Qty)
		x.Remove(e.variant, e.class, e.rank)
	default:
		e := testEntry{v, Class{wave, min(1+units(), 16)}, Rank{Lot: dice.Uint64(), Counter: counter}}
		for at = 0; at < len(s.entries) && s.entries[at].rank.before(e.rank); {
			at++
		}
		s.entries = slices.Insert(s.entries, at, e)
		s.wanted[v] += e.class.Qty
		x.Want(v, e.class.Qty)
		x.Add(v, e.class, e.rank)
	}
}

func TestIndexMatchesAScan(t *testing.T) {
	var x Index
	var s scan
	for v := range uint32(testVariants) {
		x.AddVariant((v + 1) % 3)
	}
	dice := rand.New(rand.NewPCG(1, 2))
	for step := range uint32(20_000) {
		s.change(&x, dice, step+1)
		for _, ended := range []bool{false, true} {
			if got, _ := x.Winner(s.fits, ended); got != s.winner(ended) {
				t.Fatalf("step %d, ended %t: %v wins, want %v", step, ended, got, s.winner(ended))
			}
		}
		var next [3]uint32 // by group
		spare := false
		for v := uint32(testVariants); v > 0; v-- {
			spare = spare || s.takeable[v] > s.wanted[v]
			if s.takeable[v] > 0 && s.next(v, false) < 0 {
				next[v%3] = v
			}
			for _, group := range []uint32{1, 2} {
				if got := x.NextFree(group, v-1, s.fits); got != next[group] {
					t.Fatalf("step %d: variant %d of group %d follows %d, want %d", step, got, group, v-1, next[group])
				}
			}
		}
		if x.AnyFree(s.fits) != (next != [3]uint32{}) || x.HasSpareUnits() != spare {
			t.Fatalf("step %d: free %t, spare %t in %+v", step, x.AnyFree(s.fits), x.HasSpareUnits(), s)
		}
		if n := len(s.entries); n > 0 && x.Last() != s.entries[n-1].rank {
			t.Fatalf("step %d: %v is last", step, x.Last())
		}
	}
}

// A query calls Fits for each condition that it visits, so the calls measure its work.
func TestQueriesDoNotVisitTheVariants(t *testing.T) {
	calls := func(seats uint32) (n int) {
		var x Index
		for v := uint32(1); v <= seats; v++ {
			x.AddVariant(1)
			x.SetUnits(v, 1, 0)
			if v < seats {
				x.Add(v, Class{Wave: uint8(1 + v%8), Qty: 1}, WaitlistRank(uint64(v)))
			}
		}
		fits := func(Class) bool { n++; return true }
		if best, _ := x.Winner(fits, false); best.Counter != 1 || x.NextFree(1, 0, fits) != seats {
			t.Errorf("%d seats: entry %d wins, and seat %d is free", seats, best.Counter, x.NextFree(1, 0, fits))
		}
		return n + len(x.takeable)
	}
	if few, many := calls(10), calls(10_000); many != few {
		t.Errorf("%d steps for many seats, and %d for few", many, few)
	}
}
