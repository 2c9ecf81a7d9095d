// This file saves decoding a cart again for each check, event and reply of a command.

package ledger

import (
	"bytes"

	"holdfast/stock"
)

// cartCache has the cart that an actor has read or written last. Its key is the encoding itself, so
// it is never stale, no outcome depends on it, and equal orders share it.
type cartCache struct {
	// cart is the decoded form of encoded, unless that is empty. Its arrays are reused.
	encoded []byte
	cart    cart
	// placed is set if cart is a result of newOrder.
	placed bool
}

// readCart returns the cart of a row that has one. The result is read-only, and valid until any
// ledger of the actor reads or writes another cart. row.loadCart has neither restriction.
func (l *Ledger) readCart(r *row) *cart {
	c := &l.journal.lastCart
	if !bytes.Equal(c.encoded, r.cart) {
		c.reset()
		r.decodeCart(&c.cart)
		c.encoded = append(c.encoded, r.cart...)
	}
	return &c.cart
}

func (c *cartCache) reset() {
	c.cart = cart{Contents: stock.Contents{Lines: c.cart.Lines[:0]}, windows: c.cart.windows[:0]}
	c.encoded = c.encoded[:0]
	c.placed = false
}

// keep replaces the cached cart with a copy of k, and returns the encoding until the next call.
func (c *cartCache) keep(k *cart) []byte {
	lines := append(c.cart.Lines[:0], k.Lines...)
	windows := append(c.cart.windows[:0], k.windows...)
	c.cart = *k
	c.cart.Lines = lines
	c.cart.windows = windows
	c.cart.Dropped = append([]stock.DroppedLine(nil), k.Dropped...)
	c.cart.formerParts = append([]stock.Address(nil), k.formerParts...)
	c.placed = false
	return c.encode()
}

// newOrder is keep for a newCart of one line. It does not allocate. In a flash sale, consecutive
// orders are often equal, and then need no encoding either.
func (c *cartCache) newOrder(line stock.Line, request uint64) []byte {
	if c.placed && c.cart.request == request && c.cart.Lines[0] == line {
		return c.encoded
	}
	c.reset()
	c.cart.Lines = append(c.cart.Lines, line)
	c.cart.Revision = 1
	c.cart.request = request
	c.placed = true
	return c.encode()
}

func (c *cartCache) encode() []byte {
	encoder := stock.NewEncoder(c.encoded[:0])
	codeCart(encoder, &c.cart)
	c.encoded = encoder.Bytes()
	if encoder.Err() != nil { // The next read must fail, as it would without the cache.
		c.reset()
	}
	return encoder.Bytes()
}

// viewCart returns a copy of an order's current revision.
func (l *Ledger) viewCart(r *row) *stock.Cart {
	k := l.readCart(r)
	var view *stock.Cart
	if len(k.Lines) == 1 { // one allocation instead of two
		both := new(struct {
			cart stock.Cart
			line [1]stock.Line
		})
		view = &both.cart
		view.Lines = both.line[:0]
	} else {
		view = new(stock.Cart)
	}
	view.Revision = k.Revision
	view.Lines = append(view.Lines, k.Lines...)
	view.Dropped = append(view.Dropped, k.Dropped...)
	return view
}
