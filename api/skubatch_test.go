package api

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const postSKUs = "POST /v1/skus:batch"

func skuBatchOf(n int) string {
	items := make([]string, n)
	for i := range items {
		items[i] = fmt.Sprintf(`{"sku":"item-%d","stock":1}`, i)
	}
	return `{"skus":[` + strings.Join(items, ",") + `]}`
}

// upsert returns the status of each item, followed by its result or its code and field.
func (s *fixture) upsert(call string, items ...string) (results []string) {
	m := s.want(s.admin(call, `{"skus":[`+strings.Join(items, ",")+`]}`), 200, "")
	for _, r := range m["results"].([]any) {
		r := r.(map[string]any)
		words := []any{r["status"], r["result"]}
		if p, failed := r["problem"].(map[string]any); failed {
			words = []any{r["status"], p["code"], p["field"]}
		}
		results = append(results, strings.TrimSpace(strings.TrimSuffix(fmt.Sprintln(words...), "<nil>\n")))
	}
	return results
}

func TestSKUBatchItemsFailAlone(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	for _, name := range []string{"same", "changed", "counted", "stale", "moded"} {
		s.sku(name, `{"stock":5}`)
	}
	s.clock.advance(time.Minute)
	count := func(onHand int, at time.Time) string {
		return fmt.Sprintf(`"count":{"on_hand":%d,"sold_seen":0,"counted_at":%q}`, onHand, at.Format(time.RFC3339))
	}
	later := noon.Add(time.Second)
	rows := [][2]string{
		{`{"sku":"new","stock":3,"max_qty":2,"mode":"on_order"}`, "201 created"},
		{`{"sku":"new","stock":4}`, "400 invalid_value sku"},
		{`{"sku":"plain","stock":0}`, "201 created"},
		{`{"sku":"unknown"}`, "404 sku_not_found"},
		{`{"sku":"same","stock":99}`, "200 unchanged"},
		{`{"sku":"negative","stock":-1,"max_qty":2}`, "400 invalid_value stock"},
		{`{"sku":"changed","max_qty":3}`, "200 updated"},
		{`{"sku":"counted",` + count(8, later) + `}`, "200 updated"},
		{`{"sku":"stale","max_qty":3,` + count(8, noon.Add(-time.Hour)) + `}`, "409 stale_count"},
		{`{"sku":"below",` + count(-1, later) + `,"stock":1}`, "400 invalid_value count.on_hand"},
		{`{"sku":"moded","mode":"on_order"}`, "409 sku_exists"},
		{`{"sku":"odd","mode":"on_credit","stock":1}`, "400 invalid_value mode"},
		{`{"sku":"timed","opens_at":"soon","stock":1}`, "400 invalid_value opens_at"},
		{`{"sku":"queued","queue":true,"stock":1}`, "400 invalid_value queue"},
		{`{"sku":"..","stock":1}`, "400 invalid_value sku"},
	}
	var items []string
	for _, row := range rows {
		items = append(items, row[0])
	}
	for _, call := range []string{postSKUs + "?dry_run=true", postSKUs} {
		before := s.admin("GET /v1/skus", "").body
		for i, got := range s.upsert(call, items...) {
			if got != rows[i][1] {
				t.Errorf("%s %s: got %s, want %s", call, rows[i][0], got, rows[i][1])
			}
		}
		if changed := s.admin("GET /v1/skus", "").body != before; changed != (call == postSKUs) {
			t.Errorf("%s: changed is %t", call, changed)
		}
	}
	var got []string
	for _, k := range s.want(s.admin("GET /v1/skus", ""), 200, "")["skus"].([]any) {
		k := k.(map[string]any)
		got = append(got, fmt.Sprint(k["sku"], " ", k["available"], " ", k["max_qty"], " ", k["mode"]))
	}
	const want = "changed 5 3 hold, counted 8 1 hold, moded 5 1 hold, new 3 2 on_order, plain 0 1 hold, same 5 1 hold, stale 5 1 hold"
	if strings.Join(got, ", ") != want {
		t.Errorf("got %q", got)
	}
}

