package api

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

var errLost = errors.New("lost")

// brokenCore omits results.
type brokenCore struct{ Core }

func (brokenCore) Do(context.Context, ledger.Request) stock.Outcome {
	return stock.Outcome{Code: stock.OK}
}
func (brokenCore) DoAll(context.Context, []ledger.Request) []stock.Outcome { return nil }
func (brokenCore) SKUs(context.Context, string, int, stock.SKUFilter) ([]stock.SKU, bool, error) {
	return nil, false, errLost
}

func recordMeta(metas *[]*ledger.Meta) func(context.Context, ledger.Request) stock.Outcome {
	return func(_ context.Context, r ledger.Request) stock.Outcome {
		if c, ok := r.(ledger.Command); ok {
			*metas = append(*metas, c.Head())
		}
		return stock.Outcome{}
	}
}

func TestSKUAdministration(t *testing.T) {
	s := newFixture(t)
	a := s.admin("PUT /v1/skus/shoe", `{"stock":10,"opens_at":null,"closes_at":"2026-11-12T00:00:00+01:00"}`)
	want := `{"sku":"shoe","id":"` + s.skuID("shoe") + `","stock":10,"available":10,"held":0,"sold":0,"sold_total":0,"returned_total":0,"shortfall":0,` +
		`"counted_at":"2026-11-11T12:00:00.000Z","mode":"hold","hold_ttl_ms":600000,"limit_per_user":0,"max_qty":1,` +
		`"opens_at":null,"closes_at":"2026-11-11T23:00:00.000Z","hot":false,"max_hold_ms":600000,"late_payment_ms":0,` +
		`"queue":false,"think_ms":0,"max_unpaid":0,"public":false,` +
		`"allocation":"first_come","draw_at":null,"window_ms":0,"public_source":"","waves":[],"delete_after_ms":0,"auto_freeze":{},"codes":false,"captcha":false,"entries":0,` +
		`"frozen":false,"shard":1,"leader":"n1","as_of_index":2}`
	if a.status != 201 || a.body != want {
		t.Fatalf("%d %s\nwant %s", a.status, a.body, want)
	}
	again := s.admin("PUT /v1/skus/shoe", `{"stock":10,"mode":"hold","hold_ttl_ms":600000,"limit_per_user":0,"max_qty":1,"hot":false,`+
		`"closes_at":"2026-11-11T23:00:00Z"}`)
	if again.status != 200 || again.body != want {
		t.Errorf("again: %d %s", again.status, again.body)
	}
	m := s.want(s.admin("PUT /v1/skus/shoe", `{"stock":11,"mode":"on_order"}`), 409, "sku_exists")
	if fmt.Sprint(m["differs"]) != "[stock mode closes_at]" {
		t.Errorf("differs: %v", m["differs"])
	}
	m = s.want(s.admin("PATCH /v1/skus/shoe", `{"max_qty":3,"limit_per_user":2,"hold_ttl_ms":null,"hot":true,"closes_at":null,`+
		`"opens_at":"2026-11-11T12:00:00.001Z"}`), 200, "")
	if m["max_qty"] != 3.0 || m["limit_per_user"] != 2.0 || m["hold_ttl_ms"] != 600000.0 || m["hot"] != true || m["closes_at"] != nil ||
		m["opens_at"] != "2026-11-11T12:00:00.001Z" {
		t.Errorf("patched: %v", m)
	}
	if m := s.want(s.admin("PATCH /v1/skus/shoe", `{}`), 200, ""); m["max_qty"] != 3.0 {
		t.Errorf("an empty patch: %v", m)
	}
	m = s.want(s.admin("PATCH /v1/skus/shoe", `{"closes_at":"2026-11-11T12:00:00Z"}`), 400, "invalid_value")
	if m["field"] != "closes_at" {
		t.Errorf("closes before it opens: %v", m)
	}
	s.checkAdjustments()
}

