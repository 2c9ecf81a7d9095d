// This file reads and writes the settings of a SKU in JSON, from the table stock.SKUSettings.

package api

import "holdfast/stock"

// createFields binds the body of a creation to spec.
func createFields(spec *stock.Spec) []field {
	fields := []field{{name: "stock", dst: &spec.Stock, max: stock.MaxStock, required: true}}
	for _, s := range stock.SKUSettings() {
		fields = append(fields, field{name: s.Name, dst: s.In(spec), min: s.Min, max: s.Max})
	}
	return fields
}

// patchFields binds the body of an update to patch. What cannot be changed has a field without a
// destination, so that the error gives that reason instead of calling the member unknown.
func patchFields(patch *stock.Patch) []field {
	fields := []field{reasonField(), {name: "sku"}, {name: "stock"}}
	for _, s := range stock.SKUSettings() {
		fields = append(fields, field{name: s.Name, dst: s.InPatch(patch), min: s.Min, max: s.Max})
	}
	return fields
}

// appendSettings appends one member per setting, for a SKU and for its events.
func appendSettings(b []byte, spec *stock.Spec) []byte {
	effective := spec.Effective()
	for _, s := range stock.SKUSettings() {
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
		default:
			panic("api: unsupported type of setting " + s.Name)
		}
	}
	return b
}