func TestBrokenSKUBatchChangesNothing(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	for _, c := range []struct{ item, code, field string }{
		{`{"stock":1}`, "missing_field", "skus[1].sku"},
		{`{"sku":"b","price":1}`, "unknown_field", "skus[1].price"},
		{`{"sku":"b","stock":"1"}`, "invalid_value", "skus[1].stock"},
		{`{"sku":"b","stock":null}`, "invalid_value", "skus[1].stock"},
		{`{"sku":"b","stock":1.5}`, "invalid_value", "skus[1].stock"},
		{`{"sku":"b","count":7}`, "invalid_value", "skus[1].count"},
		{`{"sku":"b","count":{"sold_seen":0}}`, "missing_field", "skus[1].count.on_hand"},
		{`{"sku":"b","count":{"on_hand":1,"on_hand":2}}`, "duplicate_field", "skus[1].count.on_hand"},
		{`{"sku":"b","count":{"on_hand"`, "malformed_json", ""},
	} {
		p := s.want(s.admin(postSKUs, `{"skus":[{"sku":"a","stock":1},`+c.item+`]}`), 400, c.code)
		if c.field != "" && p["field"] != c.field {
			t.Errorf("%s: field %v, want %s", c.item, p["field"], c.field)
		}
	}
	s.want(s.admin(postSKUs+"?dry_run=yes", skuBatchOf(1)), 400, "invalid_value")
	s.want(s.admin(postSKUs+"?dryrun=true", skuBatchOf(1)), 400, "unknown_field")
	if p := s.want(s.admin(postSKUs, skuBatchOf(client.MaxBatchSKUs+1)), 413, "batch_too_large"); p["limit"] != 1000.0 {
		t.Errorf("%v", p)
	}
	if calls := s.core.Calls(); calls != 0 {
		t.Errorf("%d items were executed", calls)
	}
}

func TestSKUBatchIsAuditedWithItsSize(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "audit.log")
	s := newFixture(t, withAudit(t, log))
	s.want(s.admin(postSKUs+"?dry_run=true", skuBatchOf(3)), 200, "")
	s.want(s.admin(postSKUs, skuBatchOf(client.MaxBatchSKUs)), 200, "")
	lines := auditLines(t, log)
	if len(lines) != 2 || string(lines[0].Change) != `{"skus":1000}` || lines[1].Status != 200 {
		t.Errorf("%+v", lines)
	}
}

// Only a retry is sure to be remembered, so the header must reach every item (R5).
func TestSKUBatchMarksRetries(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	s.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
		if c := r.(*ledger.Upsert); !c.Retry || ledger.TraitsOf(c).Class.Reserved(64) != 0 {
			t.Errorf("%+v is no retry, or may use the tokens of operators", c)
		}
		return stock.Outcome{Code: stock.OutcomeUnknown}
	}
	a := s.admin(postSKUs, skuBatchOf(2), "Idempotency-Retry: true")
	if a.status != 200 || strings.Count(a.body, `{"status":504,"problem"`) != 2 {
		t.Errorf("%d %s", a.status, a.body)
	}
}

func TestSKUBatchesTakeTurns(t *testing.T) {
	t.Parallel()
	s := newFixture(t, withKeys(t, entryOf("erp", "admin", "erp-key"), entryOf("ops", "admin", "ops-key")))
	entered, release := make(chan struct{}, skuBatchTurns+1), make(chan struct{})
	s.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
		if c, ok := r.(*ledger.Upsert); ok && c.Caller == "erp" {
			entered <- struct{}{}
			<-release
		}
		return stock.Outcome{}
	}
	const (
		erp     = "Authorization: Bearer erp-key"
		ops     = "Authorization: Bearer ops-key"
		patient = "Request-Timeout-Ms: 60000"
	)
	var wg sync.WaitGroup
	for range skuBatchTurns {
		wg.Go(func() { s.admin(postSKUs, skuBatchOf(1), erp, patient) })
		<-entered
	}
	p := s.want(s.admin(postSKUs, skuBatchOf(1), erp, "Request-Timeout-Ms: 2"), 503, "overloaded")
	if p["bound"] != boundSKUBatches {
		t.Errorf("%v", p)
	}
	s.want(s.admin(postSKUs, skuBatchOf(1), ops, patient), 200, "")
	s.want(s.admin("POST /v1/skus/item-0/freeze", "", erp, patient), 200, "")
	close(release)
	wg.Wait()
}
