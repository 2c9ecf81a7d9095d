package api

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// singleRoutes has the route of each op. A new order has none.
var singleRoutes = map[string]string{
	"": postOrder, "pay": "POST /v1/orders/{id}/payments", "confirm": "POST /v1/orders/{id}/confirm",
	"cancel": "POST /v1/orders/{id}/cancel", "change": "PATCH /v1/orders/{id}", "return": "POST /v1/orders/{id}/return",
}

// itemOf turns the body of a single route into an item.
func itemOf(op, id, key, body string) string {
	var members []string
	if op != "" {
		members = append(members, fmt.Sprintf(`"op":%q,"id":%q`, op, id))
	}
	if op == "" || op == "return" {
		members = append(members, fmt.Sprintf(`"key":%q`, key))
	}
	if rest := strings.TrimSpace(body[1 : len(body)-1]); rest != "" {
		members = append(members, rest)
	}
	return "{" + strings.Join(members, ",") + "}"
}

func batchOf(items ...string) string { return `{"orders":[` + strings.Join(items, ",") + `]}` }

func payItem(id string) string { return itemOf("pay", id, "", `{"payment_id":"p"}`) }

const capItem = `{"key":"item","sku":"cap","user":"bob"}`

// wantItems compares the resultOf each item.
func (s *fixture) wantItems(want string, items ...string) {
	s.t.Helper()
	var got []string
	for _, item := range s.want(s.public(postBatch, batchOf(items...)), 200, "")["results"].([]any) {
		p, _ := item.(jsonObject)["problem"].(jsonObject)
		got = append(got, resultOf(p))
	}
	if got := strings.Join(got, " "); got != want {
		s.t.Errorf("got %s, want %s", got, want)
	}
}

// saleSteps run in order. on names an order of newComparedSale, or is an ID.
var saleSteps = []struct{ op, on, body, want string }{
	{"", "", `{"user":"bob","lines":[{"sku":"boot"},{"sku":"cap"}]}`, "ok"},
	{"", "", `{"user":"bob","lines":[{"sku":"boot","ticket":"t"},{"sku":"socks","optional":true}]}`, "ok"},
	{"", "", `{"user":"bob","lines":[{"sku":"boot"},{"sku":"socks"}]}`, "sold_out"},
	{"", "", `{"user":"bob","lines":[{"sku":"socks"}]}`, "sold_out"},
	{"", "", `{"user":"bob","lines":[{"sku":"boot","qty":0}]}`, "invalid_value"},
	{"", "", `{"user":"bob","sku":"cap","lines":[{"sku":"boot"}]}`, "invalid_value"},
	{"", "", `{"user":"bob","sku":"boot","qty":10,"unit_price":5}`, "qty_above_max"},
	{"", "", withField(cartWithCode, "expected_total", "1"), "price_changed"},
	{"", "", cartWithCode, "ok"},
	{"change", "plain", `{"qty":3,"amount":30}`, "ok"},
	{"change", "plain", `{"qty":1,"amount":10}`, "revision_mismatch"},
	{"change", "plain", `{"expires_at":"2026-11-11T12:20:00Z"}`, "ok"},
	{"change", "plain", `{"qty":1,"lines":[{"sku":"cap"}]}`, "invalid_value"},
	{"change", "cart", `{"lines":[{"sku":"boot"},{"sku":"socks"}]}`, "sold_out"},
	{"change", "cart", `{"lines":[{"sku":"boot"}]}`, "ok"},
	{"change", "priced", `{"lines":[{"sku":"boot","unit_price":7}],"expected_total":1}`, "price_changed"},
	{"change", "priced", `{"lines":[{"sku":"boot","unit_price":7}]}`, "ok"},
	{"return", "plain", `{}`, "invalid_state"},
	{"confirm", "plain", `{"payment_id":"low","revision":2,"amount":1}`, "underpaid"},
	{"confirm", "plain", `{"payment_id":"p","revision":2}`, "ok"},
	{"confirm", "plain", `{"revision":2}`, "missing_field"},
	{"pay", "plain", `{"payment_id":"second","revision":2}`, "ok"},
	{"pay", "cart", `{"payment_id":"p","revision":2}`, "ok"},
	{"pay", "cart", `{"payment_id":7}`, "invalid_value"},
	{"pay", "nonsense", `{"payment_id":"p"}`, "order_not_found"},
	{"pay", someID, `{"payment_id":"p"}`, "order_not_found"},
	{"change", "cart", `{"qty":2,"revision":2}`, "invalid_state"},
	{"cancel", "cart", `{}`, "invalid_state"},
	{"cancel", "priced", `{"reason":"r"}`, "ok"},
	{"return", "plain", `{"qty":1,"restock":false}`, "ok"},
	{"return", "cart", `{"sku":"boot"}`, "ok"},
	{"return", "cart", `{}`, "invalid_state"},
}

