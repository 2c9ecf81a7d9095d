// This file has the lines of an order (R43).

package stock

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

const (
	// MaxLines bounds the lines of an order.
	MaxLines = 100
	// MaxRefBytes bounds the shop's label of a line.
	MaxRefBytes = 64
	// MaxAnyOf bounds the variants and groups from which a line is filled.
	MaxAnyOf = 16
	// MaxLineBytes exceeds the size of an encoded Line or DroppedLine, without the discounts.
	MaxLineBytes = MaxLedgerNameBytes + MaxNameBytes + MaxRefBytes + 72
	// MaxContentsSize bounds Contents.Size.
	MaxContentsSize = 2*MaxLines + MaxLines*MaxDiscountsBytes/MaxLineBytes + 1
	// MaxParticipants bounds the SKUs that must acknowledge an order's next decision. They include
	// the removed lines whose shard has not answered yet.
	MaxParticipants = 256
	// BoundParticipants is Detail.Bound of a change that would exceed MaxParticipants.
	BoundParticipants = "cart-participants"
	// TransactionMS is the time after which the coordinator aborts an open transaction.
	TransactionMS = 5000
)

// Address names one ledger. With its number, it never reaches a SKU that was created again.
type Address struct {
	SKU    string
	Number uint32
}

// Line is a line of an order. SKU, Variant, Kind and Ref identify it.
type Line struct {
	Address
	// Variant is empty for a SKU without variants. Ref is the shop's optional label.
	Variant, Ref string
	Qty          int64
	// Returned units include the Discarded ones, which were returned without restocking.
	Returned, Discarded int64
	// Amount is what the buyer pays for all units of the line.
	Amount Amount
	Kind   LineKind
	// UnitPrice is present for priced goods. Then Amount == Qty*UnitPrice - the sum of Discounts.
	UnitPrice Amount
	Discounts Discounts
}

// Compare sorts lines by their identity.
func (l *Line) Compare(o *Line) int {
	if order := strings.Compare(l.SKU, o.SKU); order != 0 {
		return order
	}
	return cmp.Or(strings.Compare(l.Variant, o.Variant), cmp.Compare(l.Kind, o.Kind), strings.Compare(l.Ref, o.Ref))
}

// Wanted is a line as the buyer requests it. SKU, Variant, Kind and Ref identify it.
type Wanted struct {
	SKU, Variant, Ref string
	// AnyOf replaces Variant. It has the variants and groups that fill the quantity, in turn.
	AnyOf  []string
	Qty    int64
	Amount Amount
	// UnitPrice, Discounts and Kind become those of the Line.
	UnitPrice Amount
	Discounts Discounts
	Kind      LineKind
	// Optional drops the line if it is refused, instead of refusing the order.
	Optional bool
	// Had and HadAmount are the quantity and the amount before a change. An optional line keeps
	// them if it is dropped.
	Had       int64
	HadAmount Amount
}

// At returns the line as an order has it if the ledger picks nothing.
func (w *Wanted) At(a Address) Line {
	return Line{
		Address: a, Variant: w.Variant, Kind: w.Kind, Ref: w.Ref, Qty: w.Qty,
		Amount: w.Amount, UnitPrice: w.UnitPrice, Discounts: w.Discounts,
	}
}

// Picks reports whether the ledger chooses the variants.
func (w *Wanted) Picks() bool { return len(w.AnyOf) > 0 }

// MayDrop is false for an optional line that does not rise, because nothing can refuse it.
func (w *Wanted) MayDrop() bool { return w.Optional && w.Qty > w.Had }

// DroppedLine is an optional line that was refused, or a line of a gift that the order has lost
// (R47). A line with any_of has no Variant.
type DroppedLine struct {
	SKU, Variant, Ref string
	Code              Code
	Kind              LineKind
}

// Contents is what one revision of an order consists of. Both lists are sorted by identity.
type Contents struct {
	Lines   []Line
	Dropped []DroppedLine
}

// Sort restores the order of both lists.
func (c *Contents) Sort() {
	slices.SortFunc(c.Lines, func(a, b Line) int { return a.Compare(&b) })
	slices.SortStableFunc(c.Dropped, func(a, b DroppedLine) int {
		return cmp.Or(strings.Compare(a.SKU, b.SKU), strings.Compare(a.Variant, b.Variant),
			cmp.Compare(a.Kind, b.Kind), strings.Compare(a.Ref, b.Ref))
	})
}

// Size returns a bound for the encoded lines, in units of MaxLineBytes.
func (c *Contents) Size() int {
	discounts := 0
	for i := range c.Lines {
		discounts += len(c.Lines[i].Discounts)
	}
	return len(c.Lines) + len(c.Dropped) + (discounts+MaxLineBytes-1)/MaxLineBytes
}

// LinesOf returns the lines of a ledger. They share the memory of c.Lines.
func (c *Contents) LinesOf(a Address) []Line {
	first, _ := slices.BinarySearchFunc(c.Lines, a.SKU, func(l Line, sku string) int { return strings.Compare(l.SKU, sku) })
	end := first
	for end < len(c.Lines) && c.Lines[end].Address == a {
		end++
	}
	return c.Lines[first:end:end]
}

