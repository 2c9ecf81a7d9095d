// This file checks and applies absolute stock counts, and lists the orders behind a shortfall.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/paged"
)

// MaxCountAheadMS is how far the time of a count may be ahead of log time. Without a limit, one
// wrong date would make all counts before that date stale.
const MaxCountAheadMS = 60_000

func codeCount(c *stock.Codec, n *balance.Count) {
	c.Array(4)
	c.Int(&n.OnHand)
	c.Int(&n.SoldSeen)
	if stock.Present(c, &n.ReturnedSeen) {
		c.Int(n.ReturnedSeen)
	}
	c.Time(&n.At)
}

// checkCountAlone runs the checks that need no SKU. It returns a refusal or zero.
func checkCountAlone(c *balance.Count, now stock.Time) stock.Outcome {
	switch {
	case c.OnHand < 0 || c.OnHand > stock.MaxStock:
		return invalid("on_hand", "must be 0 to 9007199254740991")
	case c.SoldSeen < 0 || c.SoldSeen > stock.MaxStock:
		return invalid("sold_seen", "must be 0 to 9007199254740991")
	case c.ReturnedSeen != nil && (*c.ReturnedSeen < 0 || *c.ReturnedSeen > stock.MaxStock):
		return invalid("returned_seen", "must be 0 to 9007199254740991")
	case c.At <= 0:
		return invalid("counted_at", "must be after 1970")
	case c.At > now.Add(MaxCountAheadMS):
		return invalid("counted_at", "is more than 60 s in the future; check the sender's clock and time zone")
	}
	return stock.Outcome{}
}

// checkCount returns the refusal of a new count, or zero.
func (l *Ledger) checkCount(c *balance.Count, now stock.Time) stock.Outcome {
	if out := checkCountAlone(c, now); out.Code != 0 {
		return out
	}
	have := l.balance.Counters()
	switch net := l.balance.NetAfter(c); {
	case c.SoldSeen > have.SoldTotal:
		return invalid("sold_seen", "is above the SKU's sold_total; read sold_total again before you count")
	case l.balance.UnseenReturns(c) < 0:
		return invalid("returned_seen", "is above the SKU's returned_total; read returned_total again")
	case c.At <= have.CountedAt:
		return refuseWith(stock.StaleCount, stock.Detail{CountedAt: have.CountedAt})
	case c.ReturnedSeen == nil && c.At < have.ReturnedAt: // The count would undo that return.
		return refuseWith(stock.StaleCount, stock.Detail{CountedAt: have.ReturnedAt})
	case have.SoldTotal == stock.MaxStock:
		return invalid("sku", "has sold more units than sold_total can count")
	case net < -stock.MaxStock || net > stock.MaxStock-have.Held-have.Sold:
		return invalid("on_hand", "overflows a counter")
	}
	return stock.Outcome{}
}

// applyCount replaces the available units and the shortfall. An ERP sends mostly counts that change
// neither, so these write no row and no event.
func (l *Ledger) applyCount(c *balance.Count) {
	before := l.balance.Net()
	delta := l.balance.Count(c)
	if l.balance.Net() == before {
		return
	}
	l.touch()
	l.recordSKU(stock.EventCounted, skuChange{delta: delta})
}

// MaxShortfallOrders is the most orders that GetShortfall returns.
const MaxShortfallOrders = 100

// GetShortfall reads a SKU and, as Outcome.Page, its newest held orders that together cover its
// shortfall. Their users have waited the least, so a shop would cancel these first.
type GetShortfall struct {
	SKU string
}

// Kind implements [Request].
func (*GetShortfall) Kind() Kind { return kindGetShortfall }

// Target implements [Request].
func (q *GetShortfall) Target() Target { return skuTarget(q.SKU) }

func (q *GetShortfall) fields(codec *stock.Codec) {
	codeKind(codec, kindGetShortfall, 1)
	codec.SKUName(&q.SKU)
}

func (*GetShortfall) maxPageBytes() int { return maxOrderPageBytes(MaxShortfallOrders) }

// answer runs in the actor that sells the SKU, so it skips the pages without unpaid orders. It then
// scans at most one page for each held order that it finds.
func (*GetShortfall) answer(_ *Admission, l *Ledger, _ stock.Time, _ *Flight) (Action, stock.Outcome) {
	page := &stock.Page{SKU: l.spec.SKU, Number: l.number}
	uncovered := min(l.balance.Shortfall(), l.balance.Held())
	parts := 0
	for counter := l.rows.len(); counter > 0 && uncovered > 0 && len(page.Orders) < MaxShortfallOrders; counter-- {
		if pg := l.rows.pages[(counter-1)/paged.PageRows]; pg == nil || pg.pending == 0 {
			counter -= (counter - 1) % paged.PageRows
			continue
		}
		if l.rows.state(counter-1) != stock.StateHeld {
			continue
		}
		// A cart that has removed its coordinator's line would free nothing here.
		if r := l.find(counter); r.qty > 0 {
			o := l.view(counter, &r)
			page.Orders = append(page.Orders, *o)
			uncovered -= r.qty
			parts += listedParts(o)
		}
		if parts > maxPageParts(MaxShortfallOrders) {
			break
		}
	}
	return Reply, stock.Outcome{Code: stock.OK, SKU: l.View(), Page: page}
}
