package storage

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/stocktest"
)

func TestEverySettingIsInItsColumn(t *testing.T) {
	sku := stock.SKU{Spec: stocktest.EverySetting("shoe")}
	sku.DrawAt = cmp.Or(sku.DrawAt, 1) // It excludes window_ms, so a valid spec may lack it.
	values := skuRow(nil, 0, &sku)
	if len(values) != len(skuTable.columns) {
		t.Fatalf("%d values for %d columns", len(values), len(skuTable.columns))
	}
	for _, s := range stock.SKUSettings() {
		i := slices.Index(skuTable.names(), s.Name)
		if s.Column != (i >= 0) {
			t.Errorf("%s has the column %d", s.Name, i)
		}
		want := fmt.Sprint(reflect.ValueOf(s.In(&sku.Spec)).Elem())
		if want == "true" {
			want = "1"
		}
		if i >= 0 && fmt.Sprint(values[i]) != want {
			t.Errorf("%s is %v, want %s", s.Name, values[i], want)
		}
	}
}
