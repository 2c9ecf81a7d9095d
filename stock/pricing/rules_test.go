package pricing

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"holdfast/stock"
)

// linesOf reads lines of the form "SKU[/VARIANT] QTY PRICE [TAG...]", separated by commas.
func linesOf(text string) (lines []Line) {
	for entry := range strings.SplitSeq(text, ",") {
		words := strings.Fields(entry)
		line := Line{Tags: words[3:]}
		line.SKU, line.Variant, _ = strings.Cut(words[0], "/")
		line.Qty, _ = strconv.ParseInt(words[1], 10, 64)
		line.UnitPrice, _ = strconv.ParseInt(words[2], 10, 64)
		lines = append(lines, line)
	}
	return lines
}

// setOf reads the members of promotions, separated by semicolons. Their IDs are p, q and so on, and
// the default is a discount in the scope platform.
func setOf(t *testing.T, text string) *Set {
	var list []string
	for i, members := range strings.Split(text, ";") {
		if !strings.Contains(members, `"scope"`) {
			members += `,"scope":"platform"`
		}
		if !strings.Contains(members, `"type"`) {
			members += `,"type":"discount"`
		}
		list = append(list, fmt.Sprintf(`{"id":"%c",%s}`, 'p'+i, members))
	}
	return mustParse(t, document(strings.Join(list, ",")))
}

// summary lists the amounts of the goods, the derived lines, what was skipped, and unknown codes.
func summary(q Quote) string {
	var words []string
	for _, line := range slices.Concat(q.Lines, q.Coupons) {
		if line.Kind == stock.KindGoods {
			words = append(words, fmt.Sprint(line.Amount))
		} else {
			words = append(words, fmt.Sprintf("%s:%d*%s%s", line.Ref, line.Qty, line.SKU, line.Variant))
		}
	}
	for _, s := range q.Skipped {
		words = append(words, s.Promotion+":"+string(s.Reason))
	}
	for _, code := range q.UnknownCodes {
		words = append(words, "?"+code)
	}
	return strings.Join(words, " ")
}

const (
	eachItem    = `"scope":"item","skus":["a","b"],`
	threeForTwo = `"type":"buy_get","buy":2,"get":1`
	aGift       = `"type":"gift","gift":"gift"`
)

