package ledger_test

import (
	"cmp"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// Tickets, steps and the limit of unpaid orders match the oracle, also after a snapshot.
func TestQueueMatchesOracle(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(5000, 150)))
	reached := map[stock.Code]int{}
	for seed := *from; seed < *from+n; seed++ {
		steps := stocktest.RandomQueues(seed, 90)
		if diff, _, _ := compareWithOracle(steps, seed%4 == 0, 10); diff != "" {
			t.Fatalf("seed %d: %s\nrun it alone: go test ./stock/ledger -run TestQueueMatchesOracle -args -sequences 1 -from %d", seed, diff, seed)
		}
		o := stocktest.NewOracle()
		for _, s := range steps {
			out, _ := o.Apply(s.At, s.Command)
			if c, ok := s.Command.(*ledger.Place); ok && (out.Code != stock.OK || o.Counters(c.SKU).Queue) {
				reached[out.Code]++
			}
		}
	}
	for _, code := range []stock.Code{stock.OK, stock.TicketRequired, stock.TicketNotActive, stock.TooManyUnpaid} {
		if n >= 600 && reached[code] < 100 {
			t.Errorf("%v: %d times", code, reached[code])
		}
	}
	if n >= 600 && reached[stock.TicketUsed] < 10 {
		t.Errorf("%v: %d times", stock.TicketUsed, reached[stock.TicketUsed])
	}
}

func TestQueueSurvivesPromotion(t *testing.T) { checkPlacement(t, 100, stocktest.RandomQueues) }
