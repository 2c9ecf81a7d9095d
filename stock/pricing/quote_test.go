package pricing

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"holdfast/stock"
)

var (
	now   = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	units = map[string]int64{"gift": 2, "coupon": 1, "budget": 300, "a": 3, "codes": 2}
)

type failer interface{ Fatal(...any) }

func plain(sku string) Identity { return Identity{SKU: sku} }

func document(promotions string) string { return `{"promotions":[` + promotions + `]}` }

func mustParse(t failer, doc string) *Set {
	set, err := Parse([]byte(doc))
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// quote reads only the supply that the match needs, as an entry node does. The SKU "codes" has the
// single-use codes ONE, TWO and USED.
func quote(set *Set, r Request) (Quote, error) {
	m, err := set.Match(r, now)
	if err != nil {
		return Quote{}, err
	}
	supply := map[string]stock.Supply{}
	for _, need := range m.Needs() {
		s := stock.Supply{Units: units[need.SKU], Codes: need.SKU == "codes"}
		for _, code := range m.Codes() {
			free := code == "ONE" || code == "TWO"
			if s.Codes && (free || code == "USED") {
				s.Known = append(s.Known, code)
			}
			if s.Codes && free {
				s.Free = append(s.Free, code)
			}
		}
		supply[need.SKU] = s
	}
	return m.Quote(supply, nil)
}

func mustQuote(t failer, set *Set, r Request) Quote {
	q, err := quote(set, r)
	if err != nil {
		t.Fatal(err)
	}
	return q
}

func Example() {
	set, _ := Parse([]byte(`{"promotions":[
		{"id":"spend","scope":"platform","type":"threshold","tiers":[{"min_amount":9900,"off":900}]}]}`))
	match, _ := set.Match(Request{User: "ann", Lines: []Line{
		{Identity: Identity{SKU: "cap"}, Qty: 1, UnitPrice: 3000},
		{Identity: Identity{SKU: "scarf"}, Qty: 2, UnitPrice: 2000},
		{Identity: Identity{SKU: "shoe"}, Qty: 1, UnitPrice: 5000},
	}}, time.Now())
	quote, _ := match.Quote(nil, nil)
	for _, line := range quote.Lines {
		fmt.Println(line.SKU, line.Amount)
	}
	// Output:
	// cap 2775
	// scarf 3700
	// shoe 4625
}

const stacked = `
	{"id":"shoes","scope":"item","type":"discount","skus":["shoe"],"percent_off":10},
	{"id":"spend","scope":"platform","type":"threshold","tiers":[{"min_amount":9900,"off":900},{"min_amount":19900,"off":2500}]},
	{"id":"socks","scope":"shop","shop":"north","type":"gift","min_amount":5000,"gift":"gift"},
	{"id":"welcome","scope":"platform","type":"discount","percent_off":5,"code":"HELLO","coupon":"coupon"}`

func TestPromotionsStack(t *testing.T) {
	r := Request{User: "ann", Codes: []string{"hello", "Typo"}, Lines: []Line{{plain("shoe"), 2, 6000, "north", nil}}}
	got, _ := json.Marshal(mustQuote(t, mustParse(t, document(stacked)), r))
	want := `{"subtotal":12000,"discount":2640,"total":9360,"lines":[` +
		`{"sku":"shoe","kind":"goods","qty":2,"unit_price":6000,"amount":9360,"discounts":` +
		`[{"promotion":"shoes","amount":1200},{"promotion":"welcome","amount":540},{"promotion":"spend","amount":900}]},` +
		`{"sku":"gift","ref":"socks","kind":"gift","qty":1,"unit_price":0,"amount":0,"discounts":[]}],` +
		`"applied":["shoes","socks","spend","welcome"],"skipped":[],"unknown_codes":["Typo"]}`
	if string(got) != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestPromotionsSeeTheLinesOfASKUTogether(t *testing.T) {
	r := Request{User: "ann", Lines: []Line{
		{Identity{SKU: "shoe", Variant: "42"}, 1, 3000, "", nil},
		{Identity{SKU: "shoe", AnyOf: []string{"small"}, Ref: "child"}, 1, 1000, "", nil},
	}}
	set := mustParse(t, document(`
		{"id":"capped","scope":"item","type":"discount","skus":["shoe"],"percent_off":50,"max_off":400},
		{"id":"incomplete","scope":"bundle","type":"discount","skus":["cap","shoe"],"percent_off":50}`))
	if got := summary(mustQuote(t, set, r)); got != "900 2700" {
		t.Errorf("the lines cost %s", got)
	}
}

func TestSkipped(t *testing.T) {
	const half = `"scope":"platform","type":"discount","percent_off":50`
	for name, c := range map[string]struct{ members, want string }{
		"outranked":             {half + `,"max_off":1`, "[{p outranked 0}]"},
		"not started":           {half + `,"starts_at":"2030-01-01T00:00:01Z"`, "[{p not_started 0}]"},
		"ended":                 {half + `,"ends_at":"2030-01-01T01:00:00+01:00"`, "[{p ended 0}]"},
		"not in the rollout":    {half + `,"rollout_percent":0`, "[{p not_in_rollout 0}]"},
		"no coupon":             {half + `,"coupon":"spent"`, "[{p unavailable 0}]"},
		"no gift":               {`"scope":"platform","type":"gift","gift":"gone"`, "[{p unavailable 0}]"},
		"after a discount":      {`"scope":"platform","type":"threshold","tiers":[{"min_amount":100,"off":1}]`, "[{p below_minimum 50}]"},
		"the closest item":      {`"scope":"item","skus":["a","b"],"type":"gift","gift":"gift","min_amount":65`, "[{p below_minimum 5}]"},
		"would save nothing":    {`"scope":"item","skus":["a"],"type":"discount","percent_off":1`, "[{p below_minimum 40}]"},
		"code for other lines":  {`"scope":"shop","shop":"x","type":"gift","gift":"gift","code":"HELLO"`, "[{p below_minimum 0}]"},
		"code that is not sent": {half + `,"code":"secret"`, "[]"},
		"incomplete bundle":     {`"scope":"bundle","skus":["a","c"],"type":"discount","percent_off":5`, "[]"},
	} {
		set := mustParse(t, document(`{"id":"z",`+half+`},{"id":"p",`+c.members+`}`))
		r := Request{User: "ann", Codes: []string{"hello"}, Lines: []Line{{plain("a"), 1, 60, "", nil}, {plain("b"), 1, 40, "", nil}}}
		if got := fmt.Sprint(mustQuote(t, set, r).Skipped); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
		r.Exclude = []string{"p"}
		excluded := slices.Contains(mustQuote(t, set, r).Skipped, Skipped{Promotion: "p", Reason: Excluded})
		if excluded != (c.want != "[]") {
			t.Errorf("%s: listed as excluded: %v", name, excluded)
		}
	}
}

func TestRolloutsAreEvenAndIndependent(t *testing.T) {
	var first, both int
	for i := range 100_000 {
		user := fmt.Sprint("user-", i)
		if percentile("a", user) < 10 {
			first++
			if percentile("b", user) < 10 {
				both++
			}
		}
	}
	if first < 9700 || first > 10300 || both < 900 || both > 1100 {
		t.Errorf("%d users are in one trial of 10 %%, and %d in two", first, both)
	}
}

func cartOf(lines int) Request {
	r := Request{User: "ann"}
	for i := range lines {
		r.Lines = append(r.Lines, Line{plain(fmt.Sprint("sku-", i)), 2, int64(1000 + i), "north", nil})
	}
	return r
}

func TestInvalidRequests(t *testing.T) {
	set := mustParse(t, document(stacked))
	for name, c := range map[string]struct {
		lines []Line
		field string
	}{
		"no lines":             {nil, "lines"},
		"no units":             {[]Line{{plain("a"), 0, 1, "", nil}}, "lines[0].qty"},
		"negative price":       {[]Line{{plain("a"), 1, 1, "", nil}, {plain("b"), 1, -1, "", nil}}, "lines[1].unit_price"},
		"product wraps to 0":   {[]Line{{plain("a"), 1 << 32, 1 << 32, "", nil}}, "lines"},
		"sum too high":         {[]Line{{plain("a"), 1, MaxAmount, "", nil}, {plain("b"), 1, 1, "", nil}}, "lines"},
		"too many units":       {[]Line{{plain("a"), stock.MaxStock, 0, "", nil}, {plain("a"), 1, 0, "", nil}}, "lines"},
		"two prices":           {[]Line{{plain("a"), 1, 1, "", nil}, {plain("a"), 1, 2, "", nil}}, "lines"},
		"two shops":            {[]Line{{plain("a"), 1, 1, "", nil}, {plain("a"), 1, 1, "north", nil}}, "lines"},
		"two picks":            {[]Line{{Identity{SKU: "a", AnyOf: []string{"x"}}, 1, 1, "", nil}, {Identity{SKU: "a", AnyOf: []string{"y"}}, 1, 1, "", nil}}, "lines"},
		"no room for a coupon": {cartOf(MaxLines).Lines, "lines"},
		"two lists of tags":    {linesOf("a 1 1 new, a 1 1"), "lines"},
		"an empty tag":         {[]Line{{plain("a"), 1, 1, "", []string{""}}}, "lines[0].tags[0]"},
	} {
		_, err := quote(set, Request{User: "ann", Codes: []string{"hello"}, Lines: c.lines})
		if invalid, ok := errors.AsType[*InvalidError](err); !ok || invalid.Field != c.field {
			t.Errorf("%s: %v, want an error in %s", name, err, c.field)
		}
	}
	mustQuote(t, set, cartOf(MaxLines-1))
	mustQuote(t, set, Request{User: "ann", Lines: []Line{{plain("shoe"), 1, MaxAmount, "", nil}}})
}

// BenchmarkQuote prices 20 lines that match 10 promotions. The other promotions are for other SKUs,
// shops and codes.
func BenchmarkQuote(b *testing.B) {
	for _, size := range []int{10, MaxPromotions} {
		var promotions []Promotion
		for i := range size {
			p := Promotion{ID: fmt.Sprint("p", i), Scope: scopes[i%4], Type: Discount, PercentOff: float64(1 + i%20)}
			switch p.Scope {
			case Item, Bundle:
				p.SKUs = []string{fmt.Sprint("sku-", 2*i), fmt.Sprint("sku-", 2*i+1)}
			case Shop:
				p.Shop = "north"
				if i >= 10 {
					p.Shop = p.ID
				}
			case Platform:
				if i >= 10 {
					p.Code = p.ID
				}
			}
			promotions = append(promotions, p)
		}
		set, r := newSet(promotions), cartOf(20)
		b.Run(fmt.Sprint("promotions=", size), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if q := mustQuote(b, set, r); len(q.Applied)+len(q.Skipped) != 10 {
					b.Fatalf("want 10 matches: %+v", q)
				}
			}
		})
	}
}

