// This file has the routes for stock counts and for the shortfall that a low count leaves.

package api

import (
	"strconv"

	"holdfast/stock"
)

// countFields binds the members of a count. All are required: a default for sold_seen or counted_at
// would claim that the sender has booked sales that it has not seen.
func countFields(c *stock.Count) []field {
	return []field{
		{name: "on_hand", dst: &c.OnHand, max: stock.MaxStock, required: true},
		{name: "sold_seen", dst: &c.SoldSeen, max: stock.MaxStock, required: true},
		{name: "counted_at", dst: &c.At, nonzero: true, required: true},
	}
}

func (req *request) countSKU(sku string) *problem {
	var count stock.Count
	if p := req.decode(requiredBody, countFields(&count)...); p != nil {
		return p
	}
	return req.doSKU(sku, &stock.Upsert{Meta: req.commandMeta(), SKU: sku, Count: &count})
}

func (req *request) getShortfall(sku string) *problem {
	q := &stock.GetShortfall{SKU: sku}
	if !req.reserve(int64(stock.MaxPageBytes(q))) {
		return req.outOfMemory()
	}
	out := req.do(q)
	if p := outcomeProblem(&out, out.SKU != nil && out.Page != nil); p != nil {
		return p
	}
	b := strconv.AppendInt(append(req.out, `{"shortfall":`...), out.SKU.Shortfall, 10)
	return req.writePage(append(appendArray(fieldName(b, "orders"), out.Page.Orders, appendOrder), '}'))
}
