package adapter

import (
	"cmp"
	"context"

	"holdfast/bench/sale"
	"holdfast/client"
)

// Carts sends the requests about orders with several lines.
type Carts interface {
	// Place sends a cart once. If it is accepted, got are the lines of the order.
	Place(ctx context.Context, cart sale.Cart) (r sale.Reply, got []sale.Line)
	// Change replaces the lines of an order. If it is accepted, got are the new lines.
	Change(ctx context.Context, change sale.Change) (r sale.Reply, got []sale.Line)
	// Update pays, cancels or returns an order.
	Update(ctx context.Context, u sale.Update) sale.Reply
}

// httpCarts serves all Holdfast targets, because the node with the client's connection runs a
// cart's two-phase commit.
type httpCarts struct {
	target *HTTP
	client *client.Client
}

// Carts returns the target's interface for carts.
func (t *HTTP) Carts() Carts { return httpCarts{t, cmp.Or(t.orders, t.anyNode)} }

// Place implements Carts.
func (c httpCarts) Place(ctx context.Context, cart sale.Cart) (r sale.Reply, got []sale.Line) {
	placed, err := c.client.PlaceOrder(ctx, cart.Key, client.NewOrder{User: cart.User, Lines: requestLines(cart.Lines)})
	r = ReplyOfCall(placed.ID, err)
	c.target.TrackIDs([]sale.Order{cart.Order()}, []sale.Reply{r})
	return r, LinesOfOrder(placed.Order)
}

// Change implements Carts.
func (c httpCarts) Change(ctx context.Context, change sale.Change) (r sale.Reply, got []sale.Line) {
	o, err := c.client.UpdateOrder(ctx, change.ID, client.OrderPatch{Revision: change.Revision, Lines: requestLines(change.Lines)})
	return ReplyOfCall(change.ID, err), LinesOfOrder(o)
}

// Update implements Carts.
func (c httpCarts) Update(ctx context.Context, u sale.Update) sale.Reply {
	return update(ctx, c.client, u)
}

func update(ctx context.Context, c *client.Client, u sale.Update) sale.Reply {
	var err error
	switch u.Step {
	case sale.Pay:
		_, err = c.Confirm(ctx, u.ID, client.Charge{PaymentID: u.Payment, Revision: u.Revision})
	case sale.Cancel:
		_, err = c.Cancel(ctx, u.ID, "")
	default:
		_, err = c.Return(ctx, u.Order.Key, u.ID, client.ReturnUnits{})
	}
	return ReplyOfCall(u.ID, err)
}

func requestLines(lines []sale.Line) []client.NewLine {
	requested := make([]client.NewLine, len(lines))
	for i, line := range lines {
		requested[i] = client.NewLine{
			SKU: line.SKU, Variant: line.Variant, AnyOf: splitNames(line.AnyOf), Ref: line.Ref, Qty: line.Qty, Optional: line.Optional,
		}
	}
	return requested
}

// LinesOfOrder converts the lines of an order of the API.
func LinesOfOrder(o client.Order) (lines []sale.Line) {
	for _, line := range o.Lines {
		lines = append(lines, sale.Line{SKU: line.SKU, Variant: line.Variant, Ref: line.Ref, Qty: line.Qty, Returned: line.ReturnedQty})
	}
	return lines
}
