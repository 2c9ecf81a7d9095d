// This file has the routes for stock counts and for the shortfall that a low count leaves.

package api

import "holdfast/stock"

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
