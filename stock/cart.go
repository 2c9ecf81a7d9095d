// This file has the state of a cart: an order with several SKUs, or an order that was changed. The
// SKUs may be on different shards, so they agree by two-phase commit (ADR 84, R31 to R36):
//
//	1 Check                    every SKU that rises   prepare.go   refuses without a log entry
//	2 BeginPlace, BeginChange  coordinator            begin.go     opens a transaction
//	3 Prepare                  participants           prepare.go   reserves units and votes
//	4 Decide                   coordinator            decide.go    the commit point
//	5 Resolve                  participants           resolve.go   follows the decision
//	6 Done                     coordinator            decide.go    ends the delivery
//
// Each SKU has an ordinary row for its units. The coordinator's row is the order; it also stores
// the parts. Package cluster/cart sends the steps.

package stock

import (
	"cmp"
	"math"
	"slices"
)

const (
	// MaxLines bounds the lines of an order, and MaxParts its lines and pools together.
	MaxLines, MaxParts = 100, 128
	// MaxPools bounds the pools of a SKU.
	MaxPools = 4
	// MaxParticipants bounds the SKUs that must acknowledge an order's next decision. They include
	// the removed lines whose shard has not answered yet.
	MaxParticipants = 256
	// BoundParticipants is Detail.Bound of a change that would exceed MaxParticipants.
	BoundParticipants = "cart-participants"
	// TransactionMS is the time after which the coordinator aborts an open transaction.
	TransactionMS = 5000
	// maxCartBytes exceeds the largest encoded cart.
	maxCartBytes = 160 << 10
)

// Address names one ledger. With its number, it never reaches a SKU that was created again.
type Address struct {
	SKU    string
	Number uint32
}

func (a Address) target() Target { return ledgerTarget(PartitionOf(a.SKU), a.Number) }

func (l *Ledger) address() Address { return Address{l.spec.SKU, l.number} }

