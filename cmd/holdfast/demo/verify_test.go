package demo

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

// fixture is a correct sale of two units. Tests falsify the last node's log and rows.
type fixture struct {
	Result
	evidence
	log  *Replayed
	rows []sale.Record
	// events are the change feed of all nodes.
	events []client.Event
}

const testShard = 2

// Orders 0 and 1 belong to one user; order 0 ends exactly when order 1 is placed. Order 3 is a
// cart. Each order is for the first size that is not sold yet.
var testStates = []stock.State{
	stock.StateExpired, stock.StateConfirmed, stock.StateCancelled, stock.StateCancelled, stock.StateConfirmed,
}

func newFixture(nodes int, states []stock.State) *fixture {
	f := &fixture{Result: Result{Retried: 7, Killed: "n1", Successor: "n2", GapMS: 1000, Counts: Counts{Requests: 100, Paid: 2}}}
	f.units, f.replies = 2, newCrowd(&Config{Units: 2}, nil).log
	f.Counts.PaidBySize = make(map[string]int64)
	var orders []stock.Order
	for i, state := range states {
		o := stock.Order{
			ID:  stock.OrderID{Partition: stock.PartitionOf(sku), SKU: 1, Counter: uint64(i + 1)},
			SKU: sku, User: fmt.Sprint("u", i), Key: fmt.Sprint("k", i), Qty: 1, State: state, CreatedAt: stock.Time(10 * i),
			Variant: sizeName(len(f.Counts.PaidBySize)),
		}
		var u sale.Update
		switch state {
		case stock.StateConfirmed:
			u.Step = sale.Pay
			u.Payment = o.Key
			o.PaymentID = o.Key
			f.Counts.PaidBySize[o.Variant]++
		case stock.StateCancelled:
			u.Step, o.CancelledAt = sale.Cancel, o.CreatedAt+1
		default:
			o.User, o.ExpiredAt = "u1", 10
		}
		u.ID, u.Order = o.ID.String(), sale.Order{Key: o.Key, SKU: sku, Variant: o.Variant, User: o.User, Qty: 1}
		if reply := (sale.Reply{Status: sale.Accepted, ID: u.ID}); i == 3 {
			o.Qty = 2
			o.Cart = &stock.Cart{Revision: 1, Contents: stock.Contents{Lines: []stock.Line{
				{Address: stock.Address{SKU: sku}, Variant: o.Variant, Qty: 1}, {Address: stock.Address{SKU: accessory}, Qty: 1},
			}}}
			f.replies.PlacedCart(cartOf(u.Order), reply, cartOf(u.Order).Lines)
		} else {
			f.replies.Placed(u.Order, reply)
		}
		if u.Step != 0 {
			f.replies.Updated(u, sale.Accepted)
		}
		orders, f.rows = append(orders, o), append(f.rows, sale.RecordOf(&o))
	}
	last := orders[len(orders)-1]
	refunds := []stock.Refund{{Order: last.ID, PaymentID: "again", Reason: stock.RefundDuplicate}}
	f.replies.Reported(sale.Update{ID: last.ID.String(), Step: sale.Pay, Payment: "again"}, sale.Accepted, "duplicate")
	f.publish(orders)
	f.addEvent("payment.refund_due", sku, client.Balances{Stock: 2, Sold: 2},
		client.OrderEventData{Order: last.ID.String(), PaymentID: "again", Reason: "duplicate"})
	f.shards = []meta.ShardStatus{{ID: testShard, Leader: "n2"}}
	for i := range nodes {
		name := fmt.Sprint("n", i+1)
		f.log = &Replayed{
			sku: stock.SKU{Spec: stock.Spec{SKU: sku, Stock: 2}, Sold: 2}, orders: slices.Clone(orders), peak: 2, refunds: slices.Clone(refunds),
			others: []stock.SKU{{Spec: stock.Spec{SKU: accessory, Stock: accessoryStock}, Available: accessoryStock}},
			shard:  testShard, hashes: map[uint32][]stateHash{testShard: {{8, 0x99}, {10, 0xaa}, {13, 0xbb}}},
		}
		for _, size := range sizesOf(2) {
			f.log.variants = append(f.log.variants, stock.Variant{SKU: sku, Name: size.Name, Stock: size.Stock, Sold: size.Stock})
		}
		f.nodes = append(f.nodes, nodeFiles{name, f.log, f.log.Source("SQLite"), nil})
		f.nodes[i].sqlite.Covers = nil
		f.shards[0].Replicas = append(f.shards[0].Replicas,
			meta.ReplicaStatus{Node: name, Role: meta.Voter, AppliedIndex: 15, HashIndex: 10, StateHash: "00000000000000aa"})
	}
	return f
}