// comparedSale has some orders, and records the effects of further requests.
type comparedSale struct {
	*fixture
	ids      map[string]string
	auditLog string

	mu    sync.Mutex // guards marks
	marks []string
}

func newComparedSale(t *testing.T, owner string) *comparedSale {
	s := &comparedSale{auditLog: filepath.Join(t.TempDir(), "audit.log")}
	s.fixture = newTwins(t, withAudit(t, s.auditLog), withKeys(t, entryOf("shop", "admin", realKey), shadowEntry("admin", shadowKey),
		entryOf("shop", "order", "owner"), entryOf("other", "order", "stranger"), entryOf("support", "admin", "support"))).using(owner)
	s.want(s.using(realKey).admin(putPromotions, couponAndGift), 200, "")
	s.stockPricedShop()
	s.sku("cap", `{"stock":99,"max_qty":9,"max_hold_ms":3600000}`)
	s.sku("socks", `{"stock":0}`)
	s.ids = map[string]string{
		"plain":  s.place("plain", `{"sku":"cap","user":"ann","qty":2,"amount":20}`),
		"cart":   s.place("cart", `{"user":"ann","lines":[{"sku":"boot"},{"sku":"cap"}]}`),
		"priced": s.place("priced", `{"sku":"boot","user":"ann","unit_price":5}`),
	}
	s.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
		s.mu.Lock()
		defer s.mu.Unlock()
		if c, ok := r.(ledger.Command); ok && c.Head() != nil {
			pay, isPay := c.(*ledger.Pay)
			s.marks = append(s.marks, fmt.Sprintln(c.Kind(), c.Head().Retry, c.Head().Admin, isPay && pay.Recovery))
		}
		return stock.Outcome{}
	}
	return s
}

func (s *comparedSale) effects() string {
	counts := slices.DeleteFunc(strings.Split(s.monitor.Counts(), " "), func(count string) bool { return strings.Contains(count, "latencies") })
	text := fmt.Sprintln(distinct(s.marks), counts, s.counter("problems_total"), s.counter("holdfast_limits_rejected_total"))
	for _, r := range auditLines(s.t, s.auditLog) {
		text += fmt.Sprintln(r.Event, r.KeyName, r.SKU, r.Status, r.Code)
	}
	return text
}

// asItem converts the response of a single route to the result of an item.
func asItem(op string, a response) string {
	text := fmt.Sprintf(`{"status":%d`, a.status)
	if a.header.Get("Idempotent-Replayed") != "" {
		text += `,"replayed":true`
	}
	if state := a.header.Get("Holdfast-Order-State"); state != "" {
		text += `,"current_state":` + quoted(state)
	}
	name := "order"
	if isProblem(a.status) {
		name = "problem"
	} else if op == "pay" {
		name = "payment"
	}
	return fmt.Sprintf(`%s,%q:%s}`, text, name, a.body)
}

func TestItemsMatchTheirSingleRoutes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		key     string
		headers []string
		limits  meta.Limits
		refused bool
	}{
		"owner":         {key: "owner"},
		"marked":        {key: "owner", headers: []string{"Idempotency-Retry: true", recovering}},
		"own admin":     {key: realKey},
		"foreign admin": {key: "support"},
		"shadow":        {key: shadowKey},
		"stranger":      {key: "stranger", refused: true},
		"payments only": {key: "support", limits: meta.Limits{Degradation: meta.DegradationPaymentsOnly}, refused: true},
		"rates":         {key: "owner", limits: meta.Limits{Enabled: true, RejectRPS: 1, Burst: 3}, refused: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				owner := cmp.Or(map[string]string{shadowKey: shadowKey}[c.key], realKey)
				single, batched := newComparedSale(t, owner), newComparedSale(t, owner)
				single.server.SetLimits(c.limits)
				batched.server.SetLimits(c.limits)
				for i, step := range saleSteps {
					id, key := cmp.Or(single.ids[step.on], step.on), fmt.Sprint("k", i)
					item := itemOf(step.op, id, key, step.body)
					// The repetition has its members sorted, so op is not the first.
					for _, item := range []string{item, withField(item, "none", "")} {
						call := strings.Replace(singleRoutes[step.op], "{id}", id, 1)
						one := single.using(c.key).public(call, step.body, append(c.headers, "Idempotency-Key: "+key)...)
						got := batched.using(c.key).public(postBatch, batchOf(item), c.headers...).body
						want := `{"results":[` + asItem(step.op, one) + `]}`
						if varying.ReplaceAllString(got, "") != varying.ReplaceAllString(want, "") {
							t.Errorf("%s:\n got %s\nwant %s", item, got, want)
						}
						if !c.refused && resultOf(one.json(t)) != step.want {
							t.Errorf("%s: %s, want %s", item, one.body, step.want)
						}
					}
				}
				if got, want := batched.effects(), single.effects(); got != want {
					t.Errorf("got %s\nwant %s", got, want)
				}
			})
		})
	}
}