// Part is one SKU of an order: a line, or a pool that backs lines. A list of parts is sorted by
// SKU, and has each SKU once.
type Part struct {
	Address
	// Qty of a pool is the sum of the lines that draw from it.
	Qty int64
	// Returned units include the Discarded ones, which were returned without restocking.
	Returned, Discarded int64
	// Amount is what the buyer pays for all units of a line. A pool has none.
	Amount Amount
	Pool   bool
	// Pools has the positions of a line's pools in the list.
	Pools []uint8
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

// part returns the part of a ledger, or a part without units.
func (c *Contents) part(a Address) Part {
	i, found := slices.BinarySearchFunc(c.Parts, a.SKU, func(p Part, sku string) int { return cmp.Compare(p.SKU, sku) })
	if !found || c.Parts[i].Address != a {
		return Part{Address: a}
	}
	return c.Parts[i]
}

// others returns the number of parts besides the coordinator's.
func (c *Contents) others(coordinator Address) int {
	if c.part(coordinator).Qty == 0 {
		return len(c.Parts)
	}
	return len(c.Parts) - 1
}

// Link relates a row to its order. SQL rows and events carry it.
type Link struct {
	// Cart is the order's ID. It is zero if the order has only ever had one SKU.
	Cart OrderID
	// Rows counts the order's current rows. The coordinator's row counts even without units.
	Rows int
	// Pool is set if the row only backs other lines.
	Pool     bool
	Revision int64
}

// CartID returns Cart as text, or "" if it is zero.
func (k Link) CartID() string {
	if k.Cart == (OrderID{}) {
		return ""
	}
	return k.Cart.String()
}

// singleLink is the Link of an order that has one SKU and was never changed.
var singleLink = Link{Rows: 1, Revision: 1}

// Cart is the part of an Order that an unchanged single order lacks. A participant's row has no
// Contents.
type Cart struct {
	Link
	Contents
}

// Link returns how the row relates to its order.
func (o *Order) Link() Link {
	if o.Cart == nil {
		return singleLink
	}
	return o.Cart.Link
}

// IsParticipant reports whether o is not an order, but a row of the order Link().Cart.
func (o *Order) IsParticipant() bool { return o.Cart != nil && len(o.Cart.Parts) == 0 }

// Parts returns the order's lines and pools. A participant's row has only itself.
func (o *Order) Parts() []Part {
	if o.Cart != nil && !o.IsParticipant() {
		return o.Cart.Parts
	}
	return []Part{{Address: Address{o.SKU, o.ID.SKU}, Qty: o.Qty, Returned: o.ReturnedQty, Amount: o.Amount, Pool: o.Link().Pool}}
}

// cart is the decoded form of row.cart. Storing it in the row gives it the row's hash, snapshots
// and eviction.
type cart struct {
	participant bool
	Link
	// seq rises with every transaction and decision. A participant has the seq of its last Resolve.
	seq uint64
	// until is the deadline of the order's latest transaction.
	until Time
	// discarded is Part.Discarded of a participant. Only the coordinator has the remaining fields.
	discarded int64

	Contents
	// placed is the first revision, for replays. It is nil until the order is changed.
	placed *Contents
	// request is the digest of the placement's lines, and change that of the latest change's key.
	request, change uint64
	// latest bounds all extensions. If it is zero, the SKU's MaxHold applies.
	latest Time
	open   *transaction
	// unresolvedSince is the time of the oldest decision that lacks its Done, or zero. Until then,
	// decisions go to the parts and to formerParts: removed lines, and voters of aborted attempts.
	unresolvedSince Time
	formerParts     []Address
}

// transaction is an open placement or change, with the number cart.seq.
type transaction struct {
	Contents
	// change is the digest of a change's key.
	change uint64
	// holdTTLMS and maxHoldMS are those of the Plan, and expiresAt is that of the BeginChange.
	holdTTLMS, maxHoldMS int64
	expiresAt            Time
}

// participant reports whether the row belongs to an order of another ledger, without decoding it.
func (r *row) participant() bool { return len(r.cart) > 0 && r.cart[0] == mpTrue }

// coordinator reports whether the row is an order with a cart.
func (r *row) coordinator() bool { return len(r.cart) > 0 && !r.participant() }

// loadCart decodes the cart of a row that has one.
func (r *row) loadCart() *cart {
	k := new(cart)
	c := NewDecoder(r.cart)
	c.cart(k)
	if err := c.End(); err != nil {
		panic("stock: a stored cart is unreadable: " + err.Error())
	}
	return k
}

// link decodes only the start of the cart, because every event of the row needs it.
func (r *row) link() (k Link) {
	if len(r.cart) == 0 {
		return singleLink
	}
	c := NewDecoder(r.cart)
	c.Bool(new(bool)) // cart.participant
	c.link(&k)
	return k
}

// cartOf returns the cart of a row. For an unchanged single order, it returns an equivalent cart.
func (l *Ledger) cartOf(r *row) *cart {
	if len(r.cart) > 0 {
		return r.loadCart()
	}
	own := Part{Address: l.address(), Qty: r.qty, Returned: r.returned, Amount: r.amount}
	return &cart{Link: singleLink, Contents: Contents{Parts: []Part{own}}, request: singleLineDigest(l.spec.SKU, r.qty, r.amount)}
}

// setCart puts a cart into a row. Call it between edit and save.
func (l *Ledger) setCart(counter uint64, r *row, k *cart) {
	at := len(l.buf)
	c := Codec{out: l.buf}
	c.cart(k)
	l.buf, r.cart = c.out, c.out[at:len(c.out):len(c.out)]
	l.indexCart(counter, k)
}

// indexCart updates the derived tables for a row's cart.
func (l *Ledger) indexCart(counter uint64, k *cart) {
	switch {
	case k.participant:
		if l.cartRows == nil {
			l.cartRows = make(map[OrderID]uint32)
		}
		l.cartRows[k.Cart] = max(l.cartRows[k.Cart], uint32(counter))
	case k.open != nil || k.unresolvedSince != 0:
		if l.inProgress == nil {
			l.inProgress = make(map[uint64]bool)
		}
		l.inProgress[counter] = true
	default:
		delete(l.inProgress, counter)
	}
}

// asPlaced returns the cart as the first response showed it.
func (k *cart) asPlaced(coordinator Address) *Cart {
	first := &Cart{Link: singleLink, Contents: *cmp.Or(k.placed, &k.Contents)}
	for i := range first.Parts {
		first.Parts[i].Returned, first.Parts[i].Discarded = 0, 0
	}
	if others := first.others(coordinator); others > 0 {
		first.Cart, first.Rows = k.Cart, 1+others
	}
	return first
}

// validCart is the part of validRow for the cart of a row.
func (l *Ledger) validCart(r *row) bool {
	k, c := new(cart), NewDecoder(r.cart)
	c.cart(k)
	switch {
	case c.End() != nil, r.state == stateFence:
		return false
	case k.participant:
		return r.isOrder() && len(r.key) == 0 && r.qty > 0 && 0 <= k.discarded && k.discarded <= r.returned
	case r.state == statePlacing:
		return len(k.Parts) == 0 && (k.open != nil) == (len(r.key) > 0) && (k.open != nil || k.unresolvedSince != 0)
	}
	own := k.part(l.address())
	return len(k.Parts) > 0 && own.Qty == r.qty && own.Returned == r.returned && own.Amount == r.amount &&
		r.amended() && (k.open == nil || r.pending())
}

func (c *Codec) cart(k *cart) {
	c.Bool(&k.participant)
	c.link(&k.Link)
	Uint(c, &k.seq, math.MaxUint64)
	c.Time(&k.until)
	if k.participant {
		c.Int(&k.discarded)
		return
	}
	c.contents(&k.Contents)
	if present(c, &k.placed) {
		c.contents(k.placed)
	}
	Uint(c, &k.request, math.MaxUint64)
	Uint(c, &k.change, math.MaxUint64)
	c.Time(&k.latest)
	if present(c, &k.open) {
		c.contents(&k.open.Contents)
		Uint(c, &k.open.change, math.MaxUint64)
		c.Int(&k.open.holdTTLMS)
		c.Int(&k.open.maxHoldMS)
		c.Time(&k.open.expiresAt)
	}
	c.Time(&k.unresolvedSince)
	for i := range Slice(c, &k.formerParts, MaxParticipants) {
		c.address(&k.formerParts[i])
	}
}

func (c *Codec) link(k *Link) {
	c.Array(4)
	c.orderID(&k.Cart)
	Uint(c, &k.Rows, MaxParts+1)
	c.Bool(&k.Pool)
	c.Int(&k.Revision)
}

func (c *Codec) address(a *Address) {
	c.Array(2)
	c.skuName(&a.SKU)
	Uint(c, &a.Number, math.MaxUint32)
}

// part omits an absent amount, because rows keep their carts in memory in this encoding.
func (c *Codec) part(p *Part) {
	const required = 6
	fields := c.Len(required+int(bit(p.Amount.Present())), required+1)
	c.Check(fields >= required, "wrong array length")
	c.address(&p.Address)
	c.Int(&p.Qty)
	c.Int(&p.Returned)
	c.Int(&p.Discarded)
	c.Check(0 <= p.Discarded && p.Discarded <= p.Returned && p.Returned <= p.Qty && p.Qty <= MaxStock, "invalid quantity")
	c.Bool(&p.Pool)
	for i := range Slice(c, &p.Pools, MaxPools) {
		Uint(c, &p.Pools[i], MaxParts-1)
	}
	if fields > required {
		c.amount(&p.Amount)
		c.Check(p.Amount.Present(), "non-canonical amount")
	}
}

func (c *Codec) contents(k *Contents) {
	c.Array(2)
	for i := range Slice(c, &k.Parts, MaxParts) {
		c.part(&k.Parts[i])
	}
	c.Check(validParts(k.Parts), "inconsistent parts")
	for i := range Slice(c, &k.Dropped, MaxLines) {
		c.Array(2)
		c.skuName(&k.Dropped[i].SKU)
		Uint(c, &k.Dropped[i].Code, MaxCode)
	}
}

// validParts reports whether the parts are sorted, and each pool has the units of its lines and no
// amount.
func validParts(parts []Part) bool {
	var drawn [MaxParts]int64
	for i, p := range parts {
		if p.Qty < 1 || i >= MaxParts || i > 0 && parts[i-1].SKU >= p.SKU || p.Pool && len(p.Pools) > 0 {
			return false
		}
		for _, pool := range p.Pools {
			if int(pool) >= min(len(parts), MaxParts) || !parts[pool].Pool {
				return false
			}
			drawn[pool] += p.Qty
		}
	}
	for i, p := range parts {
		if p.Pool && (p.Qty != drawn[i] || p.Amount.Present()) {
			return false
		}
	}
	return true
}
