package api

import (
	"encoding/json"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/api/monitor/watch"
)

// Every route of both listeners is tried with every role. A new route fails this test if a
// read-only role can use it, until it is listed here.
func TestRoles(t *testing.T) {
	view := []string{"GET /v1/watch", "GET /v1/skus", "GET /v1/skus/{sku}", "GET /v1/skus/{sku}/variants", "GET /v1/cluster", "GET /v1/cluster/shards", "GET /v1/cluster/limits", "GET /metrics", "GET /openapi.json"}
	granted := map[string][]string{"view": view, "read": append([]string{"GET /v1/feed", "GET /v1/audit", "GET /v1/explain", "GET /v1/skus/{sku}/shortfall", getDraw, getPromotions}, view...)}
	orders := []string{"GET /v1/orders", "GET /v1/orders/{id}", "GET /v1/refunds"}
	support := append([]string{"PATCH /v1/orders/{id}", "POST /v1/orders/{id}/cancel", "POST /v1/orders/{id}/return", "POST /v1/orders/{id}/refunds"}, orders...)
	granted["read"] = append(granted["read"], orders...)
	granted["support"] = append([]string{"GET /v1/explain"}, view...)
	s := newFixture(t, withKeys(t, entryOf("shop", "order", "order"), entryOf("wall", "view", "view"),
		entryOf("feed", "read", "read"), entryOf("sam", "support", "support"), entryOf("ops", "admin", "admin")))
	s.key = "admin"
	s.sku("shoe", raffle)
	id := s.place("secret-key", `{"sku":"shoe","user":"secret-user"}`)
	s.pass(time.Second)
	fill := strings.NewReplacer("{id}", id, "{sku}", "shoe", "{key}", "secret-key", "{profile}", "cmdline", "{node}", "n3", "{shard}", "1", "{change}", "c1",
		"/explain", "/explain?order="+id)
	for _, role := range []string{"view", "read", "support", "order", "admin"} {
		for _, rt := range []*router{s.server.public, s.server.admin} {
			for _, r := range rt.routes {
				want := r.kind == probe || role == "admin" || (role == "order" && !rt.admin) || (rt.admin && slices.Contains(granted[role], r.name))
				want = want || (role == "support" && slices.Contains(support, r.name))
				calls := s.core.Calls() + int64(len(s.cluster.Calls()))
				a := serveRequest(t, rt, fill.Replace(r.name), "", "Authorization: Bearer "+role, "Queue-Ticket: "+ticketIn("shoe", role, 0))
				switch {
				case want == (a.status == 403):
					t.Errorf("%s, admin listener %t, %s: status %d", role, rt.admin, r.name, a.status)
				case !want && calls != s.core.Calls()+int64(len(s.cluster.Calls())):
					t.Errorf("%s, %s: a forbidden request was executed", role, r.name)
				case slices.Contains(support, r.name): // See support_test.go.
				case want && granted[role] != nil && (a.status != 200 || r.kind == command || strings.Contains(a.body, "secret-")):
					t.Errorf("%s, %s: %d %.200s", role, r.name, a.status, a.body)
				}
			}
		}
	}
	s.health.checks = []Check{{Name: "storage", OK: true, Detail: "db.internal"}}
	for _, role := range []string{"view", "read", "support", "admin"} {
		s.key = role
		if a := s.admin("GET /readyz?verbose", ""); strings.Contains(a.body, "db.internal") != (role == "admin") {
			t.Errorf("%s: %s", role, a.body)
		}
		if got := s.want(s.admin("GET /v1/watch", ""), 200, "")["role"]; got != role {
			t.Errorf("%s is reported as %v", role, got)
		}
		if a := s.admin("GET /v1/watch", ""); strings.Contains(a.body, `"ada"`) == (role == "view") {
			t.Errorf("the recent orders of %s: %s", role, a.body)
		}
	}
}

