package demo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"holdfast/bench/fleet"
	"holdfast/bench/sale"
	"holdfast/client"
)

// Feed rebuilds orders, refunds and counters from the change feed, as a shop would. It must get all
// events of a SKU, from the first.
type Feed struct {
	// Violations lists the events whose balances do not follow from the orders so far.
	Violations []string

	orders   map[string]sale.Record
	refunds  sale.Refunds
	counters map[string]sale.Counters
	peaks    map[string]int64 // maximum of held + sold
	// carts allows held units without an order: units are prepared without an event. All SKUs must
	// then be in mode hold, so that a missing order.held event shows in the order's next event.
	carts    bool
	prepared map[string]int64
	// rules checks who wins and loses. It may be nil.
	rules *sale.Replay
}

// NewFeed returns a Feed without events.
func NewFeed() *Feed {
	return &Feed{
		orders: make(map[string]sale.Record), refunds: make(sale.Refunds),
		counters: make(map[string]sale.Counters), peaks: make(map[string]int64), prepared: make(map[string]int64),
	}
}

// NewCartFeed returns a Feed for SKUs in mode hold that may be in carts. Unless rules is nil, it
// gets every event too.
func NewCartFeed(rules *sale.Replay) *Feed {
	f := NewFeed()
	f.carts = true
	f.rules = rules
	return f
}

// Apply adds the next event.
func (f *Feed) Apply(e client.Event) error {
	data, err := e.OrderData()
	if err != nil {
		return err
	}
	if f.rules != nil {
		if err := f.rules.AddFeed(e); err != nil {
			return err
		}
	}
	before := f.orders[data.Order]
	after := before
	switch state, _ := strings.CutPrefix(e.Type, "order."); state {
	case "opened":
		state = "open"
		fallthrough
	case "held", "entered":
		after = sale.Record{ID: data.Order, SKU: e.SKU, User: data.User, Qty: data.Qty, State: state}
		before = sale.Record{} // A repeated event must break the balances.
	case "confirmed":
		after = sale.Record{ID: data.Order, SKU: e.SKU, User: data.User, Qty: data.Qty, State: state, Payment: data.PaymentID}
	case "cancelled", "expired", "lost":
		after.State = state
	case "changed":
		after.Qty = data.Qty
	case "returned":
		after.Returned += data.Qty
		if after.Returned == after.Qty {
			after.State = state
		}
	case "payment.recorded":
		after.Payment = data.PaymentID
	case "payment.refund_due", "payment.refunded":
		f.refunds[sale.PaymentKey{Order: data.Order, Payment: data.PaymentID}] = data.Reason
	}
	if strings.HasPrefix(e.Type, "order.") {
		after.Cart = data.CartID
		after.Rows = data.CartRows
		after.Revision = data.Revision
		if f.carts && before.ID == "" && after.State != "held" && after.State != "entered" {
			f.Violations = append(f.Violations, fmt.Sprintf("event %s, %s: order %s was never held", e.ID, e.Type, data.Order))
		}
	}
	if after.ID != "" {
		f.orders[after.ID] = after
	}
	f.checkBalances(e, before, after)
	return nil
}

func (f *Feed) checkBalances(e client.Event, before, after sale.Record) {
	want := f.counters[e.SKU]
	got := sale.Counters(e.Stock)
	want.Held -= f.prepared[e.SKU]
	want.Held += unitsIn("held", after) - unitsIn("held", before)
	want.Sold += unitsIn("confirmed", after) - unitsIn("confirmed", before)
	if f.carts {
		f.prepared[e.SKU] = max(0, got.Held-want.Held)
	}
	if got.Held != want.Held+f.prepared[e.SKU] || got.Sold != want.Sold || got.Available < 0 || got.Available+got.Held+got.Sold != got.Stock {
		f.Violations = append(f.Violations,
			fmt.Sprintf("event %s, %s: %+v, but the orders hold %d and bought %d", e.ID, e.Type, got, want.Held, want.Sold))
	}
	f.counters[e.SKU] = got
	f.peaks[e.SKU] = max(f.peaks[e.SKU], got.Held+got.Sold)
}

func unitsIn(state string, r sale.Record) int64 {
	if r.State != state {
		return 0
	}
	return r.Qty - r.Returned
}

// Source returns the orders and counters for sale.Log.Check.
func (f *Feed) Source(name string) sale.Source {
	orders := sale.List(slices.Collect(maps.Values(f.orders)))
	return sale.Source{Name: name, Orders: orders, Payments: true, Refunds: f.refunds, Counters: f.counters}
}

// readFeed reads the events of the SKUs through one node, up to the given states.
func readFeed(ctx context.Context, p *fleet.Node, ends ...client.SKU) (*Feed, error) {
	c, err := client.New(client.Config{AdminAddr: p.Admin(), Timeout: retryPolicy.AttemptTimeout})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	f := NewCartFeed(nil)
	for _, end := range ends {
		if err := f.follow(ctx, c, end); err != nil {
			return nil, fmt.Errorf("read the change feed of %s: %w", p.ID, err)
		}
	}
	return f, nil
}

func (f *Feed) follow(ctx context.Context, c *client.Client, end client.SKU) error {
	errDone := errors.New("done")
	err := c.Follow(ctx, client.FeedQuery{Cursor: client.FeedStart, SKU: end.SKU}, func(page client.FeedPage) error {
		for _, e := range page.Events {
			if err := f.Apply(e); err != nil {
				return err
			}
			if e.Version >= end.AsOfIndex {
				return errDone
			}
		}
		return nil
	})
	if errors.Is(err, errDone) {
		return nil
	}
	return err
}
