package stock

// AutoFreeze has the limits beyond which a SKU freezes itself. A field of 0 is absent. Each user
// counts once, so that no user can exceed a limit alone.
type AutoFreeze struct {
	// MinOrders is the number of users with a settled order from which MaxAbandonedPercent applies.
	MinOrders int32
	// MaxAbandonedPercent bounds the share of these users who have paid for no order.
	MaxAbandonedPercent int32
	// MaxUnitsPerMinute bounds the units that orders take in any minute of log time.
	MaxUnitsPerMinute int32
}

const (
	// MaxAutoFreezeCount bounds MinOrders and MaxUnitsPerMinute.
	MaxAutoFreezeCount = 1_000_000_000
	// MaxAutoFreezePercent bounds MaxAbandonedPercent, because no share exceeds 100 percent.
	MaxAutoFreezePercent = 99
)

// Check returns why the limits are invalid, or "".
func (a AutoFreeze) Check() string {
	switch {
	case a.MinOrders < 0 || a.MinOrders > MaxAutoFreezeCount:
		return "needs a min_orders of 1 to 1000000000"
	case a.MaxAbandonedPercent < 0 || a.MaxAbandonedPercent > MaxAutoFreezePercent:
		return "needs a max_abandoned_percent of 1 to 99"
	case a.MaxUnitsPerMinute < 0 || a.MaxUnitsPerMinute > MaxAutoFreezeCount:
		return "needs a max_units_per_minute of 1 to 1000000000"
	case a.MaxAbandonedPercent != 0 && a.MinOrders == 0:
		return "needs min_orders beside max_abandoned_percent, or one cancelled order could freeze the SKU"
	case a.MinOrders != 0 && a.MaxAbandonedPercent == 0 && a.MaxUnitsPerMinute == 0:
		return "needs max_abandoned_percent beside min_orders, which is no limit by itself"
	}
	return ""
}

func checkAutoFreeze(s *Spec) string { return s.AutoFreeze.Check() }

func (c *Codec) autoFreeze(a *AutoFreeze) {
	c.Array(3)
	c.Int32(&a.MinOrders)
	c.Int32(&a.MaxAbandonedPercent)
	c.Int32(&a.MaxUnitsPerMinute)
}
