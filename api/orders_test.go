package api

import (
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast/api/monitor/audit"
	"holdfast/stock/ledger"
)

func TestOrdersNameShardAndLeader(t *testing.T) {
	for _, addr := range []string{"10.0.0.1:8080", ""} {
		s := newFixture(t, func(c *Config) {
			c.PublicAddr = func(node string) string { return map[string]string{"n1": addr}[node] }
		})
		s.sku("shoe", `{"stock":1}`)
		for _, a := range []response{
			s.public("POST /v1/orders", `{"sku":"shoe","user":"ann"}`, "Idempotency-Key: accepted"),
			s.public("POST /v1/orders", `{"sku":"shoe","user":"bob"}`, "Idempotency-Key: refused"),
			s.public("POST /v1/orders:batch", `{"orders":[{"key":"k","sku":"shoe","user":"eve"}]}`),
		} {
			if a.header.Get("Holdfast-Shard") != "1" || a.header.Get("Holdfast-Leader") != addr {
				t.Errorf("leader at %q: %d %v", addr, a.status, a.header)
			}
		}
	}
}

func TestOnlyRefusalsOfAWholeSKUNameTheVoters(t *testing.T) {
	const voters = "n1:1,n2:1"
	s := newFixture(t, func(c *Config) {
		c.PublicAddr, c.Voters = func(string) string { return "n1:1" }, func(uint32) string { return voters }
	})
	s.sku("shoe", `{"stock":1,"max_qty":2}`)
	s.sku("sock", `{"stock":9}`)
	const sock = `{"key":"a","sku":"sock","user":"eve"}`
	for i, tc := range []struct{ route, body, want string }{
		{"", `{"sku":"shoe","user":"ann","qty":2}`, ""},
		{"", `{"sku":"shoe","user":"ann"}`, ""},
		{"", `{"sku":"shoe","user":"bob"}`, voters},
		{":batch", `{"orders":[` + sock + `]}`, ""},
		{":batch", `{"orders":[` + sock + `,{"key":"b","sku":"shoe","user":"eve"}]}`, voters},
	} {
		a := s.public("POST /v1/orders"+tc.route, tc.body, "Idempotency-Key: k"+strings.Repeat("k", i))
		if got := a.header.Get("Holdfast-Voters"); got != tc.want || a.header.Get("Holdfast-Leader") == "" {
			t.Errorf("%s: %v %s", tc.body, a.header, a.body)
		}
	}
}

func TestOrderLifecycle(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":10,"max_qty":5}`)
	a := s.public("POST /v1/orders", `{"sku":"shoe","user":"ann","qty":2,"client_ref":"basket 7"}`, "Idempotency-Key: k1")
	m := s.want(a, 201, "")
	id := m["id"].(string)
	want := `{"id":"` + id + `","sku":"shoe","user":"ann","qty":2,"state":"held","mode":"hold","client_ref":"basket 7",` +
		`"expires_at":"2026-11-11T12:10:00.000Z","created_at":"2026-11-11T12:00:00.000Z","updated_at":"2026-11-11T12:00:00.000Z","as_of_index":3,` +
		`"revision":1,"lines":[{"sku":"shoe","kind":"goods","qty":2}]}`
	if a.body != want {
		t.Errorf("got  %s\nwant %s", a.body, want)
	}
	if got := a.header.Get("Location"); got != "/v1/orders/"+id {
		t.Errorf("Location %q", got)
	}
	if got := a.header.Get("Server-Timing"); !strings.HasPrefix(got, "admit;dur=0.000, commit;dur=0.000") {
		t.Errorf("Server-Timing %q", got)
	}
	if s.want(s.public("GET /v1/orders/"+id, ""), 200, "")["state"] != "held" {
		t.Error("GET shows another state")
	}
	s.clock.advance(1500 * time.Millisecond)
	m = s.want(s.public("POST /v1/orders/"+id+"/confirm", `{"payment_id":"p1"}`), 200, "")
	if m["state"] != "confirmed" || m["payment_id"] != "p1" || m["updated_at"] != "2026-11-11T12:00:01.500Z" {
		t.Errorf("confirmed: %v", m)
	}
	s.want(s.public("POST /v1/orders/"+id+"/confirm", `{"payment_id":"p1"}`), 200, "")
	m = s.want(s.public("POST /v1/orders/"+id+"/confirm", `{"payment_id":"p2"}`), 409, "duplicate_payment")
	if m["first_payment_id"] != "p1" {
		t.Errorf("duplicate payment: %v", m)
	}
	m = s.want(s.public("POST /v1/orders/"+id+"/cancel", ""), 409, "invalid_state")
	if m["state"] != "confirmed" {
		t.Errorf("cancel of a sold order: %v", m)
	}
	s.checkReturns(id)
}

