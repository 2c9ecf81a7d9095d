// This file has the workload of carts and changes, and their checks beyond package sale.

package simtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/bench/sale"
	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// cartSituations are the counters that prove that a run has tested carts. Only many runs together
// must have the rareCartSituations.
var (
	cartSituations     = []string{"carts", "cart_changes", "variant_orders", "picks", "carts_paid_late"}
	rareCartSituations = []string{
		"cart_aborts", "dropped_lines", "item_carts", "cart_returns", "cart_expiries", "cart_amounts",
		"one_sku_lines", "late_cart_refunds", "forgotten_orders",
	}
)

// quotaPrefix starts the name of the SKU that has a shelf's limit per user.
const quotaPrefix = "hall"

// openShelf creates a quota and three more SKUs. Carts then order them with the given others.
func (c *client) openShelf(ctx context.Context, quota, seat, box, sized string, others ...string) bool {
	for _, spec := range []stock.Spec{
		{SKU: quota, Stock: 8 + c.rng.Int64N(15), LimitPerUser: 5}, {SKU: seat}, {SKU: box}, {SKU: sized},
	} {
		if spec.Stock == 0 {
			spec.Stock = 4 + c.rng.Int64N(15)
		}
		spec.Mode = stock.ModeHold
		spec.MaxQty = 3
		spec.Hot = c.rng.IntN(3) == 0
		spec.HoldTTLMS = 300 + c.rng.Int64N(1200)
		spec.MaxHoldMS = 2 * spec.HoldTTLMS
		spec.LatePaymentMS = 3000 + c.rng.Int64N(7000)
		if !c.create(ctx, spec, c.drawVariants(&spec)...) {
			return false
		}
	}
	c.sim.shelves.add(append([]string{quota, seat, box, sized}, others...))
	return true
}

// shelfLines draws up to three lines from the newest shelf, and usually adds its quota.
func (c *client) shelfLines() []cart.Line {
	shelf := lastN(c.sim.shelves.all(), 1)[0]
	skus := slices.Clone(shelf[1:])
	c.rng.Shuffle(len(skus), func(i, j int) { skus[i], skus[j] = skus[j], skus[i] })
	lines := c.linesOf(skus[:1+c.rng.IntN(3)])
	if c.rng.IntN(4) > 0 {
		lines = append(lines, c.linesOf(shelf[:1])...)
	}
	return lines
}

// itemLines draws several lines of the catalogue's SKUs.
func (c *client) itemLines() []cart.Line {
	return c.linesOf(pick(c.rng, [][]string{{keptItem, purgedItem}, {seatItem, keptItem}, {seatItem, keptItem, purgedItem}}))
}

// linesOf draws a line for each SKU, which may have any_of, and sometimes a second one.
func (c *client) linesOf(skus []string) (lines []cart.Line) {
	for i, sku := range skus {
		line := cart.Line{SKU: sku, Variant: c.pickVariant(sku), Qty: 1 + c.rng.Int64N(4)/3, Optional: i > 0 && c.rng.IntN(4) == 0}
		second := cart.Line{SKU: sku, Variant: c.pickVariant(sku), Ref: "child", Qty: 1, Optional: c.rng.IntN(2) == 0}
		if line.Variant != "" && c.rng.IntN(2) == 0 {
			line.AnyOf = pick(c.rng, [][]string{{line.Variant, backGroup}, {frontGroup, backGroup}})
			line.Variant = ""
			line.Ref = pickedRef
		}
		lines = append(lines, line)
		if c.rng.IntN(5) == 0 {
			lines = append(lines, second)
		}
	}
	return lines
}

// priceOf differs for each quantity, and two units do not divide it.
func priceOf(qty int64) stock.Amount { return stock.AmountOf(1000*qty - 1) }

// withAmounts gives every line that draw returns its price.
func withAmounts(draw func() []cart.Line) func() []cart.Line {
	return func() []cart.Line {
		lines := draw()
		for i := range lines {
			lines[i].Amount = priceOf(lines[i].Qty)
		}
		return lines
	}
}

