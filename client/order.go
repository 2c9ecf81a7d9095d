// This file holds every place where the client lists the fields of an order. To add a field, follow
// docs/recipes/order-field.md.

package client

import (
	"bytes"
	"time"
	"unicode/utf8"
)

// NewOrder is an order to place. Qty defaults to 1.
type NewOrder struct {
	SKU       string `json:"sku"`
	User      string `json:"user"`
	Qty       int64  `json:"qty,omitempty"`
	ClientRef string `json:"client_ref,omitempty"`
	// HoldTTLMS replaces the SKU's hold_ttl_ms for this order, unless it is 0.
	HoldTTLMS int64 `json:"hold_ttl_ms,omitempty"`
	// Ticket is the user's queue ticket, for a SKU with a queue.
	Ticket string `json:"ticket,omitempty"`
	// Priority exempts the order from limited_rps. Such an order is never grouped.
	Priority bool `json:"-"`
}

// BatchItem is one order of a batch. A batch ignores Priority.
type BatchItem struct {
	Key string `json:"key"`
	NewOrder
}

// validUTF8 reports whether the order arrives unchanged; see checkUTF8.
func (o *NewOrder) validUTF8() bool {
	return utf8.ValidString(o.SKU) && utf8.ValidString(o.User) && utf8.ValidString(o.ClientRef)
}

// maxTicketBytes exceeds the size of every valid ticket.
const maxTicketBytes = 512

// fitsGroup keeps oversized orders from failing the batch of other callers.
func fitsGroup(key string, o *NewOrder) bool {
	return ValidKey(key) && len(o.SKU) <= MaxNameBytes && len(o.User) <= MaxUserBytes &&
		len(o.ClientRef) <= MaxClientRefBytes && len(o.Ticket) <= maxTicketBytes
}

// Order is the state of an order. ExpiresAt is nil in mode on_order.
type Order struct {
	ID          string     `json:"id"`
	SKU         string     `json:"sku"`
	User        string     `json:"user"`
	Qty         int64      `json:"qty"`
	State       string     `json:"state"`
	Mode        string     `json:"mode"`
	ClientRef   string     `json:"client_ref,omitempty"`
	PaymentID   string     `json:"payment_id,omitempty"`
	ExpiresAt   *time.Time `json:"expires_at,omitempty"`
	ReturnedQty int64      `json:"returned_qty,omitempty"`
	CreatedAt   time.Time  `json:"created_at"`
	UpdatedAt   time.Time  `json:"updated_at"`
	// AsOfIndex is the log index of the last change.
	AsOfIndex uint64 `json:"as_of_index"`
}

// Placed is an accepted order.
type Placed struct {
	Order
	// Replayed is true if the key was known. Order is then the order as originally placed.
	Replayed bool
	// CurrentState is the state of the order now. After a replay it can differ from State, for
	// example if the order was cancelled. Check it before you ask the user to pay.
	CurrentState string
	// RequestID is shared by the orders that were sent together.
	RequestID string
	Attempts  int
	// Diverted is true, even after an error, if the order went to Config.Overflow. All further
	// calls for the order must use that client.
	Diverted bool
}

// BatchResult is the result of one batch item. It has either an Order or a Problem.
type BatchResult struct {
	Status   int    `json:"status"`
	Order    *Order `json:"order,omitempty"`
	Replayed bool   `json:"replayed,omitempty"`
	// CurrentState is as in Placed. It is set for every accepted order.
	CurrentState string   `json:"current_state,omitempty"`
	Problem      *Problem `json:"problem,omitempty"`
}

// Err returns the problem, or nil if the order was accepted.
func (r BatchResult) Err() error {
	if r.Problem == nil {
		return nil
	}
	return r.Problem
}

// accepted reads the result of a new order in a batch; see scanResults. It returns false, and
// leaves r unchanged, if item has escapes or any other layout. So a field that is missing here is
// slow, but not lost.
func (s *orderScanner) accepted(item []byte, r *BatchResult) bool {
	rest, ok := bytes.CutPrefix(item, []byte(`{"status":201`))
	if !ok || bytes.IndexByte(rest, '\\') >= 0 || !utf8.Valid(rest) {
		return false
	}
	s.rest, s.failed = string(rest), false // The order's strings share this copy.
	replayed := s.skip(`,"replayed":true`)
	var current string
	if s.skip(`,"current_state":"`) {
		current = s.text("")
	}
	o := &Order{
		ID: s.text(`,"order":{"id":"`), SKU: s.text(`,"sku":"`), User: s.text(`,"user":"`),
		Qty: s.number(`,"qty":`), State: s.text(`,"state":"`), Mode: s.text(`,"mode":"`),
	}
	if s.skip(`,"client_ref":"`) {
		o.ClientRef = s.text("")
	}
	if s.skip(`,"expires_at":"`) {
		o.ExpiresAt = new(s.time("", &s.expires))
	}
	o.CreatedAt, o.UpdatedAt = s.time(`,"created_at":"`, &s.created), s.time(`,"updated_at":"`, &s.created)
	o.AsOfIndex = uint64(s.number(`,"as_of_index":`))
	if s.failed || s.rest != "}}" {
		return false
	}
	*r = BatchResult{Status: 201, Order: o, Replayed: replayed, CurrentState: current}
	return true
}
