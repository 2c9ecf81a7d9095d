// This file compares the two sides of one payment.

package reconcile

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/storage"
)

// account has both sides of one payment ID.
type account struct {
	id string
	movements
	inStatement bool
	// records has one element per order, because one charge can pay for several.
	records []storage.PaymentRow
	lost    bool // a restore has lost a record
}

// add keeps one record per order, although several key names can have reported its refund. A sale
// wins over a refund, and a paid refund over a due one, so that no step advises a wrong refund.
func (a *account) add(r storage.PaymentRow) {
	switch i := slices.IndexFunc(a.records, func(o storage.PaymentRow) bool { return o.OrderID == r.OrderID }); {
	case r.Lost:
		a.lost = true
	case i < 0:
		a.records = append(a.records, r)
	case bought(a.records[i]):
	case bought(r), r.RefundedAt != 0:
		a.records[i] = r
	}
}

func bought(r storage.PaymentRow) bool { return r.Reason == "" }
func due(r storage.PaymentRow) bool    { return !bought(r) && r.RefundedAt == 0 }

// mayLackCharge is true for a free order, and for a refund whose payment was never reported, which
// is how a shop records a voided authorization.
func mayLackCharge(r storage.PaymentRow) bool {
	return cmp.Or(r.Paid, r.Total) == stock.AmountOf(0) || r.Reason == stock.RefundUnreported.String()
}

// expected returns what the buyer has paid according to Holdfast. Unless it is exact, it is a
// lower bound, because shipping and tax are not part of a total.
func (a *account) expected() (amount stock.Amount, exact bool) {
	exact = true
	for _, r := range a.records {
		amount = min(amount.Add(cmp.Or(r.Paid, r.Total)), unbounded)
		exact = exact && r.Paid.Present()
	}
	return amount, exact
}

func (c *comparison) compare(a *account) {
	reversed := a.disputed > 0 || a.charged < 0
	if reversed {
		c.report(a, chargedBack, new(max(a.disputed, -a.charged)), nil)
	}
	switch {
	case len(a.records) == 0:
		c.reportUnknown(a)
	case a.otherCurrency:
		c.report(a, otherCurrency, nil, nil)
	default:
		found := c.compareCharge(a)
		// A refund on top of a chargeback would pay the buyer twice.
		if found && !reversed {
			c.compareRefunds(a)
		}
	}
}

func (c *comparison) reportUnknown(a *account) {
	var charged *int64
	if a.listed {
		charged = &a.charged
	}
	switch {
	case a.otherCurrency:
		c.foreign = append(c.foreign, a.id)
	case a.charged <= 0 && a.refunds() == 0: // for example, a debit that has failed
	case a.lost:
		c.report(a, lostInRestore, charged, nil)
	case a.refunds() != 0, a.disputed > 0:
		c.report(a, unknownAndReversed, charged, nil)
	default:
		c.report(a, unknownPayment, charged, nil)
	}
}

// compareCharge returns false if the payment is missing.
func (c *comparison) compareCharge(a *account) bool {
	expected, exact := a.expected()
	missing := missingPayment
	less, more := chargedLess, chargedMore
	if !slices.ContainsFunc(a.records, bought) {
		missing = missingAndRefused
		less, more = refusedAmount, refusedAmount
	}
	needsCharge := func(r storage.PaymentRow) bool { return (a.listed || c.includes(r.At)) && !mayLackCharge(r) }
	switch {
	case a.charged <= 0 && slices.ContainsFunc(a.records, needsCharge):
		c.report(a, missing, nil, optional(expected))
		return false
	case !a.listed:
	case a.charged < expected.Value():
		c.otherAmount++
		c.report(a, less, &a.charged, optional(expected))
	case !exact:
		c.withoutAmount++
	case a.charged > expected.Value():
		c.otherAmount++
		c.report(a, more, &a.charged, optional(expected))
	}
	return true
}

// refundRange returns the least and the most that the buyer gets back for a record. They differ
// because a return may also refund shipping and tax, which is the part of a payment above the
// total. If an amount is unknown, any refund will do.
func (a *account) refundRange(r storage.PaymentRow) (least stock.Amount, most int64) {
	paid := r.Paid
	if a.listed && len(a.records) == 1 {
		paid = stock.AmountOf(max(a.charged, 0))
	}
	most = unbounded
	if paid.Present() {
		most = paid.Value()
	}
	switch {
	case !bought(r):
		return paid, most
	case r.RefundedAt == 0:
		return stock.AmountOf(0), 0
	case !r.Total.Present():
		return r.Refunded, most
	}
	return r.Refunded, r.Refunded.Value() + max(0, most-r.Total.Value())
}

// refundBounds are the sums of refundRange. Invariant: required <= least.
type refundBounds struct {
	// required is the part of least that must be in this statement, and not in another.
	required, least, most int64
	recorded              stock.Amount
}

func (c *comparison) boundRefunds(a *account) (b refundBounds) {
	for _, r := range a.records {
		amount, most := a.refundRange(r)
		b.recorded = min(b.recorded.Add(amount), unbounded)
		b.most = add(b.most, most)
		if !a.listed && mayLackCharge(r) {
			continue
		}
		least := cmp.Or(amount, stock.AmountOf(1)).Value()
		b.least = add(b.least, least)
		switch {
		case due(r), a.listed && (c.statement.cumulative() || r.RefundedAt < c.To):
			b.required = add(b.required, least)
		case c.statement.cumulative(), !c.includes(r.RefundedAt):
		case bought(r): // Its earlier returns may be in earlier statements.
			b.required = add(b.required, min(least, 1))
		default:
			b.required = add(b.required, least)
		}
	}
	if a.listed { // A provider cannot refund the part that a gift card has paid.
		b.required = min(b.required, a.charged)
		b.least = min(b.least, a.charged)
	}
	return b
}

func (c *comparison) compareRefunds(a *account) {
	b := c.boundRefunds(a)
	refunded := a.refunds()
	isDue := slices.ContainsFunc(a.records, due)
	report := func(f finding) { c.report(a, f, &refunded, optional(b.recorded)) }
	switch short := refunded < b.required; {
	case refunded > b.most:
		report(refundUnrecorded)
	case short && len(a.records) > 1:
		report(refundShared)
	case short && isDue:
		report(refundDue)
	case short:
		report(refundMissing)
	case isDue && refunded > 0:
		report(refundUnmarked)
	case refunded < b.least:
		c.PartlyCompared = append(c.PartlyCompared, a.id)
	}
}
