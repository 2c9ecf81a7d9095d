// This file derives the table skus from the table of settings in package stock.

package storage

import (
	"maps"
	"slices"
	"strings"

	"holdfast/stock"
)

var skuTable = &table{"skus", skuColumns()}

// skuColumns returns the columns in the order of skuRow.
func skuColumns() []column {
	// SKU.CountedAt has no column, because it can change without a new version.
	columns := []column{
		{"sku", text}, {"stock", integer}, {"available", integer}, {"held", integer}, {"sold", integer},
		{"sold_total", integer}, {"shortfall", integer},
	}
	var zero stock.Spec
	for _, s := range stock.SKUSettings() {
		if s.Column {
			_, kind := settingValue(s, &zero)
			columns = append(columns, column{s.Name, kind})
		}
	}
	return append(columns, column{"frozen", integer},
		column{"created_at", nullInteger}, column{"deleted_at", nullInteger}, column{"version", integer})
}

// newestByName returns the highest version of each SKU, sorted by name. A batch has a SKU once for
// every chunk with one of its orders.
func newestByName(skus []stock.SKU) []*stock.SKU {
	newest := make(map[string]*stock.SKU)
	for i := range skus {
		if kept := newest[skus[i].SKU]; kept == nil || kept.Version < skus[i].Version {
			newest[skus[i].SKU] = &skus[i]
		}
	}
	return slices.SortedFunc(maps.Values(newest), func(a, b *stock.SKU) int { return strings.Compare(a.SKU, b.SKU) })
}

// skuRow appends a SKU's values to r.
func skuRow(r row, epoch uint16, sku *stock.SKU) row {
	r = append(r, sku.SKU, sku.Stock, sku.Available, sku.Held, sku.Sold, sku.SoldTotal, sku.Shortfall)
	for _, s := range stock.SKUSettings() {
		if s.Column {
			value, _ := settingValue(s, &sku.Spec)
			r = append(r, value)
		}
	}
	return append(r, boolToInt(sku.Frozen || sku.Broken),
		nullTime(sku.CreatedAt), nullTime(sku.DeletedAt), int64(versionOf(epoch, sku.Version)))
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
	}
	panic("storage: unsupported type of setting " + s.Name)
}
