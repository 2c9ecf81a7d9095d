// This file has what a line records about its price, and the kinds of line that promotions add
// to an order (R47). Package pricing computes both, outside the log.

package stock

import (
	"fmt"
	"slices"
	"strconv"
)

// LineKind separates what the buyer has ordered from the derived lines, which promotions add. A
// derived line has the promotion's ID as its ref, the amount 0, and no unit price.
type LineKind uint8

const (
	// KindGoods is a line that the shop has sent.
	KindGoods LineKind = iota
	// KindGift is a free line. An order loses a gift rather than fail.
	KindGift
	// KindCoupon backs a discount or a gift with the units of a coupon or of a budget.
	KindCoupon
)

var kindNames = [...]string{KindGoods: "goods", KindGift: "gift", KindCoupon: "coupon"}

// String returns the kind's name in the API.
func (k LineKind) String() string { return nameOf(kindNames[:], int(k), "LineKind") }

// MarshalText implements encoding.TextMarshaler.
func (k LineKind) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. Events between nodes have this form too.
func (k *LineKind) UnmarshalText(text []byte) error {
	i := slices.Index(kindNames[:], string(text))
	if i < 0 {
		return fmt.Errorf("%w: unknown kind of line %q", ErrMalformed, text)
	}
	*k = LineKind(i)
	return nil
}

const (
	// MaxDiscounts bounds the discounts of a line.
	MaxDiscounts = 12
	// MaxDiscountsBytes bounds the length of Discounts.
	MaxDiscountsBytes = 1 + MaxDiscounts*(MaxRefBytes+11)
	// MaxSupplyCodes bounds the codes in a Supply.
	MaxSupplyCodes = MaxLines
)

// Discount is what one promotion takes off all units of a line.
type Discount struct {
	Promotion string `json:"promotion"`
	Amount    int64  `json:"amount"`
}

// Discounts is an encoded list of Discount, so that lines are comparable. The empty list is "".
type Discounts string

// DiscountsOf encodes at most MaxDiscounts discounts, and keeps their order.
func DiscountsOf(list []Discount) Discounts {
	if len(list) == 0 {
		return ""
	}
	var buf [128]byte
	c := Codec{out: buf[:0]}
	c.putArrayHeader(len(list))
	for i := range list {
		c.discount(&list[i])
	}
	return Discounts(c.out)
}

// List decodes the discounts. It returns nil if there are none.
func (d Discounts) List() (list []Discount) {
	if d == "" {
		return nil
	}
	c := Codec{decoding: true, in: string(d)}
	for i := range Slice(&c, &list, MaxDiscounts) {
		c.discount(&list[i])
	}
	return list
}

// AppendJSON appends the list as a JSON array. The ID of a promotion needs no escapes.
func (d Discounts) AppendJSON(b []byte) []byte {
	if d == "" {
		return append(b, "[]"...)
	}
	b = append(b, '[')
	c := Codec{decoding: true, in: string(d)}
	for i := range c.Len(0, MaxDiscounts) {
		var one Discount
		c.discount(&one)
		if i > 0 {
			b = append(b, ',')
		}
		b = append(append(b, `{"promotion":"`...), one.Promotion...)
		b = strconv.AppendInt(append(b, `","amount":`...), one.Amount, 10)
		b = append(b, '}')
	}
	return append(b, ']')
}

// sum returns false unless d is a result of DiscountsOf within the limits.
func (d Discounts) sum() (sum int64, ok bool) {
	if d == "" {
		return 0, true
	}
	c := Codec{decoding: true, in: string(d)}
	n := c.Len(0, MaxDiscounts)
	for range n {
		var one Discount
		c.discount(&one)
		sum += one.Amount
	}
	return sum, n > 0 && c.End() == nil
}

func (c *Codec) discount(d *Discount) {
	c.Text(&d.Promotion, MaxRefBytes)
	c.Int(&d.Amount)
	c.Check(0 <= d.Amount && d.Amount <= MaxAmount, "invalid discount")
}

// plus adds up two lists by promotion. The result may exceed MaxDiscounts.
func (d Discounts) plus(more Discounts) []Discount {
	list := d.List()
	for _, next := range more.List() {
		i := slices.IndexFunc(list, func(d Discount) bool { return d.Promotion == next.Promotion })
		if i < 0 {
			list = append(list, next)
		} else {
			list[i].Amount += next.Amount
		}
	}
	return list
}

// Merge adds a line with the same identity, for which Wanted.SamePrice holds.
func (l *Line) Merge(o *Line) {
	l.Qty += o.Qty
	l.Amount = l.Amount.Add(o.Amount)
	l.Discounts = DiscountsOf(l.Discounts.plus(o.Discounts))
}

