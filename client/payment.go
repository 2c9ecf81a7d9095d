package client

import (
	"context"
	"errors"
	"fmt"
)

// PaymentEvent is what a payment provider's webhook reports.
type PaymentEvent struct {
	// OrderID is the ID that the shop passed to the provider at checkout. It is "" if the payment
	// is for something else.
	OrderID   string
	PaymentID string
	// Amount is as in Charge, but required unless Refunded is set. Take it from the provider, and
	// check its currency. The order's own total would prove nothing.
	Amount *int64
	// Revision is as in Charge. A payment without it for a changed order goes to review.
	Revision int64
	// Refunded means that the whole charge was paid back. Do not pass on a partial refund.
	Refunded bool
}

// PaymentHooks are the shop's parts of HandlePayment. Refund and Review are required.
type PaymentHooks struct {
	// Refund pays a whole charge back. It may be called again after a crash, so use the charge as
	// the provider's idempotency key.
	Refund func(ctx context.Context, charge string) error
	// Review durably stores a case that needs a person, for example a payment for an order of
	// another cluster. It may be called again for the same event.
	Review func(ctx context.Context, e PaymentEvent, why error) error
	// Charge maps any ID of a payment, such as that of its checkout session, to that of its charge.
	// Set it if the provider reports one charge under several IDs. Otherwise the second ID counts
	// as a double charge, and the only payment is refunded.
	Charge func(ctx context.Context, id string) (string, error)
}

// The results of HandlePayment, besides Confirmed.
const (
	Refunded = "refunded" // paid back and marked so, by this call or an earlier call
	Review   = "review"   // passed to PaymentHooks.Review; nothing was refunded
	Ignored  = "ignored"  // the event has no order
)

var (
	errNoAmount   = errors.New("client: PaymentEvent needs the Amount that was paid, in the currency's minor unit")
	errSameCharge = errors.New("client: this charge may have bought the order under another ID")
)

// HandlePayment does the work of a payment provider's webhook, after the shop has verified its
// signature. It reports the payment, pays a refund that is due, and marks that refund as paid. The
// result is Confirmed if the payment has bought the order, and otherwise Refunded, Review or
// Ignored.
//
// Every step is safe to repeat. After an error, respond with 503, so that the provider calls again.
func (c *Client) HandlePayment(ctx context.Context, e PaymentEvent, hooks PaymentHooks) (result string, err error) {
	if hooks.Refund == nil || hooks.Review == nil {
		return "", errors.New("client: PaymentHooks needs both Refund and Review")
	}
	if e.OrderID == "" {
		return Ignored, nil
	}
	if e.Amount == nil && !e.Refunded {
		return "", errNoAmount
	}
	if hooks.Charge == nil {
		hooks.Charge = func(_ context.Context, id string) (string, error) { return id, nil }
	}
	result, err = c.alwaysRetrying().settlePayment(ctx, e, hooks)
	if needsReview(err) {
		result = Review
		err = hooks.Review(ctx, e, err)
	}
	if err != nil {
		return "", err
	}
	return result, nil
}

// needsReview reports whether every repetition of the webhook would fail with err too.
func needsReview(err error) bool {
	switch CodeOf(err) {
	case "order_not_found", "payment_bought_order", "too_many_refunds", "invalid_state",
		"invalid_value", "missing_field", "bad_path":
		return true
	}
	return errors.Is(err, errSameCharge) || errors.Is(err, ErrNotUTF8)
}

// settlePayment returns a result that is valid only without an error.
func (c *Client) settlePayment(ctx context.Context, e PaymentEvent, hooks PaymentHooks) (result string, err error) {
	charge, err := hooks.Charge(ctx, e.PaymentID)
	if err != nil {
		return "", fmt.Errorf("client: find the charge: %w", err)
	}
	if !e.Refunded {
		p, err := c.ReportPayment(ctx, e.OrderID, Charge{PaymentID: charge, Amount: e.Amount, Revision: e.Revision})
		switch {
		case err != nil:
			return "", err
		case p.Result == Confirmed:
			return Confirmed, nil
		case p.Result != RefundDue:
			return "", fmt.Errorf("client: the payment has the unknown result %q; upgrade the client", p.Result)
		case p.RefundedAt != nil:
			return Refunded, nil
		}
		if err := hooks.refundUnlessSame(ctx, &p, charge); err != nil {
			return "", err
		}
	}
	_, err = c.MarkRefunded(ctx, e.OrderID, charge)
	return Refunded, err
}

// refundUnlessSame refunds a charge, unless other code may have confirmed the order with another ID
// of that charge.
func (hooks PaymentHooks) refundUnlessSame(ctx context.Context, p *Payment, charge string) (err error) {
	first := p.Order.PaymentID // empty if the order is unpaid or has left memory
	if first != "" {
		first, err = hooks.Charge(ctx, first)
		if err != nil {
			return fmt.Errorf("client: find the order's first charge: %w", err)
		}
	}
	if first == charge {
		return errSameCharge
	}
	if first == "" && p.Reason == "duplicate" {
		return errSameCharge
	}
	if err := hooks.Refund(ctx, charge); err != nil {
		return fmt.Errorf("client: pay the refund: %w", err)
	}
	return nil
}
