// This file compares a payment with the revision and the amounts of its order (R48).

package ledger

import "holdfast/stock"

// charge is what a Pay or a Confirm states about its payment. Both fields are optional.
type charge struct {
	revision int64
	amount   stock.Amount
}

func (c *Pay) charge() charge { return charge{c.Revision, c.Amount} }

func (c *Confirm) charge() charge { return charge{c.Revision, c.Amount} }

// mismatch returns why a payment can never buy the order, or 0.
func (l *Ledger) mismatch(r *row, c charge) stock.RefundReason {
	switch {
	case r.changedFrom(c.revision):
		return stock.RefundChanged
	case c.amount.Present() && c.amount.Value() < l.amountDue(r):
		return stock.RefundUnderpaid
	}
	return 0
}

// changedFrom reports whether a payment names a revision that the order does not have.
func (r *row) changedFrom(revision int64) bool { return revision != 0 && revision != r.revision() }

// needsRevision reports whether the payment may have been for other lines than the order has now.
func (r *row) needsRevision(c charge) bool { return c.revision == 0 && r.revision() > 1 }

// amountDue is the least that a payment must state: the amounts that the lines have, without the
// returned units. That is also the most that later returns can refund.
func (l *Ledger) amountDue(r *row) int64 {
	if len(r.cart) == 0 {
		return r.amount.Value() - r.returnedValue()
	}
	lines := l.readCart(r).Lines
	var sum int64
	for i := range lines {
		sum += lines[i].Amount.Value()
	}
	return sum - stock.ReturnedValue(lines).Value()
}

func (r *row) returnedValue() int64 {
	if len(r.cart) == 0 {
		return r.amount.Refund(0, r.returned, r.qty).Value()
	}
	return stock.ReturnedValue(r.loadCart().Lines).Value()
}

func (r *row) revisionMismatch() stock.Outcome {
	return refuseWith(stock.RevisionMismatch, stock.Detail{Revision: r.revision()})
}

func (l *Ledger) underpaid(r *row) stock.Outcome {
	return refuseWith(stock.Underpaid, stock.Detail{Total: l.amountDue(r)})
}

// missingRevision decides nothing, so the shop can report the payment again with its revision.
func missingRevision() stock.Outcome { return invalid("revision", stock.ReasonMissingRevision) }
