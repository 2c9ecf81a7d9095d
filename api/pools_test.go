package api

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// poolCore counts the reads of SKUs, and has no leader for the SKU named down.
type poolCore struct {
	Core
	reads int
}

func (c *poolCore) DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	outcomes := c.Core.DoAll(ctx, rs)
	for i, r := range rs {
		if q, ok := r.(*ledger.GetSKU); ok {
			c.reads++
			if q.SKU == "down" {
				outcomes[i] = stock.Outcome{Code: stock.NoLeader}
			}
		}
	}
	return outcomes
}

// newVenue returns a fixture in which F12 draws from stalls and venue.
func newVenue(t *testing.T) (*fixture, *poolCore) {
	core := new(poolCore)
	s := newFixture(t, func(cfg *Config) { core.Core, cfg.Core = cfg.Core, core })
	s.sku("venue", `{"stock":9}`)
	s.sku("stalls", `{"stock":5}`)
	s.sku("F12", `{"stock":1,"pools":["venue","stalls"]}`)
	return s, core
}

// upsertItems returns the result or the problem's code and field of each item of a batch.
func (s *fixture) upsertItems(items ...string) (results []string) {
	s.t.Helper()
	body := s.want(s.admin("POST /v1/skus:batch", `{"skus":[`+strings.Join(items, ",")+`]}`), 200, "")
	for _, r := range body["results"].([]any) {
		text := r.(jsonObject)["result"]
		if p, failed := r.(jsonObject)["problem"].(jsonObject); failed {
			text = fmt.Sprint(p["code"], " ", p["field"])
		}
		results = append(results, text.(string))
	}
	return results
}

func TestBadPools(t *testing.T) {
	t.Parallel()
	s, _ := newVenue(t)
	s.sku("gift", `{"stock":1,"mode":"on_order"}`)
	for members, reason := range map[string]string{
		`"pools":["a","b","c","d","e"]`:         "at most 4",
		`"pools":["venue","venue"]`:             "repeated",
		`"pools":[""]`:                          "must not be empty",
		`"pools":["venue\nstalls"]`:             "control character",
		`"pools":["venue","circle"]`:            `"circle", which does not exist`,
		`"pools":["seat"]`:                      "the SKU itself",
		`"pools":["F12"]`:                       "has pools itself",
		`"pools":["gift"]`:                      "not in mode hold",
		`"pools":["venue"],"mode":"on_order"`:   "requires mode hold",
		`"pools":["venue"],"late_payment_ms":1`: "late_payment_ms",
	} {
		p := s.want(s.admin("PUT /v1/skus/seat", `{"stock":1,`+members+`}`), 400, "invalid_value")
		if p["field"] != "pools" || !strings.Contains(p["reason"].(string), reason) {
			t.Errorf("%s: %v", members, p)
		}
		got := s.upsertItems(`{"sku":"seat","stock":1,`+members+`}`, `{"sku":"venue"}`)
		if fmt.Sprint(got) != "[invalid_value pools unchanged]" {
			t.Errorf("%s in a batch: %v", members, got)
		}
	}
	s.want(s.admin("GET /v1/skus/seat", ""), 404, "sku_not_found")
	for _, patch := range []string{`{"pools":[]}`, `{"late_payment_ms":1}`} {
		if p := s.want(s.admin("PATCH /v1/skus/F12", patch), 400, "invalid_value"); p["field"] != "pools" {
			t.Errorf("%s: %v", patch, p)
		}
	}
}

func TestPoolsOfAnExistingSKU(t *testing.T) {
	t.Parallel()
	s, _ := newVenue(t)
	check := func() {
		t.Helper()
		sku := s.want(s.admin("PUT /v1/skus/F12", `{"stock":1,"pools":["stalls","venue"]}`), 200, "")
		if fmt.Sprint(sku["pools"]) != "[venue stalls]" {
			t.Errorf("the SKU is %v", sku)
		}
		s.want(s.admin("PUT /v1/skus/F12", `{"stock":1,"pools":["venue"]}`), 409, "sku_exists")
		for members, want := range map[string]string{
			`"pools":["stalls","venue"]`: "unchanged", `"stock":1`: "unchanged",
			`"pools":[]`: "sku_exists", `"late_payment_ms":1`: "invalid_value pools",
		} {
			if got := s.upsertItems(`{"sku":"F12",` + members + `}`)[0]; !strings.HasPrefix(got, want) {
				t.Errorf("%s: %s, want %s", members, got, want)
			}
		}
	}
	check()
	// A deletion that raced with the creation leaves the SKU without its pool.
	s.core.Do(t.Context(), &ledger.Delete{SKU: "stalls"})
	check()
	s.want(s.admin("DELETE /v1/skus/stalls", ""), 404, "sku_not_found")
}

