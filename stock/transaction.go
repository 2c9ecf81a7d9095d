package stock

import "math"

// Refusal is the outcome of a Check that failed.
type Refusal struct {
	SKU    string
	Code   Code
	Detail *Detail
}

// Transaction is an open transaction, as its entry node needs it for steps 3 and 4.
type Transaction struct {
	Order OrderID
	Seq   uint64
	Until Time
	// Owner is the key name that owns the order.
	Owner string
	// Voters are the participants whose quantity rises, with their new totals. They may differ from
	// the Plan, if the Begin has joined the transaction of a duplicate (R32).
	Voters []Part
}

func (c *Codec) transaction(t *Transaction) {
	c.Array(5)
	c.OrderID(&t.Order)
	Uint(c, &t.Seq, math.MaxUint64)
	c.Time(&t.Until)
	c.Text(&t.Owner, MaxNameBytes)
	for i := range Slice(c, &t.Voters, MaxLines) {
		c.Part(&t.Voters[i])
	}
}

// Status is what all rows of an order have in common after a decision.
type Status struct {
	Order OrderID
	// Seq is the decision's number, and Until the deadline of the order's latest transaction.
	Seq   uint64
	Until Time
	// State is zero for an aborted placement.
	State                State
	Revision             int64
	Rows                 int
	ClientRef, PaymentID string

	CreatedAt, ExpiresAt, ConfirmedAt, EndedAt Time
}

// Decision is an order's latest decision, which its participants have not all acknowledged.
type Decision struct {
	Status
	// Owner is the key name that owns the order.
	Owner string
	// Since is the time of the oldest decision that is not acknowledged.
	Since Time
	// To has all participants. A SKU that is not in the order has no units.
	To []Part
}

// Status encodes or decodes the status of a cart.
func (c *Codec) Status(s *Status) {
	c.Array(12)
	c.OrderID(&s.Order)
	Uint(c, &s.Seq, math.MaxUint64)
	c.Time(&s.Until)
	Uint(c, &s.State, StateReturned)
	c.Int(&s.Revision)
	Uint(c, &s.Rows, MaxLines+1)
	c.Text(&s.ClientRef, MaxClientRefBytes)
	c.Text(&s.PaymentID, MaxPaymentIDBytes)
	c.Time(&s.CreatedAt)
	c.Time(&s.ExpiresAt)
	c.Time(&s.ConfirmedAt)
	c.Time(&s.EndedAt)
}

func (c *Codec) decision(d *Decision) {
	c.Array(4)
	c.Status(&d.Status)
	c.Text(&d.Owner, MaxNameBytes)
	c.Time(&d.Since)
	for i := range Slice(c, &d.To, MaxParticipants) {
		c.Part(&d.To[i])
	}
}
