package bench

import (
	"fmt"
	"iter"
	"slices"

	"holdfast/bench/format"
)

// Alternate yields each item once per round, with the round from 0. It reverses the order after
// each round, because every run inherits the state of the disk and the caches from its predecessor.
func Alternate[T any](items []T, rounds int) iter.Seq2[int, T] {
	return func(yield func(int, T) bool) {
		order := slices.Clone(items)
		for round := range rounds {
			for _, item := range order {
				if !yield(round, item) {
					return
				}
			}
			slices.Reverse(order)
		}
	}
}

// Ratios divides values of the same round. It omits a round that is incomplete or has no divisor.
func Ratios(of, to []float64) (byRound []float64) {
	for round := range min(len(of), len(to)) {
		if to[round] > 0 {
			byRound = append(byRound, of[round]/to[round])
		}
	}
	return byRound
}

// Spread is a median and a range.
type Spread struct {
	Median float64 `json:"median"`
	Least  float64 `json:"least"`
	Most   float64 `json:"most"`
}

// SpreadOf returns the zero value if there are no values.
func SpreadOf(values []float64) Spread {
	sorted := slices.Sorted(slices.Values(values))
	n := len(values)
	if n == 0 {
		return Spread{}
	}
	return Spread{Median: (sorted[(n-1)/2] + sorted[n/2]) / 2, Least: sorted[0], Most: sorted[n-1]}
}

// Text formats the median, followed by the range.
func (s Spread) Text() string {
	return fmt.Sprintf("%s (%s to %s)", format.Number(s.Median), format.Number(s.Least), format.Number(s.Most))
}
