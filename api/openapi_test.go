package api

import (
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"

	"holdfast/api/apitest"
	"holdfast/api/contracttest"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

func TestEveryRouteIsDocumented(t *testing.T) {
	for security, s := range map[string]*fixture{
		"[map[] map[apiKey:[]]]": newFixture(t),
		"[map[apiKey:[]]]":       newFixture(t, withKeys(t, entryOf("shop", "admin", "one"))),
	} {
		for _, rt := range []*router{s.server.public, s.server.admin} {
			doc := loadContract(rt.openAPI().json)
			if got := fmt.Sprint(doc.Security); got != security {
				t.Errorf("security is %s, want %s", got, security)
			}
			routes := map[string]*route{}
			for _, r := range slices.Concat(s.server.public.routes, rt.routes) {
				routes[r.name] = r
			}
			delete(routes, pprofIndex)
			if got, want := slices.Sorted(maps.Keys(doc.ops)), slices.Sorted(maps.Keys(routes)); !slices.Equal(got, want) {
				t.Fatalf("documented: %q\nserved: %q", got, want)
			}
			for name, op := range doc.ops {
				if open := op.Security != nil && len(*op.Security) == 0; open != (routes[name].kind == probe) {
					t.Errorf("%s: wrong security", name)
				}
				if local := len(doc.Paths.Value(op.path).Servers) == 0 && op.Servers == nil; local != slices.Contains(rt.routes, routes[name]) {
					t.Errorf("%s: wrong servers", name)
				}
			}
		}
	}
}

// Each route under /v1/ takes exactly the query parameters of openapi.yaml, and each only once. A
// rejected request executes nothing.
func TestEveryRouteRejectsUnknownQueryParameters(t *testing.T) {
	t.Parallel()
	for _, op := range servedOperations(t) {
		if !strings.HasPrefix(op.path, "/v1/") {
			continue
		}
		a := newAttempt(t, op)
		var documented []string
		for _, p := range op.Parameters {
			if p.Value.In == "query" {
				documented = append(documented, p.Value.Name)
			}
		}
		routes := a.router().routes
		declared := routes[slices.IndexFunc(routes, func(r *route) bool { return r.name == op.name() })].queryParams
		if !slices.Equal(slices.Sorted(slices.Values(declared)), slices.Sorted(slices.Values(documented))) {
			t.Errorf("%s: openapi.yaml has the query parameters %q, but the route has withQuery(%q)", op.name(), documented, declared)
		}
		calls := a.s.core.Calls()
		reject := func(query, code, field string) {
			a.change = func(r *http.Request) { r.URL.RawQuery = query }
			if got := a.s.want(a.send(t), 400, code)["field"]; got != field {
				t.Errorf("%s?%s: field %q, want %q", op.name(), query, got, field)
			}
		}
		reject("nonesuch", "unknown_field", "nonesuch")
		reject("%FF=1", "unknown_field", "\uFFFD")
		reject("a=%zz", "invalid_value", "query")
		for _, name := range declared {
			reject(name+"=1&"+strings.ToUpper(name)+"=1", "unknown_field", strings.ToUpper(name))
			reject(name+"=1&"+name+"=1", "invalid_value", name)
		}
		if a.s.core.Calls() != calls {
			t.Errorf("%s: a rejected request was executed", op.name())
		}
	}
}

func TestQueryIsIgnoredOutsideTheAPI(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.want(s.public("GET /version?utm=1", ""), 200, "")
	newQueueLeader().serve(s)
	r := httptest.NewRequest("GET", "/v1/queues/shoe/position?utm=1", nil)
	r.Header.Set("Queue-Ticket", ticketIn("shoe", "bob", 0))
	w := httptest.NewRecorder()
	s.server.waitingRoom.ServeHTTP(w, r)
	if w.Code != 200 {
		t.Errorf("the waiting room returned %d %s", w.Code, w.Body)
	}
}

func TestContractIsServed(t *testing.T) {
	s := newFixture(t, withKeys(t, entryOf("shop", "order", "one"), entryOf("ops", "admin", "two")))
	s.want(s.public("GET /openapi.json", ""), 401, "unauthenticated")
	s.key = "one"
	s.want(s.admin("GET /openapi.json", ""), 403, "forbidden")
	public := s.public("GET /openapi.json", "")
	s.key = "two"
	admin := s.admin("GET /openapi.json", "")
	for _, a := range []response{public, admin} {
		m := s.want(a, 200, "")
		if m["openapi"] != "3.1.0" || m["info"].(map[string]any)["version"] != "1.2.3" || a.header.Get("Cache-Control") != "no-cache" {
			t.Errorf("%.200s %v", a.body, a.header)
		}
		if strings.Contains(a.body, `"$ref":"http`) || strings.Contains(a.body, "//cdn") {
			t.Error("the document has external references")
		}
	}
	if public.body == admin.body || public.header.Get("Etag") == admin.header.Get("Etag") {
		t.Error("the listeners have one document")
	}
	for _, hidden := range []string{"/v1/skus/{sku}/freeze", "/metrics", "CreateSku", `"tags":["skus"]`, "/v1/cluster", "webhook", "FeedEvent"} {
		if strings.Contains(public.body, hidden) || !strings.Contains(admin.body, hidden) {
			t.Errorf("%s: in the public document, or not in the admin's", hidden)
		}
	}
	etag := admin.header.Get("Etag")
	if a := s.admin("GET /openapi.json", "", "If-None-Match: "+etag); a.status != 304 || a.body != "" || a.header.Get("Etag") != etag {
		t.Errorf("%d %v", a.status, a.header)
	}
	if a := s.admin("HEAD /openapi.json", ""); a.status != 200 || a.header.Get("Content-Length") != fmt.Sprint(len(admin.body)) {
		t.Errorf("HEAD: %d %v", a.status, a.header)
	}
	s.server.Drain()
	// The document must never become a pooled response buffer.
	for range 20 {
		s.want(s.public("GET /v1/skus/none/availability", ""), 404, "sku_not_found")
		if again := s.admin("GET /openapi.json", ""); again.body != admin.body {
			t.Fatal("the document changed")
		}
	}
	other := newFixture(t, withKeys(t, entryOf("ops", "admin", "two")))
	other.key = "two"
	if a := other.admin("GET /openapi.json", ""); a.body != admin.body {
		t.Error("another server of the build has another document")
	}
}

func TestContractIsCompressed(t *testing.T) {
	s := newFixture(t)
	get := func(path, accepts string) response {
		t.Helper()
		return serveRequest(t, s.server.admin, "GET "+path, "", "Accept-Encoding: "+accepts)
	}
	plain := get("/openapi.json", "")
	if plain.header.Get("Content-Encoding") != "" || plain.header.Get("Vary") != "Accept-Encoding" || !json.Valid([]byte(plain.body)) {
		t.Errorf("%v", plain.header)
	}
	zipped := get("/openapi.json", "gzip, deflate, br")
	if zipped.header.Get("Content-Encoding") != "gzip" || zipped.header.Get("Vary") != "Accept-Encoding" || len(zipped.body)*4 > len(plain.body) {
		t.Errorf("%d of %d bytes, %v", len(zipped.body), len(plain.body), zipped.header)
	}
	from, err := gzip.NewReader(strings.NewReader(zipped.body))
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(from); err != nil || string(text) != plain.body {
		t.Errorf("another text: %v", err)
	}
	if metrics := get("/metrics", "gzip"); metrics.header.Get("Content-Encoding") != "gzip" {
		t.Errorf("/metrics: %v", metrics.header)
	}
}

func TestAcceptsGzip(t *testing.T) {
	for value, want := range map[string]bool{
		"": false, "gzip": true, "GZIP": true, "x-gzip": true, "deflate, gzip;q=0.5": true, "gzip;q=0": false, "gzip; q=0.000, *": false, "*": true,
		"*;q=0": false, "*;q=0, gzip": true, "identity": false, "identity;q=0.5, gzip": true, "identity, gzip;q=0.5": false, "br": false, "gzip;q=x": false,
	} {
		if acceptsGzip([]string{value}) != want {
			t.Errorf("%q: %v", value, !want)
		}
	}
	if !acceptsGzip([]string{"br", "gzip"}) || acceptsGzip(nil) {
		t.Error("two headers, or none")
	}
}

func TestOpenAPIDocumentsAreValid(t *testing.T) {
	s := newFixture(t).server
	components := map[string]string{}
	for name, text := range map[string][]byte{
		"source": openAPISource, publicName: s.public.openAPI().json, adminName: s.admin.openAPI().json,
	} {
		doc, err := openapi3.NewLoader().LoadFromData(text)
		if err == nil {
			err = doc.Validate(t.Context())
		}
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		// The loader does not resolve the references in a discriminator's mapping.
		all := contracttest.ParseYAML(text)["components"].(jsonObject)
		for _, ref := range componentRef.FindAllStringSubmatch(string(text), -1) {
			if all[ref[1]].(jsonObject)[ref[2]] == nil {
				t.Errorf("%s: %s does not exist", name, ref[0])
			}
		}
		components[name] = string(appendValue(nil, doc.Components))
	}
	if components["source"] != components[adminName] {
		t.Error("openapi.yaml has unused components")
	}
}

// servedOperations returns the operations of both listeners.
func servedOperations(t *testing.T) (ops []operation) {
	s := newFixture(t).server
	for _, rt := range []*router{s.public, s.admin} {
		for _, r := range rt.routes {
			if op, ok := spec().ops[r.name]; ok {
				op.admin = rt.admin
				ops = append(ops, op)
			}
		}
	}
	return ops
}

// routerFor returns the listener and the route name for a call such as "GET /v1/skus/shoe".
func (s *fixture) routerFor(call string) (*router, string) {
	method, target, _ := strings.Cut(call, " ")
	r := httptest.NewRequest(method, target, nil)
	if name := routeName(s.server.public, r); name != "" && target != "/readyz?verbose" {
		return s.server.public, name
	}
	return s.server.admin, routeName(s.server.admin, r)
}

// exchange is one request of the scenario with its response.
type exchange struct {
	call string
	op   operation
	response
}

// media returns the documented content of the response, or nil.
func (e exchange) media() *openapi3.MediaType {
	documented := cmp.Or(e.op.Responses.Status(e.status), e.op.Responses.Default())
	return documented.Value.Content.Get(e.header.Get("Content-Type"))
}

// exampleCalls are sent in this order with the example bodies of openapi.yaml. A header may follow
// after a comma.
const exampleCalls = `PUT /v1/skus/sneaker
PUT /v1/skus/sneaker
GET /v1/skus/sneaker
GET /v1/skus?limit=100&cursor=
POST /v1/orders, Idempotency-Key: cart-7
POST /v1/orders, Idempotency-Key: cart-7
GET /v1/orders/hmmk7m2q111
GET /v1/skus/sneaker/outcomes/cart-7
GET /v1/skus/sneaker/availability
GET /v1/skus/sneaker/availability, If-None-Match: *
POST /v1/availability:batch
GET /v1/orders?sku=sneaker&user=ann
POST /v1/orders/hmmk7m2q111/confirm
POST /v1/orders/hmmk7m2q111/return, Idempotency-Key: back-1
POST /v1/orders:batch, X-Request-Id: 01a200df-81e4-74f8-bd9f-114a0df800e2
POST /v1/orders/hmmk7m2q112/cancel
POST /v1/skus/sneaker/outcomes/cart-10/fence
PATCH /v1/skus/sneaker
POST /v1/skus/sneaker/adjustments, Idempotency-Key: found-1
POST /v1/skus/sneaker/freeze
POST /v1/skus/sneaker/unfreeze
GET /v1/promotions
GET /v1/promotions, If-None-Match: "0-ef46db3751d8e999"
PUT /v1/promotions
POST /v1/quotes
GET /v1/cluster
GET /v1/cluster/shards
PATCH /v1/cluster/settings
GET /v1/cluster/limits
PATCH /v1/cluster/limits
POST /v1/cluster/ticket-key/rotate
POST /v1/cluster/nodes?dry_run=true
POST /v1/cluster/nodes
DELETE /v1/cluster/changes/c1
DELETE /v1/cluster/nodes/n3?dry_run=true
DELETE /v1/cluster/nodes/n3
DELETE /v1/cluster/changes/c2
POST /v1/cluster/balance?dry_run=true
POST /v1/cluster/balance
DELETE /v1/cluster/changes/c3
POST /v1/cluster/switch?dry_run=true
POST /v1/cluster/switch
DELETE /v1/cluster/changes/c4
POST /v1/cluster/shards/1/rebuild?dry_run=true
POST /v1/cluster/shards/1/rebuild
POST /v1/cluster/shards/1/transfer
POST /v1/cluster/shards/1/snapshot
POST /v1/backup
GET /v1/watch
GET /v1/feed?cursor=0&limit=1
GET /v1/feed?cursor=start
GET /v1/audit
GET /v1/audit?limit=1
GET /v1/explain?sku=sneaker&user=ada
GET /livez
GET /readyz
GET /version
GET /openapi.json
GET /openapi.json, If-None-Match: *
GET /metrics
GET /debug/pprof/heap?debug=1`

// runScenario sends the examples, then further requests that exercise the optional fields.
func runScenario(t *testing.T) (all []exchange) {
	s := newFixture(t)
	s.feed.Append(apitest.EveryEventType(noon)...)
	do := func(call, body string, headers ...string) {
		rt, name := s.routerFor(call)
		op := spec().ops[name]
		if media := op.body(); body == "" && media != nil && media.Example != nil {
			body = string(appendValue(nil, media.Example))
		}
		all = append(all, exchange{call, op, serveRequest(t, rt, call, body, headers...)})
	}
	for line := range strings.SplitSeq(exampleCalls, "\n") {
		parts := strings.Split(line, ", ")
		do(parts[0], "", parts[1:]...)
	}
	do("PUT /v1/skus/timed",
		`{"stock":1,"mode":"on_order","opens_at":"2020-01-01T00:00:00Z","closes_at":"2030-01-01T00:00:00Z"}`)
	do(postOrder, `{"sku":"timed","user":"ann"}`, "Idempotency-Key: t")
	do("GET /v1/skus/timed/availability", "")
	do(postBatch, `{"orders":[{"key":"t","sku":"timed","user":"ann"}]}`)
	do("GET /v1/skus/sneaker/outcomes/cart-10", "")
	do("GET /v1/skus?limit=1", "")
	s.health.checks = []Check{{Name: "a", OK: true}, {Name: "b", Detail: "d", Advisory: true}}
	do("GET /readyz?verbose", "")
	s.health.checks = append(s.health.checks, Check{Name: "shard 0"})
	do("GET /readyz?verbose", "")
	s.degradeCluster()
	do("GET /v1/cluster", "")
	do("GET /v1/cluster", "")
	do("GET /v1/cluster/shards", "")
	do("POST /v1/orders/hmmk7m2q112/payments", "")
	do("POST /v1/orders/hmmk7m2q112/refunds", "")
	do("POST /v1/orders/hmmk7m2q112/payments", "")
	do("PATCH /v1/skus/sneaker", `{"max_qty":2,"late_payment_ms":60000}`)
	do(postOrder, `{"sku":"sneaker","user":"joe","qty":2}`, "Idempotency-Key: late")
	late := "/v1/orders/" + all[len(all)-1].json(t)["id"].(string)
	do("PATCH "+late, "")
	s.clock.advance(2 * time.Minute)
	do("POST "+late+"/payments", `{"payment_id":"pay-2","revision":2}`)
	do("POST /v1/skus/sneaker/counts", "")
	do("GET /v1/skus/sneaker/shortfall", "")
	do("POST /v1/skus:batch?dry_run=true", "")
	do("PUT /v1/skus/mistake", "")
	do("DELETE /v1/skus/mistake?purge=true", "")
	do("POST "+late+"/payments", `{"payment_id":"second"}`)
	do("POST "+late+"/payments", `{"payment_id":"third"}`)
	do("GET /v1/refunds", "")
	do("GET /v1/refunds?limit=1", "")
	s.sku("pair", `{"stock":2,"limit_per_user":2}`)
	s.place("left", `{"sku":"pair","user":"ann"}`)
	s.place("right", `{"sku":"pair","user":"ann"}`)
	do("GET /v1/orders?sku=pair&user=ann&limit=1", "")
	leader := newQueueLeader().serve(s)
	do(postJoin, "")
	do(getPosition, "", "Queue-Ticket: "+ticketIn("shoe", "bob", 0))
	leader.change(func() { leader.state.OpensAt, leader.state.Open = stock.TimeOf(noon.Add(time.Hour)), 2 })
	do(getPosition, "", "Queue-Ticket: "+ticketIn("shoe", "eve", 2))
	do("POST /v1/users:erase", "")
	s.sku("cap", `{"stock":1}`)
	do(postOrder, `{"user":"joe","lines":[{"sku":"cap"},{"sku":"sneaker"},{"sku":"socks","optional":true}]}`, "Idempotency-Key: cart")
	do("GET /v1/explain?sku=sneaker&key=cart", "")
	s.runDispatch(do)
	s.runQuotes(do)
	s.runVariants(do)
	runRecovery(do)
	s.runRefusals(do)
	return all
}

func (s *fixture) runRefusals(do func(call, body string, headers ...string)) {
	s.core.Before = fixedOutcome(everyRefusedLine())
	do(postOrder, `{"sku":"cap","user":"joe"}`, "Idempotency-Key: refused")
	s.core.Before = fixedOutcome(stock.Outcome{Code: stock.SKUNotFound})
	do("GET /v1/explain?sku=sneaker&user=ada", "")
}

func runRecovery(do func(call, body string, headers ...string)) {
	do("POST /v1/skus/sneaker/freeze", "", recovering)
	do("POST /v1/cluster/reopen", "")
}

// runQuotes is the part of the scenario with a coupon and a gift.
func (s *fixture) runQuotes(do func(call, body string, headers ...string)) {
	s.sku("coupon", `{"stock":1}`)
	s.sku("gift", `{"stock":1}`)
	do(putPromotions, couponAndGift)
	do(postQuote, withField(cartWithCode, "codes", `["hello","bye"]`))
	do(postQuote, withField(cartWithCode, "exclude", `["welcome"]`))
	s.sku("scarf", `{"stock":1}`)
	post := "POST /v1/orders/" + s.place("priced", strings.Replace(cartWithCode, "boot", "scarf", 1))
	do(post+"/payments", `{"payment_id":"little","amount":1}`)
	do("GET /v1/refunds", "")
	do(post+"/refunds", `{"payment_id":"little"}`)
	do(post+"/confirm", `{"payment_id":"enough","amount":950}`)
}

// runDispatch is the part of the scenario in which one entry wins and another loses.
func (s *fixture) runDispatch(do func(call, body string, headers ...string)) {
	do("PUT /v1/skus/job", withField(dispatch, "public_source", `"dice"`))
	do("GET /v1/skus/job/draw", "")
	winner := s.place("bid-1", `{"sku":"job","user":"eve","wave":"near","score":490}`)
	loser := s.place("bid-2", `{"sku":"job","user":"tom","wave":"near","score":420}`)
	s.pass(3 * time.Second)
	do("GET /v1/skus/job/draw?limit=1", "")
	do("POST /v1/skus/job/draw", "")
	s.closeSale("job")
	do("GET /v1/orders/"+winner, "")
	do("GET /v1/orders/"+loser, "")
	do("GET /v1/explain?sku=sneaker&key=entry", "")
}

// Every documented success occurs in the scenario, and its first occurrence equals its example.
func TestExamplesMatchResponses(t *testing.T) {
	all := runScenario(t)
	for name, op := range spec().ops {
		for status := range op.Responses.Map() {
			i := slices.IndexFunc(all, func(e exchange) bool { return e.op == op && fmt.Sprint(e.status) == status })
			switch {
			case status == "default":
			case i < 0:
				t.Errorf("%s never returns %s", name, status)
			case all[i].media() == nil || all[i].media().Example == nil:
			case !reflect.DeepEqual(all[i].media().Example, all[i].json(t)):
				t.Errorf("%s: the example differs from the response %s", name, all[i].body)
			}
		}
	}
}

// degradeCluster sets the optional status fields that a healthy cluster does not have.
func (s *fixture) degradeCluster() {
	s.cluster.Change(func(o *meta.Overview, shards []meta.ShardStatus) {
		o.Ended = append(o.Ended, meta.ChangeStatus{ID: "c8", Kind: meta.Balancing, State: meta.Completed, StartedAt: s.clock.timestamp(), EndedAt: s.clock.timestamp()})
		o.Changes = []meta.ChangeStatus{{ID: "c9", Kind: meta.Rebuilding, Node: "n3", Shard: 2, State: meta.Running, StartedAt: s.clock.timestamp(),
			StepsTotal: 2, Steps: []meta.StepStatus{{Step: "a", State: meta.StepPending}, {Step: "b", State: meta.StepFailed, Reason: "no answer"}}}}
		o.Nodes[2].State, o.Nodes[2].ClockOffsetMS = meta.StatusUnreachable, nil
		o.Nodes[2].MemoryUsedBytes, o.Nodes[2].MemoryLimitBytes = 0, 0
		o.Nodes[1].Duplicate = "another process of the node runs"
		shards[1].Replicas[2].Down, shards[1].Flush[2].Seeding = "its node does not answer", true
		shards[1].Replicas[1].Down, shards[1].Replicas[1].Diverged = "its state differs from the other replicas", true
		shards[1].Flush[0].Postponed = true
	})
}