func TestTrafficIsCounted(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":3}`)
	s.sku("cup", `{"stock":1}`)
	s.place("a", `{"sku":"shoe","user":"ann"}`)
	s.place("a", `{"sku":"shoe","user":"ann"}`)
	var items []string
	for item := range strings.FieldsSeq("a:shoe b:shoe c:cup d:shoe e:shoe f:shoe g:cup :cup") {
		key, sku, _ := strings.Cut(item, ":")
		items = append(items, `{"key":"`+key+`","sku":"`+sku+`","user":"ann"}`)
	}
	s.want(s.public(postBatch, `{"orders":[`+strings.Join(items, ",")+`]}`), 200, "")
	s.public("GET /v1/skus/shoe/availability", "")
	s.public("GET /livez", "")
	const want = "map[cup ann sold_out_pending:1 cup ok:1 cup sold_out_pending:1 latencies:3 requests:11 " +
		"shoe ann sold_out_pending:2 shoe ok:3 shoe sold_out_pending:2]"
	if got := s.monitor.Counts(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestLargeViewLosesItsOldestSeconds(t *testing.T) {
	const seconds, from = 900, 1000
	s := newFixture(t)
	s.monitor.Change = func(v *watch.View) {
		counts, ms := slices.Repeat([]int64{math.MaxInt32}, seconds), make([]float64, seconds)
		v.Seconds = watch.Seconds{From: from, Orders: counts, Requests: counts, P50MS: ms, P99MS: ms, Refusals: map[string][]int64{}}
		for _, code := range strings.Split("abcdefghijklmnop", "") {
			v.Seconds.Refusals[code] = counts
		}
		v.SKU.History = make([]*watch.Units, seconds)
	}
	a := s.admin("GET /v1/watch", "")
	var v watch.View
	if err := json.Unmarshal([]byte(a.body), &v); err != nil {
		t.Fatal(err)
	}
	n := len(v.Seconds.Orders)
	if len(a.body) > watch.MaxBytes || n < seconds/2 || v.Seconds.End() != from+seconds || len(v.SKU.History) != n || len(v.Seconds.Refusals["a"]) != n {
		t.Errorf("%d bytes, seconds %d to %d, history %d", len(a.body), v.Seconds.From, v.Seconds.End(), len(v.SKU.History))
	}
}

func TestInvalidMonitorQueries(t *testing.T) {
	s := newFixture(t)
	for query, field := range map[string]string{
		"watch?since=-1": "since", "watch?since=x": "since", "watch?since=1&since=2": "since", "watch?sku=%00": "sku",
		"watch?sku=a&sku=b": "sku", "watch?%": "query", "audit?%": "query", "audit?limit=1001": "limit",
		"audit?cursor=x": "cursor", "audit?cursor=bnVsbA": "cursor",
		"explain": "query", "explain?%": "query", "explain?sku=a": "query", "explain?user=a": "query",
		"explain?sku=a&user=b&key=c": "query", "explain?order=hmmk7m2q111&sku=a": "query", "explain?order=x": "order",
		"explain?sku=a&user=b&user=c": "user", "explain?sku=a&user=%00": "user", "explain?sku=%00&key=k": "sku",
		"explain?sku=a&key=a+b": "key",
	} {
		if got := s.want(s.admin("GET /v1/"+query, ""), 400, "invalid_value")["field"]; got != field {
			t.Errorf("%s: field %v", query, got)
		}
	}
}

func TestReasonsReachTheAuditLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	s := newFixture(t, withAudit(t, path))
	s.sku("shoe", `{"stock":2}`)
	for _, call := range []string{"POST /v1/skus/shoe/freeze", "POST /v1/skus/shoe/unfreeze", "PATCH /v1/skus/shoe",
		"POST /v1/cluster/shards/1/transfer", "POST /v1/cluster/balance"} {
		const body = `{"reason":"wrong price"}`
		a := s.admin(call, body)
		if lines := auditLines(t, path); a.status >= 300 || lines[len(lines)-1].Call != call || string(lines[len(lines)-1].Change) != body {
			t.Errorf("%s: %d, %+v", call, a.status, lines[len(lines)-1])
		}
	}
}
