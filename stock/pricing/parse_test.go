package pricing

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"holdfast/stock"
)

func TestInvalidPromotionIsNamedWithItsField(t *testing.T) {
	const (
		discount  = `"scope":"platform","type":"discount"`
		valid     = discount + `,"percent_off":5`
		threshold = `"scope":"platform","type":"threshold"`
	)
	for field, cases := range map[string][]string{
		"id":              {valid + `},{"id":"p",` + valid},
		"scope":           {`"type":"discount"`, `"scope":"cart","type":"discount"`},
		"type":            {`"scope":"platform","type":"Discount"`},
		"percent_off":     {discount, discount + `,"percent_off":0`, discount + `,"percent_off":101`, discount + `,"percent_off":2.5`, valid + `,"percent_off":50`},
		"max_off":         {valid + `,"max_off":0`, valid + `,"max_off":1000000000000001`, valid + `,"max_off":"5"`},
		"min_amount":      {valid + `,"min_amount":100`},
		"skus":            {`"scope":"item","type":"discount"`, valid + `,"skus":[]`, valid + `,"skus":["a","a"]`, valid + `,"skus":[null]`, valid + `,"skus":"a"`},
		"shop":            {`"scope":"shop","type":"discount"`, valid + `,"shop":"north"`},
		"code":            {valid + `,"code":""`, valid + `,"code":null`, valid + `,"code":2030`},
		"Code":            {valid + `,"Code":"a"`},
		"gift":            {`"scope":"platform","type":"gift"`},
		"coupon":          {valid + `,"coupon":".."`, `"scope":"platform","type":"gift","gift":"g","coupon":"g"`},
		"rollout_percent": {valid + `,"rollout_percent":-1`, valid + `,"rollout_percent":null`},
		"starts_at":       {valid + `,"starts_at":"2030-01-01"`, valid + `,"starts_at":"9999-12-31T23:59:59-01:00"`},
		"ends_at":         {valid + `,"ends_at":"0001-01-01T00:00:00Z"`, valid + `,"starts_at":"2030-01-01T00:00:00Z","ends_at":"2030-01-01T00:00:00Z"`},
		"tiers": {
			threshold, threshold + `,"tiers":[]`, threshold + `,"tiers":[5]`, threshold + `,"tiers":[{"off":1}]`,
			threshold + `,"tiers":[{"min_amount":1,"off":1},{"min_amount":1,"off":2}]`,
		},
	} {
		for _, members := range cases {
			_, err := Parse([]byte(document(stacked + `,{"id":"p",` + members + `}`)))
			if invalid, ok := errors.AsType[*InvalidError](err); !ok || invalid.Promotion != "p" || invalid.Field != field {
				t.Errorf("%s: %v, want an error in %s", members, err, field)
			}
		}
	}
}

func TestInvalidDocuments(t *testing.T) {
	many := func(n int, skus ...string) string {
		var promotions []Promotion
		for i := range n {
			promotions = append(promotions, Promotion{ID: fmt.Sprint(i), Scope: Platform, Type: Discount, PercentOff: 1, SKUs: skus})
		}
		return string(newSet(promotions).JSON())
	}
	mustParse(t, many(MaxPromotions))
	mustParse(t, `{"version":3,"promotions":[]}`)
	long := strings.Repeat("s", maxSKUBytes)
	for want, doc := range map[string]string{
		"valid JSON":             `{"promotions":[]}x`,
		"must be an object":      `[]`,
		"promotions is required": `{}`,
		"must be a list":         `{"promotions":null}`,
		"entry 5 of the list":    document(stacked + `,{}`),
		"at most 1000":           many(MaxPromotions + 1),
		"the limit is 524288":    many(MaxPromotions, long, long[1:], long[2:], long[3:]),
	} {
		if _, err := Parse([]byte(doc)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(document(stacked)))
	f.Fuzz(func(t *testing.T, doc []byte) {
		set, err := Parse(doc)
		if err != nil {
			return
		}
		if again := mustParse(t, string(set.JSON())); !reflect.DeepEqual(again.Promotions(), set.Promotions()) {
			t.Fatalf("%s became %s", set.JSON(), again.JSON())
		}
		if q, _ := quote(set, cartOf(3)); q.Total < 0 {
			t.Fatalf("%+v", q)
		}
	})
}

// A quote must not contain lines that an order would refuse.
func TestLimitsAreThoseOfOrders(t *testing.T) {
	got := [...]int64{MaxLines, MaxAmount, maxUserBytes, maxQty}
	want := [...]int64{stock.MaxLines, stock.MaxAmount, stock.MaxUserBytes, stock.MaxStock}
	if got != want {
		t.Errorf("%v, want %v", got, want)
	}
	names := []string{".", "..", "\xff"}
	for i := range 300 {
		names = append(names, string(rune(i)), strings.Repeat("s", i))
	}
	for _, name := range names {
		if (checkSKU(name) == "") != (stock.CheckSKU(name) == "") {
			t.Errorf("the checks differ for %q", name)
		}
	}
}
