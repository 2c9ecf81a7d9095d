// This file shows variants to operators and to storage.

package ledger

import (
	"math"

	"holdfast/stock"
)

// viewVariant returns the current state of a named variant.
func (l *Ledger) viewVariant(v variant) stock.Variant {
	label := &l.variants.labels[v-1]
	c := l.balanceOf(v).Counters()
	return stock.Variant{
		SKU: l.spec.SKU, Number: l.number, Name: label.name, Group: label.groupName,
		Stock: c.Stock, Available: c.Available, Held: c.Held, Sold: c.Sold,
		SoldTotal: c.SoldTotal, ReturnedTotal: c.ReturnedTotal, Shortfall: c.Shortfall,
		CountedAt: c.CountedAt, Version: l.variantVersion(v),
	}
}

// viewIfNamed returns Outcome.Variant, which is nil on a plain SKU.
func (l *Ledger) viewIfNamed(v variant) *stock.Variant {
	if v == 0 {
		return nil
	}
	return new(l.viewVariant(v))
}

// Variants returns all variants in the order of their creation, or nil for a plain SKU.
func (l *Ledger) Variants() []stock.Variant { return l.viewVariants(0, l.variantCount()) }

// viewVariants returns the variants at the positions from to end-1.
func (l *Ledger) viewVariants(from, end int) []stock.Variant {
	if from == end {
		return nil
	}
	list := make([]stock.Variant, end-from)
	for i := range list {
		list[i] = l.viewVariant(variant(from + i + 1))
	}
	return list
}

// ListVariants reads a page of a SKU's variants, in the order of their creation.
type ListVariants struct {
	SKU string
	// Number and From are 0, or Page.Number and Page.Next of the previous page. If the name now
	// belongs to another SKU, the outcome is SKUReplaced.
	Number uint32
	From   uint64
	Limit  int
}

// Kind implements [Request].
func (*ListVariants) Kind() Kind { return kindListVariants }

// Target implements [Request].
func (q *ListVariants) Target() Target { return skuTarget(q.SKU) }

func (q *ListVariants) fields(codec *stock.Codec) {
	codeKind(codec, kindListVariants, 4)
	codec.SKUName(&q.SKU)
	stock.Uint(codec, &q.Number, math.MaxUint32)
	stock.Uint(codec, &q.From, math.MaxUint64)
	stock.Uint(codec, &q.Limit, stock.MaxPageSize)
}

func (q *ListVariants) maxPageBytes() int { return q.Limit * stock.MaxVariantBytes }

func (q *ListVariants) answer(_ *Admission, l *Ledger, _ stock.Time, _ *Flight) (Action, stock.Outcome) {
	if q.Number != 0 && q.Number != l.number {
		return Reply, refuse(stock.SKUReplaced)
	}
	from := int(min(q.From, uint64(l.variantCount())))
	end := min(from+max(q.Limit, 1), l.variantCount())
	page := &stock.Page{SKU: l.spec.SKU, Number: l.number, Variants: l.viewVariants(from, end)}
	if end < l.variantCount() {
		page.Next = uint64(end)
	}
	return Reply, stock.Outcome{Code: stock.OK, Page: page}
}
