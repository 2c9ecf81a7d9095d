package apitest

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"holdfast/api/monitor/audit"
	"holdfast/api/monitor/explain"
	"holdfast/api/monitor/watch"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Monitor implements api.Monitor. It records the counts and returns fixed sample data.
type Monitor struct {
	// Change, if set, modifies each view.
	Change func(*watch.View)

	mu     sync.Mutex
	counts map[string]int
}

// Counts returns the sums for "requests", "latencies", each "SKU CODE" and each "SKU USER CODE".
func (m *Monitor) Counts() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return fmt.Sprint(m.counts)
}

func (m *Monitor) count(what string, n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.counts == nil {
		m.counts = make(map[string]int)
	}
	m.counts[what] += n
}

// CountRequests implements api.Monitor.
func (m *Monitor) CountRequests(n int) { m.count("requests", n) }

// ObserveLatency implements api.Monitor.
func (m *Monitor) ObserveLatency(time.Duration) { m.count("latencies", 1) }

// CountOrders implements api.Monitor.
func (m *Monitor) CountOrders(sku string, code stock.Code, n int) { m.count(sku+" "+code.String(), n) }

// CountCart implements api.Monitor.
func (m *Monitor) CountCart(code stock.Code) { m.count("cart "+code.String(), 1) }

// CountPart implements api.Monitor.
func (m *Monitor) CountPart(sku string, code stock.Code) { m.CountOrders(sku, code, 1) }

// RecordRefusals implements api.Monitor.
func (m *Monitor) RecordRefusals(sku string, users []string, code string, _ stock.Time) {
	for _, user := range users {
		m.count(sku+" "+user+" "+code, 1)
	}
}

const sampleView = `{"server_time":"2026-11-11T20:00:16.004Z","node":"n1",
"seconds":{"from":1794427213,"orders":[5004,5120,4959],"requests":[6100,6204,6198],
  "refusals":{"limit_exceeded":[0,751,743]},"p50_ms":[1,1,1],"p99_ms":[5,5,5]},
"sku":{"sku":"sneaker","state":"open","stock":100000,"available":21935,"held":52878,"sold":25187,"shard":1,
  "leader":"n1","opens_at":"2026-11-11T20:00:00.000Z","closes_at":null,"entries":7,
  "draw":{"state":"drawn","draw_at":"2026-11-11T20:00:10.000Z"},
  "waves":[{"name":"fans","opens_at":"2026-11-11T20:00:00.000Z","cap":0,"incentive":100}],
  "history":[null,[26894,50010,23096],[21935,52878,25187]],"refusals":{"limit_exceeded":11710},
  "replicas":2,"verified":1},
"skus":[{"sku":"sneaker","state":"open","available":21935,"held":52878,"sold":25187,"orders_per_s":4959}],
"pipeline":[{"stage":"fsync_p99_ms","value":0.4,"limit":50}],
"nodes":[{"id":"n1","state":"alive","site":"main","zone":"a","admin":"10.0.0.1:8081","cpu":0.61,"db_lag_ms":1800,"flush_postponed":true},
  {"id":"n3","state":"unreachable","site":"west","standby_lag_ms":4200,"admin":"10.0.0.3:8081"}],
"shards":[{"id":1,"leader":"n1","replicas":[{"node":"n1"},{"node":"n3","trailing":7,"down":"its node is unreachable"}]},
  {"id":2,"replicas":[{"node":"n1"}]}],
"events":[{"at":"2026-11-11T20:00:15.870Z","type":"order.held","sku":"sneaker","order":"hmmk7m2q111","user":"ada"},
  {"at":"2026-11-11T20:00:12.251Z","type":"leader_elected","node":"n1","shard":1},
  {"at":"2026-11-11T20:00:00.000Z","type":"sale_opened","sku":"sneaker","available":100000}],
"alerts":[{"name":"HoldfastNodeUnreachable","severity":"ticket","text":"n3 is unreachable","action":"Restart n3."}]}`