// checkAsItem checks that the body of an op is decoded in a batch as on its own route.
func checkAsItem(t *testing.T, op, body string) {
	t.Helper()
	at := slices.IndexFunc(batchOps, func(o batchOp) bool { return o.name == op })
	if at < 0 {
		return
	}
	single := &opCall{op: batchOps[at].orderOp, body: batchOps[at].newBody()}
	want := single.decode([]byte(body))
	if !json.Valid([]byte(body)) {
		return
	}
	if want != nil && (want.code == malformedJSON || want.code == unknownField) {
		return
	}
	items, p := decodeBatch([]byte(batchOf(itemOf(op, someID, "k", strings.TrimSpace(body)), capItem)), 2)
	switch {
	case p != nil || len(items) != 2 || items[1].rejection != nil:
		t.Errorf("%s %s fails other items: %s", op, body, problemText(p))
	case problemText(items[0].rejection) != problemText(want):
		t.Errorf("%s %s: %s, want %s", op, body, problemText(items[0].rejection), problemText(want))
	case want == nil && !reflect.DeepEqual(items[0].call.body, single.body):
		t.Errorf("%s %s: %+v, want %+v", op, body, items[0].call.body, single.body)
	}
}

func TestItemsHaveTheFieldsOfTheirRoutes(t *testing.T) {
	t.Parallel()
	for _, op := range batchOps {
		route := spec().ops[singleRoutes[op.name]]
		for _, body := range variants(route.body().Schema.Value, route.validBody()) {
			checkAsItem(t, op.name, body)
		}
		schema := spec().Components.Schemas[strings.ToUpper(op.name[:1])+op.name[1:]+"Item"].Value
		if len(schema.Properties) != len(op.itemFields) {
			t.Errorf("the schema of %s must have %v", op.name, op.itemFields)
		}
	}
}

func TestBadOpFailsOnlyItsItem(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.wantItems("invalid_value invalid_value missing_field missing_field idempotency_key_invalid unknown_field duplicate_field body_too_large ok",
		`{"op":"refund"}`, `{"op":null}`, `{"op":"cancel"}`, `{"op":"return","id":"x"}`, `{"op":"return","id":"x","key":""}`,
		`{"x":[{"op":"]"}], "op" : "pay"}`, `{"op":"cancel","op":"pay"}`,
		`{"op":"cancel","id":"x"`+strings.Repeat(" ", DefaultMaxBodyBytes)+`}`, capItem)
	s.want(s.public(postBatch, batchOf(capItem, `{"op":"cancel","id":x}`)), 400, "malformed_json")
}

func TestOnlyOpsSkipTheBatchGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		pay := payItem(s.place("k", `{"sku":"cap","user":"ann"}`))
		s.server.real.batches = closedGate()
		began := time.Now()
		s.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
			if waited := time.Since(began) > 0; waited != (r.Kind() == ledger.KindPlace) {
				t.Errorf("%T runs after %v", r, time.Since(began))
			}
			return stock.Outcome{}
		}
		s.wantItems("ok", pay)
		s.wantItems("max-batch-wait ok", capItem, pay)
		began = time.Now()
		time.AfterFunc(time.Millisecond, func() { s.server.real.batches.leave(5) })
		s.wantItems("ok ok", pay, capItem)
	})
}

func TestPanicFailsOnlyItsPartOfABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		pay := payItem(s.place("k", `{"sku":"cap","user":"ann"}`))
		s.server.real.batches = closedGate()
		s.core.Before = func(context.Context, ledger.Request) stock.Outcome { panic("a bug") }
		s.wantItems("internal max-batch-wait", pay, capItem)
	})
}

func TestOnlyOpsGetSpareMemory(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	pay := payItem(s.place("k", `{"sku":"cap","user":"ann"}`))
	s.server.bodyMemory.Take("", DefaultMaxBodyMemoryBytes, DefaultMaxBodyMemoryBytes)
	s.wantItems("max-body-memory ok", capItem, pay)
	s.wantItems("ok", pay+strings.Repeat(" ", 3*firstReadBytes))
	s.want(s.public(postBatch, batchOf(pay+strings.Repeat(","+capItem, maxOrdersInSpareMemory+1))), 503, "overloaded")
	if s.server.spareMemory.Used() != 0 || s.server.bodyMemory.Used() != DefaultMaxBodyMemoryBytes {
		t.Error("the memory was not returned to its pool")
	}
}