func (s *fixture) checkAdjustments() {
	s.t.Helper()
	const adjust = "POST /v1/skus/shoe/adjustments"
	first := s.admin(adjust, `{"delta":-4,"reason":"broken in transit"}`, "Idempotency-Key: a1")
	if m := s.want(first, 200, ""); m["stock"] != 6.0 || m["available"] != 6.0 {
		s.t.Errorf("adjusted: %v", m)
	}
	again := s.admin(adjust, `{"delta":-4,"reason":"broken in transit"}`, "Idempotency-Key: a1")
	if again.body != first.body || again.header.Get("Idempotent-Replayed") != "true" {
		s.t.Errorf("again: %v %s", again.header, again.body)
	}
	s.want(s.admin(adjust, `{"delta":-5,"reason":"broken in transit"}`, "Idempotency-Key: a1"), 422, "idempotency_key_reused")
	if m := s.want(s.admin(adjust, `{"delta":-7,"reason":"x"}`, "Idempotency-Key: a2"), 409, "insufficient_stock"); m["available"] != 6.0 {
		s.t.Errorf("below zero: %v", m)
	}
	for _, call := range []string{"freeze", "freeze", "unfreeze", "unfreeze"} {
		m := s.want(s.admin("POST /v1/skus/shoe/"+call, ""), 200, "")
		if m["frozen"] != (call == "freeze") {
			s.t.Errorf("%s: %v", call, m)
		}
	}
}

