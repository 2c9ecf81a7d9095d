// This file holds an order as a ledger stores it: the row, its encoding in snapshots, its hash, and
// the Order that clients see. row_packed.go has its encoding in memory. To add a field, follow
// docs/design/recipes.md.

package ledger

import (
	"math"
	"strings"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

// row is an unpacked order or fence, stored at position counter-1. State 0 means no row.
type row struct {
	key, clientRef, paymentID []byte
	// cart is an encoded cart, or empty for an unchanged order of one line without a ref.
	cart          []byte
	qty, returned int64
	amount        stock.Amount
	// paid and waived are Order.PaidAmount and Order.Waived.
	paid   stock.Amount
	waived int64

	created, confirmed, ended, expires, updated stock.Time

	// placedQty and placedExpires are zero until qty or expires changes. A coordinator always has
	// them; see stillDue.
	placedQty     int64
	placedExpires stock.Time

	entry rowEntry

	// variant is that of the only line. If the row has a cart, it is valid only for an entry.
	variant variant
	// anyOf is keyedLine.anyOf of the request, if that had one line without a ref.
	anyOf uint32

	firstVersion, version uint64
	user, caller          uint32
	issuer                stock.Issuer
	state                 stock.State
}

// isOrder reports whether clients and storage can see the row.
func (r *row) isOrder() bool {
	return r.state != 0 && r.state != stock.StateFence && r.state != stock.StatePlacing && !r.participant()
}

func (r *row) pending() bool { return r.state.Pending() }

func (r *row) settled() bool { return r.state.Settled() }

func (r *row) sold() bool { return r.state.Sold() }

func (r *row) amended() bool { return r.placedQty != 0 }

func (r *row) hasPaymentAmounts() bool { return r.paid.Present() || r.waived != 0 }

// asPlaced returns the quantity and deadline of the original reply.
func (r *row) asPlaced() (qty int64, expires stock.Time) {
	if r.amended() {
		return r.placedQty, r.placedExpires
	}
	return r.qty, r.expires
}

func (r *row) returnable() int64 { return r.qty - r.returned }

// codeRow encodes or decodes a row of a snapshot.
func codeRow(c *stock.Codec, r *row) {
	c.Array(24)
	stock.Uint(c, &r.state, stock.StatePlacing)
	stock.Uint(c, &r.issuer, stock.MaxIssuer)
	stock.Uint(c, &r.user, math.MaxUint32)
	stock.Uint(c, &r.caller, math.MaxUint32)
	c.TextBytes(&r.key, stock.MaxKeyBytes)
	c.TextBytes(&r.clientRef, stock.MaxClientRefBytes)
	c.TextBytes(&r.paymentID, stock.MaxPaymentIDBytes)
	c.Int(&r.qty)
	c.Int(&r.returned)
	c.Amount(&r.amount)
	c.Amount(&r.paid)
	c.Int(&r.waived)
	c.Time(&r.created)
	c.Time(&r.confirmed)
	c.Time(&r.ended)
	c.Time(&r.expires)
	c.Array(2) // the last change
	c.Time(&r.updated)
	stock.Uint(c, &r.version, math.MaxUint64)
	stock.Uint(c, &r.firstVersion, math.MaxUint64)
	c.Int(&r.placedQty)
	c.Time(&r.placedExpires)
	c.TextBytes(&r.cart, maxCartBytes)
	codeRowEntry(c, &r.entry)
	stock.Uint(c, &r.variant, stock.MaxVariants)
	stock.Uint(c, &r.anyOf, math.MaxUint32)
	c.Check(r.amended() || r.placedExpires == 0, "first deadline of an unchanged order")
}

// hash returns the row's share of the state hash, which replicas compare (R24). It runs for every
// change of an order, so it mixes the fields directly instead of hashing their encoding.
func (r *row) hash(counter uint64) uint64 {
	if r.state == 0 {
		return 0
	}
	h := statehash.Mix(counter, uint64(r.state)|uint64(r.issuer)<<7|uint64(r.user)<<32)
	h = statehash.MixBytes(h, r.key)
	if len(r.clientRef) > 0 {
		h = statehash.MixBytes(statehash.Mix(h, 1), r.clientRef)
	}
	if len(r.paymentID) > 0 {
		h = statehash.MixBytes(statehash.Mix(h, 2), r.paymentID)
	}
	if len(r.cart) > 0 {
		h = statehash.MixBytes(statehash.Mix(h, 4), r.cart)
	}
	if e := r.entry; e != (rowEntry{}) {
		h = statehash.Mix(statehash.Mix(statehash.Mix(h, 5), uint64(e.won)), uint64(uint32(e.score))|uint64(e.wave)<<32|bit(e.entered)<<40)
	}
	if r.amount.Present() {
		h = statehash.Mix(statehash.Mix(h, 6), uint64(r.amount))
	}
	if r.hasPaymentAmounts() {
		h = statehash.Mix(statehash.Mix(statehash.Mix(h, 8), uint64(r.paid)), uint64(r.waived))
	}
	if chosen := uint64(r.variant) | uint64(r.anyOf)<<32; chosen != 0 {
		h = statehash.Mix(statehash.Mix(h, 7), chosen)
	}
	if r.amended() {
		h = statehash.Mix(statehash.Mix(statehash.Mix(h, 3), uint64(r.placedQty)), uint64(r.placedExpires))
	}
	h = statehash.Mix(statehash.Mix(h, uint64(r.qty)), uint64(r.returned))
	h = statehash.Mix(statehash.Mix(statehash.Mix(h, uint64(r.created)), uint64(r.confirmed)), uint64(r.ended))
	h = statehash.Mix(statehash.Mix(h, uint64(r.expires)), uint64(r.updated))
	return statehash.Mix(statehash.Mix(statehash.Mix(h, r.firstVersion), r.version), uint64(r.caller))
}

// reply returns OK with the current state of the order, unless no caller waits for it.
func (l *Ledger) reply(counter uint64, r *row) stock.Outcome {
	if l.journal.noReply {
		return stock.Outcome{Code: stock.OK}
	}
	return stock.Outcome{Code: stock.OK, Order: l.view(counter, r)}
}

// view returns the current state of the order.
func (l *Ledger) view(counter uint64, r *row) *stock.Order {
	o := l.newOrder()
	l.viewInto(o, counter, r)
	return o
}

// viewInto is view for a caller that has the memory.
func (l *Ledger) viewInto(o *stock.Order, counter uint64, r *row) {
	l.viewWithTexts(o, counter, r)
	if len(r.cart) > 0 {
		l.showCart(o, l.viewCart(r))
	}
	o.PaymentID = string(r.paymentID)
	o.PaidAmount = r.paid
	o.Waived = r.waived
	o.ReturnedQty = r.returned
	o.State = r.state
	o.Qty = r.qty
	o.ExpiresAt = r.expires
	o.ConfirmedAt = r.confirmed
	o.UpdatedAt = r.updated
	o.Version = r.version
	switch r.state {
	case stock.StateCancelled:
		o.CancelledAt = r.ended
	case stock.StateExpired:
		o.ExpiredAt = r.ended
	case stock.StateReturned:
		o.ReturnedAt = r.ended
	case stock.StateLost:
		o.Entry.LostAt = r.ended
	}
	if r.entry.won != 0 {
		o.Entry.WonAt = r.entry.won
	}
}

// viewAsPlaced returns the order as the original reply showed it.
func (l *Ledger) viewAsPlaced(counter uint64, r *row) *stock.Order {
	o := l.newOrder()
	l.viewWithTexts(o, counter, r)
	o.Qty, o.ExpiresAt = r.asPlaced()
	if r.entry.entered {
		o.ExpiresAt = 0
	}
	if len(r.cart) > 0 {
		l.showCart(o, r.loadCart().asPlaced())
	}
	return o
}

func (l *Ledger) showCart(o *stock.Order, k *stock.Cart) {
	own := k.SumOf(l.address())
	o.Cart = k
	o.Variant = own.Variant
	o.Amount = own.Amount
}

// onlyLine returns the line of a row without a cart.
func (l *Ledger) onlyLine(r *row) stock.Line {
	return stock.Line{Address: l.address(), Variant: l.variantName(r.variant), Qty: r.qty, Returned: r.returned, Amount: r.amount}
}

// linesOf returns a copy of all lines of an order.
func (l *Ledger) linesOf(r *row) []stock.Line {
	if len(r.cart) > 0 {
		return r.loadCart().Lines
	}
	return []stock.Line{l.onlyLine(r)}
}

func (l *Ledger) viewWithTexts(o *stock.Order, counter uint64, r *row) {
	l.baseView(o, counter, r)
	user := l.users.name(r.user, new(nameBuffer))
	var texts strings.Builder // one allocation for all of them
	texts.Grow(len(user) + len(r.key) + len(r.clientRef))
	o.User = copyText(&texts, user)
	o.Key = copyText(&texts, r.key)
	o.ClientRef = copyText(&texts, r.clientRef)
}

// copyText appends text to b and returns the copy.
func copyText(b *strings.Builder, text []byte) string {
	from := b.Len()
	b.Write(text)
	return b.String()[from:]
}

// baseView is viewAsPlaced for a new order, without its texts. The first reply takes these from the
// command, which saves an allocation.
func (l *Ledger) baseView(o *stock.Order, counter uint64, r *row) {
	*o = stock.Order{
		ID:  l.idOf(counter, r),
		SKU: l.spec.SKU, Caller: l.callers[r.caller], Qty: r.qty, State: l.initialState(), Mode: l.spec.Mode,
		CreatedAt: r.created, ExpiresAt: r.expires, UpdatedAt: r.created, Version: r.firstVersion, Amount: r.amount,
	}
	if r.variant != 0 {
		o.Variant = l.variantName(r.variant)
	}
	if l.allocation != nil || r.entry.entered {
		o.Entry = l.entryAsPlaced(r)
	}
	if r.entry.entered {
		o.State = stock.StateEntered
	}
	if o.State == stock.StateConfirmed {
		o.ConfirmedAt = r.created
	}
}

func (l *Ledger) idOf(counter uint64, r *row) stock.OrderID {
	return stock.OrderID{Issuer: r.issuer, Partition: l.partition, SKU: l.number, Counter: counter}
}

// Preallocate allocates the Order values of the next n outcomes together, so keeping one retains
// all. Zero releases the unused values.
func (l *Ledger) Preallocate(n int) {
	switch {
	case n > 0:
		l.allocTables()
		l.orderSlab = make([]stock.Order, n)
	case len(l.orderSlab) > 0:
		l.orderSlab = nil
	}
}

func (l *Ledger) newOrder() *stock.Order {
	if len(l.orderSlab) == 0 {
		return new(stock.Order)
	}
	o := &l.orderSlab[0]
	l.orderSlab = l.orderSlab[1:]
	return o
}