// SumOf adds up the lines of a ledger. The sum has a Variant and a Ref only if there is one line.
func (c *Contents) SumOf(a Address) Line {
	lines := c.LinesOf(a)
	if len(lines) == 1 {
		return lines[0]
	}
	sum := Line{Address: a}
	for _, line := range lines {
		sum.Qty += line.Qty
		sum.Returned += line.Returned
		sum.Discarded += line.Discarded
		sum.Amount = sum.Amount.Add(line.Amount)
	}
	return sum
}

// Addresses returns each ledger that has a line, sorted by name.
func (c *Contents) Addresses() (all []Address) {
	all = slices.Grow(all, len(c.Lines))
	for i := range c.Lines {
		if c.startsSKU(i) {
			all = append(all, c.Lines[i].Address)
		}
	}
	return all
}

// Others returns the number of SKUs besides the coordinator.
func (c *Contents) Others(coordinator Address) (n int) {
	for i := range c.Lines {
		if c.startsSKU(i) && c.Lines[i].Address != coordinator {
			n++
		}
	}
	return n
}

func (c *Contents) startsSKU(i int) bool { return i == 0 || c.Lines[i-1].SKU != c.Lines[i].SKU }

// Cart is the part of an Order that an unchanged order of one line without a ref or a price lacks.
type Cart struct {
	Revision int64
	Contents
}

// Revision starts at 1, and rises with each change of the order's lines.
func (o *Order) Revision() int64 {
	if o.Cart == nil {
		return 1
	}
	return o.Cart.Revision
}

// Lines returns all lines of the order.
func (o *Order) Lines() []Line {
	if o.Cart != nil {
		return o.Cart.Lines
	}
	return []Line{{Address: Address{o.SKU, o.ID.SKU}, Variant: o.Variant, Qty: o.Qty, Returned: o.ReturnedQty, Amount: o.Amount}}
}

// Address encodes or decodes the name and number of a SKU.
func (c *Codec) Address(a *Address) {
	c.Array(2)
	c.SKUName(&a.SKU)
	Uint(c, &a.Number, math.MaxUint32)
}

// Line encodes or decodes a line of an order.
func (c *Codec) Line(l *Line) {
	priced := c.lineHeader(7, hasPrice(l.Kind, l.UnitPrice, l.Discounts))
	c.Address(&l.Address)
	c.Text(&l.Variant, MaxNameBytes)
	c.Text(&l.Ref, MaxRefBytes)
	c.Int(&l.Qty)
	c.Int(&l.Returned)
	c.Int(&l.Discarded)
	c.Check(0 <= l.Discarded && l.Discarded <= l.Returned && l.Returned <= l.Qty && l.Qty <= MaxStock, "invalid quantity")
	c.Amount(&l.Amount)
	if priced {
		c.price(&l.Kind, &l.UnitPrice, &l.Discounts)
	}
}

// Wanted encodes or decodes a requested line.
func (c *Codec) Wanted(w *Wanted) {
	priced := c.lineHeader(9, hasPrice(w.Kind, w.UnitPrice, w.Discounts))
	c.SKUName(&w.SKU)
	c.Text(&w.Variant, MaxNameBytes)
	c.Text(&w.Ref, MaxRefBytes)
	for k := range Slice(c, &w.AnyOf, MaxAnyOf) {
		c.Text(&w.AnyOf[k], MaxNameBytes)
	}
	c.Int(&w.Qty)
	c.Amount(&w.Amount)
	c.Bool(&w.Optional)
	c.Int(&w.Had)
	c.Amount(&w.HadAmount)
	if priced {
		c.price(&w.Kind, &w.UnitPrice, &w.Discounts)
	}
}

// Contents encodes or decodes a cart's contents, and rejects inconsistent lines.
func (c *Codec) Contents(k *Contents) {
	c.Array(2)
	for i := range Slice(c, &k.Lines, MaxLines) {
		c.Line(&k.Lines[i])
		c.Check(k.validLine(i), "inconsistent lines")
	}
	c.DroppedLines(&k.Dropped)
}

// DroppedLines encodes or decodes the optional lines that were refused.
func (c *Codec) DroppedLines(lines *[]DroppedLine) {
	for i := range Slice(c, lines, MaxLines) {
		c.Array(5)
		c.SKUName(&(*lines)[i].SKU)
		c.Text(&(*lines)[i].Variant, MaxNameBytes)
		c.Text(&(*lines)[i].Ref, MaxRefBytes)
		Uint(c, &(*lines)[i].Code, MaxCode)
		Uint(c, &(*lines)[i].Kind, KindCoupon)
	}
}

// validLine reports whether line i has units, is sorted, and has the number of its SKU's lines.
func (c *Contents) validLine(i int) bool {
	line := &c.Lines[i]
	switch {
	case line.Qty < 1:
		return false
	case i > 0 && c.Lines[i-1].Compare(line) >= 0:
		return false
	}
	return c.startsSKU(i) || c.Lines[i-1].Number == line.Number
}
