package stock

import (
	"math"
)

const (
	// MaxPageSize is the most records that a page returns.
	MaxPageSize = 1000
	// MaxExamined is the most records that a page examines. Those of other callers count too, so a
	// page may be short or empty although more follow.
	MaxExamined = 4096
	// MaxRefundSKUs is the most SKUs whose refunds a page reads, because each takes one request.
	MaxRefundSKUs = 256

	// MaxOrderBytes and MaxRefundBytes exceed the size of a record in a page, in memory and between
	// nodes. The parts of carts come on top; see ledger.MaxPageBytes.
	MaxOrderBytes  = 2048
	MaxRefundBytes = 768
)

// Page is the result of ListOrders, FindOrders, ListVariants, ListRefunds, FindRefunds or
// GetShortfall.
type Page struct {
	// SKU and Number identify the ledger that was read.
	SKU    string
	Number uint32
	// Next is the From of the next page, or 0 at the end.
	Next uint64

	Orders   []Order
	Refunds  []DueRefund
	SKUs     []RefundSKU
	Variants []Variant
	Found    *Found
}

// DueRefund is an unpaid refund and its position among the refund records of its SKU.
type DueRefund struct {
	Refund
	Position uint64
}

// RefundSKU names a ledger with unpaid refunds. Their positions are below Records.
type RefundSKU struct {
	Partition Partition
	Number    uint32
	Records   uint64
}

// Page encodes or decodes a page of a listing.
func (c *Codec) Page(p *Page) {
	c.Array(8)
	c.SKUName(&p.SKU)
	Uint(c, &p.Number, math.MaxUint32)
	Uint(c, &p.Next, math.MaxUint64)
	for i := range Slice(c, &p.Orders, MaxPageSize) {
		c.Order(&p.Orders[i])
	}
	for i := range Slice(c, &p.Refunds, MaxPageSize) {
		c.Array(2)
		c.refund(&p.Refunds[i].Refund)
		Uint(c, &p.Refunds[i].Position, math.MaxUint64)
	}
	for i := range Slice(c, &p.SKUs, MaxRefundSKUs) {
		c.Array(3)
		Uint(c, &p.SKUs[i].Partition, Partitions-1)
		Uint(c, &p.SKUs[i].Number, math.MaxUint32)
		Uint(c, &p.SKUs[i].Records, math.MaxUint64)
	}
	for i := range Slice(c, &p.Variants, MaxPageSize) {
		c.Variant(&p.Variants[i])
	}
	if Present(c, &p.Found) {
		c.found(p.Found)
	}
}

// SKUFilter selects the SKUs of a listing. Its zero value selects all real SKUs.
type SKUFilter struct {
	// Shadow selects shadow SKUs instead of real ones. The cursor is an internal name.
	Shadow bool
	// Shortfall selects the SKUs with a shortfall.
	Shortfall bool
}

// Matches reports whether the filter selects a SKU.
func (f SKUFilter) Matches(s *SKU) bool {
	if IsShadow(s.SKU) != f.Shadow {
		return false
	}
	return !f.Shortfall || s.Shortfall > 0
}

// Start returns the name above which a listing with the cursor after begins. It skips the shadow
// SKUs unless the filter selects them.
func (f SKUFilter) Start(after string) string {
	if f.Shadow {
		return after
	}
	return max(after, ShadowName("\xff")) // UTF-8 has no such byte.
}
