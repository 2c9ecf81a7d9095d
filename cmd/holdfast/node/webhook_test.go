package node

import (
	"log"
	"net/http"

	"holdfast/client"
)

// Webhook receives the provider's calls. verify checks the signature with the provider's SDK.
func Webhook(holdfast *client.Client, verify func(*http.Request) (client.PaymentEvent, error), hooks client.PaymentHooks) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		event, err := verify(r)
		if err != nil {
			http.Error(w, "invalid webhook", http.StatusBadRequest)
			return
		}
		if _, err := holdfast.HandlePayment(r.Context(), event, hooks); err != nil {
			log.Printf("payment %s of order %s: %v", event.PaymentID, event.OrderID, err)
			http.Error(w, "try again", http.StatusServiceUnavailable)
		}
	}
}