// AddsUp reports whether a line with units has the amount that its unit price and discounts give.
func (w *Wanted) AddsUp() bool {
	if !w.UnitPrice.Present() {
		return w.Discounts == ""
	}
	saved, ok := w.Discounts.sum()
	list := w.Amount.Value() + saved
	return ok && w.Amount.Present() && list%w.Qty == 0 && list/w.Qty == w.UnitPrice.Value()
}

// Split divides a line that AddsUp into lines with the given units, whose sum is w.Qty. The amount
// is divided like its refunds. Each line's saving comes from the promotions in proportion to what
// is left of them, so every line adds up, and so does every promotion.
func (w *Wanted) Split(a Address, units []int64) []Line {
	lines := make([]Line, len(units))
	left := w.Discounts.List()
	filled := int64(0)
	for i, qty := range units {
		line := w.At(a)
		line.Qty = qty
		line.Amount = w.Amount.Refund(filled, filled+qty, w.Qty)
		line.Discounts = takeDiscounts(left, qty*w.UnitPrice.Value()-line.Amount.Value())
		lines[i] = line
		filled += qty
	}
	return lines
}

// takeDiscounts subtracts a saving of at most their sum from the discounts, and returns its parts.
func takeDiscounts(left []Discount, saving int64) Discounts {
	var sum, before int64
	for _, d := range left {
		sum += d.Amount
	}
	var taken []Discount
	for i, d := range left {
		part := AmountOf(saving).Refund(before, before+d.Amount, sum).Value()
		before += d.Amount
		left[i].Amount -= part
		if part > 0 {
			taken = append(taken, Discount{d.Promotion, part})
		}
	}
	return DiscountsOf(taken)
}

// GoodsOf returns the units of a ledger that are not in derived lines.
func (c *Contents) GoodsOf(a Address) (units int64) {
	for _, line := range c.LinesOf(a) {
		if line.Kind == KindGoods {
			units += line.Qty
		}
	}
	return units
}

// Total returns the sum of the lines' amounts. It is absent unless every line has an amount.
// Returns do not lower it.
func (c *Contents) Total() (total Amount) {
	for i := range c.Lines {
		if !c.Lines[i].Amount.Present() {
			return NoAmount
		}
		total = total.Add(c.Lines[i].Amount)
	}
	return total
}

// Total returns what the order costs; see Contents.Total.
func (o *Order) Total() Amount {
	if o.Cart == nil {
		return o.Amount
	}
	return o.Cart.Total()
}

// Priced reports whether Holdfast has computed the order's amounts from unit prices.
func (o *Order) Priced() bool {
	return o.Cart != nil && slices.ContainsFunc(o.Cart.Lines, func(l Line) bool { return l.UnitPrice.Present() })
}

// priceFields is the number of values that Codec.price codes.
const priceFields = 3

// lineHeader starts the array of a line, and reports whether it ends with a price. Other lines
// omit those values, so that they cost plain orders nothing.
func (c *Codec) lineHeader(fields int, priced bool) bool {
	n := c.Len(fields+priceFields*int(bit(priced)), fields+priceFields)
	c.Check(n == fields || n == fields+priceFields, "wrong array length")
	return n > fields
}

func hasPrice(kind LineKind, unitPrice Amount, discounts Discounts) bool {
	return kind != KindGoods || unitPrice.Present() || discounts != ""
}

func (c *Codec) price(kind *LineKind, unitPrice *Amount, discounts *Discounts) {
	Uint(c, kind, KindCoupon)
	c.Amount(unitPrice)
	c.Text((*string)(discounts), MaxDiscountsBytes)
	_, ok := discounts.sum()
	c.Check(ok && hasPrice(*kind, *unitPrice, *discounts), "invalid price")
}

// Supply is what an order can have of a coupon, a budget or a gift. It promises nothing.
type Supply struct {
	// Units is the most that the order could have in all its lines, including what it holds.
	Units int64
	// Codes is Spec.Codes. Known has the requested codes that exist. Free has the known codes
	// that the order holds, and then the available ones.
	Codes       bool
	Known, Free []string
	// NotInCarts is set if the SKU cannot be in an order with other SKUs.
	NotInCarts bool
}

func (c *Codec) supply(s *Supply) {
	c.Array(5)
	c.Int(&s.Units)
	c.Bool(&s.Codes)
	c.Codes(&s.Known)
	c.Codes(&s.Free)
	c.Bool(&s.NotInCarts)
}

// Codes encodes or decodes a list of normalized codes.
func (c *Codec) Codes(list *[]string) {
	for i := range Slice(c, list, MaxSupplyCodes) {
		c.Text(&(*list)[i], MaxNameBytes)
	}
}