// buyCarts orders from the shelves until ctx ends, with the given mean pause between requests.
func (c *client) buyCarts(ctx context.Context, pause time.Duration) {
	for c.think(ctx, pause) {
		c.buyCart(ctx, fmt.Sprint("u", c.rng.IntN(8)), c.shelfLines, pause)
	}
}

// buyItemCarts is buyCarts for SKUs that are counted and deleted, and for users who are erased.
func (c *client) buyItemCarts(ctx context.Context) {
	const pause = 200 * time.Millisecond
	for c.think(ctx, pause) {
		c.buyCart(ctx, shopper(c.rng.IntN(shoppers)), c.itemLines, pause)
	}
}

func (c *client) think(ctx context.Context, mean time.Duration) bool {
	return sleep(ctx, time.Duration(c.rng.Int64N(int64(2*mean))))
}

// buyCart places an order and may change it. It then pays it in time or late, or cancels, extends
// or abandons it.
func (c *client) buyCart(ctx context.Context, user string, draw func() []cart.Line, pause time.Duration) {
	if c.rng.IntN(2) == 0 {
		draw = withAmounts(draw)
	}
	o := c.placeCart(ctx, cart.Placement{Meta: ledger.Meta{Key: c.newKey()}, User: user, Lines: draw()})
	if o == nil {
		return
	}
	revision := int64(1)
	for c.think(ctx, pause/2) && c.rng.IntN(2) == 0 {
		if !c.changeCart(ctx, cart.Change{Order: o.ID, Revision: revision, Lines: draw()}) {
			break
		}
		revision++
	}
	if revision > 1 && c.rng.IntN(4) == 0 {
		c.payCart(ctx, o.ID, revision-1)
	}
	switch percent := c.rng.IntN(100); {
	case ctx.Err() != nil:
	case percent < 20:
		c.payLate(ctx, o, revision)
	case percent < 55:
		// checkItems compares SoldTotal with the orders, so items have no returns.
		if c.payCart(ctx, o.ID, revision) && !isItem(o.SKU) && c.think(ctx, pause/2) {
			c.returnCart(ctx, o)
		}
	case percent < 75:
		c.do(ctx, "", &ledger.Cancel{Order: o.ID})
	case percent < 85:
		c.do(ctx, "", &ledger.Amend{Order: o.ID, ExpiresAt: o.ExpiresAt.Add(200)})
	}
}

// placeCart retries or fences an unknown outcome. Sometimes it repeats a success too, like a double
// click. It returns the order if it was accepted.
func (c *client) placeCart(ctx context.Context, p cart.Placement) (o *stock.Order) {
	for range maxAttempts {
		out := c.do(ctx, "", new(p))
		p.Retry = true
		if out.Code == stock.OK {
			o = out.Order
		}
		switch again := c.rng.IntN(5) == 0; {
		case p.Coordinator() == purgedItem: // A purge forgets the key.
			return o
		case out.Code == stock.OutcomeUnknown && again && !isItem(p.Coordinator()):
			c.do(ctx, "", &ledger.Fence{Meta: ledger.Meta{Key: p.Key}, SKU: p.Coordinator()})
		case out.Code == stock.OutcomeUnknown, out.Code == stock.OK && again:
		default:
			return o
		}
	}
	return o
}

// changeCart retries an unknown outcome, and reports whether the change was accepted.
func (c *client) changeCart(ctx context.Context, change cart.Change) bool {
	for range maxAttempts {
		if out := c.do(ctx, "", new(change)); out.Code != stock.OutcomeUnknown {
			return out.Code == stock.OK
		}
		change.Retry = true
	}
	return false
}

// payCart reports whether the payment for a revision bought the order. It pays a refund back.
func (c *client) payCart(ctx context.Context, id stock.OrderID, revision int64) bool {
	return c.report(ctx, id, fmt.Sprint("pay-", id, "-", revision), revision)
}

func (c *client) report(ctx context.Context, id stock.OrderID, payment string, revision int64) bool {
	out := c.do(ctx, "", &ledger.Pay{Order: id, PaymentID: payment, Revision: revision})
	if out.Refund != nil {
		c.do(ctx, "", &ledger.MarkRefunded{Order: id, PaymentID: payment})
	}
	return out.Code == stock.OK && out.Refund == nil
}

