// This file puts the rows of a cart together. Each row has separate events, and the coordinator's
// row has the order's ID and state.

package explain

import (
	"cmp"
	"slices"
	"strings"
)

// joinCarts moves the rows of each cart into its coordinator's row. If that row has no events, the
// cart's first row takes its place.
func joinCarts(rows []*order) (orders []*order) {
	heads := make(map[string]*order)
	for _, row := range rows {
		if id := cmp.Or(row.cart, row.Order); heads[id] == nil || id == row.Order {
			heads[id] = row
		}
	}
	for _, row := range rows {
		if head := heads[cmp.Or(row.cart, row.Order)]; head == row {
			orders = append(orders, row)
		} else {
			head.participants = append(head.participants, row)
		}
	}
	for _, o := range orders {
		o.followReturns()
	}
	return orders
}

// followReturns gives a sold cart the state returned exactly if none of its rows has units left.
func (o *order) followReturns() {
	sold := o.state == "confirmed" || o.state == "returned"
	if len(o.participants) == 0 || !sold {
		return
	}
	o.state = "returned"
	for _, row := range o.rows() {
		switch {
		case row.qty > 0:
			o.state = "confirmed"
			o.At = row.At
			return
		case row.At.After(o.At.Time):
			o.At = row.At
		}
	}
}

// rows returns the order's current rows, sorted by SKU. The row of a removed line is cancelled, and
// keeps its last revision.
func (o *order) rows() []*order {
	rows := []*order{o}
	for _, row := range o.participants {
		if row.state != "cancelled" || row.revision >= o.revision {
			rows = append(rows, row)
		}
	}
	slices.SortStableFunc(rows, func(a, b *order) int { return cmp.Compare(a.SKU, b.SKU) })
	return rows
}

func (o *order) lacksRows() bool { return 1+len(o.participants) < o.cartRows }

// units describes the lines, for example "2 units of cap, 1 unit of shoe".
func (o *order) units() string {
	if len(o.participants) == 0 {
		return plural(o.qty, "unit") + " of " + o.SKU
	}
	var texts []string
	for _, row := range o.rows() {
		if row.qty > 0 {
			texts = append(texts, plural(row.qty, "unit")+" of "+row.SKU)
		}
	}
	return cmp.Or(strings.Join(texts, ", "), "lines that are missing")
}

// cart adds what the order's first sentence does not have.
func (w *writer) cart(o *order) {
	released := o.state == "expired" || o.state == "cancelled"
	if released && len(o.participants) > 0 {
		w.add("It was for %s.", o.units())
	}
}