func (s *fixture) checkReturns(id string) {
	s.t.Helper()
	a := s.public("POST /v1/orders/"+id+"/return", `{"qty":1,"restock":false}`, "Idempotency-Key: r1")
	if m := s.want(a, 200, ""); m["returned_qty"] != 1.0 || m["state"] != "confirmed" {
		s.t.Errorf("returned one: %v", m)
	}
	again := s.public("POST /v1/orders/"+id+"/return", `{"qty":1,"restock":false}`, "Idempotency-Key: r1")
	if again.body != a.body || again.header.Get("Idempotent-Replayed") != "true" {
		s.t.Errorf("the return's key: %v %s", again.header, again.body)
	}
	m := s.want(s.public("POST /v1/orders/"+id+"/return", `{"qty":2}`, "Idempotency-Key: r2"), 409, "invalid_state")
	if m["returnable"] != 1.0 {
		s.t.Errorf("too many back: %v", m)
	}
	m = s.want(s.public("POST /v1/orders/"+id+"/return", `{}`, "Idempotency-Key: r3"), 200, "")
	if m["state"] != "returned" || m["returned_qty"] != 2.0 {
		s.t.Errorf("all back: %v", m)
	}
	k := s.want(s.admin("GET /v1/skus/shoe", ""), 200, "")
	if k["stock"] != 9.0 || k["available"] != 9.0 || k["sold"] != 0.0 {
		s.t.Errorf("after the returns: %v", k)
	}
}

// Every replay is byte-identical, even after the order and the SKU have changed.
func TestReplayIsByteIdentical(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":10}`)
	const body = `{"sku":"shoe","user":"ann"}`
	first := s.public("POST /v1/orders", body, "Idempotency-Key: k")
	id := first.json(t)["id"].(string)
	if first.header.Get("Idempotent-Replayed") != "" {
		t.Error("the first answer is no replay")
	}
	s.want(s.public("POST /v1/orders/"+id+"/cancel", `{"reason":"changed my mind"}`), 200, "")
	s.want(s.public("POST /v1/orders/"+id+"/cancel", `{}`), 200, "")
	s.want(s.admin("POST /v1/skus/shoe/freeze", ""), 200, "")
	for range 99 {
		a := s.public("POST /v1/orders", body, "Idempotency-Key: k")
		if a.status != 201 || a.body != first.body || a.header.Get("Idempotent-Replayed") != "true" {
			t.Fatalf("%d %v %s, first %s", a.status, a.header, a.body, first.body)
		}
		if a.header.Get("Location") != "/v1/orders/"+id {
			t.Fatalf("Location %q", a.header.Get("Location"))
		}
	}
	m := s.want(s.public("POST /v1/orders", `{"sku":"shoe","user":"ann","qty":2}`, "Idempotency-Key: k"), 422, "idempotency_key_reused")
	if d := m["differs"].([]any); len(d) != 1 || d[0] != "qty" {
		t.Errorf("differs: %v", m)
	}
}

