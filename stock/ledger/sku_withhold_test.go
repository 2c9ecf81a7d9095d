package ledger

import (
	"testing"

	"holdfast/stock"
)

func TestWithholdTakesAvailableUnitsAndThenHolds(t *testing.T) {
	for name, c := range map[string]struct{ margin, available, shortfall, afterCancel int64 }{
		"no margin":          {0, 70, 0, 80},
		"below available":    {50, 20, 0, 30},
		"part of the holds":  {74, 0, 4, 6},
		"more than there is": {stock.MaxStock, 0, 10, 0},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWarehouse(t, 100)
			w.sell(20)
			hold := w.hold(10)
			w.do(&Withhold{SKU: "tea", Margin: c.margin})
			w.has(c.available, 10, 20, c.shortfall)
			w.do(&Cancel{Order: hold})
			w.has(c.afterCancel, 0, 20, 0)
		})
	}
}

func TestWithholdLastsUntilALaterCount(t *testing.T) {
	w := newWarehouse(t, 100)
	earlier := w.count(100, 0)
	w.do(&Withhold{SKU: "tea", Margin: 30})
	if out := w.try(earlier); out.Code != stock.StaleCount {
		t.Errorf("an earlier count: %v", out.Code)
	}
	w.do(w.count(95, 0))
	w.has(95, 0, 0, 0)
}
