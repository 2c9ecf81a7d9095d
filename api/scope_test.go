package api

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/internal/testkit/logtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Both keys have the name shop and the role admin.
const realKey, shadowKey = "real", "shadow"

var otherKey = map[string]string{realKey: shadowKey, shadowKey: realKey}

func shadowEntry(role, key string) string { return entryOf("shop", role+", shadow: true", key) }

func newTwins(t testing.TB, change ...func(*Config)) *fixture {
	keys := withKeys(t, entryOf("shop", "admin", realKey), shadowEntry("admin", shadowKey))
	hints := func(c *Config) { c.PublicAddr = func(node string) string { return node + ":8080" } }
	return newFixture(t, append([]func(*Config){keys, hints}, change...)...)
}

func (s *fixture) using(key string) *fixture {
	return edited(s, func(s *fixture) { s.key = key })
}

// confine fails the test if a later request reaches a ledger that s.key must not access.
func (s *fixture) confine() {
	s.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
		if ledger.IsShadowRequest(r) != (s.key == shadowKey) {
			s.t.Errorf("the %s key sent %#v", s.key, r)
		}
		return stock.Outcome{}
	}
}

var varying = regexp.MustCompile(`"[hr]\w\wk7m2q\w+"|"s[0-9a-f]{16}"|,"(as_of_index|request_id|commitment|digest|seed|ticket|shadow_ttl_ms)":[^,}]+`)

// essence returns what must be equal in both scopes.
func essence(a response) string {
	return fmt.Sprintln(a.status, a.header.Get("Holdfast-Leader"), varying.ReplaceAllString(a.body, ""))
}

// sale is what a key has created, so that an operation has something to find.
type sale struct{ order, ticket string }

func (s *fixture) prepareSale(op operation) (created sale) {
	switch {
	case op.Tags[0] == "queues":
		s.sku("shoe", `{"stock":9,"queue":true,"limit_per_user":1}`)
		joined := s.public("POST /v1/queues/shoe/tickets", `{"user":"ann"}`)
		return sale{ticket: s.want(joined, 201, "")["ticket"].(string)}
	case strings.HasSuffix(op.path, "/variants"):
		s.sku("shoe", sizes)
		return created
	case strings.HasSuffix(op.path, "/draw"):
		s.sku("shoe", withField(raffle, "public_source", `"dice"`))
		return sale{order: s.place("k", `{"sku":"shoe","user":"ann"}`)}
	}
	s.sku("shoe", `{"stock":9,"max_qty":5}`)
	if op.OperationID == "deleteSku" {
		return created
	}
	created.order = s.place("k", `{"sku":"shoe","user":"ann"}`)
	if strings.HasSuffix(op.path, "/refunds") || op.OperationID == "returnOrder" {
		for _, payment := range []string{"first", "p"} {
			s.want(s.public("POST /v1/orders/"+created.order+"/payments", `{"payment_id":"`+payment+`"}`), 200, "")
		}
	}
	return created
}

// tryInScope prepares a sale for each owner, and calls op on the last sale.
func tryInScope(t *testing.T, op operation, key string, owners ...string) response {
	s, last := newTwins(t).using(key), sale{order: "hmmk7m2q111", ticket: "none"}
	defer s.server.closeQueues()
	for _, owner := range owners {
		last = s.using(owner).prepareSale(op)
	}
	s.pass(time.Second)
	if op.Tags[0] != "queues" { // The queues of both scopes are exchanged in the background.
		s.confine()
	}
	call := strings.NewReplacer("{id}", last.order, "{sku}", "shoe", "{key}", "k").Replace(op.name())
	switch op.OperationID {
	case "listOrders":
		call += "?user=ann&sku=shoe"
	case "createSku":
		call += "s"
	}
	send, body := s.public, ""
	if op.admin {
		send = s.admin
	}
	if op.body() != nil {
		body = op.validBody()
	}
	a := send(call, body, "Idempotency-Key: new", "Queue-Ticket: "+last.ticket)
	if marked := a.header.Get("Holdfast-Shadow") == "true"; marked != (key == shadowKey) {
		t.Errorf("the response to the %s key has Holdfast-Shadow: %v", key, marked)
	}
	return a
}