// Each refusal has its status, code and members.
func TestRefusalsCarryDetails(t *testing.T) {
	s := newFixture(t)
	const order = `{"sku":"%","user":"ann"}`
	place := func(sku, key string) response {
		return s.public("POST /v1/orders", strings.Replace(order, "%", sku, 1), "Idempotency-Key: "+key)
	}
	s.sku("later", `{"stock":1,"opens_at":"2026-11-11T12:00:02.500Z"}`)
	a := place("later", "k")
	if m := s.want(a, 403, "not_started"); m["opens_at"] != "2026-11-11T12:00:02.500Z" || m["retryable"] != true {
		t.Errorf("not started: %v", m)
	}
	if got := a.header.Get("Retry-After"); got != "3" {
		t.Errorf("Retry-After %q", got)
	}
	s.sku("over", `{"stock":1,"closes_at":"2026-11-11T13:00:00+02:00"}`)
	if m := s.want(place("over", "k"), 403, "ended"); m["closes_at"] != "2026-11-11T11:00:00.000Z" || m["retryable"] != false {
		t.Errorf("ended: %v", m)
	}
	s.sku("few", `{"stock":3,"max_qty":4,"limit_per_user":3,"hold_ttl_ms":1000}`)
	m := s.want(s.public("POST /v1/orders", `{"sku":"few","user":"u","qty":5}`, "Idempotency-Key: a"), 422, "qty_above_max")
	if m["max_qty"] != 4.0 {
		t.Errorf("above max: %v", m)
	}
	m = s.want(s.public("POST /v1/orders", `{"sku":"few","user":"u","qty":4}`, "Idempotency-Key: a"), 409, "limit_exceeded")
	if m["limit"] != 3.0 || m["used"] != 0.0 {
		t.Errorf("over the limit: %v", m)
	}
	id := s.place("b", `{"sku":"few","user":"u","qty":2}`)
	m = s.want(s.public("POST /v1/orders", `{"sku":"few","user":"v","qty":2}`, "Idempotency-Key: c"), 409, "insufficient_stock")
	if m["available"] != 1.0 || m["retryable"] != true {
		t.Errorf("insufficient: %v", m)
	}
	s.place("d", `{"sku":"few","user":"v"}`)
	m = s.want(place("few", "e"), 409, "sold_out_pending")
	if m["held"] != 3.0 || m["next_release_at"] != "2026-11-11T12:00:01.000Z" || m["retryable"] != true {
		t.Errorf("pending: %v", m)
	}
	s.clock.advance(time.Second)
	m = s.want(s.public("POST /v1/orders/"+id+"/confirm", `{"payment_id":"p"}`), 409, "order_expired")
	if m["expired_at"] != "2026-11-11T12:00:01.000Z" {
		t.Errorf("expired: %v", m)
	}
	s.sku("none", `{"stock":0}`)
	if m := s.want(place("none", "k"), 409, "sold_out"); m["retryable"] != false {
		t.Errorf("sold out: %v", m)
	}
	s.want(s.admin("POST /v1/skus/none/freeze", `{}`), 200, "")
	s.want(place("none", "k"), 423, "frozen")
	s.want(place("unknown", "k"), 404, "sku_not_found")
}

func TestOutcomesAndFence(t *testing.T) {
	s := newFixture(t)
	s.sku("red%2Fblue", `{"stock":2}`)
	const path = "/v1/skus/red%2Fblue/outcomes/"
	first := s.public("POST /v1/orders", `{"sku":"red/blue","user":"ann"}`, "Idempotency-Key: a/b%")
	s.want(first, 201, "")
	for _, call := range []string{"GET " + path + "a%2Fb%25", "POST " + path + "a%2Fb%25/fence"} {
		a := s.public(call, "")
		if want := `{"outcome":"accepted","current_state":"held","order":` + first.body + `}`; a.status != 200 || a.body != want {
			t.Errorf("%s: %d %s", call, a.status, a.body)
		}
	}
	s.want(s.public("GET "+path+"k2", ""), 404, "outcome_not_seen")
	for range 2 {
		if a := s.public("POST "+path+"k2/fence", "{}"); a.status != 200 || a.body != `{"outcome":"fenced"}` {
			t.Errorf("fence: %d %s", a.status, a.body)
		}
	}
	if a := s.public("GET "+path+"k2", ""); a.body != `{"outcome":"fenced"}` {
		t.Errorf("after the fence: %s", a.body)
	}
	s.want(s.public("POST /v1/orders", `{"sku":"red/blue","user":"ann"}`, "Idempotency-Key: k2"), 409, "fenced")
	s.want(s.public("GET /v1/skus/unknown/outcomes/k", ""), 404, "sku_not_found")
}

