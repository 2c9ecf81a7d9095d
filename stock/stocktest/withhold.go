package stocktest

import (
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// withhold books the whole margin as missing, and then covers it from the available units.
func (o *Oracle) withhold(at stock.Position, c *ledger.Withhold) {
	s, _ := o.find(c.SKU)
	if s == nil || s.row.Broken {
		return
	}
	before := s.row
	s.row.Frozen = s.row.Frozen || c.Freeze
	s.row.Shortfall = min(s.row.Shortfall+min(c.Margin, s.row.Stock-s.row.Sold), stock.MaxStock)
	if s.row.Shortfall != before.Shortfall {
		s.row.CountedAt = max(s.row.CountedAt, at.Now)
		s.coverShortfall()
	}
	if s.row != before {
		s.touch(at)
	}
}

func (g *generator) withhold() ledger.Command {
	c := &ledger.Withhold{SKU: g.sku(), Freeze: g.roll(5) == 4}
	c.Margin = oneOf(g, 1, 0, 2, g.oracle.Counters(c.SKU).Available+1, stock.MaxStock)
	return c
}