// Each route of the contract is either closed to shadow keys, or works alike in both scopes, as if
// the other scope were empty.
func TestShadowScope(t *testing.T) {
	for _, op := range servedOperations(t) {
		t.Run(op.label(), func(t *testing.T) {
			if op.admin && op.Security == nil && !strings.HasPrefix(op.path, "/v1/skus") {
				a := tryInScope(t, op, shadowKey)
				wantProblem(t, a, a.json(t), "forbidden")
				return
			}
			alone, empty := tryInScope(t, op, realKey, realKey), tryInScope(t, op, realKey)
			if isProblem(alone.status) {
				t.Fatalf("the operation fails, so it proves nothing; extend prepareSale: %s", alone.body)
			}
			for key, other := range otherKey {
				if got, want := essence(tryInScope(t, op, key, other, key)), essence(alone); got != want {
					t.Errorf("the %s key, beside a twin:\n got %swant %s", key, got, want)
				}
				if got, want := essence(tryInScope(t, op, key, other)), essence(empty); got != want {
					t.Errorf("the %s key, on the other sale:\n got %swant %s", key, got, want)
				}
			}
		})
	}
}

// A name also occurs in lines, refusals, cursors and the texts of errors.
func TestShadowScopeHidesThePrefix(t *testing.T) {
	longest := strings.Repeat("z", stock.MaxNameBytes)
	cart := func(lines string) string { return `{"user":"ann","lines":[` + lines + `]}` }
	steps := []struct {
		status     int
		call, body string
	}{
		{201, "PUT /v1/skus/seat", `{"stock":9,"max_qty":5}`},
		{200, "PUT /v1/skus/seat", `{"stock":9,"max_qty":5}`},
		{201, "PUT /v1/skus/none", `{"stock":0}`},
		{201, "PUT /v1/skus/lot", raffle},
		{201, "PUT /v1/skus/book", `{"stock":9,"mode":"on_order"}`},
		{201, "PUT /v1/skus/" + longest, `{"stock":9}`},
		{200, "POST /v1/skus:batch", `{"skus":[{"sku":"box","stock":0},{"sku":"seat"}]}`},
		{200, "GET /v1/skus?limit=2", ""},
		{200, "GET /v1/skus?cursor=Ym94", ""},
		{200, "GET /v1/skus?prefix=" + longest, ""},
		{200, "GET /v1/skus?prefix=%01", ""},
		{400, "GET /v1/skus?cursor=AWJveA", ""},
		{400, "GET /v1/skus/%01seat", ""},
		{400, postOrder, `{"sku":"\u0001seat","user":"ann"}`},
		{400, postOrder, cart(`{"sku":"book"},{"sku":"\u0001seat","optional":true}`)},
		{409, postOrder, `{"sku":"box","user":"ann"}`},
		{409, postOrder, cart(`{"sku":"seat"},{"sku":"none"}`)},
		{404, postOrder, cart(`{"sku":"seat"},{"sku":"unknown"}`)},
		{400, postOrder, cart(`{"sku":"seat"},{"sku":"lot"}`)},
		{400, postOrder, cart(`{"sku":"seat"},{"sku":"book"}`)},
		{400, postOrder, cart(`{"sku":"seat"},{"sku":"seat","amount":1}`)},
		{200, postBatch, `{"orders":[{"key":"a","sku":"seat","user":"bob","ticket":"t"},{"key":"b","sku":"box","user":"bob"}]}`},
		{201, postOrder, cart(`{"sku":"seat","amount":5},{"sku":"` + longest + `"},{"sku":"none","optional":true}`)},
		{400, "PATCH /v1/orders/{id}", `{"lines":[{"sku":"seat","qty":2}]}`},
		{200, "PATCH /v1/orders/{id}", `{"lines":[{"sku":"seat","qty":2,"amount":9},{"sku":"` + longest + `","amount":1}]}`},
		{200, "POST /v1/orders/{id}/confirm", `{"payment_id":"p","revision":2}`},
		{200, "POST /v1/orders/{id}/return", `{"sku":"` + longest + `","qty":1}`},
		{200, "GET /v1/orders?user=ann&sku=seat", ""},
	}
	twins, ids := newTwins(t), map[string]string{}
	for i, step := range steps {
		got := map[string]string{}
		for _, key := range []string{shadowKey, realKey} {
			s, call := twins.using(key), strings.Replace(step.call, "{id}", ids[key], 1)
			s.confine()
			rt, _ := s.routerFor(call)
			a := serveRequest(t, rt, call, step.body, s.withAuth([]string{fmt.Sprint("Idempotency-Key: ", i)})...)
			id, _ := a.json(t)["id"].(string)
			got[key], ids[key] = essence(a), cmp.Or(id, ids[key])
		}
		if got[shadowKey] != got[realKey] || !strings.HasPrefix(got[realKey], fmt.Sprint(step.status)) {
			t.Errorf("%s %s, want %d:\nshadow %s  real %s", step.call, step.body, step.status, got[shadowKey], got[realKey])
		}
	}
}