// To an order key, other owners' orders look nonexistent. Admin keys can access all orders.
func TestOrdersBelongToAKeyName(t *testing.T) {
	log := filepath.Join(t.TempDir(), "audit.log")
	s := newFixture(t, withAudit(t, log), withKeys(t, entryOf("shop", "order", "shop-key"), entryOf("shop", "order", "web"),
		entryOf("partner", "order", "thief"), entryOf("ops", "admin", "ops-key")))
	s.key = "ops-key"
	s.sku("shoe", `{"stock":10}`)
	s.key = "shop-key"
	ours := s.place("k1", `{"sku":"shoe","user":"ann"}`)
	s.key = "ops-key"
	theirs := s.place("k1", `{"sku":"shoe","user":"ann"}`)
	missing := theirs[:len(theirs)-1] + "9"
	calls := []struct{ call, body string }{
		{"GET /v1/orders/%s", ""}, {"POST /v1/orders/%s/confirm", `{"payment_id":"p"}`}, {"POST /v1/orders/%s/cancel", ""},
		{"POST /v1/orders/%s/return", `{}`},
	}
	s.key = "thief"
	before := s.core.Hash()
	for _, c := range calls {
		ask := func(id string) response {
			return s.public(fmt.Sprintf(c.call, id), c.body, "Idempotency-Key: k1", "X-Request-Id: same")
		}
		none := ask(missing)
		s.want(none, 404, "order_not_found")
		for _, id := range []string{ours, theirs} {
			if got := ask(id); !reflect.DeepEqual(got, none) {
				t.Errorf("%s reveals another owner's order:\n%+v\n%+v", c.call, got, none)
			}
		}
	}
	s.want(s.public("GET /v1/skus/shoe/outcomes/k1", ""), 404, "outcome_not_seen")
	if s.core.Hash() != before {
		t.Error("the state has changed")
	}
	asked := len(auditLines(t, log))
	s.key = "web"
	s.want(s.public("GET /v1/orders/"+ours, ""), 200, "")
	s.key = "ops-key"
	s.want(s.public("GET /v1/orders/"+ours, ""), 200, "")
	s.want(s.public("POST /v1/orders/"+theirs+"/confirm", `{"payment_id":"p"}`), 200, "")
	if lines := auditLines(t, log); len(lines) != asked {
		t.Errorf("reads and changes of own orders are in the audit log: %+v", lines[asked:])
	}
	s.want(s.public("POST /v1/orders/"+ours+"/confirm", `{"payment_id":"p"}`), 200, "")
	s.want(s.public("POST /v1/orders/"+ours+"/return", `{}`, "Idempotency-Key: r"), 200, "")
	lines := auditLines(t, log)[asked:]
	if len(lines) != 4 {
		t.Fatalf("%d lines in the audit log: %+v", len(lines), lines)
	}
	for i, l := range lines {
		event := []audit.Event{audit.Request, audit.Response}[i%2]
		if l.Event != event || l.KeyName != "ops" || l.Listener != audit.Public || l.SKU != "shoe" || !strings.Contains(l.Call, ours) {
			t.Errorf("line %d: %+v", i, l)
		}
	}
}

func TestWithoutKeysAllCallersReachAllOrders(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":10}`)
	out := s.core.Do(t.Context(), &ledger.Place{Meta: ledger.Meta{Caller: "shop", Key: "k"}, SKU: "shoe", User: "ann", Qty: 1})
	id := out.Order.ID.String()
	s.want(s.public("GET /v1/orders/"+id, ""), 200, "")
	s.want(s.public("POST /v1/orders/"+id+"/confirm", `{"payment_id":"p"}`), 200, "")
}
