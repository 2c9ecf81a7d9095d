package ledger

import (
	"math/rand/v2"
	"slices"
	"testing"

	"holdfast/stock"
)

func TestReleasesFindTheEarliestDeadline(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var r releases
	var holds []stock.Time
	for range 5000 {
		if i := random.IntN(5); i < len(holds) {
			r.add(holds[i], -1)
			holds = slices.Delete(holds, i, i+1)
		} else {
			at := stock.Time(1 + random.IntN(4))
			r.add(at, 1)
			holds = append(holds, at)
		}
		var want stock.Time
		if len(holds) > 0 {
			want = slices.Min(holds)
		}
		if got := r.first(); got != want {
			t.Fatalf("the first of %v is %d", holds, got)
		}
	}
}