func TestShadowSKUShowsItsLifetime(t *testing.T) {
	s := newTwins(t).using(shadowKey)
	const brief = `{"stock":1,"shadow_ttl_ms":1000}`
	s.wantMembers(s.want(s.admin("PUT /v1/skus/shoe", `{"stock":1}`), 201, ""), `{"shadow_ttl_ms":3600000}`)
	s.wantMembers(s.want(s.admin("PUT /v1/skus/cup", brief), 201, ""), brief)
	s.want(s.using(realKey).admin("PUT /v1/skus/cup", brief), 400, "invalid_value")
}

func TestShadowScopeOfCursors(t *testing.T) {
	twins := newTwins(t)
	for key := range otherKey {
		s := twins.using(key)
		s.sku("shoe", `{"stock":9}`)
		for i := range 3 {
			id := s.place(fmt.Sprint(i), `{"sku":"shoe","user":"ann"}`)
			for j := range 2 {
				s.want(s.public("POST /v1/orders/"+id+"/payments", fmt.Sprintf(`{"payment_id":"%s-%d"}`, key, j)), 200, "")
			}
		}
	}
	for _, list := range []string{
		"GET /v1/orders?sku=shoe&user=ann&limit=1", "GET /v1/orders?sku=shoe&limit=1", "GET /v1/orders?user=ann&limit=1", "GET /v1/refunds?limit=1",
	} {
		for key, other := range otherKey {
			s := twins.using(key)
			next := list + "&cursor=" + url.QueryEscape(s.want(s.public(list, ""), 200, "")["next_cursor"].(string))
			own, foreign := s.public(next, "").body, s.using(other).public(next, "").body
			if !strings.Contains(own, key+"-") || strings.Contains(foreign, key+"-") {
				t.Errorf("%s: the %s key got %s, and the other key %s", next, key, own, foreign)
			}
		}
	}
}

func TestShadowScopeOfTickets(t *testing.T) {
	twins, tickets := newTwins(t), map[string]string{}
	for key := range otherKey { // The same user joins twice within one window.
		tickets[key] = twins.using(key).prepareSale(spec().ops["GET /v1/queues/{sku}/position"]).ticket
	}
	for key, other := range otherKey {
		s := twins.using(key)
		for _, body := range []string{`{"user":"ann","sku":"shoe","ticket":%q}`, `{"user":"ann","lines":[{"sku":"shoe","ticket":%q}]}`} {
			s.clock.advance(time.Second)
			s.want(s.public(postOrder, fmt.Sprintf(body, tickets[other]), "Idempotency-Key: k"), 403, "ticket_required")
			s.want(s.public(postOrder, fmt.Sprintf(body, tickets[key]), "Idempotency-Key: k"), 403, "ticket_not_active")
		}
	}
	twins.using(shadowKey).sku("cup", `{"stock":1,"public":true}`)
	for call, code := range map[string]string{
		"GET /v1/queues/shoe/position": "ticket_required", "GET /v1/queues/%01shoe/position": "invalid_value",
		"GET /v1/skus/cup/availability": "sku_not_found", "GET /v1/skus/%01cup/availability": "sku_not_found",
	} {
		a := serveRequest(t, twins.server.WaitingRoom(), call, "", "Queue-Ticket: "+tickets[shadowKey], "Authorization: Bearer "+shadowKey)
		wantProblem(t, a, a.json(t), code)
	}
}

