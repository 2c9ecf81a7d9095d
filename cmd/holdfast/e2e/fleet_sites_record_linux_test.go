package e2e

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/bench/load"
	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
)

// The kinds of purchases. Each has one buyer.
const (
	buyHold = iota
	buyCart
	buyQuote
	buyEntry
	buyKinds
)

// siteOrder has the members of an order in "cluster lost".
type siteOrder struct {
	ID, SKU, User, State, Key string
	Qty                       int64
	ClientRef                 string `json:"client_ref"`
	PaymentID                 string `json:"payment_id"`
	PromotedState             string `json:"promoted_state"`
}

// siteRecord runs buyers and a feed consumer, and keeps what they have received. The buyers repeat
// each call until its outcome is known, so the cluster must have exactly their orders.
type siteRecord struct {
	t     *testing.T
	fleet *fleettest.Fleet
	name  string
	skus  []string // one per shard

	mu      sync.Mutex // while buyers run
	orders  map[string]siteOrder
	lines   map[string][]client.Line
	bought  [buyKinds]int
	slowest time.Duration

	cursor string
	events map[string]bool
	fed    map[string]storedOrder
}

func newSiteRecord(t *testing.T, f *fleettest.Fleet, name string, skus []string) *siteRecord {
	return &siteRecord{
		t: t, fleet: f, name: name, skus: skus, orders: map[string]siteOrder{}, lines: map[string][]client.Line{},
		cursor: client.FeedStart, events: map[string]bool{}, fed: map[string]storedOrder{},
	}
}

// createSiteSKUs creates promotions, a raffle that stays open, and the SKUs of the carts.
func createSiteSKUs(t *testing.T, f *fleettest.Fleet) []string {
	startPromotions(t, f)
	drawAt := time.Now().Add(time.Hour).Truncate(time.Second)
	_, err := f.Nodes[0].Retrying.CreateSKU(waittest.Context(t), client.SKUSpec{
		SKU: "lottery", Stock: 5, MaxQty: 1, LimitPerUser: 1, Allocation: "raffle", DrawAt: &drawAt, ClosesAt: new(drawAt.Add(time.Hour)),
	})
	if err != nil {
		t.Fatal(err)
	}
	return f.CreateSKUs(3, ampleStock)
}

func (r *siteRecord) add(key string, o client.Order) {
	r.orders[o.ID] = siteOrder{ID: o.ID, SKU: o.SKU, User: o.User, State: o.State, Key: key, Qty: o.Qty, ClientRef: o.ClientRef, PaymentID: o.PaymentID}
	r.lines[o.ID] = o.Lines
	if len(o.Lines) == 0 {
		r.lines[o.ID] = []client.Line{{SKU: o.SKU, Kind: client.KindGoods, Qty: o.Qty}}
	}
}

// sell returns when every buyer has bought. stop returns the duration of the slowest purchase.
func (r *siteRecord) sell(nodes []*fleettest.Node) (stop func() time.Duration) {
	selling, cancel := context.WithCancel(r.t.Context())
	var buyers sync.WaitGroup
	r.slowest = 0
	for kind := range buyKinds {
		buyers.Go(func() {
			for n := r.bought[kind]; load.Sleep(selling, 40*time.Millisecond); n++ {
				key, start := fmt.Sprint(r.name, "-", kind, "-", n), time.Now()
				o, err := r.buy(nodes[n%len(nodes)].Retrying, kind, key)
				if err != nil {
					r.t.Errorf("%s: %v", key, err)
					return
				}
				r.mu.Lock()
				r.add(key, o)
				r.bought[kind]++
				r.slowest = max(r.slowest, time.Since(start))
				r.mu.Unlock()
			}
		})
	}
	r.t.Cleanup(buyers.Wait)
	stop = func() time.Duration {
		cancel()
		buyers.Wait()
		return r.slowest.Round(time.Millisecond)
	}
	r.awaitSales()
	return stop
}

func (r *siteRecord) buy(c *client.Client, kind int, key string) (client.Order, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), waittest.Patience)
	defer cancel()
	order := client.NewOrder{User: key, ClientRef: "ref-" + key}
	switch kind {
	case buyHold:
		order.SKU = r.skus[0]
	case buyEntry:
		order.SKU = "lottery"
	case buyCart:
		for _, sku := range r.skus {
			order.Lines = append(order.Lines, client.NewLine{SKU: sku, Qty: 1})
		}
	case buyQuote:
		q, err := c.PlaceOrderUntilKnown(ctx, key, shoeCart(key))
		if err != nil || *q.Total != 1000-100*unitsOf(q.Order, "coupon") {
			return q.Order, fmt.Errorf("%+v, %v", q, err)
		}
		return c.Confirm(ctx, q.ID, client.Charge{PaymentID: "pay-" + key})
	}
	placed, err := c.PlaceOrder(ctx, key, order)
	if err != nil || kind != buyCart {
		return placed.Order, err
	}
	return c.Confirm(ctx, placed.ID, client.Charge{PaymentID: "pay-" + key})
}

