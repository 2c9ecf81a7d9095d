// This file reads and writes the settings of a SKU in JSON, from the table stock.SKUSettings.

package api

import (
	"cmp"
	"strconv"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func settingField(s *stock.SKUSetting, dst any) field {
	if _, isText := dst.(*string); isText {
		return field{name: s.Name, dst: dst, max: stock.MaxPublicValueBytes}
	}
	return field{name: s.Name, dst: dst, min: s.Min, max: s.Max}
}

// createFields binds the body of a creation.
func createFields(c *ledger.Create, variants *newVariants) []field {
	fields := []field{{name: "stock", dst: &c.Spec.Stock, max: stock.MaxStock}, variants.field()}
	for _, s := range stock.SKUSettings() {
		fields = append(fields, settingField(s, s.In(&c.Spec)))
	}
	return fields
}

// patchFields binds the body of an update to patch. It rejects what an update cannot change with
// the call that can, instead of calling the member unknown.
func patchFields(patch *stock.Patch) []field {
	const fixed = rejected("cannot be changed; create another SKU")
	fields := []field{
		reasonField(), {name: "sku", dst: fixed},
		{name: "stock", dst: rejected("is not a setting; set it with POST /v1/skus/{sku}/counts, or add units with POST /v1/skus/{sku}/adjustments")},
		{name: "variants", dst: rejected("is not a setting; add variants with POST /v1/skus/{sku}/variants")},
		{name: "frozen", dst: rejected("is not a setting; use POST /v1/skus/{sku}/freeze or /unfreeze")},
	}
	for _, s := range stock.SKUSettings() {
		if s.Mutable() {
			fields = append(fields, settingField(s, s.InPatch(patch)))
		} else {
			fields = append(fields, settingField(s, fixed))
		}
	}
	return fields
}

// expectedField binds the condition of an update.
func expectedField(expected *stock.Patch) field {
	var fields []field
	for _, s := range stock.SKUSettings() {
		if s.Mutable() {
			fields = append(fields, settingField(s, s.InPatch(expected)))
		}
	}
	return field{name: "expected", dst: scanFunc(func(s *scanner) *problem { return scanFields(s, fields).within("expected") })}
}

// appendSettings appends one member per setting, for a SKU and for its events.
func appendSettings(b []byte, spec *stock.Spec) []byte {
	effective := spec.Effective()
	for _, s := range stock.SKUSettings() {
		if s.AbsentFrom(&effective) {
			continue
		}
		switch v := s.In(&effective).(type) {
		case *int64:
			b = intField(b, s.Name, *v)
		case *int32:
			b = intField(b, s.Name, int64(*v))
		case *bool:
			b = boolField(b, s.Name, *v)
		case *stock.Time:
			b = nullableTimeField(b, s.Name, *v)
		case *stock.Mode:
			b = constField(b, s.Name, v.String())
		case *stock.Allocation:
			b = constField(b, s.Name, v.String())
		case *string:
			b = stringField(b, s.Name, *v)
		case *stock.Waves:
			b = appendArray(fieldName(b, s.Name), v.List(), appendWave)
		case *stock.AutoFreeze:
			b = appendAutoFreeze(fieldName(b, s.Name), v)
		default:
			panic("api: unsupported type of setting " + s.Name)
		}
	}
	return b
}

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