// publish creates two events for each order, and then two for the cart's accessory.
func (f *fixture) publish(orders []stock.Order) {
	var sold int64
	for _, o := range orders {
		data := client.OrderEventData{Order: o.ID.String(), User: o.User, PaymentID: o.PaymentID, Revision: 1}
		for _, line := range o.Lines() {
			data.Lines = append(data.Lines, client.EventLine{Line: client.Line{SKU: line.SKU, Variant: line.Variant, Qty: line.Qty}})
		}
		data.Variants = []client.EventVariant{{Variant: o.Variant, Balances: client.Balances{Stock: 1, Held: 1}}}
		f.addEvent("order.held", sku, client.Balances{Stock: 2, Held: 1, Sold: sold}, data)
		data.Variants[0].Balances = client.Balances{Stock: 1, Available: 1}
		if o.State == stock.StateConfirmed {
			sold++
			data.Variants[0].Balances = client.Balances{Stock: 1, Sold: 1}
		}
		f.addEvent("order."+o.State.String(), sku, client.Balances{Stock: 2, Sold: sold}, data)
	}
	f.addEvent("stock.changed", accessory, client.Balances{Stock: accessoryStock, Held: 1}, client.OrderEventData{})
	f.addEvent("stock.changed", accessory, client.Balances{Stock: accessoryStock}, client.OrderEventData{})
}

func (f *fixture) addEvent(kind, sku string, balances client.Balances, data client.OrderEventData) {
	balances.Available = balances.Stock - balances.Held - balances.Sold
	text, _ := json.Marshal(data)
	f.events = append(f.events, client.Event{Type: kind, SKU: sku, Stock: balances, Data: text})
}

