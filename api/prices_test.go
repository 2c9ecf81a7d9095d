package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"holdfast/cluster/cart"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

const tenPercent = `{"promotions":[{"id":"ten","scope":"platform","type":"discount","percent_off":10}]}`

// newPricedShop has the promotions couponAndGift, with one coupon and one gift.
func newPricedShop(t *testing.T) *fixture {
	s := newPromotionFixture(t)
	s.stockPricedShop()
	return s
}

func (s *fixture) stockPricedShop() {
	s.sku("boot", `{"stock":999,"max_qty":9}`)
	s.sku("coupon", `{"stock":1}`)
	s.sku("gift", `{"stock":1}`)
}

func TestPricedOrderInBothForms(t *testing.T) {
	t.Parallel()
	for _, body := range []string{cartWithCode, `{"user":"ann","codes":[" hello"],"sku":"boot","unit_price":1000}`} {
		s := newPricedShop(t)
		body = withField(body, "expected_total", "950")
		first := s.public(postOrder, body, "Idempotency-Key: k")
		s.wantMembers(s.want(first, 201, ""), `{"total":950,"lines":[
			{"sku":"boot","kind":"goods","qty":1,"unit_price":1000,"amount":950,"discounts":[{"promotion":"welcome","amount":50}]},
			{"sku":"coupon","kind":"coupon","ref":"welcome","qty":1,"amount":0},
			{"sku":"gift","kind":"gift","ref":"socks","qty":1,"amount":0}]}`)
		if again := s.public(postOrder, body, "Idempotency-Key: k"); again.body != first.body {
			t.Errorf("the retry got %s", again.body)
		}
		s.want(s.public(postOrder, withField(body, "expected_total", "1000"), "Idempotency-Key: k"), 422, "idempotency_key_reused")
		refusal := s.want(s.public(postOrder, body, "Idempotency-Key: second"), 409, "price_changed")
		s.wantMembers(refusal, `{"retryable":false,"quote":`+s.public(postQuote, cartWithCode).body+`}`)
		s.wantHeld("boot", 1)
	}
}

func TestQuoteWithWaitlistHasTheTotalOfItsOrder(t *testing.T) {
	t.Parallel()
	s := newPricedShop(t)
	s.sku("lamp", `{"stock":1,"closes_at":"2027-01-01T00:00:00Z"}`)
	const body = `{"user":"ann","codes":["hello"],"lines":[{"sku":"lamp","unit_price":1000}]}`
	s.wantMembers(s.want(s.public(postQuote, body), 200, ""), `{"total":950}`)
	waiting := withField(body, "waitlist", "true")
	s.wantMembers(s.want(s.public(postQuote, waiting), 200, ""), `{"total":1000,"applied":[]}`)
	s.place("k", withField(waiting, "expected_total", "1000"))
}

func TestPricedOrderIsChangedAndPaid(t *testing.T) {
	t.Parallel()
	s := newPricedShop(t)
	id := s.place("k", cartWithCode)
	s.wantMembers(s.want(s.public(postQuote, withField(cartWithCode, "order_id", quoted(id))), 200, ""), `{"total":950}`)
	patch, post := "PATCH /v1/orders/"+id, "POST /v1/orders/"+id
	for body, field := range map[string]string{
		`{"lines":[{"sku":"boot"}]}`: "lines[0].unit_price", `{"codes":[]}`: "lines", `{"qty":2,"expected_total":1}`: "lines",
	} {
		s.wantMembers(s.want(s.public(patch, body), 400, "missing_field"), `{"field":"`+field+`"}`)
	}
	const two = `{"lines":[{"sku":"boot","qty":2,"unit_price":1000}],"expected_total":1900}`
	s.wantMembers(s.want(s.public(patch, two), 409, "price_changed")["quote"].(map[string]any), `{"total":2000,"version":1}`)
	s.wantMembers(s.want(s.public(patch, withField(two, "codes", `["hello"]`)), 200, ""), `{"total":1900,"revision":2}`)

	s.wantMembers(s.want(s.public(post+"/confirm", `{"payment_id":"a","amount":1899,"revision":2}`), 409, "underpaid"), `{"total":1900}`)
	const refund = `{"payment_id":"b","reason":"underpaid","amount":0}`
	s.wantMembers(s.want(s.public(post+"/payments", `{"payment_id":"b","amount":0,"revision":2}`), 200, ""), refund)
	s.wantMembers(s.want(s.public("GET /v1/refunds", ""), 200, "")["refunds"].([]any)[0].(map[string]any), refund)
	s.wantMembers(s.want(s.public(post+"/refunds", `{"payment_id":"b"}`), 200, ""), refund)
	for _, call := range []string{"/confirm", "/payments"} {
		s.wantMembers(s.want(s.public(post+call, `{"payment_id":"c","amount":2400}`), 400, "missing_field"), `{"field":"revision"}`)
	}
	s.wantMembers(s.want(s.public(post+"/confirm", `{"payment_id":"c","amount":2400,"revision":2}`), 200, ""), `{"total":1900,"paid_amount":2400}`)
}

