package apitest

import (
	"context"
	"strconv"
	"sync"
	"time"

	"holdfast/cluster/feedreader"
	"holdfast/stock"
)

// Feed implements api.Feed for the events of shard 1. A cursor is a number of events.
type Feed struct {
	// Err, if set, fails every read.
	Err error

	mu     sync.Mutex
	events []stock.Event
}

// Append adds events to the feed.
func (f *Feed) Append(events ...stock.Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.events = append(f.events, events...)
}

// Read implements api.Feed.
func (f *Feed) Read(_ context.Context, q feedreader.Query, visit feedreader.Visitor) (feedreader.Page, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	from, err := strconv.Atoi(q.Cursor)
	switch {
	case f.Err != nil:
		return feedreader.Page{}, f.Err
	case q.Cursor == feedreader.Now:
		from = len(f.events)
	case err != nil && q.Cursor != feedreader.Start:
		return feedreader.Page{}, feedreader.ErrCursor
	}
	next := from
	for ; next < len(f.events) && q.Limit > 0; next++ {
		if e := &f.events[next]; q.Types.Has(e.Type) && (q.SKU == "" || e.Concerns(q.SKU)) {
			q.Limit--
			if !visit(1, e) {
				break
			}
		}
	}
	return feedreader.Page{Cursor: strconv.Itoa(from), Next: strconv.Itoa(next), More: next < len(f.events)}, nil
}

// Wait implements api.Feed.
func (f *Feed) Wait(ctx context.Context, _ *feedreader.Page) {
	select {
	case <-time.After(10 * time.Millisecond):
	case <-ctx.Done():
	}
}

// EveryEventType returns one event of each type, with all fields set.
func EveryEventType(at time.Time) (events []stock.Event) {
	now := stock.TimeOf(at)
	reasons := map[stock.EventType]string{
		stock.EventRefundDue: "too_late", stock.EventRefunded: "too_late", stock.EventAdjusted: "why", stock.EventFrozen: "broken",
	}
	for _, t := range stock.AllEventTypes() {
		e := stock.Event{
			Type: t, Issuer: 20_172_887, Index: 1841, Number: 7, Seq: uint32(len(events)), Time: now, SKU: "sneaker",
			Stock: 1000, Held: 57, Sold: 943, Order: stock.OrderID{SKU: 7, Counter: 1}, User: "ada", ClientRef: "cart-1",
			Key: "secret-key", PaymentID: "p1", Owner: "shop", Qty: 2, Restocked: 1, ExpiresAt: now + 120_000, Delta: -3,
			Spec: &stock.Spec{Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 2}, Changed: []string{"max_qty"},
			Revision: 2, Reason: reasons[t], Variant: "42",
			Variants: []stock.EventVariant{{Name: "42", Group: "men", Stock: 100, Held: 7, Sold: 93, Shortfall: 1}},
			Score:    -7, Wave: "far", Incentive: 100, Seed: stock.Hash{1}, Digest: stock.Hash{2}, PublicValue: "7d1f",
			Amount: stock.AmountOf(1000), RefundAmount: stock.AmountOf(666), Total: stock.AmountOf(1000), PaidAmount: stock.AmountOf(1450),
		}
		e.Lines = []stock.EventLine{{Address: stock.Address{SKU: e.SKU, Number: e.Number}, Variant: "42", Ref: "gift", Qty: e.Qty, Amount: e.Amount}}
		e.Lines[0].UnitPrice = stock.AmountOf(550)
		e.Lines[0].Discounts = stock.DiscountsOf([]stock.Discount{{Promotion: "welcome", Amount: 100}})
		if t == stock.EventReturned {
			e.Lines[0].RefundAmount = e.RefundAmount
		}
		e.SKUDeleted = t == stock.EventRefunded
		events = append(events, e)
	}
	return events
}
