package e2e

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"holdfast/api/access"
	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

const consolePromotions = `{"promotions":[
	{"id":"lost","scope":"platform","type":"gift","gift":"typo"},
	{"id":"over","scope":"bundle","type":"discount","skus":["a","b","c","d","e"],"percent_off":10,"ends_at":"2020-01-01T12:00:00Z"},
	{"id":"paused","scope":"item","type":"discount","skus":["sneaker"],"percent_off":10,"rollout_percent":0},
	{"id":"present","scope":"shop","shop":"north","type":"gift","min_amount":5000,"gift":"` + markupSKU + `"},
	{"id":"spend","scope":"platform","type":"threshold","starts_at":"2099-01-01T12:00:00Z",
	 "tiers":[{"min_amount":9900,"off":900},{"min_amount":19900,"off":2500}]},
	{"id":"tea","scope":"platform","type":"buy_get","buy":2,"get":1,"tags":["tea"],"exclusive":true,"budget":"fund"},
	{"id":"ten","scope":"platform","type":"discount","amount_off":1000,"per_unit":true,"max_units":2},
	{"id":"welcome","scope":"platform","type":"discount","percent_off":5,"max_off":2000,"code":"HELLO","coupon":"coupon","rollout_percent":10}]}`

// failReads makes the requests whose address starts with window.failing fail.
const failReads = `((send) => {
	window.fetch = (path, options) => (path.startsWith(window.failing) ? Promise.reject(new TypeError('lost')) : send(path, options));
})(fetch)`

func (b *browser) put(node consoleNode, path, body string) {
	b.t.Helper()
	b.Must(node.client.CallAdmin(waittest.Context(b.t), "PUT", path, json.RawMessage(body), new(json.RawMessage)))
}

// The Promotions view follows the rules and their SKUs, and axe-core accepts it.
func TestConsolePromotions(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	axe := browsertest.AxeSource(t)
	b := newBrowser(t)
	node := launchConsole(t)
	b.Preload(failReads)
	b.Open(node.url + "#promotions")
	b.signIn(node.keys[access.RoleRead])
	b.Await("main", "There are no promotions.")

	b.put(node, "/v1/skus/"+url.PathEscape(markupSKU), `{"stock":50}`)
	b.put(node, "/v1/skus/coupon",
		`{"stock":20,"hold_ttl_ms":3600000,"auto_freeze":{"min_orders":200,"max_abandoned_percent":80,"max_units_per_minute":5000}}`)
	b.put(node, "/v1/promotions", consolePromotions)
	b.sell(node.client, "coupon", 8)
	const autoFreeze = "freezes above 80 % abandoned of at least 200 orders, or 5,000 units per minute"
	for _, want := range []string{
		"lost■ unavailable", "Gift typoThis SKU does not exist.",
		"over■ ended", "bundle: a, b, c and 2 more", "pausedfor 0 % of users○ not rolled out",
		"present● activeA gift from 5,000shop north: all SKUsGift " + markupSKU + " · open",
		"spend○ not started", "900 off from 9,900 · 2,500 off from 19,900",
		"Buy 2, get 1 free, exclusiveplatform: all SKUs · tagged teaBudget fund", "1,000 off each unit, on up to 2 units",
		"code HELLOfor 10 % of users● active5 % off, at most 2,000", "2 sold · 6 held · 12 available" + autoFreeze,
	} {
		b.Await("tbody tr", want)
	}
	b.CheckAccessible(axe, "Promotions")
	_, err := node.client.Freeze(waittest.Context(t), "coupon")
	b.Must(err)
	b.Await("tbody tr", "for 10 % of users■ unavailable")

	b.Eval("window.failing = 'v1/skus/'")
	b.Await("tbody tr", "present○ unknown")
	b.Await(".budget", "Cannot read the counters.")
	b.Eval("window.failing = 'v1/promotions'")
	b.Await(".error", "Cannot refresh the promotions.")
	b.Await("tbody tr", "present● active")

	b.Open(node.url + "#skus")
	b.Await("tbody th", "coupon"+autoFreeze)
	b.Press("nav a[href='#audit']")
	b.Await(".action", "Replace promotionspromotions (8)")
	b.Await(".action", `"min_orders":200`)
	checkManyPromotions(b, node)

	b.Press("#sign-out")
	b.signIn(node.keys[access.RoleView])
	b.Await("main", "Sign in with a key that has the role read")
	if tabs := b.Text("nav"); strings.Contains(tabs, "Promotions") {
		t.Errorf("a view key gets the tabs %q", tabs)
	}
}

func checkManyPromotions(b *browser, node consoleNode) {
	var rules []string
	for i := range 1000 {
		rules = append(rules, fmt.Sprintf(`{"id":"p%03d","scope":"platform","type":"gift","gift":"gift-%03[1]d"}`, i))
	}
	b.put(node, "/v1/promotions", `{"promotions":[`+strings.Join(rules, ",")+`]}`)
	b.Press("nav a[href='#promotions']")
	b.Await("#range", "1 to 25 of 1,000")
	b.Press("#next")
	b.Await("#range", "26 to 50 of 1,000")
	b.Await("tbody tr:last-child", "p049■ unavailable")
	b.TypeInto("#search", "GIFT-99")
	b.Await("#range", "1 to 10 of 10")
	b.Await("tbody tr:last-child", "p999■ unavailable")
	if strings.Contains(strings.Join(b.Failed(), "\n"), "gift-050") {
		b.t.Error("the page has read a SKU that it never showed")
	}
	b.TypeInto("#search", "x")
	b.Await("main", "No promotion matches “GIFT-99x”.")
}