func TestBadPricedOrders(t *testing.T) {
	t.Parallel()
	s := newPricedShop(t)
	const boot = `"lines":[{"sku":"boot","unit_price":1}`
	for _, c := range []struct{ members, code, field string }{
		{`"sku":"boot","codes":["hello"]`, "missing_field", "unit_price"},
		{`"sku":"boot","amount":1,"expected_total":1`, "invalid_value", "amount"},
		{`"lines":[{"sku":"boot","tags":["a"]}]`, "missing_field", "lines[0].unit_price"},
		{boot + `,{"sku":"gift"}]`, "missing_field", "lines[1].unit_price"},
		{boot + `,{"sku":"gift","amount":0}]`, "invalid_value", "lines[1].amount"},
		{boot + `,{"sku":"gift","unit_price":1,"optional":true}]`, "invalid_value", "lines[1].optional"},
		{boot + `,{"sku":"gift","kind":"gift"}]`, "unknown_field", "lines[1].kind"},
		{boot + `],"unit_price":1`, "invalid_value", "lines"},
		{boot + `],"coordinator":"boot"`, "unknown_field", "coordinator"},
	} {
		refusal := s.public(postOrder, `{"user":"ann",`+c.members+`}`, "Idempotency-Key: k")
		s.wantMembers(s.want(refusal, 400, c.code), `{"field":"`+c.field+`"}`)
	}
}

func TestNoTypedCodeFailsACall(t *testing.T) {
	t.Parallel()
	s := newPricedShop(t)
	codes := `["hello","","\u0000","\ud800","..",` + quoted(long(5000))
	for i := range 200 {
		codes += fmt.Sprintf(`,"guess%d"`, i)
	}
	body := withField(cartWithCode, "codes", codes+"]")
	if quote := s.want(s.public(postQuote, body), 200, ""); len(quote["unknown_codes"].([]any)) < 200 {
		t.Errorf("the quote is %v", quote)
	}
	s.wantMembers(s.want(s.public(postOrder, body, "Idempotency-Key: k"), 201, ""), `{"total":950}`)
}

// batchOfBoots sends one item for each text of members. It returns their totals or problems.
func (s *fixture) batchOfBoots(members ...string) string {
	var items, results []string
	for i, m := range members {
		items = append(items, fmt.Sprintf(`{"key":"k%d","sku":"boot","user":"u%[1]d",%s}`, i, m))
	}
	type total struct{ Total int64 }
	var got struct {
		Results []struct {
			Order   total
			Problem struct {
				Code  string
				Quote total
			}
		}
	}
	if err := json.Unmarshal([]byte(s.public(postBatch, `{"orders":[`+strings.Join(items, ",")+`]}`).body), &got); err != nil {
		s.t.Fatal(err)
	}
	for _, r := range got.Results {
		results = append(results, fmt.Sprint(cmp.Or(r.Problem.Code, "ok"), ":", r.Order.Total+r.Problem.Quote.Total))
	}
	return strings.Join(results, " ")
}

