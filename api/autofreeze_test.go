package api

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/stock"
)

// autoFreeze reports an invalid value only after the whole object, so a structural error comes
// first.
func (r *refParser) autoFreeze() (a stock.AutoFreeze, v *refError) {
	numbers := map[string]*int32{
		"min_orders": &a.MinOrders, "max_abandoned_percent": &a.MaxAbandonedPercent, "max_units_per_minute": &a.MaxUnitsPerMinute,
	}
	var bad *refError
	seen, v := r.object([]string{"min_orders", "max_abandoned_percent", "max_units_per_minute"}, func(name string) *refError {
		n, v := r.integer(name)
		if v != nil {
			return v
		}
		if !n.IsInt64() || n.Int64() < 1 || n.Int64() > 1e9 || (name == "max_abandoned_percent" && n.Int64() > 99) {
			bad = first(bad, refInvalid(name))
		}
		*numbers[name] = int32(n.Int64())
		return nil
	})
	if v := first(v, bad); v != nil {
		if v.code != "malformed_json" {
			v.field = strings.TrimSuffix("auto_freeze."+v.field, ".")
		}
		return a, v
	}
	if (seen["max_abandoned_percent"] && !seen["min_orders"]) || (seen["min_orders"] && len(seen) == 1) {
		return a, refInvalid("auto_freeze")
	}
	return a, nil
}

func TestAutoFreezeIsPatchedWhole(t *testing.T) {
	s := newFixture(t)
	s.sku("coupon", `{"stock":1,"auto_freeze":{"min_orders":2,"max_abandoned_percent":80}}`)
	for _, step := range []struct{ patch, want string }{
		{`{"max_units_per_minute":5}`, "map[max_units_per_minute:5]"},
		{`{}`, "map[]"},
	} {
		sku := s.want(s.admin("PATCH /v1/skus/coupon", `{"auto_freeze":`+step.patch+`}`), 200, "")
		if got := fmt.Sprint(sku["auto_freeze"]); got != step.want {
			t.Errorf("after %s: %s, want %s", step.patch, got, step.want)
		}
	}
}

func TestInvalidAutoFreezeRejectsOnlyItsItem(t *testing.T) {
	s := newFixture(t)
	for limits, field := range map[string]string{
		`{"min_orders":5}`:                             "auto_freeze",
		`{"max_abandoned_percent":80}`:                 "auto_freeze",
		`{"max_abandoned_percent":100,"min_orders":5}`: "auto_freeze.max_abandoned_percent",
		`{"max_units_per_minute":0}`:                   "auto_freeze.max_units_per_minute",
		`{"max_units_per_minute":4294967297}`:          "auto_freeze.max_units_per_minute",
	} {
		refusal := s.want(s.admin("PUT /v1/skus/coupon", `{"stock":1,"auto_freeze":`+limits+`}`), 400, "invalid_value")
		wantMembers(t, refusal, jsonObject{"field": field})
		items, p := decodeSKUBatch([]byte(`{"skus":[{"auto_freeze":` + limits + `,"sku":"a"},{"sku":"b"}]}`))
		if p != nil || items[0].rejection == nil || items[1].rejection != nil {
			t.Errorf("%s in a batch: %+v, %+v", limits, items, p)
		}
	}
}