func TestRules(t *testing.T) {
	const alone = `,"exclusive":true`
	const earnsC = threeForTwo + `,"get_skus":["c"],"scope":"item","skus":`
	for name, c := range map[string]struct{ promotions, lines, want string }{
		"decimals round down":  {`"percent_off":12.5`, "a 1 999", "875"},
		"minimum reached":      {`"percent_off":10,"min_amount":700`, "a 2 350", "630"},
		"minimum after a step": {eachItem + `"amount_off":1;"percent_off":10,"min_amount":700`, "a 2 350", "699 q:below_minimum"},
		"too few units":        {aGift + `,"min_qty":3`, "a 2 350", "700 p:below_minimum"},
		"tags are per line":    {`"percent_off":50,"tags":["tea"],"exclude_tags":["sale"]`, "a/1 1 80 tea, a/2 1 80 tea sale, b 1 80", "40 80 80"},
		"amount is split":      {`"amount_off":90`, "a 1 100, b 1 200", "70 140"},
		"amount is per SKU":    {eachItem + `"amount_off":90`, "a/1 1 100, a/2 1 100, b 1 60", "55 55 0"},
		"amount per unit":      {`"amount_off":90,"per_unit":true`, "a 3 100, b 2 60", "30 0"},
		"cheapest units":       {`"percent_off":50,"max_units":3`, "a 4 100, b 2 60", "350 60"},
		"units are per SKU":    {eachItem + `"percent_off":50,"max_units":1`, "a/1 1 100, a/2 1 80, b 2 60", "100 40 90"},
		"huge amount per unit": {`"amount_off":1000000000000000,"per_unit":true`, "a 1000000000000000 1", "0"},

		"incomplete set":         {threeForTwo, "a 2 100", "200 p:below_minimum"},
		"two sets":               {threeForTwo, "a 8 100", "600"},
		"limited sets":           {threeForTwo + `,"max_units":1,"percent_off":50`, "a 8 100", "750"},
		"huge sets":              {threeForTwo, "a 900000000000000 1", "600000000000000"},
		"the set shares":         {threeForTwo, "a 2 450, b 1 200, c 1 100", "810 200 90"},
		"a reward is not free":   {threeForTwo + `,"get_skus":["b"]`, "a 2 450, b 1 100", "810 90"},
		"rewards do not qualify": {threeForTwo + `,"get_skus":["b"]`, "a 1 450, b 5 100", "450 500 p:below_minimum"},
		"a reward counts once":   {earnsC + `["a"];` + earnsC + `["b"]`, "a 2 450, b 2 450, c 1 100", "810 900 90 q:below_minimum"},

		"exclusive wins":       {`"amount_off":31` + alone + `;"amount_off":30,"coupon":"coupon";` + aGift, "a 1 100", "69 q:outranked r:outranked"},
		"exclusive ties":       {`"amount_off":30` + alone + `;"amount_off":20;` + eachItem + `"amount_off":10`, "a 1 100", "70 p:outranked"},
		"exclusive gift alone": {aGift + alone, "a 1 100", "100 p:1*gift"},
		"exclusive gift loses": {aGift + alone + `;"amount_off":1`, "a 1 100", "99 p:outranked"},

		"whole budget":          {`"amount_off":300,"budget":"budget"`, "a 1 900", "600 p:300*budget"},
		"budget too small":      {`"amount_off":301,"budget":"budget";"amount_off":5`, "a 1 900", "895 p:unavailable"},
		"budget for one of two": {eachItem + `"amount_off":200,"budget":"budget"`, "a 1 900, b 1 900", "900 900 p:unavailable"},
		"shared budget":         {eachItem + `"amount_off":200,"budget":"budget";"amount_off":101,"budget":"budget"`, "a 1 900", "700 p:200*budget q:unavailable"},
		"shared coupon":         {eachItem + `"amount_off":5,"coupon":"coupon";"amount_off":1,"coupon":"coupon"`, "a 1 9, b 1 9", "4 4 p:1*coupon q:unavailable"},
		"gift beside the goods": {`"type":"gift","gift":"a"`, "a 2 10", "20 p:1*a"},
		"goods before the gift": {`"type":"gift","gift":"a","coupon":"coupon"`, "a 3 10", "30 p:unavailable"},
		"codes are no gift":     {`"type":"gift","gift":"codes"`, "a 1 10", "10 p:unavailable"},
	} {
		if got := summary(mustQuote(t, setOf(t, c.promotions), Request{User: "ann", Lines: linesOf(c.lines)})); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestTypedCodes(t *testing.T) {
	const (
		shared = `"amount_off":10,"code":"Tea 10"`
		single = `"amount_off":10,"coupon":"codes"`
	)
	for name, c := range map[string]struct{ promotions, typed, want string }{
		"another form":         {shared, " tea10\n,TEA10", "90"},
		"no codes at all":      {shared, ",\x00,\xff", "100 ? ?\x00 ?\xff"},
		"too many":             {shared, strings.Repeat("x,", MaxCodes) + "tea10", "100 ?x ?tea10"},
		"free":                 {single, "used,one", "90 p:1*codesONE"},
		"used":                 {single, "used", "100 p:unavailable"},
		"guessed":              {single, "six", "100 ?six"},
		"each code once":       {eachItem + single + ";" + single, "one,ONE", "90 p:1*codesONE q:unavailable"},
		"two codes":            {eachItem + single + ";" + single, "one,two", "80 p:1*codesONE q:1*codesTWO"},
		"ended":                {single + `,"ends_at":"2020-01-01T00:00:00Z"`, "one", "100 p:ended"},
		"for other goods":      {single + `,"skus":["z"]`, "one", "100 p:below_minimum"},
		"unrelated coupon":     {`"amount_off":10,"coupon":"coupon","skus":["z"]`, "one", "100 ?one"},
		"only the shared code": {shared + `,"coupon":"codes"`, "tea10", "100 p:unavailable"},
	} {
		r := Request{User: "ann", Codes: strings.Split(c.typed, ","), Lines: linesOf("a 1 100")}
		if got := summary(mustQuote(t, setOf(t, c.promotions), r)); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

func TestNeeds(t *testing.T) {
	set := setOf(t, `"amount_off":1,"coupon":"c","budget":"b";`+aGift+`,"min_amount":101;"amount_off":1,"coupon":"z","skus":["other"]`)
	for typed, want := range map[string]string{
		"":    "[{b false true} {c true true} {gift false false}]",
		"one": "[{b false true} {c true true} {gift false false} {z true false}]",
	} {
		m, _ := set.Match(Request{User: "ann", Codes: []string{typed}, Lines: linesOf("a 1 100")}, now)
		if got := fmt.Sprint(m.Needs()); got != want {
			t.Errorf("%q: %s, want %s", typed, got, want)
		}
	}
}

func TestQuotesOfOneMatchAreIndependent(t *testing.T) {
	m, _ := setOf(t, `"amount_off":20;"amount_off":10`).Match(Request{User: "ann", Lines: linesOf("a 1 100")}, now)
	first, _ := m.Quote(nil, map[string]bool{"p": true})
	second, _ := m.Quote(nil, nil)
	if summary(first) != "90 p:unavailable" || summary(second) != "80 q:outranked" || first.Lines[0].Discounts[0].Amount != 10 {
		t.Errorf("%+v, then %+v", first, second)
	}
}

func TestGiftLeavesTheLastLineToACoupon(t *testing.T) {
	set := setOf(t, `"scope":"shop","shop":"north",`+aGift+`;"percent_off":100,"coupon":"coupon"`)
	got := summary(mustQuote(t, set, cartOf(MaxLines-1)))
	if got != strings.Repeat("0 ", MaxLines-1)+"q:1*coupon p:unavailable" {
		t.Error(got)
	}
}
