package node

import (
	"context"
	"errors"
	"log"
	"net/http"
	"slices"

	"holdfast/client"
)

// Provider is the part of your payment provider's SDK that the handler needs.
type Provider interface {
	// Verify checks the signature. order is the ID that you set at checkout, or "" without one.
	// refunded means that the whole charge was paid back; return no order for a partial refund.
	Verify(r *http.Request) (order, id string, refunded bool, err error)
	// Charge maps any ID of a payment, such as that of its checkout session, to that of the charge.
	Charge(ctx context.Context, id string) (string, error)
	// Refund must be idempotent: use the charge as the key.
	Refund(ctx context.Context, charge string) error
}

// Webhook calls review for money that needs a person. review must store the case durably.
func Webhook(holdfast *client.Client, provider Provider, review func(order, id string, why error) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		order, id, refunded, err := provider.Verify(r)
		if err != nil {
			http.Error(w, "invalid webhook", http.StatusBadRequest)
			return
		}
		if order == "" {
			return // the payment is for something else
		}
		err = settle(r.Context(), holdfast, provider, order, id, refunded)
		final := []string{"order_not_found", "payment_bought_order", "too_many_refunds", "invalid_value", "bad_path"}
		if errors.Is(err, errSameCharge) || slices.Contains(final, client.CodeOf(err)) {
			err = review(order, id, err) // a retry would get the same response
		}
		if err != nil {
			log.Printf("payment %s of order %s: %v", id, order, err)
			http.Error(w, "try again", http.StatusServiceUnavailable)
		}
	}
}

var errSameCharge = errors.New("this charge may have bought the order under another ID")

func settle(ctx context.Context, holdfast *client.Client, provider Provider, order, id string, refunded bool) error {
	charge, err := provider.Charge(ctx, id)
	if err != nil {
		return err
	}
	if !refunded {
		p, err := holdfast.ReportPayment(ctx, order, charge)
		if err != nil || p.Result == client.Confirmed || p.RefundedAt != nil {
			return err
		}
		first := p.Order.PaymentID // empty if the order is unpaid or has left memory
		if first != "" {
			first, err = provider.Charge(ctx, first)
			if err != nil {
				return err
			}
		}
		if first == charge || first == "" && p.Reason == "duplicate" {
			return errSameCharge
		}
		if err := provider.Refund(ctx, charge); err != nil {
			return err
		}
	}
	_, err = holdfast.MarkRefunded(ctx, order, charge)
	return err
}