// BenchmarkOneLine prices the most common order, with 100 promotions in the set.
func BenchmarkOneLine(b *testing.B) {
	for _, matching := range []int{3, 100} {
		var promotions []Promotion
		for i := range 100 {
			p := Promotion{ID: fmt.Sprint("p", i), Scope: Platform, Type: Discount, PercentOff: float64(1 + i%20)}
			if i >= matching || i%2 == 0 {
				p.Scope = Item
				p.SKUs = []string{fmt.Sprint("sku-", i/matching)}
			}
			promotions = append(promotions, p)
		}
		set, r := newSet(promotions), cartOf(1)
		b.Run(fmt.Sprint("matching=", matching), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				m, _ := set.Match(r, now)
				if q, _ := m.Price(nil, nil); len(m.candidates) != matching || q.Discount == 0 {
					b.Fatalf("%+v", q)
				}
			}
		})
	}
}

func TestOnlyARolloutDependsOnTheUser(t *testing.T) {
	set, err := Parse([]byte(`{"promotions":[
		{"id":"all","scope":"item","type":"discount","percent_off":5,"skus":["a","b"]},
		{"id":"trial","scope":"item","type":"discount","percent_off":10,"skus":["a"],"rollout_percent":1}]}`))
	if err != nil {
		t.Fatal(err)
	}
	for sku, want := range map[string]bool{"a": false, "b": true} {
		m, err := set.Match(Request{User: "u", Lines: []Line{{Identity: Identity{SKU: sku}, Qty: 1}}}, now)
		if err != nil || m.ForEveryUser() != want {
			t.Errorf("%s: want %t: %v", sku, want, err)
		}
	}
}
