// This file finishes the requests that begin at one SKU, and turn out to need others.

package cart

import (
	"context"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// unfinished reports whether an outcome needs finish before a client may see it.
func unfinished(out *stock.Outcome) bool {
	return out.Decision != nil || out.Transaction != nil || out.Page != nil || out.Code == stock.Busy
}

func (r runner) finish(ctx context.Context, request ledger.Request, out stock.Outcome) stock.Outcome {
	if pay, ok := request.(*ledger.Pay); ok && out.Transaction != nil {
		return r.payLate(ctx, pay, out)
	}
	caller, _ := ledger.CallerOf(request)
	if out.Page != nil {
		return r.completePage(ctx, caller, out)
	}
	return r.settle(ctx, ledger.Party(caller), out)
}

// payLate runs the transaction that a payment has opened or joined (R45). After an abort that
// leaves the payment undecided, it reports the payment again.
func (r runner) payLate(ctx context.Context, pay *ledger.Pay, begun stock.Outcome) stock.Outcome {
	c := r.newCall(pay.Meta, nil, nil)
	c.recovery = pay.Recovery
	c.payment = pay
	return c.repeat(ctx, func(ctx context.Context, repeated bool) stock.Outcome {
		if repeated {
			again := *pay
			again.Meta = c.meta
			begun = r.send(ctx, &again)
		}
		if begun.Transaction == nil {
			return begun
		}
		c.copyInFlight = c.copyInFlight || begun.Resent
		return c.follow(ctx, begun)
	})
}

// completePage reads the orders of which the page's SKU has only a reservation. The page fails if a
// coordinator is unreachable, or a shop would conclude that the order was never placed.
func (r runner) completePage(ctx context.Context, caller string, out stock.Outcome) stock.Outcome {
	page := out.Page
	var missing []*stock.Order
	var reads []ledger.Request
	for i := range page.Orders {
		if o := &page.Orders[i]; o.State == 0 {
			missing = append(missing, o)
			reads = append(reads, &ledger.GetOrder{Order: o.ID, Caller: caller})
		}
	}
	if len(reads) == 0 {
		return out
	}
	ofPage := func(line stock.Line) bool { return line.SKU == page.SKU }
	for i, read := range r.sendAll(ctx, reads) {
		// A reservation can be behind its order, which may be evicted or may have removed the SKU.
		switch {
		case read.Code == stock.OrderNotFound:
		case read.Code != stock.OK:
			return failedQuery(read)
		case slices.ContainsFunc(read.Order.Lines(), ofPage):
			*missing[i] = *read.Order
		}
	}
	page.Orders = slices.DeleteFunc(page.Orders, func(o stock.Order) bool { return o.State == 0 })
	return out
}
