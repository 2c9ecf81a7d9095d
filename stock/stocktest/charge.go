// This file has the oracle's rules for the amounts of payments (R48), and generates these amounts.

package stocktest

import (
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// price returns what the units that the buyer still has cost.
func (r *row) price() (sum int64) {
	for _, l := range r.lines() {
		sum += l.Amount.Value() - share(l.Amount, l.Returned, l.Qty)
	}
	return sum
}

func (r *row) costsMore(paid stock.Amount) bool { return paid.Present() && r.price() > paid.Value() }

// ambiguous reports whether a payment leaves open which of several revisions it is for.
func (r *row) ambiguous(revision int64) bool { return revision == 0 && r.order.Revision() != 1 }

func (r *row) refunded() (sum int64) {
	for _, record := range r.returns {
		sum += record.refund.Value()
	}
	return sum
}

// recordPayment gives an order that is already sold its first payment.
func (r *row) recordPayment(at stock.Position, payment string, amount stock.Amount) stock.Outcome {
	r.order.PaymentID = payment
	r.order.PaidAmount = amount
	for _, l := range r.lines() {
		r.order.Waived += share(l.Amount, l.Returned, l.Qty)
	}
	r.touch(at)
	return r.outcome()
}

func underpaid(r *row) stock.Outcome {
	return refuseWith(stock.Underpaid, stock.Detail{Total: r.price()})
}

func missingRevision() stock.Outcome { return invalidValue("revision", stock.ReasonMissingRevision) }

// addCharge gives most payments an amount near the price, and the revision of a changed order. Like
// generator.amount, it uses no rolls. A repeated command stays as it was.
func (g *generator) addCharge(c ledger.Command) {
	var amount *stock.Amount
	var revision *int64
	switch c := c.(type) {
	case *ledger.Pay:
		amount = &c.Amount
		revision = &c.Revision
	case *ledger.Confirm:
		amount = &c.Amount
		revision = &c.Revision
	default:
		return
	}
	if slices.ContainsFunc(g.keyed, func(i int) bool { return g.steps[i].Command.Head().Key == c.Head().Key }) {
		return
	}
	var price int64
	if _, r, _ := g.oracle.findOrder(c.Target().Order); r != nil {
		price = r.price()
		if r.ambiguous(*revision) && len(g.steps)%3 != 0 {
			*revision = r.order.Revision()
		}
	}
	offsets := []int64{0, -1, 0, 1, 495}
	if i := len(g.steps) % 8; i < len(offsets) {
		*amount = stock.AmountOf(min(max(0, price+offsets[i]), stock.MaxAmount))
	}
}
