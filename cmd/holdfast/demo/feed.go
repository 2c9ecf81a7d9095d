package demo

import (
	"context"
	"errors"
	"fmt"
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

	orders  map[string]sale.Record
	refunds sale.Refunds
	items   map[sale.Item]*feedItem
	// carts allows held units without an order: units are prepared without an event. All SKUs must
	// then be in mode hold, so that a missing order.held event shows in the order's next event.
	carts bool
	// rules checks who wins and loses. It may be nil.
	rules *sale.Replay
}

// feedItem is the stock of a SKU or of a variant.
type feedItem struct {
	published sale.Counters // by the latest event
	peak      int64         // maximum of held + sold
	// held and sold follow from the order events of the SKU.
	held, sold int64
	// soldToOthers went to orders whose events have another SKU. Only stock.changed moves it. The
	// feed does not order the events of two SKUs, so only Source compares it with those orders.
	soldToOthers int64
}

// NewFeed returns a Feed without events.
func NewFeed() *Feed {
	return &Feed{orders: make(map[string]sale.Record), refunds: make(sale.Refunds), items: make(map[sale.Item]*feedItem)}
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
		after = sale.Record{ID: data.Order, User: data.User, Lines: linesOf(data), State: state}
		before = sale.Record{} // A repeated event must break the balances.
	case "confirmed":
		after = sale.Record{ID: data.Order, User: data.User, Lines: linesOf(data), State: state, Payment: data.PaymentID}
	case "cancelled", "expired", "lost":
		after.State = state
	case "changed":
		after.Lines = linesOf(data)
	case "returned":
		after.Lines = withReturns(before.Lines, data.Lines)
		if !slices.ContainsFunc(after.Lines, func(line sale.Line) bool { return line.Returned != line.Qty }) {
			after.State = state
		}
	case "payment.recorded":
		after.Payment = data.PaymentID
	case "payment.refund_due", "payment.refunded":
		f.refunds[sale.PaymentKey{Order: data.Order, Payment: data.PaymentID}] = data.Reason
	}
	if strings.HasPrefix(e.Type, "order.") {
		after.Revision = data.Revision
		f.addUnits(e.SKU, before, -1)
		f.addUnits(e.SKU, after, 1)
		if f.carts && before.ID == "" && after.State != "held" && after.State != "entered" {
			f.Violations = append(f.Violations, fmt.Sprintf("event %s, %s: order %s was never held", e.ID, e.Type, data.Order))
		}
	}
	if after.ID != "" {
		f.orders[after.ID] = after
	}
	f.checkEvent(e, data)
	return nil
}

func linesOf(data client.OrderEventData) (lines []sale.Line) {
	for _, line := range data.Lines {
		lines = append(lines, sale.Line{SKU: line.SKU, Variant: line.Variant, Ref: line.Ref, Qty: line.Qty})
	}
	return lines
}

func withReturns(lines []sale.Line, returned []client.EventLine) []sale.Line {
	lines = slices.Clone(lines)
	for i, line := range lines {
		for _, r := range returned {
			if r.SKU == line.SKU && r.Variant == line.Variant && r.Ref == line.Ref {
				lines[i].Returned += r.Qty
			}
		}
	}
	return lines
}

func (f *Feed) item(sku, variant string) *feedItem {
	name := sale.Item{SKU: sku, Variant: variant}
	if f.items[name] == nil {
		f.items[name] = &feedItem{}
	}
	return f.items[name]
}

// addUnits adds an order's units of one SKU, or subtracts them if sign is -1.
func (f *Feed) addUnits(sku string, r sale.Record, sign int64) {
	for _, line := range r.Lines {
		if line.SKU != sku {
			continue
		}
		units := sign * (line.Qty - line.Returned)
		f.item(sku, "").add(r.State, units)
		if line.Variant != "" {
			f.item(sku, line.Variant).add(r.State, units)
		}
	}
}

func (item *feedItem) add(state string, units int64) {
	switch state {
	case "held":
		item.held += units
	case "confirmed":
		item.sold += units
	}
}

// checkEvent stores and checks all counters of an event.
func (f *Feed) checkEvent(e client.Event, data client.OrderEventData) {
	f.item(e.SKU, "").published = sale.Counters(e.Stock)
	f.checkBalances(e, "")
	for _, v := range data.Variants {
		f.item(e.SKU, v.Variant).published = sale.Counters(v.Balances)
		f.checkBalances(e, v.Variant)
	}
	for _, line := range data.Lines {
		listed := slices.ContainsFunc(data.Variants, func(v client.EventVariant) bool { return v.Variant == line.Variant })
		if line.SKU == e.SKU && line.Variant != "" && !listed {
			f.checkBalances(e, line.Variant) // The earlier counters must still be right.
		}
	}
}

func (f *Feed) checkBalances(e client.Event, variant string) {
	item := f.item(e.SKU, variant)
	got := item.published
	item.peak = max(item.peak, got.Held+got.Sold)
	if f.carts && e.Type == "stock.changed" {
		item.soldToOthers = max(0, got.Sold-item.sold)
	}
	sold := item.sold + item.soldToOthers
	heldFits := got.Held == item.held || (f.carts && got.Held > item.held)
	if !heldFits || got.Sold != sold || !addsUp(got) {
		f.Violations = append(f.Violations, fmt.Sprintf("event %s, %s: %v has %+v, but the orders hold %d and bought %d",
			e.ID, e.Type, sale.Item{SKU: e.SKU, Variant: variant}, got, item.held, sold))
	}
}

// Source returns the orders and counters for sale.Log.Check.
func (f *Feed) Source(name string) sale.Source {
	var records []sale.Record
	for _, r := range f.orders {
		records = append(records, r.WithLines(r.Lines))
	}
	src := newSource(name, records, f.refunds)
	src.Payments = true
	for name, item := range f.items {
		if name.Variant == "" {
			src.Counters[name.SKU] = item.published
		} else {
			src.Variants[name] = item.published
		}
	}
	return src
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
			if e.SKU != end.SKU {
				continue // The filter matches any line, so both SKUs of a cart return its events.
			}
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
