package stocktest

import "holdfast/stock"

// EverySetting returns a valid spec in which no setting has its default, except for pools, which
// excludes two of the others.
func EverySetting(name string) stock.Spec {
	const opens stock.Time = 4_070_908_800_000 // 2099-01-01
	return stock.Spec{
		SKU: name, Stock: 9, Mode: stock.ModeOnOrder, HoldTTLMS: 40, LimitPerUser: 7, MaxQty: 6,
		OpensAt: opens, ClosesAt: opens + 1500, Hot: true, MaxHoldMS: 700_000, LatePaymentMS: 30,
		Queue: true, ThinkMS: 2000, MaxUnpaid: 3, Public: true,
	}
}

// ExampleOf returns a valid spec in which the setting does not have its default. Tests that walk
// over stock.SKUSettings take their values from it.
func ExampleOf(s *stock.SKUSetting, name string) stock.Spec {
	spec := EverySetting(name)
	if s.Name == "pools" {
		spec.Mode, spec.LatePaymentMS, spec.Pools = stock.ModeHold, 0, stock.PoolsOf("venue", "stalls")
	}
	return spec
}