func TestShadowScopeOfQuotes(t *testing.T) {
	s := newTwins(t).using(realKey)
	s.want(s.admin(putPromotions, couponAndGift), 200, "")
	s.using(shadowKey).sku("gift", `{"stock":1}`)
	s.wantQuote(t, "v1 1000 []")
	s.sku("coupon", `{"stock":1}`)
	s.using(shadowKey).wantQuote(t, "v1 1000 [socks]")
}

func TestShadowScopeOfDiagnostics(t *testing.T) {
	s := newTwins(t).using(shadowKey)
	s.health.checks[0].Detail = "secret"
	if a := s.admin("GET /readyz?verbose", ""); strings.Contains(a.body, "secret") {
		t.Errorf("a shadow key sees the details: %s", a.body)
	}
	s.want(s.admin(pprofIndex, ""), 403, "forbidden")
	s.sku("shoe", `{"stock":1}`)
	id := s.place("k", `{"sku":"shoe","user":"ann"}`)
	s.key = realKey
	s.confine()
	s.want(s.admin("GET /v1/explain?order="+id, ""), 200, "")
}

func TestShadowScopeOfRecords(t *testing.T) {
	var journal logtest.Journal
	path := filepath.Join(t.TempDir(), "audit.log")
	s := newTwins(t, withAudit(t, path), func(c *Config) {
		c.Logger, c.RequestLog = journal.Logger(), RequestLog{Mode: LogAll, PerSecond: 1}
	}).using(shadowKey)
	before := s.realSamples()
	s.sku("shoe", `{"stock":1}`)
	s.place("a", `{"sku":"shoe","user":"ann"}`)
	s.want(s.public(postOrder, `{"sku":"shoe","user":"bob"}`, "Idempotency-Key: b"), 409, "sold_out_pending")
	s.want(s.admin("GET /v1/cluster", ""), 403, "forbidden")
	if after := s.realSamples(); after != before {
		t.Errorf("the real metrics changed from\n%s\nto\n%s", before, after)
	}
	if s.counter("holdfast_shadow_requests_total", "status", "201") != 2 || s.counter("holdfast_shadow_request_seconds") != 4 {
		t.Error("the shadow metrics miss requests")
	}
	if records := auditLines(t, path); len(records) != 1 || records[0].Status != 403 || records[0].KeyName != "shop (shadow)" {
		t.Errorf("the audit log has %+v, want only the denial", records)
	}
	s.using(realKey).sku("shoe", `{"stock":1}`)
	if records := journal.Records(t, "request"); len(records) != 2 || records[0]["shadow"] != true || records[1]["shadow"] != nil {
		t.Errorf("the log has %v, want one record of each scope", records)
	}
}

func (s *fixture) realSamples() string {
	families, err := s.reg.Gather()
	if err != nil {
		s.t.Fatal(err)
	}
	samples := []string{s.monitor.Counts()}
	for _, f := range families {
		if !strings.HasPrefix(f.GetName(), "holdfast_shadow_") {
			samples = append(samples, fmt.Sprint(f.GetName(), "=", s.counter(f.GetName())))
		}
	}
	return strings.Join(samples, " ")
}

func TestShadowScopeFollowsReload(t *testing.T) {
	s := newTwins(t).using(realKey)
	s.sku("shoe", `{"stock":1}`)
	for _, role := range []string{"order", "read"} { // The second file is invalid.
		writeKeys(t, s.server.cfg.Keys.Path(), shadowEntry(role, realKey))
		if err := s.server.cfg.Keys.Reload(); (err == nil) != (role == "order") {
			t.Fatalf("a shadow key with the role %s: %v", role, err)
		}
		s.want(s.public("GET /v1/skus/shoe/availability", ""), 404, "sku_not_found")
		s.want(s.admin("GET /v1/skus", ""), 403, "forbidden")
	}
}

