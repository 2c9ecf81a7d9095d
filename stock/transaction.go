// This file has what the SKUs of one order tell each other; see stock/ledger/cart.go.

package stock

import (
	"math"
	"slices"
)

// Refusal is the outcome of a Check that failed. Variant and Ref are set if it concerns one line.
type Refusal struct {
	SKU, Variant, Ref string
	Code              Code
	Detail            *Detail
}

// Units is the sum of an order's lines with one variant.
type Units struct {
	Variant string
	Qty     int64
	// Returned units include the Discarded ones, which were returned without restocking.
	Returned, Discarded int64
}

// Part is one SKU's share of an order. Units is sorted by variant, and is empty if the SKU is not
// in the order.
type Part struct {
	Address
	Units []Units
	// Derived is how many of the units are in gifts and coupons (R47).
	Derived int64
	// Worth lets a participant count its revenue, although only the coordinator has the lines.
	Worth Worth
}

// PartOf returns the part of a ledger.
func (c *Contents) PartOf(a Address) Part {
	lines := c.LinesOf(a)
	p := Part{Address: a, Worth: WorthOf(lines...)}
	for _, line := range lines {
		if n := len(p.Units); n == 0 || p.Units[n-1].Variant != line.Variant {
			p.Units = append(p.Units, Units{Variant: line.Variant})
		}
		sum := &p.Units[len(p.Units)-1]
		sum.Qty += line.Qty
		sum.Returned += line.Returned
		sum.Discarded += line.Discarded
		if line.Kind != KindGoods {
			p.Derived += line.Qty
		}
	}
	return p
}

// Of returns the units of a variant, which may be none.
func (p *Part) Of(variant string) Units {
	for _, u := range p.Units {
		if u.Variant == variant {
			return u
		}
	}
	return Units{Variant: variant}
}

// Part encodes or decodes a part, and rejects inconsistent units.
func (c *Codec) Part(p *Part) {
	c.Array(4)
	c.Address(&p.Address)
	c.Int(&p.Derived)
	c.Worth(&p.Worth)
	for i := range Slice(c, &p.Units, MaxLines) {
		u := &p.Units[i]
		c.Array(4)
		c.Text(&u.Variant, MaxNameBytes)
		c.Int(&u.Qty)
		c.Int(&u.Returned)
		c.Int(&u.Discarded)
		c.Check(1 <= u.Qty && u.Qty <= MaxStock, "invalid quantity")
		c.Check(0 <= u.Discarded && u.Discarded <= u.Returned && u.Returned <= u.Qty, "invalid returned units")
		c.Check(i == 0 || p.Units[i-1].Variant < u.Variant, "variants not sorted")
	}
}

// WantedPart has all requested lines of one SKU, sorted by identity.
type WantedPart struct {
	Address
	Lines []Wanted
}

// Picks reports whether the SKU chooses the variants of a line.
func (p *WantedPart) Picks() bool {
	return slices.ContainsFunc(p.Lines, func(w Wanted) bool { return len(w.AnyOf) > 0 })
}

// OnlyGifts reports whether a late payment can commit without the vote of this part.
func (p *WantedPart) OnlyGifts() bool {
	return !slices.ContainsFunc(p.Lines, func(w Wanted) bool { return w.Kind != KindGift })
}

// Named returns the lines as an order would have them if the SKU picked nothing.
func (p *WantedPart) Named() []Line { return p.AppendNamed(make([]Line, 0, len(p.Lines))) }

// AppendNamed appends the result of Named.
func (p *WantedPart) AppendNamed(lines []Line) []Line {
	for i := range p.Lines {
		lines = append(lines, p.Lines[i].At(p.Address))
	}
	return lines
}

// Rises reports whether the part needs a unit that the order lacks, even if the sum does not rise.
// A gift that becomes goods counts too, because it has not passed the rules for goods (R47).
func (p *WantedPart) Rises(order *Contents) bool {
	before := order.PartOf(p.Address)
	if len(before.Units) == 0 || p.Picks() {
		return true
	}
	next := Contents{Lines: p.Named()}
	if next.GoodsOf(p.Address) > order.GoodsOf(p.Address) {
		return true
	}
	after := next.PartOf(p.Address)
	return slices.ContainsFunc(after.Units, func(u Units) bool { return u.Qty > before.Of(u.Variant).Qty })
}