// expect verifies the sale. failing is the beginning of a row that must fail, or "" if all must
// pass.
func (f *fixture) expect(t *testing.T, failing string) {
	t.Helper()
	f.nodes[len(f.nodes)-1].sqlite.Orders = sale.List(f.rows)
	for i := range f.nodes {
		f.nodes[i].feed = NewFeed()
		f.nodes[i].feed.carts = true
		for _, e := range f.events {
			if err := f.nodes[i].feed.Apply(e); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := f.verify(&f.evidence); err != nil {
		t.Fatal(err)
	}
	failed := slices.ContainsFunc(f.Rows, func(r Row) bool { return !r.Pass && strings.HasPrefix(r.Check, failing) })
	if f.Pass != (failing == "") || failed == f.Pass {
		t.Errorf("want failing row %q, got %+v\n%q", failing, f.Rows, f.Findings)
	}
}

func TestCorrectSalePasses(t *testing.T) {
	newFixture(1, testStates).expect(t, "")
	newFixture(3, testStates).expect(t, "")
}

func TestSaleWithoutCartsFails(t *testing.T) {
	newFixture(1, slices.Delete(slices.Clone(testStates), 2, 4)).expect(t, "partial")
}

func TestSaleWithoutReleasedUnitsFails(t *testing.T) {
	newFixture(1, []stock.State{stock.StateConfirmed, stock.StateConfirmed}).expect(t, "units released")
}

type falsification struct {
	row    string
	change func(*fixture)
}

func TestIncorrectSaleFailsItsRow(t *testing.T) {
	oneSockSold := sale.Counters{Stock: accessoryStock, Available: accessoryStock - 1, Sold: 1}
	extraRow := func(key string) func(*fixture) {
		return func(f *fixture) { f.rows = append(f.rows, sale.Record{ID: "x", SKU: sku, Key: key, State: "expired"}) }
	}
	for name, test := range map[string]falsification{
		"oversold":                  {"units sold", func(f *fixture) { f.units-- }},
		"undersold":                 {"units sold", func(f *fixture) { f.units++ }},
		"briefly oversold":          {"most units held", func(f *fixture) { f.log.peak++ }},
		"invalid counters":          {"most units held", func(f *fixture) { f.log.checkCounters(&stock.SKU{Sold: 1}, nil, 5) }},
		"empty log":                 {"most units held", func(f *fixture) { f.log.peak = 0 }},
		"no counters in SQLite":     {"most units held", func(f *fixture) { clear(f.nodes[0].sqlite.Counters) }},
		"wrong counters in log":     {"orders, compared", func(f *fixture) { f.log.sku.Sold-- }},
		"wrong counters in SQLite":  {"orders, compared", func(f *fixture) { f.nodes[0].sqlite.Counters[sku] = sale.Counters{Stock: 2, Held: 2} }},
		"wrong quantity":            {"orders, compared", func(f *fixture) { f.rows[2].Qty = 2 }},
		"still held in SQLite":      {"orders, compared", func(f *fixture) { f.rows[0].State = "held" }},
		"lost in log":               {"orders lost", func(f *fixture) { f.log.orders = f.log.orders[1:] }},
		"lost in SQLite":            {"orders lost", func(f *fixture) { f.rows = f.rows[1:] }},
		"paid but expired":          {"orders lost", func(f *fixture) { f.log.orders[1].State = stock.StateExpired }},
		"cancelled but sold":        {"orders lost", func(f *fixture) { f.rows[2].State = "confirmed" }},
		"wrong user":                {"orders lost", func(f *fixture) { f.log.orders[4].User = "other" }},
		"wrong key":                 {"orders lost", func(f *fixture) { f.log.orders[1].Key = "k0" }},
		"unacknowledged order":      {"orders never", extraRow("new")},
		"two orders for one key":    {"duplicates", extraRow("k0")},
		"contradictory replies":     {"duplicates", func(f *fixture) { f.replies.Contradict("wrong") }},
		"line sold alone in SQLite": {"partial", func(f *fixture) { f.nodes[0].sqlite.Counters[accessory] = oneSockSold }},
		"line lost in log":          {"orders lost", func(f *fixture) { f.log.orders[3].Cart.Lines = f.log.orders[3].Cart.Lines[:1] }},
		"line still held in log":    {"partial", func(f *fixture) { f.log.others[0].Held++ }},
		"line still held in feed":   {"partial", func(f *fixture) { f.events = slices.Delete(f.events, 11, 12) }},
		"hold missing in feed":      {"most units held", func(f *fixture) { f.events = slices.Delete(f.events, 2, 3) }},
		"two units for one user":    {"most units per", func(f *fixture) { f.rows[4].User = "u1" }},
		"overlapping holds":         {"most units per", func(f *fixture) { f.log.orders[0].ExpiredAt++ }},
		"unit not resold":           {"units released", func(f *fixture) { f.log.orders[1].State = stock.StateCancelled }},
		"wrong payment":             {"payments", func(f *fixture) { f.log.orders[1].PaymentID = "other" }},
		"extra payment":             {"payments", func(f *fixture) { f.Counts.Paid++ }},
		"refund lost in log":        {"refunds", func(f *fixture) { f.log.refunds = nil }},
		"refund lost in SQLite":     {"refunds", func(f *fixture) { clear(f.nodes[0].sqlite.Refunds) }},
		"wrong refund reason":       {"refunds", func(f *fixture) { f.log.refunds[0].Reason++ }},
		"lost in feed":              {"orders lost", func(f *fixture) { f.events = f.events[2:] }},
		"expiry missing in feed":    {"most units held", func(f *fixture) { f.events = slices.Delete(f.events, 1, 2) }},
		"event repeated":            {"most units held", func(f *fixture) { f.events = slices.Insert(f.events, 0, f.events[0]) }},
		"refund lost in feed":       {"refunds", func(f *fixture) { f.events = f.events[:len(f.events)-1] }},
		"unresolved outcome":        {"lost responses", func(f *fixture) { f.replies.Placed(sale.Order{SKU: sku}, sale.Reply{}) }},
		"no response lost":          {"lost responses", func(f *fixture) { f.Retried = 0 }},
		"no kill":                   {"lost responses", func(f *fixture) { f.Killed = "" }},
	} {
		t.Run(name, func(t *testing.T) {
			for _, nodes := range []int{1, 3} {
				f := newFixture(nodes, testStates)
				test.change(f)
				f.expect(t, test.row)
			}
		})
	}
}

// The sums of the SKU are right in all of these.
func TestIncorrectSizeFailsItsRow(t *testing.T) {
	editEvent := func(from, to string) func(*fixture) {
		return func(f *fixture) { f.events[0].Data = []byte(strings.Replace(string(f.events[0].Data), from, to, 1)) }
	}
	oversold := []stock.Variant{{Stock: 1, Available: -1, Held: 2}}
	for name, test := range map[string]falsification{
		"sold twice in SQLite":     {"sizes", func(f *fixture) { f.rows[4].Variant = sizeName(0) }},
		"sold twice in log":        {"sizes", func(f *fixture) { f.log.orders[4].Variant = sizeName(0) }},
		"paid twice":               {"sizes", func(f *fixture) { f.Counts.PaidBySize[sizeName(0)]++ }},
		"no counters in SQLite":    {"sizes", func(f *fixture) { clear(f.nodes[0].sqlite.Variants) }},
		"wrong counters in log":    {"sizes", func(f *fixture) { f.log.variants[2].Sold++ }},
		"not the ordered size":     {"orders lost", func(f *fixture) { f.rows[2].Variant = sizeName(0) }},
		"briefly oversold in log":  {"most units held", func(f *fixture) { f.log.checkCounters(&f.log.sku, oversold, 5) }},
		"briefly oversold in feed": {"most units held", editEvent(`"held":1`, `"held":2`)},
		"no counters in an event":  {"most units held", editEvent(`"variants"`, `"others"`)},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(1, testStates)
			test.change(f)
			f.expect(t, test.row)
		})
	}
}