func TestShadowOrdersGetOnlySpareRate(t *testing.T) {
	for bound, l := range map[string]meta.Limits{boundLimited: {LimitedRPS: 10}, boundReject: {RejectRPS: 10}} {
		synctest.Test(t, func(t *testing.T) {
			s := newTwins(t)
			shop, shadow := &limitedShop{fixture: s.using(realKey)}, &limitedShop{fixture: s.using(shadowKey)}
			shop.sku("shoe", `{"stock":100}`)
			shadow.sku("shoe", `{"stock":100}`)
			l.Enabled = true
			l.Burst = 10
			l.DivertURL = "https://overflow.example"
			s.server.SetLimits(l)
			shadow.wantOrders(map[string]int{"ok": 5, boundShadowRate: 3}, highPriority)
			shop.wantOrders(map[string]int{"ok": 10, "diverted": 1})
			<-time.After(time.Second)
			shadow.wantOrders(map[string]int{boundShadowRate: 1}, markedRetry)
			<-time.After(time.Second)
			shop.wantOrders(map[string]int{"ok": 4})
			if got := fmt.Sprint(shadow.batch(2)); got != "[ok shadow_rate]" {
				t.Errorf("%s: the batch got %s", bound, got)
			}
			if got := s.counter("holdfast_shadow_overloaded_total", "bound", boundShadowRate); got != 5 {
				t.Errorf("%s: %v rejections are counted, want 5", bound, got)
			}
		})
	}
}

func TestShadowPaymentsAreNotPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTwins(t).using(shadowKey)
		s.sku("shoe", `{"stock":1}`)
		s.server.SetLimits(meta.Limits{Enabled: true, PaymentRPS: 1})
		confirm := "POST /v1/orders/" + s.place("k", `{"sku":"shoe","user":"ann"}`) + "/confirm"
		for range 3 {
			s.want(s.public(confirm, `{"payment_id":"p"}`, "Request-Timeout-Ms: 10"), 200, "")
		}
	})
}

func TestShadowRequestsAreShedExceptDeletion(t *testing.T) {
	const memory = DefaultMaxBodyMemoryBytes
	for want, strain := range map[string]func(*Server){
		"degraded":         func(s *Server) { s.SetLimits(meta.Limits{Degradation: meta.DegradationReduced}) },
		boundShadowPending: func(s *Server) { s.bodyMemory.Take("other", memory/4, memory) },
	} {
		s := newTwins(t)
		shop, shadow := &limitedShop{fixture: s.using(realKey)}, &limitedShop{fixture: s.using(shadowKey)}
		shop.sku("shoe", `{"stock":9}`)
		shadow.sku("shoe", `{"stock":9}`)
		strain(s.server)
		shadow.wantOrders(map[string]int{want: 1})
		s.want(shadow.admin("DELETE /v1/skus/shoe", ""), 200, "")
		if got := shop.batch(1)[0]; got != "ok" {
			t.Errorf("%s: a real order got %s", want, got)
		}
	}
}

func TestShadowBodiesGetAQuarterOfTheMemory(t *testing.T) {
	s := newTwins(t, func(c *Config) { c.MaxBodyMemoryBytes = 2 * maxProblemBytes })
	body := validBodies["PlaceBatch"]
	s.wantMembers(s.want(s.using(shadowKey).public(postBatch, body), 503, "overloaded"), `{"bound":"shadow_pending"}`)
	s.want(s.using(realKey).public(postBatch, body), 200, "")
}

func TestShadowOnlyKeyNeverActsAsARealKey(t *testing.T) {
	s := newTwins(t)
	s.using(shadowKey).sku("shoe", `{"stock":1}`)
	s.want(s.using("shadow."+shadowKey).admin("GET /v1/skus/shoe", ""), 200, "")
	s.want(s.using("shadow."+realKey).admin("GET /v1/skus/shoe", ""), 401, "unauthenticated")
}

func TestShadowDeletionsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTwins(t).using(shadowKey)
		const deletions = 3 * shadowDeleteTurns
		entered, release := make(chan bool, deletions), make(chan struct{})
		s.core.Before = func(context.Context, ledger.Request) stock.Outcome {
			entered <- true
			<-release
			return stock.Outcome{}
		}
		for range deletions {
			go s.admin("DELETE /v1/skus/shoe", "")
		}
		synctest.Wait()
		atOnce := len(entered)
		close(release)
		synctest.Wait()
		if atOnce != shadowDeleteTurns || len(entered) != deletions {
			t.Errorf("%d deletions ran at once, and %d in all", atOnce, len(entered))
		}
	})
}
