package bench

import (
	"context"
	"slices"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
)

// cartLines is the number of goods in every cart, and the quota's limit per user.
const cartLines = 3

// cartTarget is a target that supports orders with several lines.
type cartTarget interface {
	Carts() adapter.Carts
}

// cartScenario lets each client serve one buyer after the other. A call is one request: a
// placement, a change, a payment or a cancellation. Results count all alike.
type cartScenario struct {
	*workload
	carts  adapter.Carts
	buyers []cartBuyer // by client
}

// cartBuyer has a held order and the requests that remain. Without any, the order expires.
type cartBuyer struct {
	cart     sale.Cart
	id       string
	revision int64
	changes  bool
	last     sale.Step // 0 means none
}

func (s *cartScenario) call(ctx context.Context, client int, r *load.CallResult) {
	var reply sale.Reply
	switch b := &s.buyers[client]; {
	case b.changes:
		reply = s.change(ctx, b, &s.clients[client])
	case b.last != 0:
		u := sale.Update{Order: b.cart.Order(), ID: b.id, Step: b.last, Payment: b.cart.Key, Revision: b.revision}
		reply = s.carts.Update(ctx, u)
		s.log.Updated(u, reply.Status)
		b.last = 0
	default:
		reply = s.place(ctx, client)
	}
	countReplies(r, []sale.Reply{reply})
}

func (s *cartScenario) place(ctx context.Context, client int) sale.Reply {
	c := &s.clients[client]
	orders, _ := s.nextBatch(client)
	cart := sale.Cart{Key: orders[0].Key, User: orders[0].User}
	for range cartLines {
		cart.Lines = append(cart.Lines, s.otherLine(c, cart.Lines))
	}
	cart.Lines = append(cart.Lines, sale.Line{SKU: s.quota, Qty: cartLines})
	reply, got := s.carts.Place(ctx, cart)
	s.log.PlacedCart(cart, reply, got)
	if reply.Status != sale.Accepted {
		return reply
	}

	// Percentages of accepted orders. The orders that are neither paid nor cancelled expire.
	const (
		changed   = 30
		paid      = 60
		cancelled = 20
	)
	b := cartBuyer{cart: cart, id: reply.ID, revision: 1, changes: c.random.below(100) < changed}
	switch percent := c.random.below(100); {
	case percent < paid:
		b.last = sale.Pay
	case percent < paid+cancelled:
		b.last = sale.Cancel
	}
	s.buyers[client] = b
	return reply
}

// change replaces one line, which may be the coordinator's. The buyer is at the quota's limit, so
// this succeeds only if the change needs no more than its increase.
func (s *cartScenario) change(ctx context.Context, b *cartBuyer, c *clientState) sale.Reply {
	change := sale.Change{Order: b.cart.Order(), ID: b.id, Revision: b.revision, Lines: slices.Clone(b.cart.Lines)}
	change.Lines[0] = s.otherLine(c, b.cart.Lines)
	reply, got := s.carts.Change(ctx, change)
	s.log.Changed(change, reply.Status, got)
	b.changes = false
	if reply.Status == sale.Accepted {
		b.revision++
	}
	return reply
}

// otherLine returns one unit of a random SKU that is not among the lines.
func (s *cartScenario) otherLine(c *clientState, lines []sale.Line) sale.Line {
	for {
		if line := (sale.Line{SKU: s.pickSKU(c), Qty: 1}); !slices.Contains(lines, line) {
			return line
		}
	}
}

// finish also waits for the last decisions to reach their participants, whose units are held until
// then. An order can expire at a SKU without units of it, so only the shard's position in the
// database shows that the order is stored.
func (s *cartScenario) finish(ctx context.Context, _ *Result) error {
	s.awaitExpiry(ctx)
	if nodes, ok := s.target.(*adapter.Processes); ok && nodes.About().Sink != "none" {
		_, err := nodes.CatchUp(ctx)
		return err
	}
	return nil
}
