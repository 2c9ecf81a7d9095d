package ledger_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// The ledger freezes at the same command as the oracle, also after a snapshot.
func TestAutoFreezeMatchesOracle(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(1000, 40)))
	frozenBy := map[string]bool{}
	for seed := *from; seed < *from+n; seed++ {
		steps := stocktest.RandomAutoFreezes(seed, 150)
		if diff, _, _ := compareWithOracle(steps, seed%7 == 0, 1); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
		b := ledger.NewBook()
		b.RecordEvents()
		for _, s := range steps {
			b.Apply(b.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index), s.Command)
			for _, e := range decodeEvents(t, b.TakeEvents(), s.At) {
				if e.Type == stock.EventFrozen && e.Reason == "auto_freeze" {
					frozenBy[fmt.Sprintf("%T", s.Command)] = true
				}
			}
		}
	}
	for command := range strings.FieldsSeq("Place Cancel Expire Pay Decide Resolve Update") {
		if n >= 200 && !frozenBy["*ledger."+command] {
			t.Errorf("no %s freezes a SKU", command)
		}
	}
}

func TestAutoFreezeSurvivesPromotion(t *testing.T) {
	t.Parallel()
	checkPlacement(t, 20, stocktest.RandomAutoFreezes)
}
