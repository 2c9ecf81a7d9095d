// This file applies absolute stock counts, and keeps the shortfall that a low count leaves.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/internal/paged"
)

// Count is an absolute number of units from a system that books the sales too, such as an ERP.
// Sales go on while it counts, so the count names the sales that it has booked.
type Count struct {
	// OnHand is the units that belong to no sale known to the sender. It includes held units.
	OnHand int64
	// SoldSeen is the part of SKU.SoldTotal that the sender had booked when it counted.
	SoldSeen int64
	// At is when the sender counted. The later count wins.
	At stock.Time
}

// MaxCountAheadMS is how far the time of a count may be ahead of log time. Without a limit, one
// wrong date would make all counts before that date stale.
const MaxCountAheadMS = 60_000

func codeCount(c *stock.Codec, n *Count) {
	c.Array(3)
	c.Int(&n.OnHand)
	c.Int(&n.SoldSeen)
	c.Time(&n.At)
}

// counts is the part of a ledger's state that counts need.
type counts struct {
	// SoldTotal is the units ever sold. It stops at MaxStock, where checkCount refuses all counts.
	SoldTotal int64
	// Shortfall is the held and sold units that the last count did not cover.
	// Invariant: Shortfall > 0 implies available == 0.
	Shortfall int64
	// CountedAt is the latest time of the creation, an adjustment or a count.
	CountedAt stock.Time
	// LastAt and LastUnits, which is OnHand + SoldSeen, identify the last count. Both are zero
	// before the first count.
	LastAt    stock.Time
	LastUnits int64
}

// check runs the checks that need no SKU. It returns a refusal or zero.
func (c *Count) check(now stock.Time) stock.Outcome {
	switch {
	case c.OnHand < 0 || c.OnHand > stock.MaxStock:
		return invalid("on_hand", "must be 0 to 9007199254740991")
	case c.SoldSeen < 0 || c.SoldSeen > stock.MaxStock:
		return invalid("sold_seen", "must be 0 to 9007199254740991")
	case c.At <= 0:
		return invalid("counted_at", "must be after 1970")
	case c.At > now.Add(MaxCountAheadMS):
		return invalid("counted_at", "is more than 60 s in the future; check the sender's clock and time zone")
	}
	return stock.Outcome{}
}

// repeatsLastCount compares the sum, because booking a sale moves units from OnHand to SoldSeen.
func (l *Ledger) repeatsLastCount(c *Count) bool {
	return c.At > 0 && c.At == l.counts.LastAt && c.OnHand+c.SoldSeen == l.counts.LastUnits
}

// checkCount returns the refusal of a new count, or zero.
func (l *Ledger) checkCount(c *Count, now stock.Time) stock.Outcome {
	if out := c.check(now); out.Code != 0 {
		return out
	}
	switch net := l.netAfter(c); {
	case c.SoldSeen > l.counts.SoldTotal:
		return invalid("sold_seen", "is above the SKU's sold_total; read sold_total again before you count")
	case c.At <= l.counts.CountedAt:
		return refuseWith(stock.StaleCount, stock.Detail{CountedAt: l.counts.CountedAt})
	case l.counts.SoldTotal == stock.MaxStock:
		return invalid("sku", "has sold more units than sold_total can count")
	case net < -stock.MaxStock || net > stock.MaxStock-l.held-l.sold:
		return invalid("on_hand", "overflows a counter")
	}
	return stock.Outcome{}
}

// net returns the available units or, as a negative number, the shortfall.
func (l *Ledger) net() int64 { return l.available - l.counts.Shortfall }

// unsold returns the units that are available or can become available when holds end.
func (l *Ledger) unsold() int64 { return max(0, l.net()+l.held) }

// netAfter returns what net would be after the count. No term exceeds MaxStock, so the sum cannot
// overflow.
func (l *Ledger) netAfter(c *Count) int64 {
	return c.OnHand - (l.counts.SoldTotal - c.SoldSeen) - l.held
}

// applyCount replaces the available units and the shortfall. An ERP sends mostly counts that change
// neither, so these write no row and no event.
func (l *Ledger) applyCount(c *Count) {
	l.noteCount(c)
	net := l.netAfter(c)
	if net == l.net() {
		return
	}
	delta := max(0, net) - l.available
	l.available += delta
	l.counts.Shortfall = max(0, -net)
	l.addStock(delta)
	l.touch()
	l.recordSKU(stock.EventCounted, skuChange{delta: delta})
}

func (l *Ledger) noteCount(c *Count) {
	l.counts.CountedAt = max(l.counts.CountedAt, c.At)
	l.counts.LastAt, l.counts.LastUnits = c.At, c.OnHand+c.SoldSeen
}

// restock makes units available. It is the only way to do so besides a count. Units first lower the
// shortfall and leave the stock, because the last count has shown that they do not exist.
func (l *Ledger) restock(units int64) {
	missing := min(units, l.counts.Shortfall)
	l.available += units - missing
	if missing > 0 {
		l.counts.Shortfall -= missing
		l.addStock(-missing)
	}
}

func (l *Ledger) addStock(delta int64) {
	l.keepCreation()
	l.spec.Stock += delta
}

// addSold counts a sale. The caller has taken the units from available or held.
func (l *Ledger) addSold(units int64) {
	l.sold += units
	l.counts.SoldTotal = min(l.counts.SoldTotal+units, stock.MaxStock)
}

// countsBalanced is the part of Ledger.balanced for the counts.
func (l *Ledger) countsBalanced() bool {
	shortfall := l.counts.Shortfall
	return l.sold <= l.counts.SoldTotal && (shortfall == 0 || shortfall > 0 && l.available == 0)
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
	uncovered, parts := min(l.counts.Shortfall, l.held), 0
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
			uncovered, parts = uncovered-r.qty, parts+listedParts(o)
		}
		if parts > maxPageParts(MaxShortfallOrders) {
			break
		}
	}
	return Reply, stock.Outcome{Code: stock.OK, SKU: l.View(), Page: page}
}