func TestLargeResultsOfOpsNeedMemory(t *testing.T) {
	t.Parallel()
	s := newShop(t, func(c *Config) { c.MaxBodyMemoryBytes = 24 << 10 })
	s.sku(long(128), `{"stock":100,"max_qty":100}`)
	var lines []string
	for i := range stock.MaxLines {
		lines = append(lines, fmt.Sprintf(`{"sku":%q,"ref":"%d"}`, long(128), i))
	}
	large := payItem(s.place("k", `{"user":"ann","lines":[`+strings.Join(lines, ",")+`]}`))
	s.wantItems("ok outcome_unknown ok", large, large, capItem)
}

func TestMixedBatchAtEveryDegradationLevel(t *testing.T) {
	t.Parallel()
	for level := range meta.DegradationPaymentsOnly + 1 {
		s := newShop(t)
		place := func(key string) string { return s.place(key, `{"sku":"cap","user":"ann","qty":2}`) }
		items := []string{capItem, itemOf("change", place("a"), "", `{"qty":3}`), itemOf("change", place("b"), "", `{"qty":1}`), payItem(place("c"))}
		s.server.SetLimits(meta.Limits{Degradation: level})
		want := "ok ok ok ok"
		if level >= meta.DegradationPriorityOnly {
			want = "degraded degraded ok ok"
		}
		s.wantItems(want, items...)
	}
}

func TestPaymentsOfABatchArePaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		var items []string
		for i := range 4 {
			items = append(items, payItem(s.place(fmt.Sprint(i), `{"sku":"cap","user":"ann"}`)))
		}
		s.server.SetLimits(meta.Limits{Enabled: true, PaymentRPS: 2})
		before := s.core.Calls()
		time.AfterFunc(time.Second-1, func() {
			if calls := s.core.Calls() - before; calls != 2 || s.counter("holdfast_limits_waiting_payments") != 2 {
				t.Errorf("%d items did not wait, want the first payment and the order", calls)
			}
		})
		began := time.Now()
		s.wantItems("ok ok ok payment_rps ok", append(items, capItem)...)
		if time.Since(began) != time.Second {
			t.Errorf("the batch took %v", time.Since(began))
		}
	})
}

func TestFailedAuditFailsOnlyItsItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newComparedSale(t, realKey)
		s.key = "support"
		own, foreign := payItem(s.place("own", `{"sku":"cap","user":"ann"}`)), payItem(s.ids["plain"])
		s.core.Before = func(ctx context.Context, r ledger.Request) stock.Outcome {
			if r.Target().Order.String() == s.ids["priced"] { // Its shard has no leader.
				<-ctx.Done()
			}
			return stock.Outcome{}
		}
		s.wantItems("ok ok ok deadline_exceeded", capItem, own, foreign, payItem(s.ids["priced"]))
		if records := auditLines(t, s.auditLog); string(records[len(records)-1].Change) != foreign {
			t.Errorf("%+v", records)
		}
		if err := s.server.cfg.Audit.Close(); err != nil {
			t.Fatal(err)
		}
		s.wantItems("ok ok audit-log", capItem, own, foreign)
	})
}

// alternatingShards gives shard 1 the even partitions, and shard 2 the odd ones.
type alternatingShards struct{ Core }

func (alternatingShards) LocatePartition(p stock.Partition) (uint32, string) {
	return 1 + uint32(p%2), "n1"
}

func TestCallsByIDNameTheirShard(t *testing.T) {
	t.Parallel()
	s := newTwins(t, func(c *Config) { c.Core = alternatingShards{c.Core} }).using(realKey)
	for partition, digit := range []string{"a", "5"} {
		id := stock.OrderID{Partition: stock.Partition(partition), SKU: 1, Counter: 1}.String()
		grouped := s.public(postBatch, batchOf(payItem(id), capItem))
		for _, a := range []response{grouped, s.public("GET /v1/orders/"+id, ""), s.public("POST /v1/orders/"+id+"/cancel", "")} {
			if a.header.Get("Holdfast-Shard") != fmt.Sprint(1+partition) || a.header.Get("Holdfast-Leader") != "n1:8080" {
				t.Errorf("partition %d: %v", partition, a.header)
			}
		}
		if got := grouped.header.Get("Holdfast-Partitions"); got != strings.Repeat(digit, 256) {
			t.Errorf("partition %d: %s", partition, got)
		}
	}
}
