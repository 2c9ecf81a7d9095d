// This file has the workload of carts and changes, and their checks beyond package sale.

package simtest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast/bench/sale"
	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// cartSituations are the counters that prove that a run has tested carts. Only many runs together
// must have the rareCartSituations.
var (
	cartSituations     = []string{"carts", "cart_changes"}
	rareCartSituations = []string{"cart_aborts", "dropped_lines", "item_carts", "cart_returns", "cart_expiries", "cart_amounts"}
)

// quotaPrefix starts the name of the SKU that has a shelf's limit per user.
const quotaPrefix = "hall"

// openShelf creates a quota and three more SKUs. Carts then order them with the given others.
func (c *client) openShelf(ctx context.Context, quota, seat, box, plain string, others ...string) bool {
	for _, spec := range []stock.Spec{
		{SKU: quota, Stock: 8 + c.rng.Int64N(15), LimitPerUser: 5}, {SKU: seat}, {SKU: box}, {SKU: plain},
	} {
		if spec.Stock == 0 {
			spec.Stock = 4 + c.rng.Int64N(15)
		}
		spec.Mode = stock.ModeHold
		spec.MaxQty = 3
		spec.Hot = c.rng.IntN(3) == 0
		spec.HoldTTLMS = 300 + c.rng.Int64N(1200)
		spec.MaxHoldMS = 2 * spec.HoldTTLMS
		if !c.create(ctx, spec) {
			return false
		}
	}
	c.sim.shelves.add(append([]string{quota, seat, box, plain}, others...))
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

func (c *client) linesOf(skus []string) (lines []cart.Line) {
	for i, sku := range skus {
		lines = append(lines, cart.Line{SKU: sku, Qty: 1 + c.rng.Int64N(4)/3, Optional: i > 0 && c.rng.IntN(4) == 0})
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

// buyCart places an order and may change it. It then pays, cancels, extends or abandons it.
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
	case percent < 45:
		// checkItems compares SoldTotal with the orders, so items have no returns.
		if c.payCart(ctx, o.ID, revision) && !isItem(o.SKU) && c.think(ctx, pause/2) {
			c.returnCart(ctx, o)
		}
	case percent < 70:
		c.do(ctx, "", &ledger.Cancel{Order: o.ID})
	case percent < 80:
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
	payment := fmt.Sprint("pay-", id, "-", revision)
	out := c.do(ctx, "", &ledger.Pay{Order: id, PaymentID: payment, Revision: revision})
	if out.Refund != nil {
		c.do(ctx, "", &ledger.MarkRefunded{Order: id, PaymentID: payment})
	}
	return out.Code == stock.OK && out.Refund == nil
}

// returnCart returns the whole order, one unit of its coordinator, or nothing.
func (c *client) returnCart(ctx context.Context, o *stock.Order) {
	back := ledger.Return{Order: o.ID, Restock: c.rng.IntN(4) > 0}
	switch c.rng.IntN(4) {
	case 0:
		return
	case 1:
		back.SKU = o.SKU
		back.Qty = 1
	}
	c.retry(ctx, "", func(m ledger.Meta) ledger.Request {
		back.Meta = m
		return new(back)
	})
}

func saleLines(lines []cart.Line) (list []sale.Line) {
	for _, line := range lines {
		list = append(list, sale.Line{SKU: line.SKU, Qty: line.Qty, Optional: line.Optional})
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

// countCart counts the situations that the new state of a row shows.
func (r *replay) countCart(before, o *stock.Order) {
	if o.Cart == nil {
		return
	}
	first := before.State == 0
	isOrder := !o.IsParticipant()
	for situation, happened := range map[string]bool{
		"carts":         first && isOrder && o.Cart.Rows > 1,
		"item_carts":    first && isOrder && isItem(o.SKU),
		"dropped_lines": first && len(o.Cart.Dropped) > 0,
		"cart_changes":  isOrder && o.Cart.Revision > before.Link().Revision,
		"cart_returns":  !isOrder && o.ReturnedQty > before.ReturnedQty,
		"cart_amounts":  first && !isOrder && o.Amount.Present(),
		"cart_expiries": !isOrder && o.State == stock.StateExpired,
	} {
		if happened {
			r.stats.counts[situation]++
		}
	}
}

// checkAmount requires that a held or sold row has the amount of its line in the order, and that
// this is the price of its quantity.
func (r *replay) checkAmount(row *stock.Order) {
	if row.Amount.Present() && row.Amount != priceOf(row.Qty) {
		r.fail("%v has the amount %v for %d units", row.ID, row.Amount, row.Qty)
	}
	order := r.orders[row.Link().Cart]
	for _, line := range order.Parts() {
		if line.SKU == row.SKU && line.Amount != row.Amount {
			r.fail("%v has the amount %v, but its line in %v has %v", row.ID, row.Amount, order.ID, line.Amount)
		}
	}
}

// checkSettled requires that no transaction or decision is left. Each held or sold unit must then
// be in a row, and no user may exceed the limit of a quota.
func (r *replay) checkSettled() {
	r.book.Each(func(l *ledger.Ledger) {
		if l.Prepared() != 0 || len(l.InProgress()) > 0 {
			r.fail("%s still has %d prepared units and the unresolved orders %v", l.Name(), l.Prepared(), l.InProgress())
		}
	})
	type quotaUser struct{ quota, user string }
	held := map[uint32]int64{}
	sold := map[uint32]int64{}
	drawn := map[quotaUser]int64{}
	for id, o := range r.orders {
		switch o.State {
		case stock.StateHeld:
			held[id.SKU] += o.Qty
		case stock.StateConfirmed:
			sold[id.SKU] += o.Qty - o.ReturnedQty
		default:
			continue
		}
		r.checkAmount(&o)
		if strings.HasPrefix(o.SKU, quotaPrefix) {
			drawn[quotaUser{o.SKU, o.User}] += o.Qty - o.ReturnedQty
		}
	}
	for _, k := range r.skus {
		if k.Held != held[k.Number] || k.Sold != sold[k.Number] {
			r.fail("the orders hold %d units and bought %d, but the SKU is %+v", held[k.Number], sold[k.Number], k)
		}
	}
	for u, units := range drawn {
		if limit := r.skus[u.quota].LimitPerUser; limit > 0 && units > limit {
			r.fail("%s has %d units of the quota %s, whose limit is %d", u.user, units, u.quota, limit)
		}
	}
}