// WantedParts encodes or decodes parts that are sorted by SKU, and have only required lines.
func (c *Codec) WantedParts(parts *[]WantedPart) {
	left := MaxLines
	for i := range Slice(c, parts, MaxLines) {
		p := &(*parts)[i]
		c.Array(2)
		c.Address(&p.Address)
		for k := range Slice(c, &p.Lines, max(left, 0)) {
			c.Wanted(&p.Lines[k])
		}
		left -= len(p.Lines)
		c.Check(i == 0 || (*parts)[i-1].SKU < p.SKU, "parts not sorted")
		c.Check(p.valid(), "inconsistent part")
	}
}

func (p *WantedPart) valid() bool {
	for i := range p.Lines {
		w := &p.Lines[i]
		if w.Optional || w.Qty < 1 || w.Qty > MaxStock {
			return false
		}
		if i == 0 {
			continue
		}
		previous := p.Lines[i-1].At(p.Address)
		if w.Picks() || previous.Compare(new(w.At(p.Address))) >= 0 {
			return false
		}
	}
	return len(p.Lines) > 0
}

// Transaction is an open transaction, as its entry node needs it for steps 3 and 4.
type Transaction struct {
	Order OrderID
	Seq   uint64
	Until Time
	// Owner is the key name that owns the order. User is empty after an erasure.
	Owner, User string
	// Late is set for a late payment (R45). Its voters have the coupon of a gift as a gift too.
	Late bool
	// Voters are the participants that must reserve units, with all their lines. They may differ
	// from the Plan, if the Begin has joined the transaction of a duplicate (R32).
	Voters []WantedPart
}

func (c *Codec) transaction(t *Transaction) {
	c.Array(7)
	c.OrderID(&t.Order)
	Uint(c, &t.Seq, math.MaxUint64)
	c.Time(&t.Until)
	c.Text(&t.Owner, MaxNameBytes)
	c.Text(&t.User, MaxUserBytes)
	c.Bool(&t.Late)
	c.WantedParts(&t.Voters)
}

// Vote is what a SKU adds to its OK for a Check or a Prepare.
type Vote struct {
	// Contents has all lines of the SKU if it had a choice: a line has AnyOf or is optional. For a
	// late payment, it has only the gifts that are dropped.
	Contents
	// ClosesAt and LatePaymentMS are the SKU's settings, which the order keeps (R44, R45).
	ClosesAt      Time
	LatePaymentMS int64
}

// Vote encodes or decodes a vote.
func (c *Codec) Vote(v *Vote) {
	c.Array(3)
	c.Contents(&v.Contents)
	c.Time(&v.ClosesAt)
	c.Int(&v.LatePaymentMS)
}

// Status is what a reservation needs of its order after a decision.
type Status struct {
	Order OrderID
	// Seq is the decision's number, and Until the deadline of the order's latest transaction.
	Seq   uint64
	Until Time
	// State is zero for an aborted placement and for an evicted order.
	State State
	// Lines is the order's Contents.Size. A listing sizes its pages by it.
	Lines int

	CreatedAt, ConfirmedAt, EndedAt Time
}

// Decision is an order's latest decision, which its participants have not all acknowledged.
type Decision struct {
	Status
	// Owner is the key name that owns the order.
	Owner string
	// Since is the time of the oldest decision that is not acknowledged.
	Since Time
	// Forget is set if the order was evicted, so that its reservations must follow (R44).
	Forget bool
	// To has all participants.
	To []Part
}

// Status encodes or decodes the status of a cart.
func (c *Codec) Status(s *Status) {
	c.Array(8)
	c.OrderID(&s.Order)
	Uint(c, &s.Seq, math.MaxUint64)
	c.Time(&s.Until)
	Uint(c, &s.State, StateReturned)
	Uint(c, &s.Lines, MaxContentsSize)
	c.Time(&s.CreatedAt)
	c.Time(&s.ConfirmedAt)
	c.Time(&s.EndedAt)
}

func (c *Codec) decision(d *Decision) {
	c.Array(5)
	c.Status(&d.Status)
	c.Text(&d.Owner, MaxNameBytes)
	c.Time(&d.Since)
	c.Bool(&d.Forget)
	for i := range Slice(c, &d.To, MaxParticipants) {
		c.Part(&d.To[i])
	}
}
