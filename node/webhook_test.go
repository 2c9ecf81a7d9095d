package node

import (
	"context"
	"log"
	"net/http"

	"holdfast/client"
)

// Provider is the part of your payment provider's SDK that the handler needs.
type Provider interface {
	// Verify checks the signature, and returns the order ID that you set at checkout.
	Verify(r *http.Request) (orderID, paymentID string, err error)
	// Refund must be idempotent: use the payment ID as the key.
	Refund(ctx context.Context, paymentID string) error
}

func Webhook(holdfast *client.Client, provider Provider) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		order, payment, err := provider.Verify(r)
		if err != nil {
			http.Error(w, "invalid webhook", http.StatusBadRequest)
			return
		}
		p, err := holdfast.ReportPayment(r.Context(), order, payment)
		if err == nil && p.Result == client.RefundDue && p.RefundedAt == nil {
			err = provider.Refund(r.Context(), payment)
			if err == nil {
				_, err = holdfast.MarkRefunded(r.Context(), order, payment)
			}
		}
		// A refund beyond the 16th of an order has no record to mark.
		if err != nil && client.CodeOf(err) != "refund_not_found" {
			log.Printf("payment %s of order %s: %v", payment, order, err)
			http.Error(w, "try again", http.StatusServiceUnavailable)
		}
	}
}
