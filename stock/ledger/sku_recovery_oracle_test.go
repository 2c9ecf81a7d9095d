package ledger_test

import (
	"cmp"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock/stocktest"
)

func TestRecoveryMatchesOracle(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(300, 40)))
	for seed := *from; seed < *from+n; seed++ {
		if diff, _, _ := compareWithOracle(stocktest.RandomRecoveries(seed, 150), seed%11 == 0, 1); diff != "" {
			t.Fatalf("seed %d: %s", seed, diff)
		}
	}
}

func TestRecoveryIsTheSameOnAHotSKU(t *testing.T) {
	t.Parallel()
	checkPlacement(t, 20, stocktest.RandomRecoveries)
}