// Watch implements api.Monitor. The only SKU is sneaker.
func (m *Monitor) Watch(_ context.Context, sku string, _ int64) (*watch.View, error) {
	if sku != "" && sku != "sneaker" {
		return nil, watch.ErrUnknownSKU
	}
	var v watch.View
	if err := json.Unmarshal([]byte(sampleView), &v); err != nil {
		return nil, err
	}
	v.SKU.Expiring = make([]int64, ledger.ExpiringSeconds)
	if m.Change != nil {
		m.Change(&v)
	}
	return &v, nil
}

// Audit implements api.Monitor. Node n1 has two records, and n3 is unreachable.
func (m *Monitor) Audit(_ context.Context, from audit.Cursor, limit int) audit.Page {
	const head = `{"time":"2026-11-11T20:00:16.004Z","request_id":"r","key_name":"ops","remote":"10.0.0.9:4711",`
	return from.Merge(map[string][]audit.Line{"n1": {
		{JSON: []byte(head + `"event":"request","call":"POST /v1/skus/sneaker/freeze","sku":"sneaker","change":{"reason":"r"}}`)},
		{JSON: []byte(head + `"event":"denied","listener":"public","call":"GET /","status":403,"code":"forbidden","omitted":2}`)},
	}}, []string{"n3"}, limit)
}

// Explain implements api.Monitor. User ada paid late and twice, n1 refused nine more orders, and
// n3 is unreachable.
func (m *Monitor) Explain(_ context.Context, q explain.Query) *explain.Explanation {
	at := func(second int) meta.Timestamp {
		return meta.Timestamp{Time: time.Date(2026, 11, 11, 20, 0, second, 0, time.UTC)}
	}
	const order = "hmmk7m2q111"
	q.User = "ada"
	e := explain.Evidence{
		Query: q, RefusalsSince: at(0).Time, Unreachable: []string{"n3"},
		Events: []explain.Fact{
			{At: at(1), Type: "order.held", SKU: "sneaker", Order: order, User: "ada", Qty: 1, ExpiresAt: new(at(11))},
			{At: at(11), Type: "order.expired", SKU: "sneaker", Order: order, User: "ada", Qty: 1},
			{At: at(20), Type: "order.confirmed", SKU: "sneaker", Order: order, User: "ada", Qty: 1, PaymentID: "p1", Late: true},
			{At: at(25), Type: "payment.refund_due", SKU: "sneaker", Order: order, User: "ada", PaymentID: "p2", Owner: "shop", Reason: "duplicate"},
		},
		Refusals: []explain.Fact{{At: at(31), Type: explain.Refused, Node: "n1", Code: "sold_out_pending", Count: 9, FirstAt: new(at(22))}},
		Shortage: []explain.Fact{{At: at(21), Type: "stock.depleted", SKU: "sneaker"}},
	}
	e.LacksOrder = q.Key == "unreachable"
	if q.Key == "entry" {
		won := &e.Events[0]
		won.Won = true
		won.Wave = "fans"
		won.Incentive = 100
		entered := explain.Fact{At: at(0), Type: "order.entered", SKU: "sneaker", Order: order, User: "ada", Qty: 1, Score: 47}
		e.Events = append([]explain.Fact{entered}, e.Events...)
	}
	if q.Key == "cart" {
		held := &e.Events[0]
		held.Lines = []explain.Line{{SKU: "sneaker", Variant: "42", Ref: "gift", Kind: "goods", Qty: 1}}
		held.Revision = 1
		bought := &e.Events[2]
		bought.Total = new(int64(4750))
		bought.PaidAmount = new(int64(5200))
		returned := *bought
		returned.Type = "order.returned"
		returned.RefundAmount = bought.Total
		e.Events = append(e.Events, returned)
	}
	return e.Explain(at(40).Time)
}
