package stock

import "testing"

// Random orders seldom have a product of amount and units that needs more than 64 bits.
func TestRefundOfALargeLine(t *testing.T) {
	for _, c := range []struct{ before, after, qty, want int64 }{
		{0, 500_000, 1_000_000, MaxAmount / 2},
		{500_000, 750_000, 1_000_000, MaxAmount / 4},
		{0, MaxStock - 1, MaxStock, MaxAmount - 1},
		{MaxStock - 1, MaxStock, MaxStock, 1},
	} {
		if got := AmountOf(MaxAmount).Refund(c.before, c.after, c.qty); got != AmountOf(c.want) {
			t.Errorf("units %d to %d of %d refund %v, want %d", c.before, c.after, c.qty, got, c.want)
		}
	}
}