func TestBatchMixesAllKindsOfItems(t *testing.T) {
	t.Parallel()
	s := newTwins(t)
	const welcome = `{"promotions":[{"id":"w","scope":"platform","type":"discount","percent_off":5,"code":"HELLO","coupon":"coupon"}]}`
	s.want(s.using(realKey).admin(putPromotions, welcome), 200, "")
	for _, key := range []string{realKey, shadowKey} {
		s := s.using(key)
		s.confine()
		s.stockPricedShop()
		for range 2 {
			got := s.batchOfBoots(`"unit_price":200,"codes":["hello"],"expected_total":190`, `"amount":7`, `"unit_price":-1`,
				`"unit_price":300,"expected_total":1`, `"unit_price":100`, `"codes":[]`, `"unit_price":1,"qty":10`)
			if want := "ok:190 ok:7 invalid_value:0 price_changed:300 ok:100 missing_field:0 qty_above_max:0"; got != want {
				t.Errorf("the %s key got %s, want %s", key, got, want)
			}
		}
		replay := s.public(postOrder, `{"sku":"boot","user":"u4","unit_price":100}`, "Idempotency-Key: k4")
		if replay.header.Get("Idempotent-Replayed") != "true" {
			t.Errorf("the %s key's single retry got %s", key, replay.body)
		}
		s.wantQuote(t, "v1 1000 []")
	}
}

// onlyDoBatch is a Core without any other method.
type onlyDoBatch struct {
	Core
	all   Core
	calls int
}

func (c *onlyDoBatch) DoBatch(ctx context.Context, items []cart.Item) []stock.Outcome {
	c.calls++
	return c.all.DoBatch(ctx, items)
}

func TestPricedBatchIsOneCall(t *testing.T) {
	t.Parallel()
	s := newPricedShop(t)
	s.want(s.admin(putPromotions, tenPercent), 200, "")
	core := &onlyDoBatch{all: s.core}
	s.server.real.core = core
	if got := s.batchOfBoots(`"unit_price":100`, `"amount":7`, `"unit_price":200,"expected_total":180`); got != "ok:90 ok:7 ok:180" || core.calls != 1 {
		t.Errorf("%s in %d calls", got, core.calls)
	}
}

func TestNodeWithoutThePromotionsPricesNothing(t *testing.T) {
	t.Parallel()
	s := newPricedShop(t)
	id := s.place("first", cartWithCode)
	s.cluster.Refuse = meta.Refusal{Code: meta.NoLeader}
	s.want(s.public(postOrder, cartWithCode, "Idempotency-Key: k"), 503, "no_leader")
	s.want(s.public("PATCH /v1/orders/"+id, withField(cartWithCode, "user", "")), 503, "no_leader")
	if got := s.batchOfBoots(`"unit_price":100`, `"amount":7`); got != "no_leader:0 ok:7" {
		t.Error(got)
	}
}

func TestOnlyLargeOrdersTakeTurns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newPricedShop(t)
		var promotions, items []string
		for i := range 101 {
			promotions = append(promotions, fmt.Sprintf(`{"id":"p%d","scope":"platform","type":"discount","percent_off":5}`, i))
			items = append(items, `"unit_price":1`)
		}
		s.want(s.admin(putPromotions, `{"promotions":[`+strings.Join(promotions, ",")+`]}`), 200, "")
		for range halfOfProcessors() {
			s.server.readTurns.of(turnKey{route: postOrder}) <- struct{}{}
			s.server.readTurns.of(turnKey{route: postBatch}) <- struct{}{}
		}
		s.place("small", cartWithCode)
		s.sku("s000", `{"stock":1}`)
		large := strings.ReplaceAll(cartOf(100), `"}`, `","unit_price":1}`)
		s.wantMembers(s.want(s.public(postOrder, large, "Idempotency-Key: k"), 503, "overloaded"), `{"bound":"quotes"}`)
		if got := s.batchOfBoots(items...); strings.Count(got, "overloaded") != len(items) {
			t.Error(got)
		}
	})
}

func TestPricedOrdersUnderLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newPricedShop(t)
		s.server.SetLimits(divertAboveOne)
		patch := "PATCH /v1/orders/" + s.place("k", cartWithCode)
		s.want(s.public(postOrder, cartWithCode, "Idempotency-Key: new"), 503, "overloaded")
		s.want(s.postCart("new", `[{"sku":"boot"}]`), 307, "diverted")
		// The order holds this SKU only as a gift, so buying it is a rise.
		s.want(s.public(patch, `{"lines":[{"sku":"gift","unit_price":5}]}`), 503, "overloaded")
		s.want(s.public(patch, withField(cartWithCode, "user", "")), 200, "")
	})
}

