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
		gift      = `"scope":"platform","type":"gift","gift":"g"`
		buyGet    = `"scope":"platform","type":"buy_get","buy":1`

		itemReward = `"scope":"item","type":"buy_get","buy":1,"get":1,"get_skus":["c"]`
	)
	for field, cases := range map[string][]string{
		"id":              {valid + `},{"id":"p",` + valid},
		"scope":           {`"type":"discount"`, `"scope":"cart","type":"discount"`},
		"type":            {`"scope":"platform","type":"Discount"`},
		"percent_off":     {discount, discount + `,"percent_off":0`, discount + `,"percent_off":101`, discount + `,"percent_off":2.555`, valid + `,"percent_off":50`},
		"max_off":         {valid + `,"max_off":0`, valid + `,"max_off":1000000000000001`, valid + `,"max_off":"5"`},
		"min_amount":      {valid + `,"min_amount":-1`},
		"min_qty":         {valid + `,"min_qty":0`},
		"max_units":       {valid + `,"max_units":0`, gift + `,"max_units":1`},
		"amount_off":      {valid + `,"amount_off":5`, discount + `,"amount_off":9.5`, buyGet + `,"get":1,"amount_off":5`},
		"per_unit":        {valid + `,"per_unit":true`},
		"exclusive":       {valid + `,"exclusive":"yes"`},
		"tags":            {valid + `,"tags":[]`, valid + `,"tags":[""]`},
		"exclude_tags":    {valid + `,"tags":["a"],"exclude_tags":["a"]`},
		"get":             {buyGet, buyGet + `,"get":0`},
		"get_skus":        {buyGet + `,"get":1,"skus":["a"],"get_skus":["a"]`, itemReward + `,"skus":["a","b"]`, itemReward + `,"tags":["tea"]`},
		"budget":          {gift + `,"budget":"b"`, valid + `,"coupon":"b","budget":"b"`},
		"skus":            {`"scope":"item","type":"discount"`, valid + `,"skus":[]`, valid + `,"skus":["a","a"]`, valid + `,"skus":[null]`, valid + `,"skus":"a"`},
		"shop":            {`"scope":"shop","type":"discount"`, valid + `,"shop":"north"`},
		"code":            {valid + `,"code":""`, valid + `,"code":" "`, valid + `,"code":null`, valid + `,"code":2030`},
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
	long := strings.Repeat("s", stock.MaxNameBytes)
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

func TestEveryPercentageIsExact(t *testing.T) {
	for n := int64(1); n <= hundredPercent; n++ {
		doc := fmt.Appendf(nil, `{"id":"p","scope":"platform","type":"discount","percent_off":%d.%02d}`, n/100, n%100)
		p, err := parsePromotion(doc, 1)
		if got := newRule(p).percent.of(MaxAmount); err != nil || got != MaxAmount/hundredPercent*n {
			t.Fatalf("%s saves %d: %v", doc, got, err)
		}
	}
}

func TestLimitsFitThoseOfOrders(t *testing.T) {
	if withSaving := steps - len(scopes); withSaving > stock.MaxDiscounts {
		t.Errorf("a line can get %d discounts", withSaving)
	}
	if got := firstLines(MaxLines).count(); got != MaxLines {
		t.Errorf("a lineSet has only %d lines", got)
	}
}
