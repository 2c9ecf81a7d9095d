// This file has the state of a cart: an order with several SKUs, or an order that was changed. The
// SKUs may be on different shards, so they agree by two-phase commit (ADR 84, R31 to R36):
//
//	1 Check                    every SKU that rises  cart_prepare.go  refuses without a log entry
//	2 BeginPlace, BeginChange  coordinator           cart_begin.go    opens a transaction
//	3 Prepare                  participants          cart_prepare.go  reserves units and votes
//	4 Decide                   coordinator           cart_decide.go   the commit point
//	5 Resolve                  participants          cart_resolve.go  follows the decision
//	6 Done                     coordinator           cart_decide.go   ends the delivery
//
// Each SKU has an ordinary row for its units. The coordinator's row is the order; it also stores
// the parts. Package cluster/cart sends the steps.

package ledger

import (
	"cmp"
	"math"
	"slices"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"holdfast/stock"
)

// maxCartBytes exceeds the largest encoded cart.
const maxCartBytes = 160 << 10

func addressTarget(a stock.Address) Target { return ledgerTarget(stock.PartitionOf(a.SKU), a.Number) }

func (l *Ledger) address() stock.Address { return stock.Address{SKU: l.spec.SKU, Number: l.number} }

// cart is the decoded form of row.cart. Storing it in the row gives it the row's hash, snapshots
// and eviction.
type cart struct {
	participant bool
	stock.Link
	// seq rises with every transaction and decision. A participant has the seq of its last Resolve.
	seq uint64
	// until is the deadline of the order's latest transaction.
	until stock.Time
	// discarded is Part.Discarded of a participant. Only the coordinator has the remaining fields.
	discarded int64

	stock.Contents
	// placed is the first revision, for replays. It is nil until the order is changed.
	placed *stock.Contents
	// request is the digest of the placement's lines, and change that of the latest change's key.
	request, change uint64
	// latest bounds all extensions. If it is zero, the SKU's MaxHold applies.
	latest stock.Time
	open   *transaction
	// unresolvedSince is the time of the oldest decision that lacks its Done, or zero. Until then,
	// decisions go to the parts and to formerParts: removed lines, and voters of aborted attempts.
	unresolvedSince stock.Time
	formerParts     []stock.Address
}

// transaction is an open placement or change, with the number cart.seq.
type transaction struct {
	stock.Contents
	// change is the digest of a change's key.
	change uint64
	// holdTTLMS and maxHoldMS are those of the Plan, and expiresAt is that of the BeginChange.
	holdTTLMS, maxHoldMS int64
	expiresAt            stock.Time
}

// participant reports whether the row belongs to an order of another ledger, without decoding it.
func (r *row) participant() bool { return len(r.cart) > 0 && r.cart[0] == msgpcode.True }

// coordinator reports whether the row is an order with a cart.
func (r *row) coordinator() bool { return len(r.cart) > 0 && !r.participant() }

// loadCart decodes the cart of a row that has one.
func (r *row) loadCart() *cart {
	k := new(cart)
	c := stock.NewDecoder(r.cart)
	codeCart(c, k)
	if err := c.End(); err != nil {
		panic("stock: a stored cart is unreadable: " + err.Error())
	}
	return k
}

// link decodes only the start of the cart, because every event of the row needs it.
func (r *row) link() (k stock.Link) {
	if len(r.cart) == 0 {
		return stock.SingleLink()
	}
	c := stock.NewDecoder(r.cart)
	c.Bool(new(bool)) // cart.participant
	c.Link(&k)
	return k
}

// cartOf returns the cart of a row. For an unchanged single order, it returns an equivalent cart.
func (l *Ledger) cartOf(r *row) *cart {
	if len(r.cart) > 0 {
		return r.loadCart()
	}
	own := stock.Part{Address: l.address(), Qty: r.qty, Returned: r.returned, Amount: r.amount}
	return &cart{Link: stock.SingleLink(), Contents: stock.Contents{Parts: []stock.Part{own}}, request: singleLineDigest(l.spec.SKU, r.qty, r.amount)}
}

// setCart puts a cart into a row. Call it between edit and save.
func (l *Ledger) setCart(counter uint64, r *row, k *cart) {
	at := len(l.buf)
	c := stock.NewEncoder(l.buf)
	codeCart(c, k)
	l.buf = c.Bytes()
	r.cart = slices.Clip(l.buf[at:])
	l.indexCart(counter, k)
}

// indexCart updates the derived tables for a row's cart.
func (l *Ledger) indexCart(counter uint64, k *cart) {
	switch {
	case k.participant:
		if l.cartRows == nil {
			l.cartRows = make(map[stock.OrderID]uint32)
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
func (k *cart) asPlaced(coordinator stock.Address) *stock.Cart {
	first := &stock.Cart{Link: stock.SingleLink(), Contents: *cmp.Or(k.placed, &k.Contents)}
	for i := range first.Parts {
		first.Parts[i].Returned = 0
		first.Parts[i].Discarded = 0
	}
	if others := first.Others(coordinator); others > 0 {
		first.Cart = k.Cart
		first.Rows = 1 + others
	}
	return first
}

func codeCart(c *stock.Codec, k *cart) {
	c.Bool(&k.participant)
	c.Link(&k.Link)
	stock.Uint(c, &k.seq, math.MaxUint64)
	c.Time(&k.until)
	if k.participant {
		c.Int(&k.discarded)
		return
	}
	c.Contents(&k.Contents)
	if stock.Present(c, &k.placed) {
		c.Contents(k.placed)
	}
	stock.Uint(c, &k.request, math.MaxUint64)
	stock.Uint(c, &k.change, math.MaxUint64)
	c.Time(&k.latest)
	if stock.Present(c, &k.open) {
		c.Contents(&k.open.Contents)
		stock.Uint(c, &k.open.change, math.MaxUint64)
		c.Int(&k.open.holdTTLMS)
		c.Int(&k.open.maxHoldMS)
		c.Time(&k.open.expiresAt)
	}
	c.Time(&k.unresolvedSince)
	for i := range stock.Slice(c, &k.formerParts, stock.MaxParticipants) {
		c.Address(&k.formerParts[i])
	}
}
