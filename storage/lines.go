// This file stores the lines of orders. An order with one line has it in its row of orders, so it
// costs one insert. The lines of other orders are numbered rows of stored_lines, and the view
// order_lines has both kinds.
//
// A change that removes lines deletes nothing: the view ends at the order's line_count. So the
// versions alone keep a repeated batch or a peer's page from bringing a removed line back (R26).

package storage

import (
	"context"
	"fmt"
	"strings"

	"holdfast/stock"
)

const lineView = "order_lines"

var lineTable = &table{"stored_lines", []column{ // in the order of lineRow
	{"order_id", text}, {"line_number", integer}, {"kind", text},
	{"sku", text}, {"sku_number", integer}, {"variant", nullText}, {"ref", nullText},
	{"qty", integer}, {"returned_qty", integer}, {"amount", nullInteger}, {"unit_price", nullInteger}, discountsColumn,
	{"version", integer},
}}

// discountsColumn has JSON of at most maxDiscountsText bytes. A promotion's ID needs no escapes.
var discountsColumn = column{"discounts", nullText}

const maxDiscountsText = 1 + stock.MaxDiscounts*(stock.MaxRefBytes+len(`{"promotion":"","amount":1000000000000000},`))

// isLineOfOrder is the SQL condition that a row l of stored_lines is a current line of the order o.
const isLineOfOrder = "l.order_id = o.id and o.line_count > 1 and l.line_number <= o.line_count"

// selectLines returns a query over all lines. Its columns use o for the order and {l} for the line.
// {kind} is the kind of the line. The table orders needs none, because every order has goods.
func selectLines(columns string) string {
	const format = "select %s from {schema}.orders o where o.line_count = 1 " +
		"union all select %s from {schema}.orders o join {schema}.stored_lines l on " + isLineOfOrder
	only := strings.NewReplacer("{l}", "o", "{kind}", "'goods'")
	stored := strings.NewReplacer("{l}", "l", "{kind}", "l.kind")
	return fmt.Sprintf(format, only.Replace(columns), stored.Replace(columns))
}

// lineViewSQL returns the definition of order_lines, without the keywords before "view".
func lineViewSQL() string {
	return "view {schema}." + lineView + " (order_id, sku, variant, kind, ref, qty, returned_qty, amount, unit_price, discounts) as " +
		selectLines("o.id, {l}.sku, {l}.variant, {kind}, {l}.ref, {l}.qty, {l}.returned_qty, {l}.amount, {l}.unit_price, {l}.discounts")
}

// onlyLine appends line_count, and the columns of the line unless the order has several.
func (r row) onlyLine(o *stock.Order) row {
	switch {
	case o.Cart == nil: // Order.Lines would allocate.
		own := stock.Address{SKU: o.SKU, Number: o.ID.SKU}
		return r.integer(1).line(&stock.Line{Address: own, Variant: o.Variant, Qty: o.Qty, Returned: o.ReturnedQty, Amount: o.Amount})
	case len(o.Cart.Lines) == 1:
		return r.integer(1).line(&o.Cart.Lines[0])
	}
	return append(r.integer(int64(len(o.Cart.Lines))), nil, nil, nil, nil, nil, nil, nil, nil, nil)
}

// line appends the columns from sku to discounts.
func (r row) line(l *stock.Line) row {
	return r.text(l.SKU).integer(int64(l.Number)).nullText(l.Variant).nullText(l.Ref).
		integer(l.Qty).integer(l.Returned).amount(l.Amount).amount(l.UnitPrice).nullText(discountsJSON(l))
}

// discountsJSON returns "" where the API omits the member.
func discountsJSON(l *stock.Line) string {
	switch {
	case !l.UnitPrice.Present():
		return ""
	case l.Discounts == "":
		return "[]"
	}
	return string(l.Discounts.AppendJSON(make([]byte, 0, 128)))
}

// lineRow returns the values of an order's line i. It overwrites r, like orderRow.
func lineRow(r row, epoch uint16, o *stock.Order, i int) row {
	l := &o.Cart.Lines[i]
	return r[:0].text(o.ID.String()).integer(int64(i + 1)).text(l.Kind.String()).line(l).integer(int64(versionOf(epoch, o.Version)))
}

// writeLines stores the lines of the orders that have several. positions is the result of keyOrder.
func (s *sqlSession) writeLines(ctx context.Context, orders []stock.Order, positions []uint64) error {
	type place struct {
		order *stock.Order
		line  int
	}
	var places []place
	for _, at := range positions {
		for i := range storedLines(&orders[at]) {
			places = append(places, place{&orders[at], i})
		}
	}
	buf := make(row, 0, len(lineTable.columns))
	return s.db.upsert(ctx, lineTable, len(places), func(i int) ([]any, error) {
		return lineRow(buf, s.cfg.Epoch, places[i].order, places[i].line), nil
	})
}

// storedLines returns the number of an order's rows in stored_lines.
func storedLines(o *stock.Order) int {
	if o.Cart == nil || len(o.Cart.Lines) == 1 {
		return 0
	}
	return len(o.Cart.Lines)
}