func TestIncorrectClusterFailsItsRow(t *testing.T) {
	replica := func(f *fixture) *meta.ReplicaStatus { return &f.shards[0].Replicas[1] }
	for name, test := range map[string]falsification{
		"different hash":      {"replica", func(f *fixture) { replica(f).StateHash = "00000000000000ab" }},
		"diverged":            {"replica", func(f *fixture) { replica(f).Down = "diverged: entry 10" }},
		"lagging":             {"replica", func(f *fixture) { replica(f).AppliedIndex-- }},
		"no hash":             {"replica", func(f *fixture) { replica(f).HashIndex, replica(f).StateHash = 0, "" }},
		"missing replica":     {"replica", func(f *fixture) { f.shards[0].Replicas = f.shards[0].Replicas[:2] }},
		"no status":           {"replica", func(f *fixture) { f.shards = nil }},
		"wrong shard":         {"replica", func(f *fixture) { f.shards[0].ID++ }},
		"log differs at hash": {"replica", func(f *fixture) { f.log.hashes[testShard][1].hash++ }},
		"log differs at end":  {"replica", func(f *fixture) { f.log.hashes[testShard][2].hash++ }},
		"empty log":           {"replica", func(f *fixture) { f.log.hashes = nil }},
		"unknown outcome":     {"unknown", func(f *fixture) { f.Unknown = 1 }},
		"no requests":         {"unknown", func(f *fixture) { f.Counts.Requests = 0 }},
		"no order after kill": {"failover", func(f *fixture) { f.GapMS = 0 }},
		"no successor":        {"failover", func(f *fixture) { f.Successor = "" }},
		"same leader":         {"failover", func(f *fixture) { f.Successor = f.Killed }},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(3, testStates)
			test.change(f)
			f.expect(t, test.row)
		})
	}
}

func TestLongestGapOverlapsTheKill(t *testing.T) {
	for want, acceptedMS := range map[int64][]int64{
		1210: {10, 990, 2200, 2210},
		1580: {10, 990, 1020, 2600}, // a response was in flight
		11:   {10, 990, 1001},
		600:  {990, 1500, 2100, 9000},
		0:    {10, 990},
	} {
		var accepted []time.Time
		for _, ms := range acceptedMS {
			accepted = append(accepted, time.UnixMilli(ms))
		}
		if got := longestGap(accepted, time.UnixMilli(1000)).Milliseconds(); got != want {
			t.Errorf("%v: %d ms, want %d", acceptedMS, got, want)
		}
	}
}

func TestNumberGroupsThousands(t *testing.T) {
	for n, want := range map[int64]string{0: "0", 999: "999", 1000: "1,000", 1234567: "1,234,567", -1034: "-1,034"} {
		if got := number(n); got != want {
			t.Errorf("number(%d) = %q, want %q", n, got, want)
		}
	}
}