// awaitSales waits for three further purchases of each kind.
func (r *siteRecord) awaitSales() {
	bought := func() [buyKinds]int {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.bought
	}
	for kind, before := range bought() {
		waittest.Until(r.t, "every buyer buys", func() bool { return r.t.Failed() || bought()[kind] >= before+3 })
	}
	if r.t.Failed() {
		r.t.FailNow()
	}
}

// check compares the record with the counters and the feed of one node, and with databases.
func (r *siteRecord) check(n *fleettest.Node, databases []*fleettest.Node) {
	r.fleet.Await("the counters match the replies", func() error { return r.checkCounters(n) })
	for _, other := range databases {
		r.fleet.Await("the database of "+other.ID+" matches the replies", func() error { return r.checkDatabase(other) })
	}
	r.fleet.Await("the feed matches the database", func() error { return r.checkFeed(n) })
}

func (r *siteRecord) checkCounters(n *fleettest.Node) error {
	units := make(map[[2]string]int64)
	for id, lines := range r.lines {
		for _, line := range lines {
			units[[2]string{line.SKU, r.orders[id].State}] += line.Qty
		}
	}
	for _, sku := range append([]string{"shoe", "coupon", "gift"}, r.skus...) {
		held, sold := units[[2]string{sku, "held"}], units[[2]string{sku, "confirmed"}]
		v, err := n.Retrying.SKU(waittest.Context(r.t), sku)
		if err != nil || sold == 0 || v.Held != held || v.Sold != sold || v.Available != v.Stock-held-sold {
			return fmt.Errorf("want %d held and %d sold: %+v, %v", held, sold, v, err)
		}
	}
	return nil
}

// checkDatabase requires one row for each line. It skips the drawn raffle, which has its own check,
// and cancelled rows, which the repair of a lost cart leaves behind.
func (r *siteRecord) checkDatabase(n *fleettest.Node) error {
	rows, err := storage.ReadOrders(r.t.Context(), filepath.Join(n.DataDir, "orders.db"))
	surplus := make(map[string]int)
	for _, row := range rows {
		if !strings.HasPrefix(row.SKU, "sneaker-") && row.State != "cancelled" {
			for _, line := range row.Lines {
				surplus[fmt.Sprintln(row.ID, line.SKU, line.Qty, row.User, row.State)]++
			}
		}
	}
	for id, o := range r.orders {
		for _, line := range r.lines[id] {
			if o.State != "cancelled" {
				surplus[fmt.Sprintln(id, line.SKU, line.Qty, o.User, o.State)]--
			}
		}
	}
	maps.DeleteFunc(surplus, func(_ string, n int) bool { return n == 0 })
	if err != nil || len(surplus) > 0 {
		return fmt.Errorf("rows minus lines: %.1000s, %v", fmt.Sprint(surplus), err)
	}
	return nil
}

// checkFeed reads one page from the consumer's cursor, which another site may have issued.
func (r *siteRecord) checkFeed(n *fleettest.Node) error {
	page, err := n.Retrying.Feed(waittest.Context(r.t), client.FeedQuery{Cursor: r.cursor, Limit: 1000, Types: []string{"order"}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.cursor = page.NextCursor
	for _, e := range page.Events {
		data, err := e.OrderData()
		if err != nil || r.events[e.ID] {
			r.t.Fatalf("event %s is invalid or repeated: %v", e.ID, err)
		}
		r.events[e.ID] = true
		state := strings.TrimPrefix(e.Type, "order.")
		if slices.Contains([]string{"entered", "held", "confirmed", "cancelled"}, state) && e.Version >= r.fed[data.Order].version {
			r.fed[data.Order] = storedOrder{state, e.Version}
		}
	}
	stored := storedOrders(r.t, n)
	if !maps.EqualFunc(r.fed, stored, func(a, b storedOrder) bool { return a.state == b.state }) {
		return fmt.Errorf("%d rows from the feed differ from %d stored rows", len(r.fed), len(stored))
	}
	return nil
}

// resynchronize starts the consumer from a node's database.
func (r *siteRecord) resynchronize(n *fleettest.Node) {
	r.fleet.Await("the feed has the database's position", func() error {
		page, err := n.Retrying.Feed(waittest.Context(r.t), client.FeedQuery{Cursor: client.FeedStored, Limit: 1})
		r.cursor = page.Cursor
		return err
	})
	r.fed = storedOrders(r.t, n)
}
