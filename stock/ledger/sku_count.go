// This file checks and applies absolute stock counts, and lists the orders behind a shortfall.

package ledger

import (
	"bytes"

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

// planCount adds a count, which may be nil, to the plan, or returns its refusal.
func (p *upsertPlan) planCount(l *Ledger, v variant, c *balance.Count, now stock.Time) stock.Outcome {
	before := l.balanceOf(v)
	if c == nil || before.IsLastCount(c) {
		return stock.Outcome{}
	}
	if out := l.checkCount(v, c, now); out.Code != 0 {
		return out
	}
	after := *before
	delta := after.Count(c)
	if l.spec.Codes && after.Net() > before.Net() { // The sender's list may still have a used code.
		return stock.Outcome{}
	}
	p.sums.ReplacePart(before, &after)
	if p.sums.CheckSum() != nil {
		return invalid("on_hand", "overflows a counter")
	}
	p.counts = append(p.counts, plannedCount{v, c})
	p.removed += max(0, -delta)
	if after.Net() != before.Net() {
		p.out.Result = stock.Updated
	}
	return stock.Outcome{}
}

// checkCount returns the refusal of a new count, or zero.
func (l *Ledger) checkCount(v variant, c *balance.Count, now stock.Time) stock.Outcome {
	if out := checkCountAlone(c, now); out.Code != 0 {
		return out
	}
	owner := "SKU"
	if v != 0 {
		owner = "variant"
	}
	b := l.balanceOf(v)
	have := b.Counters()
	switch net := b.NetAfter(c); {
	case c.SoldSeen > have.SoldTotal:
		return invalid("sold_seen", "is above the "+owner+"'s sold_total; read sold_total again before you count")
	case b.UnseenReturns(c) < 0:
		return invalid("returned_seen", "is above the "+owner+"'s returned_total; read returned_total again")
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
func (l *Ledger) applyCount(v variant, c *balance.Count) {
	before := l.balanceOf(v).Net()
	delta := l.editBalance(v).Count(c)
	l.saveBalance(v)
	if l.balanceOf(v).Net() == before {
		return
	}
	l.touch()
	l.recordSKU(stock.EventCounted, skuChange{delta: delta, variant: l.variantName(v)})
}

// MaxShortfallOrders is the most orders that GetShortfall returns.
const MaxShortfallOrders = 100

// GetShortfall reads a SKU and, as Outcome.Page, its newest held orders that together cover its
// shortfall. Their users have waited the least, so a shop would cancel these first.
type GetShortfall struct {
	SKU string
	// Variant is required on a SKU with variants.
	Variant string
}

// Kind implements [Request].
func (*GetShortfall) Kind() Kind { return kindGetShortfall }

// Target implements [Request].
func (q *GetShortfall) Target() Target { return skuTarget(q.SKU) }

func (q *GetShortfall) fields(codec *stock.Codec) {
	codeKind(codec, kindGetShortfall, 2)
	codec.SKUName(&q.SKU)
	codec.Text(&q.Variant, stock.MaxNameBytes)
}

func (*GetShortfall) maxPageBytes() int { return MaxOrderPageBytes(MaxShortfallOrders) }

// answer runs in the actor that sells the SKU, so it skips the pages without unpaid orders. It then
// scans at most one page for each held order of the SKU.
func (q *GetShortfall) answer(_ *Admission, l *Ledger, _ stock.Time, _ *Flight) (Action, stock.Outcome) {
	v, refusal := l.selectVariant(q.Variant)
	if refusal.Code != 0 {
		return Reply, refusal
	}
	page := &stock.Page{SKU: l.spec.SKU, Number: l.number}
	uncovered := min(l.balanceOf(v).Shortfall(), l.balanceOf(v).Held())
	lines := 0
	name := stock.NewEncoder(nil)
	name.Text(new(l.variantName(v)), stock.MaxNameBytes)
	for counter := l.rows.len(); counter > 0 && uncovered > 0 && len(page.Orders) < MaxShortfallOrders; counter-- {
		if pg := l.rows.pages[(counter-1)/paged.PageRows]; pg == nil || pg.pending == 0 {
			counter -= (counter - 1) % paged.PageRows
			continue
		}
		if l.rows.state(counter-1) != stock.StateHeld || !l.mayHaveVariant(counter, v, name.Bytes()) {
			continue
		}
		// A cart that has removed its coordinator's line would free nothing here.
		r := l.find(counter)
		if units := l.rowPortions(&r).of(v); units > 0 {
			uncovered -= units
			lines += l.list(page, counter, &r)
		}
		if lines > MaxPageLines(MaxShortfallOrders) {
			break
		}
	}
	return Reply, stock.Outcome{Code: stock.OK, SKU: l.View(), Variant: l.viewIfNamed(v), Page: page}
}

// mayHaveVariant saves decoding the orders of other variants. It has no false negatives.
func (l *Ledger) mayHaveVariant(counter uint64, v variant, encodedName []byte) bool {
	r := l.rows.numbers(counter - 1)
	if l.variantsInCart(&r) {
		return bytes.Contains(r.cart, encodedName)
	}
	return r.variant == v
}
