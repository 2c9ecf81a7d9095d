package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
)

// PlaceOrderUntilKnown places an order or a cart, and retries until it is accepted or refused. It
// gives up when ctx ends, or after Config.Timeout if ctx has no deadline. It generates a key if key
// is "". To survive a crash, store a key before the call, and later repeat it through AsRetry.
//
// Placed.Key is always set. The error selects the result:
//
//   - nil: the order is accepted, and has not ended. If its State is entered, it holds no units
//     yet, so do not ask for payment.
//   - IsRefused: CodeOf has the reason, such as sold_out. If the key has placed an order that has
//     ended since, the code is order_expired or invalid_state, and Placed has that order. After
//     price_changed, show Problem.Quote to the buyer, and order again with a new key.
//   - an *OutcomeUnknownError: the order may exist. Call its Resolve or Abandon.
//   - any other error: the order was not executed, for example because no node was reachable. Call
//     again with the same key.
func (c *Client) PlaceOrderUntilKnown(ctx context.Context, key string, o NewOrder) (Placed, error) {
	if key == "" && !c.inDoubt { // A retry with a new key would be a second order.
		key = rand.Text()
	}
	if !ValidKey(key) {
		return Placed{Key: key}, invalidKey()
	}
	c = c.alwaysRetrying()
	p, err := c.PlaceOrder(ctx, key, o)
	switch {
	case err == nil:
		return p, refuseEnded(&p.Order)
	case !IsUnknown(err):
		return p, err
	case p.Diverted:
		c = c.overflowClient()
	}
	return p, c.unknownOrder(key, o, p.Diverted, err)
}

// Abandon ensures that key has no unpaid order, now or later. It fences the key, and cancels the
// order if that came first. Of o, it needs only the SKUs. Its results are those of
// PlaceOrderUntilKnown, so the usual result is a refusal:
//
//   - fenced: the key has no order, and a delayed attempt cannot place one.
//   - invalid_state or order_expired: Placed has the order, which is cancelled or had ended.
//   - nil: the order is confirmed, so it stays. Return takes its units back.
//   - an *OutcomeUnknownError: the order may still hold units. Call Abandon again.
func (c *Client) Abandon(ctx context.Context, key string, o NewOrder) (Placed, error) {
	p, err := c.fenceAndCancel(ctx, key, o)
	if unknown, ok := errors.AsType[*OutcomeUnknownError](err); ok {
		unknown.abandoned = true
	}
	return p, err
}

func (c *Client) fenceAndCancel(ctx context.Context, key string, o NewOrder) (Placed, error) {
	p := Placed{Key: key}
	if !ValidKey(key) {
		return p, invalidKey()
	}
	c = c.alwaysRetrying()
	outcome, err := c.Fence(ctx, o.Coordinator(), key)
	switch {
	case CodeOf(err) == "sku_not_found" && IsRefused(err):
		return p, err
	case err != nil:
		return p, c.unknownOrder(key, o, false, err)
	case outcome.Order == nil:
		return p, newProblem(http.StatusConflict, "fenced", "The key has no order, and is now fenced. Use a new key for a new order.")
	}
	p.Order = *outcome.Order
	p.Replayed = true
	if p.State == "entered" || p.State == "held" || p.State == "open" {
		if err := c.cancelUnlessSettled(ctx, &p.Order); err != nil {
			return p, c.unknownOrder(key, o, false, err)
		}
	}
	return p, refuseEnded(&p.Order)
}

// cancelUnlessSettled cancels an order and updates o. A payment, the expiry or the loss of an
// entry may come first.
func (c *Client) cancelUnlessSettled(ctx context.Context, o *Order) error {
	cancelled, err := c.Cancel(ctx, o.ID, "abandoned")
	if p, ok := errors.AsType[*Problem](err); ok && p.Code == "invalid_state" && p.State != "" {
		o.State = p.State
		return nil
	}
	if err == nil {
		*o = cancelled
	}
	return err
}

// refuseEnded returns a refusal unless the order is live. A state of a later release is not live.
func refuseEnded(o *Order) error {
	var code string
	switch o.State {
	case "expired":
		code = "order_expired"
	case "entered", "held", "open", "confirmed":
		return nil
	default:
		code = "invalid_state"
	}
	p := newProblem(http.StatusConflict, code, "The order of this key is now "+o.State+". Use a new key for a new order.")
	p.State = o.State
	p.OrderID = o.ID
	return p
}

func invalidKey() error {
	return newProblem(http.StatusBadRequest, "idempotency_key_invalid",
		"Nothing was sent. A key has 1 to 255 visible ASCII characters, and is not . or ..; a retry needs the key of its order.")
}

// OutcomeUnknownError reports an order that may exist, or may still be placed by a delayed attempt.
// Do not order again with a new key, because the user could get two orders. IsUnknown is true.
type OutcomeUnknownError struct {
	// Key is the order's idempotency key.
	Key string
	// Err is the error of the last attempt.
	Err error

	client    *Client // of the cluster that may have the order
	order     NewOrder
	diverted  bool
	abandoned bool // by Client.Abandon, whose order may have only SKUs and must not be placed
}

func (c *Client) unknownOrder(key string, o NewOrder, diverted bool, err error) error {
	o.detach()
	return &OutcomeUnknownError{Key: key, Err: asUnknown(err), client: c, order: o, diverted: diverted}
}

func asUnknown(err error) error {
	if IsUnknown(err) {
		return err
	}
	return &NoResponseError{Sent: true, Err: err}
}

// Error implements error.
func (e *OutcomeUnknownError) Error() string {
	return fmt.Sprintf("the order with the key %s may exist, so resolve or abandon it: %v", e.Key, e.Err)
}

// Unwrap returns the cause.
func (e *OutcomeUnknownError) Unwrap() error { return e.Err }

// Resolve repeats the order with marked retries. Its results are those of PlaceOrderUntilKnown,
// except that an order without a decision stays unknown. For an error of Client.Abandon, it
// continues to abandon.
func (e *OutcomeUnknownError) Resolve(ctx context.Context) (Placed, error) {
	if e.abandoned {
		return e.Abandon(ctx)
	}
	return e.inherit(e.client.AsRetry().PlaceOrderUntilKnown(ctx, e.Key, e.order))
}

// Abandon gives the order up; see Client.Abandon.
func (e *OutcomeUnknownError) Abandon(ctx context.Context) (Placed, error) {
	return e.inherit(e.client.fenceAndCancel(ctx, e.Key, e.order))
}

// inherit passes the facts of e on to the result of Resolve or Abandon.
func (e *OutcomeUnknownError) inherit(p Placed, err error) (Placed, error) {
	p.Diverted = e.diverted
	if unknown, ok := errors.AsType[*OutcomeUnknownError](err); ok {
		unknown.diverted = e.diverted
		unknown.abandoned = e.abandoned
	}
	return p, err
}
