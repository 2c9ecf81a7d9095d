// This file derives the table skus from the table of settings in package stock.

package storage

import "holdfast/stock"

var skuTable = &table{"skus", skuColumns()}

// skuColumns returns the columns in the order of skuRow.
func skuColumns() []column {
	// SKU.CountedAt has no column, because it can change without a new version.
	columns := []column{
		{"sku", text}, {"stock", integer}, {"available", integer}, {"held", integer}, {"sold", integer},
		{"sold_total", integer}, {"returned_total", integer}, {"shortfall", integer},
	}
	var zero stock.Spec
	for _, s := range stock.SKUSettings() {
		if s.Column {
			_, kind := settingValue(s, &zero)
			columns = append(columns, column{s.Name, kind})
		}
	}
	return append(columns, column{"frozen", integer}, column{"sku_number", integer},
		column{"created_at", nullInteger}, column{"deleted_at", nullInteger}, column{"version", integer})
}

// skuRow returns a SKU's values. It overwrites r, like orderRow.
func skuRow(r row, epoch uint16, sku *stock.SKU) row {
	r = r[:0].text(sku.SKU).integer(sku.Stock).integer(sku.Available).integer(sku.Held).integer(sku.Sold).
		integer(sku.SoldTotal).integer(sku.ReturnedTotal).integer(sku.Shortfall)
	spec := &sku.Spec
	if sku.DrawsAt != 0 { // Other SKUs need no copy, which would allocate.
		spec = new(sku.Effective())
	}
	for _, s := range stock.SKUSettings() {
		if s.Column {
			value, _ := settingValue(s, spec)
			r = append(r, value)
		}
	}
	return r.integer(boolToInt(sku.Frozen || sku.Broken)).integer(int64(sku.Number)).time(sku.CreatedAt).time(sku.DeletedAt).
		integer(int64(versionOf(epoch, sku.Version)))
}

// settingValue returns the value of a setting in a row, and the kind of its column.
func settingValue(s *stock.SKUSetting, spec *stock.Spec) (value any, kind string) {
	switch v := s.In(spec).(type) {
	case *int64:
		return *v, integer
	case *int32:
		return int64(*v), integer
	case *bool:
		return boolToInt(*v), integer
	case *stock.Time:
		return nullTime(*v), nullInteger
	case *stock.Mode:
		return v.String(), text
	case *stock.Allocation:
		return v.String(), text
	}
	panic("storage: unsupported type of setting " + s.Name)
}