// Names that need escaping survive paths, bodies and cursors.
func TestSKUPaginationPreservesNames(t *testing.T) {
	s := newFixture(t)
	names := []string{"%20", "%25", "%2F%2F", "%22x%5C", "a", "a%20b", "b+c", "%C3%A9", "...", "A", "%E2%80%8B", long(128)}
	for _, name := range names {
		s.sku(name, `{"stock":1}`)
		s.want(s.admin("GET /v1/skus/"+name, ""), 200, "")
	}
	seen := []string{}
	cursor := ""
	pages := 0
	for {
		m := s.want(s.admin("GET /v1/skus?limit=5&cursor="+cursor, ""), 200, "")
		for _, k := range m["skus"].([]any) {
			seen = append(seen, k.(map[string]any)["sku"].(string))
		}
		pages++
		next, more := m["next_cursor"]
		if !more {
			break
		}
		cursor = next.(string)
	}
	want := []string{" ", `"x\`, "%", "...", "//", "A", "a", "a b", "b+c", long(128), "é", "\u200B"}
	if strings.Join(seen, "|") != strings.Join(want, "|") || pages != 3 {
		t.Errorf("%d pages: %q", pages, seen)
	}
	if a := newFixture(t).admin("GET /v1/skus", ""); a.body != `{"skus":[]}` {
		t.Errorf("no SKU: %s", a.body)
	}
}

func TestSKUsAreListedByPrefix(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	names := []string{"a", "a b", "aa", "aaz", "aaé", "ab", "ab-1", "ab-2", "ab-3", "ac", "b", long(127), long(128), "è", "é", "éa"}
	slices.Sort(names)
	for _, name := range names {
		s.sku(url.PathEscape(name), `{"stock":1}`)
	}
	for _, prefix := range append([]string{"", "ab-", "\xC3", "\x00", "a\xFF", "A", "zz"}, names...) {
		var got []string
		for cursor, more := "", true; more; {
			m := s.want(s.admin("GET /v1/skus?limit=2&prefix="+url.QueryEscape(prefix)+"&cursor="+cursor, ""), 200, "")
			for _, k := range m["skus"].([]any) {
				got = append(got, k.(map[string]any)["sku"].(string))
			}
			cursor, more = m["next_cursor"].(string)
		}
		want := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.HasPrefix(name, prefix) })
		if !slices.Equal(got, want) {
			t.Errorf("prefix %q: got %q, want %q", prefix, got, want)
		}
	}
	s.want(s.admin("GET /v1/skus?prefix="+long(129), ""), 400, "invalid_value")
	s.want(s.admin("GET /v1/skus?prefix=a&prefix=b", ""), 400, "invalid_value")
}

// Bugs in the Core yield 500 and are counted.
func TestCoreBugsAreInternalErrors(t *testing.T) {
	s := newFixture(t, func(c *Config) { c.Core = brokenCore{c.Core} })
	s.want(s.public(postOrder, `{"sku":"s","user":"u"}`, "Idempotency-Key: k"), 500, "internal")
	s.want(s.public("GET /v1/skus/s/outcomes/k", ""), 500, "internal")
	s.want(s.admin("GET /v1/skus/s", ""), 500, "internal")
	s.want(s.admin("GET /v1/skus", ""), 500, "internal")
	s = newFixture(t)
	for _, code := range []stock.Code{200, numCodes} {
		s.core.Before = func(context.Context, ledger.Request) stock.Outcome { return stock.Outcome{Code: code} }
		s.want(s.public(postOrder, `{"sku":"s","user":"u"}`, "Idempotency-Key: k"), 500, "internal")
	}
	s.core.Before = func(context.Context, ledger.Request) stock.Outcome { panic("a bug") }
	s.want(s.public(postOrder, `{"sku":"s","user":"u"}`, "Idempotency-Key: k"), 500, "internal")
	if s.counter("panics_total") != 1 || s.counter("problems_total", "code", "internal") != 3 || s.counter("requests_in_flight") != 0 {
		t.Error("wrong metric values")
	}
}

// Commands carry the caller and the client's key. The Core sets deadlines and missing keys.
func TestCommandsCarryCallerAndKey(t *testing.T) {
	s := newFixture(t, withKeys(t, entryOf("shop", "admin", "one"), entryOf("other", "admin", "two")))
	s.key = "one"
	var metas []*ledger.Meta
	s.core.Before = recordMeta(&metas)
	s.sku("shoe", `{"stock":5}`)
	id := s.place("k", `{"sku":"shoe","user":"u"}`)
	s.key = "two"
	if s.place("k", `{"sku":"shoe","user":"u"}`) == id {
		t.Error("another caller's key is another key")
	}
	s.want(s.public("POST /v1/orders/"+id+"/confirm", `{"payment_id":"p"}`, "Idempotency-Key: k"), 200, "")
	s.admin("POST /v1/skus/shoe/freeze", "")
	s.public("POST /v1/skus/shoe/outcomes/k/fence", "")
	want := []ledger.Meta{{Caller: "shop"}, {Caller: "shop", Key: "k"}, {Caller: "other", Key: "k"}, {Caller: "other", Admin: true}, {Caller: "other"},
		{Caller: "other", Key: "k"}}
	for i, m := range metas {
		if i >= len(want) || *m != want[i] {
			t.Errorf("command %d: %+v", i, *m)
		}
	}
	if len(metas) != len(want) {
		t.Errorf("%d commands", len(metas))
	}
}

// The wait can be a day, so the usual advice to retry after Retry-After would be wrong.
func TestTooManyDeletionsOfANameAdviseAnotherName(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	sellAndFreeze := func(key string) {
		s.sku("sneaker", `{"stock":5,"mode":"on_order"}`)
		s.place(key, `{"sku":"sneaker","user":"ada"}`)
		s.want(s.admin("POST /v1/skus/sneaker/freeze", ""), 200, "")
	}
	for i := range ledger.MaxDeletedPerName {
		sellAndFreeze(fmt.Sprint("k", i))
		s.want(s.admin("DELETE /v1/skus/sneaker?if_id="+s.skuID("sneaker"), ""), 200, "")
	}
	sellAndFreeze("last")
	got := s.want(s.admin("DELETE /v1/skus/sneaker?if_id="+s.skuID("sneaker"), ""), 503, "overloaded")
	detail := fmt.Sprint(got["detail"])
	if got["bound"] != "max_deleted_per_name" || !strings.Contains(detail, "another name") || strings.Contains(detail, "Retry-After") {
		t.Errorf("%v", got)
	}
}

func TestDeleteSKU(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.sku("sneaker", `{"stock":5}`)
	const order = `{"sku":"sneaker","user":"ada"}`
	id := s.place("k", order)
	inUse := func(reason string) {
		t.Helper()
		if got := s.want(s.admin("DELETE /v1/skus/sneaker", ""), 409, "sku_in_use")["reason"]; got != reason {
			t.Errorf("the reason is %v, want %s", got, reason)
		}
	}
	inUse("unpaid_orders")
	s.want(s.public("POST /v1/orders/"+id+"/cancel", ""), 200, "")
	inUse("selling")
	s.want(s.admin("POST /v1/skus/sneaker/freeze", ""), 200, "")
	s.want(s.admin("DELETE /v1/skus/sneaker?purge=maybe", ""), 400, "invalid_value")
	s.want(s.admin("DELETE /v1/skus/sneaker", ""), 200, "")
	s.want(s.admin("DELETE /v1/skus/sneaker", ""), 404, "sku_not_found")
	s.want(s.public("GET /v1/skus/sneaker/availability", ""), 404, "sku_not_found")
	s.want(s.public("GET /v1/orders/"+id, ""), 200, "")
	s.sku("sneaker", `{"stock":5,"mode":"on_order"}`)
	if again, other := s.place("k", order), s.place("other", order); again != id || other == id {
		t.Errorf("after order %s, its retry got %s and a new order %s", id, again, other)
	}
	// The fake monitor reports an order of the first SKU.
	if summary := s.want(s.admin("GET /v1/explain?order="+id, ""), 200, "")["summary"].(string); !strings.HasSuffix(summary, "belongs to a deleted SKU.") {
		t.Errorf("the explanation is %q", summary)
	}
}
