package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"holdfast/cluster/search"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const postAvailabilities = "POST /v1/availability:batch"

// list follows the cursors of a call that ends in a query. It returns one field of each record, and
// the size of each page.
func (s *fixture) list(call, records, field string) (values []string, sizes []int) {
	s.t.Helper()
	for cursor := ""; ; {
		page := s.want(s.public(call+"&cursor="+cursor, ""), 200, "")
		for _, record := range page[records].([]any) {
			values = append(values, record.(jsonObject)[field].(string))
		}
		sizes = append(sizes, len(page[records].([]any)))
		cursor, _ = page["next_cursor"].(string)
		if cursor == "" {
			return values, sizes
		}
	}
}

func TestListsShowOnlyTheCallersRecords(t *testing.T) {
	t.Parallel()
	s := newFixture(t, withKeys(t, entryOf("shop", "order", "one"), entryOf("partner", "order", "two"), entryOf("ops", "admin", "three")))
	s.key = "three"
	s.sku("shoe", `{"stock":9,"limit_per_user":3}`)
	var ids []string
	for i, key := range []string{"one", "two", "one"} {
		s.key = key
		id := s.place(fmt.Sprint(i), `{"sku":"shoe","user":"ann"}`)
		ids = append(ids, id)
		if i < 2 {
			s.want(s.public("POST /v1/orders/"+id+"/confirm", `{"payment_id":"first"}`), 200, "")
			s.want(s.public("POST /v1/orders/"+id+"/payments", `{"payment_id":"second"}`), 200, "")
		}
	}
	for key, want := range map[string]struct {
		orders, refunds []string
		blockedBy       any
	}{
		"one":   {[]string{ids[2], ids[0]}, ids[:1], ids[2]},
		"two":   {ids[1:2], ids[1:2], nil},
		"three": {[]string{ids[2], ids[1], ids[0]}, ids[:2], nil},
	} {
		s.key = key
		orders, _ := s.list("GET /v1/orders?sku=shoe&user=ann&limit=1", "orders", "id")
		refunds, _ := s.list("GET /v1/refunds?limit=1", "refunds", "order_id")
		if !slices.Equal(orders, want.orders) || !slices.Equal(refunds, want.refunds) {
			t.Errorf("key %s sees the orders %v and the refunds %v", key, orders, refunds)
		}
		for query, want := range map[string][]string{
			"": want.orders, "user=ann": want.orders, "sku=shoe": want.orders, "payment_id=second": want.refunds,
			"id=" + ids[1]: slices.DeleteFunc([]string{ids[1]}, func(string) bool { return key == "one" }),
		} {
			found, _ := s.list("GET /v1/orders?limit=1&"+query, "orders", "id")
			slices.Sort(found)
			if !slices.Equal(found, slices.Sorted(slices.Values(want))) {
				t.Errorf("key %s finds %v with %q, want %v", key, found, query, want)
			}
		}
		single := s.want(s.public(postOrder, `{"sku":"shoe","user":"ann"}`, "Idempotency-Key: more"), 409, "limit_exceeded")
		batch := s.want(s.public(postBatch, `{"orders":[{"key":"more","sku":"shoe","user":"ann"}]}`), 200, "")
		item := batch["results"].([]any)[0].(jsonObject)["problem"].(jsonObject)
		if single["order_id"] != want.blockedBy || item["order_id"] != want.blockedBy {
			t.Errorf("key %s is blocked by %v, and in a batch by %v", key, single["order_id"], item["order_id"])
		}
	}
	// A cursor that points at the partner's records shows the shop nothing of them.
	s.key = "one"
	for _, call := range []string{
		"GET /v1/orders?sku=shoe&user=ann&cursor=" + listCursor{ordersCursor, 1, 2}.String(),
		"GET /v1/refunds?cursor=" + listCursor{0, 1, 1}.String(),
	} {
		if a := s.public(call, ""); a.status != 200 || strings.Contains(a.body, ids[1]) {
			t.Errorf("%s: %d %s", call, a.status, a.body)
		}
	}
}

func TestListsRejectBadQueries(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", `{"stock":9}`)
	const orders = "GET /v1/orders?sku=shoe&user=ann&"
	for call, want := range map[string]string{
		"GET /v1/orders?state=paid":          "invalid_value state",
		"GET /v1/orders?payment_id=":         "invalid_value payment_id",
		"GET /v1/orders?client_ref=%00":      "invalid_value client_ref",
		"GET /v1/orders?id=7":                "invalid_value id",
		"GET /v1/orders?id=h0000000100":      "invalid_value id",
		orders + "id=hmmk7m2q111":            "invalid_value id",
		"GET /v1/orders?source=disk":         "invalid_value source",
		"GET /v1/orders?source=database":     "invalid_value source",
		"GET /v1/orders?cursor=AAAA":         "invalid_value cursor",
		"GET /v1/orders?sku=shoe&user=":      "invalid_value user",
		"GET /v1/orders?sku=&user=ann":       "invalid_value sku",
		orders + "limit=1001":                "invalid_value limit",
		orders + "cursor=!":                  "invalid_value cursor",
		"GET /v1/refunds?cursor=AAAA":        "invalid_value cursor",
		"GET /v1/refunds?cursor=" + long(99): "invalid_value cursor",

		orders + "cursor=" + listCursor{0, 1, 1}.String():                   "invalid_value cursor",
		"GET /v1/refunds?cursor=" + listCursor{ordersCursor, 1, 1}.String(): "invalid_value cursor",
	} {
		code, field, _ := strings.Cut(want, " ")
		if got := s.want(s.public(call, ""), 400, code)["field"]; got != field {
			t.Errorf("%s: field %v", call, got)
		}
	}
}

