package ledger_test

import (
	"cmp"
	"fmt"
	"math"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// Deletions and new SKUs with the same names match the oracle, also after a snapshot.
func TestCatalogueDeletionMatchesOracle(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(1500, 300)))
	reached := map[string]int{}
	for seed := *from; seed < *from+n; seed++ {
		steps := stocktest.RandomDeletions(seed, 120)
		diff, _, _ := compareWithOracle(steps, seed%8 == 0, 5)
		diff = cmp.Or(diff, auditDeletions(steps, reached))
		if diff != "" {
			t.Fatalf("seed %d: %s\nrun it alone: go test ./stock/ledger -run %s -args -sequences 1 -from %d", seed, diff, t.Name(), seed)
		}
	}
	for _, what := range []string{
		"Delete ok", "Delete sku_in_use", "removed", "Place past a successor", "Delete past a successor",
		"Pay for a deleted SKU", "Return for a deleted SKU",
	} {
		if n >= 300 && reached[what] < 3 {
			t.Errorf("%s: %d times", what, reached[what])
		}
	}
}

func TestCatalogueDeletionSurvivesPromotion(t *testing.T) {
	t.Parallel()
	checkPlacement(t, 40, stocktest.RandomDeletions)
}

// auditDeletions checks without the oracle that a table with one row per name, which is filled as
// storage fills it, always shows the newest SKU of each name. It counts the cases in reached.
func auditDeletions(steps []stocktest.Step, reached map[string]int) string {
	b, newest := ledger.NewBook(), map[string]uint32{}
	for i, s := range steps {
		at := b.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
		c := s.Command
		if l := b.Owner(c).Ledger; l != nil && l.Deleted() {
			reached[fmt.Sprint(c.Kind(), " for a deleted SKU")]++
			if newest[l.Name()] != l.Number() {
				reached[fmt.Sprint(c.Kind(), " past a successor")]++
			}
		}
		reached[fmt.Sprint(c.Kind(), " ", b.Apply(at, c).Code)]++
		if c.Kind() == ledger.KindFlushSpan {
			reached["removed"] += len(b.Removed())
		}
		b.Each(func(l *ledger.Ledger) { newest[l.Name()] = max(newest[l.Name()], l.Number()) })
		for _, row := range b.Changes(ledger.Span{Since: at.Index - 1, Limit: math.MaxInt}).SKUs {
			if row.Number != newest[row.SKU] {
				return fmt.Sprintf("step %d, %v: %+v overwrites the row of SKU number %d", i, s, row, newest[row.SKU])
			}
		}
	}
	return ""
}