// payLate pays about when the hold ends. At the same time, another node may get the same payment, a
// second one, or a call that refuses it (R28).
func (c *client) payLate(ctx context.Context, o *stock.Order, revision int64) {
	if !sleep(ctx, min(time.Until(o.ExpiresAt.Std()), 2*time.Second)+millis(c.rng, 0, 10)<<c.rng.IntN(6)) {
		return
	}
	payment := "late-" + o.ID.String()
	rival := c.sim.newClient(c.id)
	var both sync.WaitGroup
	both.Go(func() {
		sleep(ctx, millis(rival.rng, 0, 5))
		switch rival.rng.IntN(6) {
		case 0:
			rival.report(ctx, o.ID, payment, revision)
		case 1:
			rival.payCart(ctx, o.ID, revision)
		case 2:
			rival.do(ctx, "", &ledger.MarkRefunded{Order: o.ID, PaymentID: payment})
		case 3:
			rival.do(ctx, "", &ledger.Confirm{Order: o.ID, PaymentID: payment, Revision: revision})
		}
	})
	if !c.report(ctx, o.ID, payment, revision) {
		c.report(ctx, o.ID, payment, revision)
	}
	both.Wait()
}

// buyLate creates two SKUs with variants, and orders them until a late payment has bought a cart.
// It outlasts the faults, so every run has that situation.
func (c *client) buyLate(skus ...string) {
	ctx, cancel := within(10 * time.Minute)
	defer cancel()
	var lines []cart.Line
	for _, sku := range skus {
		spec := stock.Spec{SKU: sku, Stock: 100, Mode: stock.ModeHold, HoldTTLMS: 50, MaxQty: 1, LatePaymentMS: 10_000}
		c.create(ctx, spec, c.drawVariants(&spec)...)
		lines = append(lines, cart.Line{SKU: sku, AnyOf: []string{frontGroup, backGroup}, Ref: pickedRef, Qty: 1})
	}
	for ctx.Err() == nil {
		o := c.placeCart(ctx, cart.Placement{Meta: ledger.Meta{Key: c.newKey()}, User: "slow", Lines: lines})
		if !sleep(ctx, 100*time.Millisecond) || o == nil {
			continue
		}
		if paid := c.do(ctx, "", &ledger.Pay{Order: o.ID, PaymentID: "late"}).Order; paid != nil && paid.PaidLate() {
			return
		}
	}
	c.sim.fail("no late payment has bought a cart")
}

// returnCart returns the whole order, one unit of a line, or nothing.
func (c *client) returnCart(ctx context.Context, o *stock.Order) {
	back := ledger.Return{Order: o.ID, Restock: c.rng.IntN(4) > 0}
	switch c.rng.IntN(4) {
	case 0:
		return
	case 1:
		line := pick(c.rng, o.Lines())
		back.SKU = line.SKU
		back.Variant = line.Variant
		back.Ref = &line.Ref
		back.Qty = 1
	}
	c.retry(ctx, "", func(m ledger.Meta) ledger.Request {
		back.Meta = m
		return new(back)
	})
}

func saleLines(lines []cart.Line) (list []sale.Line) {
	for _, line := range lines {
		list = append(list, sale.Line{
			SKU: line.SKU, Variant: line.Variant, AnyOf: strings.Join(line.AnyOf, ","), Ref: line.Ref, Qty: line.Qty, Optional: line.Optional,
		})
	}
	return list
}

// logPlacement records the reply to a cart, and returns the order as package sale names it.
func logPlacement(log *sale.Log, p *cart.Placement, out *stock.Outcome) sale.Order {
	k := sale.Cart{Key: p.Key, User: p.User, Lines: saleLines(p.Lines)}
	reply := sale.ReplyOf(out)
	if out.Code == stock.IdempotencyKeyReused && isItem(p.Coordinator()) { // The user was erased.
		reply.Status = sale.Unknown
	}
	log.PlacedCart(k, reply, sale.LinesOf(out.Order))
	return k.Order()
}

