package meta

import (
	"cmp"

	"holdfast/stock"
)

// TicketKey is the secret with which every node signs and verifies queue tickets.
type TicketKey [32]byte

// String keeps the key out of logs and errors.
func (TicketKey) String() string { return "[secret]" }

// CreateTicketKey stores the ticket key unless the cluster has one. The key never changes, because
// queue positions, which decide who may order, depend on it (R29).
type CreateTicketKey struct {
	Header
	TicketKey TicketKey
}

func (c *CreateTicketKey) apply(t *Table, _ stock.Time) Outcome {
	if c.TicketKey == (TicketKey{}) {
		return invalid("ticket_key", "must not be zero")
	}
	return assign(&t.TicketKey, cmp.Or(t.TicketKey, c.TicketKey))
}
