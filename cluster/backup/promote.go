// This file has what a site promotion adds to a restore: a freeze or a margin for each SKU.
//
// The standby lacks the primary's last entries, so units that those entries sold look available.
// The guard follows the repairs of carts, because a repair can turn sold units into available ones,
// which the margin must cover too.

package backup

import (
	"fmt"

	"holdfast/stock/ledger"
)

// withholdEntryBytes keeps the events of one entry few, however many SKUs a shard has.
const withholdEntryBytes = 16 << 10

// Guard keeps a promoted site from selling the units that the lost site sold last.
type Guard struct {
	// Freeze and Margin apply to each SKU; see ledger.Withhold.
	Freeze bool
	Margin int64
	// Changed is called for each SKU that the guard changes. It omits SKUs that were frozen
	// before, so reopening the listed SKUs does not resume a sale that an operator has stopped.
	Changed func(sku string, withheld int64)
}

// write adds a Withhold for each SKU that it changes. The books must have applied their repairs.
func (g *Guard) write(books []*ledger.Book, entries *logEntryWriter) error {
	for _, book := range books {
		book.EachReal(func(l *ledger.Ledger) {
			sku := l.View()
			c := &ledger.Withhold{SKU: sku.Spec.SKU, Freeze: g.Freeze, Margin: g.Margin}
			freezes, units := c.Effect(l)
			if !freezes && units == 0 {
				return
			}
			entries.add(c)
			if !sku.Frozen {
				g.Changed(c.SKU, units)
			}
		})
	}
	if err := entries.close(); err != nil {
		return fmt.Errorf("backup: write the freeze or the margin: %w", err)
	}
	return nil
}