func TestBatchReadsEachPoolOnce(t *testing.T) {
	t.Parallel()
	s, core := newVenue(t)
	core.reads = 0
	var seats []string
	for i := range maxBatchSKUs {
		seats = append(seats, fmt.Sprintf(`{"sku":"G%d","stock":1,"pools":["stalls","venue"]}`, i))
	}
	if created := strings.Count(fmt.Sprint(s.upsertItems(seats...)), "created"); created != len(seats) || core.reads != 2 {
		t.Errorf("%d seats with %d reads", created, core.reads)
	}
	got := s.upsertItems(`{"sku":"circle","stock":1}`, `{"sku":"H1","stock":1,"pools":["circle"]}`,
		`{"sku":"H2","stock":1,"pools":["down"]}`, `{"sku":"H3","stock":1,"pools":["venue"]}`)
	if fmt.Sprint(got) != "[created invalid_value pools no_leader <nil> created]" {
		t.Errorf("a pool in the same batch, and a pool without a leader: %v", got)
	}
}

func TestPoolIsDeletedAfterItsSKUs(t *testing.T) {
	t.Parallel()
	s, _ := newVenue(t)
	s.want(s.admin("POST /v1/skus/venue/freeze", ""), 200, "")
	p := s.want(s.admin("DELETE /v1/skus/venue?purge=true", ""), 409, "sku_in_use")
	if p["reason"] != "pool" || !strings.Contains(p["detail"].(string), "F12") {
		t.Errorf("the problem is %v", p)
	}
	s.want(s.admin("DELETE /v1/skus/F12", ""), 200, "")
	s.want(s.admin("DELETE /v1/skus/venue", ""), 200, "")
}

func TestNoDeletionWithoutAllShards(t *testing.T) {
	t.Parallel()
	s := newFixture(t, func(cfg *Config) { cfg.Core = missingShardCore{cfg.Core} })
	s.sku("venue", `{"stock":9}`)
	s.want(s.admin("DELETE /v1/skus/venue", ""), 503, "no_leader")
	s.want(s.admin("GET /v1/skus/venue", ""), 200, "")
}

type missingShardCore struct{ Core }

func (missingShardCore) SKUs(context.Context, string, int, stock.SKUFilter) ([]stock.SKU, bool, error) {
	return nil, false, stock.ErrNotExecuted
}

// scriptedCore answers a batch with fixed outcomes.
type scriptedCore struct {
	Core
	outcomes []stock.Outcome
}

func (c scriptedCore) DoAll(context.Context, []ledger.Request) []stock.Outcome { return c.outcomes }

func TestOrdersAreCountedForTheirPools(t *testing.T) {
	t.Parallel()
	parts := []stock.Part{{Address: stock.Address{SKU: "F12"}, Qty: 1}, {Address: stock.Address{SKU: "venue"}, Qty: 1, Pool: true}}
	order := &stock.Order{
		SKU: "F12", Mode: stock.ModeHold, State: stock.StateHeld,
		Cart: &stock.Cart{Link: stock.Link{Revision: 1}, Contents: stock.Contents{Parts: parts}},
	}
	byPool := &stock.Detail{SKU: "venue", Refused: []stock.Refusal{{SKU: "venue", Code: stock.SoldOut}}}
	outcomes := []stock.Outcome{
		{Code: stock.OK, Order: order}, {Code: stock.OK, Order: order, Replayed: true},
		{Code: stock.SoldOut}, {Code: stock.SoldOut, Detail: byPool},
	}
	s := newFixture(t, func(cfg *Config) { cfg.Core = scriptedCore{cfg.Core, outcomes} })
	var orders []string
	for i := range outcomes {
		orders = append(orders, fmt.Sprintf(`{"key":"k%d","sku":"F12","user":"ann"}`, i))
	}
	s.public("POST /v1/orders:batch", `{"orders":[`+strings.Join(orders, ",")+`]}`)
	const want = "map[F12 ann sold_out:2 F12 ok:1 F12 sold_out:2 cart ok:1 cart sold_out:1 latencies:1 requests:4 " +
		"venue ann sold_out:1 venue ok:1 venue sold_out:1]"
	if got := s.monitor.Counts(); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
