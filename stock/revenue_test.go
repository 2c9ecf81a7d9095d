package stock

import "testing"

func TestRevenueExceeds64Bits(t *testing.T) {
	const orders = 20_000
	w := WorthOf(Line{Qty: 3, Returned: 1, Amount: AmountOf(MaxAmount)}, Line{Qty: 5})
	var r Revenue
	for range orders {
		r.Add(w)
	}
	if r.Gross.String() != "20000000000000000000" || r.Returned.String() != "6666666666666660000" || r.Units != 3*orders {
		t.Errorf("after the sales: %v", r)
	}
	for range orders {
		r.Remove(w)
	}
	if r != (Revenue{}) {
		t.Errorf("after their removal: %v", r)
	}
}
