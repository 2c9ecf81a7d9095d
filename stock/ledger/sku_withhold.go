// This file guards the stock after a site promotion. The promoted site lacks the last entries of
// the lost site, so units that those entries sold look available again.

package ledger

import "holdfast/stock"

// ReasonSitePromoted is the reason in the events of a Withhold.
const ReasonSitePromoted = "site_promoted"

// Withhold keeps units of a SKU from being sold twice. Only a site promotion writes it, before the
// new cluster's first term, so no order and no winning entry precedes it. It follows the repairs of
// carts, because those can turn sold units into available or held ones.
type Withhold struct {
	SKU string
	// Freeze stops the sale.
	Freeze bool
	// Margin is the most units to take out of the sale.
	Margin int64
}

// Kind implements [Request].
func (*Withhold) Kind() Kind { return KindWithhold }

// Target implements [Request].
func (c *Withhold) Target() Target { return skuTarget(c.SKU) }

// Head implements [Command].
func (*Withhold) Head() *Meta { return nil }

func (c *Withhold) fields(codec *stock.Codec) {
	codeKind(codec, KindWithhold, 3)
	codec.SKUName(&c.SKU)
	codec.Bool(&c.Freeze)
	codec.Int(&c.Margin)
	codec.Check(c.Margin >= 0, "negative margin")
}

// Effect returns whether the command would freeze the ledger, and the units that it would withhold.
// Held units count, because the lost site may have sold them.
func (c *Withhold) Effect(l *Ledger) (freezes bool, units int64) {
	if l.broken || l.Deleted() {
		return false, 0
	}
	return c.Freeze && !l.frozen, min(c.Margin, l.balance.Available()+l.balance.Held(), stock.MaxStock-l.balance.Shortfall())
}

func (c *Withhold) apply(l *Ledger) stock.Outcome {
	freezes, units := c.Effect(l)
	if freezes {
		l.frozen = true
		l.resetActivity()
		l.touch()
		l.recordSKU(stock.EventFrozen, skuChange{reason: ReasonSitePromoted})
	}
	if units > 0 {
		removed := l.balance.Withhold(units, l.now)
		l.touch()
		l.recordSKU(stock.EventAdjusted, skuChange{delta: -removed, reason: ReasonSitePromoted})
	}
	return stock.Outcome{Code: stock.OK}
}