// partialOrderPage returns the page of a search whose first step uses up the node's budget.
func partialOrderPage(t *testing.T) string {
	s := newFixture(t, func(c *Config) {
		c.Search = search.Config{Database: new(search.Database), Changes: func() int64 { return 0 }}
	})
	found := &stock.Found{Rest: []stock.RowSpan{{High: 1}}, Work: 1 << 30, Evicted: true}
	s.core.Before = fixedOutcome(stock.Outcome{Code: stock.OK, Page: &stock.Page{Found: found}})
	page := s.public("GET /v1/orders", "").body
	if bound := s.want(s.public("GET /v1/orders", ""), 503, "overloaded")["bound"]; bound != boundSearches {
		t.Errorf("the next search has the bound %v", bound)
	}
	return page
}

// refundsOf makes n refunds of a new SKU due, and returns their payment IDs.
func (s *fixture) refundsOf(sku string, n int) (payments []string) {
	ctx := s.t.Context()
	s.core.Do(ctx, &ledger.Create{Spec: stock.Spec{SKU: sku, Stock: 1, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 1}})
	var id stock.OrderID
	for i := range n {
		payment := fmt.Sprint(sku, "-", i)
		if i%ledger.MaxOrderRefunds == 0 {
			id = s.core.Do(ctx, &ledger.Place{Meta: ledger.Meta{Key: payment}, SKU: sku, User: "ann", Qty: 1}).Order.ID
			s.core.Do(ctx, &ledger.Cancel{Order: id})
		}
		s.core.Do(ctx, &ledger.Pay{Order: id, PaymentID: payment})
		payments = append(payments, payment)
	}
	return payments
}

func TestRefundsArePagedAcrossSKUs(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	want := s.refundsOf("first", 1001)
	for i := range stock.MaxRefundSKUs + 1 {
		want = append(want, s.refundsOf(fmt.Sprint("sku-", i), 1)...)
	}
	got, sizes := s.list("GET /v1/refunds?limit=1000", "refunds", "payment_id")
	if !slices.Equal(got, want) || !slices.Equal(sizes, []int{1000, stock.MaxRefundSKUs, 2}) {
		t.Errorf("%d of %d refunds, in pages of %v", len(got), len(want), sizes)
	}
}

func TestPageOfRefundsExaminesBoundedRecords(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.refundsOf("first", stock.MaxExamined-1)
	s.refundsOf("second", 2)
	s.refundsOf("third", 1)
	examined := 0
	s.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
		if q, ok := r.(*ledger.ListRefunds); ok {
			examined += q.Examine
		}
		return stock.Outcome{}
	}
	s.want(s.public("GET /v1/refunds?limit=1", ""), 200, "")
	if examined != stock.MaxExamined {
		t.Errorf("the page may examine %d records", examined)
	}
}

// Pages are built on other nodes too, so a list must have its memory before it requests them.
func TestListsReserveMemoryFirst(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.server.bodyMemory.Take("", DefaultMaxBodyMemoryBytes, DefaultMaxBodyMemoryBytes)
	s.want(s.public("GET /v1/orders?sku=shoe&user=ann", ""), 503, "overloaded")
	s.want(s.public("GET /v1/refunds", ""), 503, "overloaded")
	s.want(s.public(postAvailabilities, `{"skus":["shoe"]}`), 503, "overloaded")
	if n := s.core.Calls(); n != 0 {
		t.Errorf("%d requests were executed", n)
	}
}

func TestAvailabilityBatch(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("shoe", `{"stock":9}`)
	s.server.Drain() // A query is still served.
	results := s.want(s.public(postAvailabilities, `{"skus":["shoe","cup","","shoe"]}`), 200, "")["results"].([]any)
	var got []string
	for _, r := range results {
		problem, _ := r.(jsonObject)["problem"].(jsonObject)
		got = append(got, fmt.Sprintf("%v %v", r.(jsonObject)["status"], problem["code"]))
	}
	if want := []string{"200 <nil>", "404 sku_not_found", "400 invalid_value", "200 <nil>"}; !slices.Equal(got, want) {
		t.Errorf("results %q", got)
	}
	single := s.want(s.public("GET /v1/skus/shoe/availability", ""), 200, "")
	if item := results[0].(jsonObject)["availability"]; fmt.Sprint(item) != fmt.Sprint(single) {
		t.Errorf("the batch has %v, and the single call %v", item, single)
	}
	names := strings.Repeat(`"shoe",`, maxAvailabilityBatch-1) + `"shoe"`
	s.want(s.public(postAvailabilities, `{"skus":[`+names+`]}`), 200, "")
	s.want(s.public(postAvailabilities, `{"skus":[`+names+`,"shoe"]}`), 413, "batch_too_large")
}

// stalledCore has no replicas, and its lookups wait for release.
type stalledCore struct {
	Core
	lookups atomic.Int64
	release chan struct{}
}

func (*stalledCore) Availability(string) (stock.Availability, bool) {
	return stock.Availability{}, false
}

func (c *stalledCore) RemoteAvailability(_ context.Context, sku string) (stock.Availability, stock.Code) {
	c.lookups.Add(1)
	<-c.release
	return stock.Availability{SKU: sku}, stock.OK
}

func TestAvailabilityBatchBoundsItsLookups(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		core, names := &stalledCore{release: make(chan struct{})}, strings.Split("abcdefghijklmnopqrst", "")
		done := make(chan []availabilityResult)
		go func() { done <- lookUpAll(t.Context(), core, names) }()
		synctest.Wait()
		if n := core.lookups.Load(); n != 8 {
			t.Errorf("%d lookups at a time", n)
		}
		close(core.release)
		for i, r := range <-done {
			if r.SKU != names[i] || r.problem != nil {
				t.Errorf("result %d is %+v", i, r)
			}
		}
	})
}
