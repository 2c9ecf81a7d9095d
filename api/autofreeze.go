// This file reads and writes the setting auto_freeze in JSON.

package api

import (
	"cmp"
	"strconv"

	"holdfast/stock"
)

// autoFreezeFields rejects 0, which a caller could take either for no limit or for the strictest.
func autoFreezeFields(a *stock.AutoFreeze) []field {
	return []field{
		{name: "min_orders", dst: &a.MinOrders, min: 1, max: stock.MaxAutoFreezeCount},
		{name: "max_abandoned_percent", dst: &a.MaxAbandonedPercent, min: 1, max: stock.MaxAutoFreezePercent},
		{name: "max_units_per_minute", dst: &a.MaxUnitsPerMinute, min: 1, max: stock.MaxAutoFreezeCount},
	}
}

// scanAutoFreeze reads the whole object even if a value is invalid, so that a batch can continue
// with its next item.
func (f *field) scanAutoFreeze(s *scanner) (limits stock.AutoFreeze, p *problem) {
	_, rejection, p := scanValues(s, autoFreezeFields(&limits))
	return limits, cmp.Or(cmp.Or(p, rejection).within(f.name), invalidIf(f.name, limits.Check()))
}

// appendAutoFreeze omits the absent limits, so that a caller can send the result again.
func appendAutoFreeze(b []byte, limits *stock.AutoFreeze) []byte {
	b = append(b, '{')
	separator := ""
	for _, f := range autoFreezeFields(limits) {
		if n := *f.dst.(*int32); n != 0 {
			b = appendString(append(b, separator...), f.name)
			b = strconv.AppendInt(append(b, ':'), int64(n), 10)
			separator = ","
		}
	}
	return append(b, '}')
}