func TestCodesHaveOneUnitByDefault(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("empty", `{"codes":true}`)
	s.sku("vouchers", `{"codes":true,"variants":[{"variant":"a"},{"variant":"b","stock":3}]}`)
	s.want(s.admin(postSKUs, `{"skus":[{"sku":"vouchers","codes":true,"variants":[{"variant":"c"}]}]}`), 200, "")
	const more = `{"variants":[{"variant":"d"}]}`
	s.wantMembers(s.want(s.admin("POST /v1/skus/vouchers/variants", more), 200, ""), `{"stock":6}`)
	s.wantMembers(s.want(s.admin("POST /v1/skus/empty/variants", more), 200, ""), `{"stock":1}`)
	s.sku("shoe", sizes)
	for _, call := range []string{"POST /v1/skus/shoe/variants", "PUT /v1/skus/other"} {
		s.wantMembers(s.want(s.admin(call, more), 400, "missing_field"), `{"field":"variants[0].stock"}`)
	}
}

// Every operation is aimed at a SKU with codes, and at another shop's order that has used one.
func TestOnlyReadAndAdminKeysSeeCodes(t *testing.T) {
	t.Parallel()
	var entries []string
	for _, role := range []string{"admin", "read", "view", "order"} {
		entries = append(entries, entryOf(role, role, role))
	}
	s := newFixture(t, withKeys(t, entries...)).using("admin")
	s.sku("boot", `{"stock":9}`)
	s.sku("shoe", `{"codes":true,"public":true,"variants":[{"variant":"SECRET1","group":"ALL"},{"variant":"SECRET2","group":"ALL"}]}`)
	s.want(s.admin(putPromotions, `{"promotions":[{"id":"p","scope":"platform","type":"discount","percent_off":5,"coupon":"shoe"}]}`), 200, "")
	id := s.place("k", withField(cartWithCode, "codes", `["secret1"]`))
	check := func(call string, a response, shows bool) {
		t.Helper()
		if strings.Contains(a.body, "SECRET") != shows {
			t.Errorf("%s: %d %s", call, a.status, a.body)
		}
	}
	check("the own order", s.public("GET /v1/orders/"+id, ""), true)
	check("the read key", s.using("read").admin("GET /v1/skus/shoe/variants", ""), true)

	aim := strings.NewReplacer("{id}", id, "{sku}", "shoe", "{key}", "k", "{profile}", "cmdline", "{node}", "n3", "{shard}", "1", "{change}", "c1")
	queries := map[string]string{"listOrders": "?sku=shoe&user=ann", "watch": "?sku=shoe", "explain": "?order=" + id}
	for _, op := range servedOperations(t) {
		call, body := aim.Replace(op.name())+queries[op.OperationID], ""
		if op.body() != nil {
			body = op.validBody()
		}
		check(call, s.using("view").admin(call, body), false)
		check(call, s.using("order").public(call, body, "Idempotency-Key: k"), false)
		check(call, serveRequest(t, http.HandlerFunc(s.server.waitingRoom.ServeHTTP), call, body), false)
	}

	shop := s.using("order")
	shop.want(shop.public(postQuote, withField(cartWithCode, "order_id", quoted(id))), 404, "order_not_found")
	check("a group as a code", shop.public(postOrder, withField(cartWithCode, "codes", `["all"]`), "Idempotency-Key: g"), false)
	for i, line := range []string{`"any_of":["ALL"]`, `"any_of":["ALL"],"optional":true`, `"variant":"secret2"`} {
		check(line, shop.postCart(fmt.Sprint(i), `[{"sku":"boot"},{"sku":"shoe",`+line+`}]`), false)
	}
	for _, guess := range []string{"SECRET2", "WRONG"} {
		shop.want(shop.postCart("guess", `[{"sku":"shoe","variant":"`+guess+`"}]`), 400, "invalid_value")
	}
}
