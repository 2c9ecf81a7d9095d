package stock

import (
	"cmp"
	"math"
	"slices"
)

const (
	// MaxLines bounds the lines of an order.
	MaxLines = 100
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

// Part is one SKU of an order. A list of parts is sorted by SKU, and has each SKU once.
type Part struct {
	Address
	Qty int64
	// Returned units include the Discarded ones, which were returned without restocking.
	Returned, Discarded int64
	// Amount is what the buyer pays for all units of a line.
	Amount Amount
}

// DroppedLine is an optional line that was refused.
type DroppedLine struct {
	SKU  string
	Code Code
}

// Contents is what one revision of an order consists of.
type Contents struct {
	Parts   []Part
	Dropped []DroppedLine
}

// PartOf returns the part of a ledger, or a part without units.
func (c *Contents) PartOf(a Address) Part {
	i, found := slices.BinarySearchFunc(c.Parts, a.SKU, func(p Part, sku string) int { return cmp.Compare(p.SKU, sku) })
	if !found || c.Parts[i].Address != a {
		return Part{Address: a}
	}
	return c.Parts[i]
}

// Others returns the number of parts besides the coordinator's.
func (c *Contents) Others(coordinator Address) int {
	if c.PartOf(coordinator).Qty == 0 {
		return len(c.Parts)
	}
	return len(c.Parts) - 1
}

// Link relates a row to its order. SQL rows and events carry it.
type Link struct {
	// Cart is the order's ID. It is zero if the order has only ever had one SKU.
	Cart OrderID
	// Rows counts the order's current rows. The coordinator's row counts even without units.
	Rows     int
	Revision int64
}

// CartID returns Cart as text, or "" if it is zero.
func (k Link) CartID() string {
	if k.Cart == (OrderID{}) {
		return ""
	}
	return k.Cart.String()
}

// SingleLink returns the Link of an order that has one SKU and was never changed.
func SingleLink() Link { return Link{Rows: 1, Revision: 1} }

// Cart is the part of an Order that an unchanged single order lacks. A participant's row has no
// Contents.
type Cart struct {
	Link
	Contents
}

// Link returns how the row relates to its order.
func (o *Order) Link() Link {
	if o.Cart == nil {
		return SingleLink()
	}
	return o.Cart.Link
}

// IsParticipant reports whether o is not an order, but a row of the order Link().Cart.
func (o *Order) IsParticipant() bool { return o.Cart != nil && len(o.Cart.Parts) == 0 }

// Parts returns the order's lines. A participant's row has only itself.
func (o *Order) Parts() []Part {
	if o.Cart != nil && !o.IsParticipant() {
		return o.Cart.Parts
	}
	return []Part{{Address: Address{o.SKU, o.ID.SKU}, Qty: o.Qty, Returned: o.ReturnedQty, Amount: o.Amount}}
}

// Link encodes or decodes a row's link to its order.
func (c *Codec) Link(k *Link) {
	c.Array(3)
	c.OrderID(&k.Cart)
	Uint(c, &k.Rows, MaxLines+1)
	c.Int(&k.Revision)
}

// Address encodes or decodes the name and number of a SKU.
func (c *Codec) Address(a *Address) {
	c.Array(2)
	c.SKUName(&a.SKU)
	Uint(c, &a.Number, math.MaxUint32)
}

// Part omits an absent amount, because rows keep their carts in memory in this encoding.
func (c *Codec) Part(p *Part) {
	const required = 4
	fields := c.Len(required+int(bit(p.Amount.Present())), required+1)
	c.Check(fields >= required, "wrong array length")
	c.Address(&p.Address)
	c.Int(&p.Qty)
	c.Int(&p.Returned)
	c.Int(&p.Discarded)
	c.Check(0 <= p.Discarded && p.Discarded <= p.Returned && p.Returned <= p.Qty && p.Qty <= MaxStock, "invalid quantity")
	if fields > required {
		c.Amount(&p.Amount)
		c.Check(p.Amount.Present(), "non-canonical amount")
	}
}

// Contents encodes or decodes a cart's contents, and rejects inconsistent parts.
func (c *Codec) Contents(k *Contents) {
	c.Array(2)
	for i := range Slice(c, &k.Parts, MaxLines) {
		c.Part(&k.Parts[i])
	}
	c.Check(validParts(k.Parts), "inconsistent parts")
	for i := range Slice(c, &k.Dropped, MaxLines) {
		c.Array(2)
		c.SKUName(&k.Dropped[i].SKU)
		Uint(c, &k.Dropped[i].Code, MaxCode)
	}
}

// validParts reports whether the parts are sorted and have units.
func validParts(parts []Part) bool {
	for i, p := range parts {
		unsorted := i > 0 && parts[i-1].SKU >= p.SKU
		if p.Qty < 1 || unsorted {
			return false
		}
	}
	return true
}
