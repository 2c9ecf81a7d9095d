package pricing

import (
	"iter"
	"math/bits"
)

// lineSet has positions in Match.lines. Its 128 bits cover MaxLines.
type lineSet struct{ low, high uint64 }

// firstLines returns the positions below n.
func firstLines(n int) lineSet { return lineSet{1<<n - 1, 1<<max(n-64, 0) - 1} }

func oneLine(i int) lineSet { return firstLines(i + 1).without(firstLines(i)) }

func (s lineSet) or(t lineSet) lineSet      { return lineSet{s.low | t.low, s.high | t.high} }
func (s lineSet) and(t lineSet) lineSet     { return lineSet{s.low & t.low, s.high & t.high} }
func (s lineSet) without(t lineSet) lineSet { return lineSet{s.low &^ t.low, s.high &^ t.high} }
func (s lineSet) empty() bool               { return s == lineSet{} }
func (s lineSet) count() int                { return bits.OnesCount64(s.low) + bits.OnesCount64(s.high) }

// first returns the lowest position. The set must not be empty.
func (s lineSet) first() int {
	if s.low != 0 {
		return bits.TrailingZeros64(s.low)
	}
	return 64 + bits.TrailingZeros64(s.high)
}

// rest returns the set without its lowest position.
func (s lineSet) rest() lineSet {
	if s.low != 0 {
		return lineSet{s.low & (s.low - 1), s.high}
	}
	return lineSet{0, s.high & (s.high - 1)}
}

// all iterates in ascending order.
func (s lineSet) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for left := s; !left.empty(); left = left.rest() {
			if !yield(left.first()) {
				return
			}
		}
	}
}

// ruleSet has positions in Set.rules, so it lists rules by ID without sorting them.
type ruleSet [(MaxPromotions + 63) / 64]uint64

func (s *ruleSet) add(positions ...int) {
	for _, i := range positions {
		s[i/64] |= 1 << (i % 64)
	}
}

func (s *ruleSet) count() (n int) {
	for _, word := range s {
		n += bits.OnesCount64(word)
	}
	return n
}

// all iterates in ascending order.
func (s *ruleSet) all() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, word := range s {
			for ; word != 0; word &= word - 1 {
				if !yield(64*i + bits.TrailingZeros64(word)) {
					return
				}
			}
		}
	}
}