// refusedLater reports whether a retry of a change was refused, which is final for all of its
// attempts (R4). later are the calls that follow the change.
func refusedLater(change *cart.Change, later []call) bool {
	for _, c := range later {
		if q, ok := c.request.(*cart.Change); ok && q.Order == change.Order {
			if status := statusOf(c.out); !q.Retry || status != sale.Unknown {
				return q.Retry && status == sale.Refused && c.out.Code != stock.OrderNotFound
			}
		}
	}
	return false
}

// hasSeveralSKUs reports whether an order has a line of another SKU than its coordinator.
func hasSeveralSKUs(o *stock.Order) bool {
	return slices.ContainsFunc(o.Lines(), func(line stock.Line) bool { return line.SKU != o.SKU })
}

// countCart counts the situations that the new state of an order shows.
func (r *replay) countCart(before, o *stock.Order) {
	first := before.State == 0
	several := hasSeveralSKUs(o)
	has := func(match func(stock.Line) bool) bool { return slices.ContainsFunc(o.Lines(), match) }
	for situation, happened := range map[string]bool{
		"carts":           first && several,
		"one_sku_lines":   first && !several && len(o.Lines()) > 1,
		"variant_orders":  first && has(func(line stock.Line) bool { return line.Variant != "" }),
		"picks":           first && has(func(line stock.Line) bool { return line.Ref == pickedRef }),
		"item_carts":      first && several && isItem(o.SKU),
		"dropped_lines":   first && o.Cart != nil && len(o.Cart.Dropped) > 0,
		"cart_changes":    o.Revision() > before.Revision(),
		"cart_returns":    several && has(func(line stock.Line) bool { return line.Returned > 0 }),
		"cart_amounts":    first && several && o.Amount.Present(),
		"cart_expiries":   several && o.State == stock.StateExpired,
		"carts_paid_late": several && o.PaidLate(),
	} {
		if happened {
			r.stats.counts[situation]++
		}
	}
}

// countStep counts the situations that a command of a cart shows.
func (r *replay) countStep(c ledger.Command, out *stock.Outcome) {
	switch {
	case out.Code == stock.Aborted:
		r.stats.counts["cart_aborts"]++
	case c.Kind() == ledger.KindDecide && out.Refund != nil:
		r.stats.counts["late_cart_refunds"]++
	case c.Kind() == ledger.KindForget:
		r.stats.counts["forgotten_orders"]++
	}
}

// checkSettled is for a cluster with one shard.
func (r *replay) checkSettled() {
	r.checkDelivered()
	r.checkForgotten()
	r.checkLines()
}

// checkDelivered requires that no transaction or decision is left. A flush mark may have evicted an
// order just now.
func (r *replay) checkDelivered() {
	r.book.Each(func(l *ledger.Ledger) {
		unresolved := slices.DeleteFunc(l.InProgress(), func(id stock.OrderID) bool {
			d := l.Decision(id)
			return d != nil && d.Forget && r.book.Now() < d.Since.Add(recoveryTime.Milliseconds())
		})
		if l.Prepared() != 0 || len(unresolved) > 0 {
			r.fail("%s still has %d prepared units and the unresolved orders %v", l.Name(), l.Prepared(), unresolved)
		}
	})
}

// checkForgotten requires that no reservation with units has outlived its order (R44).
func (r *replay) checkForgotten() {
	inMemory := make(map[stock.OrderID]bool)
	r.book.Each(func(l *ledger.Ledger) {
		for _, o := range l.Orders() {
			inMemory[o.ID] = true
		}
		for _, id := range l.InProgress() {
			inMemory[id] = true
		}
	})
	r.book.Each(func(l *ledger.Ledger) {
		for _, reservation := range l.Reservations() {
			hasUnits := reservation.State.Pending() || reservation.State.Sold()
			if hasUnits && !inMemory[reservation.Order] {
				r.fail("%s keeps %+v, whose order has left memory", l.Name(), reservation)
			}
		}
	})
}
