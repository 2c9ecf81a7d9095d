// This file decodes the bodies of the commands for an existing order. Like an order, they are
// decoded by hand (ADR 58), and by the same code for their own routes and for a batch.

package api

import (
	"cmp"
	"math"

	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// opBody is the body of an orderOp.
type opBody interface {
	// scan reads the value of one of orderOp.fields.
	scan(s *scanner, name string) *problem
	// check validates the complete body. seen has positions in orderOp.fields.
	check(seen fieldSet) *problem
	// command returns the command, and the place of the order's ID in it.
	command() (ledger.Command, *stock.OrderID)
}

func (c *opCall) decode(body []byte) *problem {
	s, p := newScanner(body)
	if p != nil {
		return p
	}
	seen, p := s.object(c.op.fields, func(i int) *problem { return c.body.scan(&s, c.op.fields[i]) })
	if p := cmp.Or(p, s.end()); p != nil {
		return p
	}
	return c.body.check(seen)
}

func scanPositive(s *scanner, name string) (int64, *problem) {
	positive := field{name: name, min: 1, max: math.MaxInt64}
	return positive.scanInt(s)
}

func scanName(s *scanner, name string) (string, *problem) {
	text, p := s.text(name)
	return text, cmp.Or(p, invalidIf(name, stock.CheckSKU(text)))
}

// skipReason validates a reason that only the audit log keeps, as a part of the body.
func skipReason(s *scanner) *problem {
	text, p := s.text("reason")
	return cmp.Or(p, invalidIf("reason", stock.CheckText(text, 0, stock.MaxReasonBytes)))
}

const paymentIDAt = 0

var paymentFields = []string{paymentIDAt: "payment_id", "revision", "amount"}

func scanPayment(s *scanner, name string, id *string, revision *int64, amount *stock.Amount) (p *problem) {
	switch name {
	case "payment_id":
		*id, p = s.text(name)
	case "revision":
		*revision, p = scanPositive(s, name)
	case "amount":
		*amount, p = scanValidAmount(s, name)
	}
	return p
}

func checkPaymentID(id string, seen fieldSet) *problem {
	if !seen.has(paymentIDAt) {
		return fieldProblem(missingField, "payment_id", "")
	}
	return invalidIf("payment_id", stock.CheckText(id, 1, stock.MaxPaymentIDBytes))
}

type payBody struct{ ledger.Pay }

func (b *payBody) command() (ledger.Command, *stock.OrderID) { return &b.Pay, &b.Order }

func (b *payBody) scan(s *scanner, name string) *problem {
	return scanPayment(s, name, &b.PaymentID, &b.Revision, &b.Amount)
}

func (b *payBody) check(seen fieldSet) *problem { return checkPaymentID(b.PaymentID, seen) }

type confirmBody struct{ ledger.Confirm }

func (b *confirmBody) command() (ledger.Command, *stock.OrderID) { return &b.Confirm, &b.Order }

func (b *confirmBody) scan(s *scanner, name string) *problem {
	return scanPayment(s, name, &b.PaymentID, &b.Revision, &b.Amount)
}

func (b *confirmBody) check(seen fieldSet) *problem { return checkPaymentID(b.PaymentID, seen) }

type refundBody struct{ ledger.MarkRefunded }

func (b *refundBody) command() (ledger.Command, *stock.OrderID) { return &b.MarkRefunded, &b.Order }

func (b *refundBody) scan(s *scanner, name string) (p *problem) {
	if name == "reason" {
		return skipReason(s)
	}
	b.PaymentID, p = s.text(name)
	return p
}

func (b *refundBody) check(seen fieldSet) *problem { return checkPaymentID(b.PaymentID, seen) }

type cancelBody struct{ ledger.Cancel }

func (b *cancelBody) command() (ledger.Command, *stock.OrderID) { return &b.Cancel, &b.Order }

func (b *cancelBody) scan(s *scanner, name string) (p *problem) {
	b.Reason, p = s.text(name)
	return p
}

func (b *cancelBody) check(fieldSet) *problem {
	return invalidIf("reason", stock.CheckText(b.Reason, 0, stock.MaxReasonBytes))
}

type returnBody struct{ ledger.Return }

func (b *returnBody) command() (ledger.Command, *stock.OrderID) { return &b.Return, &b.Order }

func (b *returnBody) scan(s *scanner, name string) (p *problem) {
	switch name {
	case "sku":
		b.SKU, p = scanName(s, name)
	case "variant":
		b.Variant, p = scanName(s, name)
	case "ref":
		var label choice
		b.Ref = &label.ref // An empty ref differs from an absent one.
		p = label.scanValid(s, name)
	case "qty":
		b.Qty, p = scanPositive(s, name)
	case "restock":
		b.Restock, p = s.boolean(name)
	case "reason":
		p = skipReason(s)
	}
	return p
}

func (*returnBody) check(fieldSet) *problem { return nil }

// changeBody is a merge patch. A new deadline alone is the command extend. Everything else goes to
// package cart as change.
type changeBody struct {
	extend     ledger.Amend
	change     cart.Change
	terms      terms
	hasVariant bool
}

func (b *changeBody) command() (ledger.Command, *stock.OrderID) { return &b.extend, &b.extend.Order }

func (b *changeBody) scan(s *scanner, name string) (p *problem) {
	if name == "reason" {
		return skipReason(s)
	}
	if name == "codes" || name == "exclude" || name == "expected_total" {
		return eitherProblem(b.terms.scan(s, name))
	}
	if s.literal("null") {
		return nil
	}
	switch c := &b.change; name {
	case "expires_at":
		c.ExpiresAt, p = (&field{name: name}).scanTime(s)
		b.extend.ExpiresAt = c.ExpiresAt
	case "revision":
		c.Revision, p = scanPositive(s, name)
	case "lines":
		c.Lines, p = scanLines(s, lineFields)
	case "variant":
		b.hasVariant = true
		c.Variant, p = s.text(name)
	case "qty":
		c.Qty, p = scanPositive(s, name)
	case "amount":
		c.Amount, p = scanValidAmount(s, name)
	}
	return p
}

func (b *changeBody) check(fieldSet) *problem {
	c := &b.change
	if b.terms.sent != "" || asksForPrice(c.Lines) {
		c.Pricing = &b.terms.Pricing
		if p := b.terms.checkLines(c.Lines); p != nil {
			return p
		}
	}
	switch {
	case c.Lines != nil && b.hasVariant:
		return besideLines("variant")
	case c.Lines != nil && c.Qty > 0:
		return besideLines("qty")
	case c.Lines != nil && c.Amount.Present():
		return besideLines("amount")
	case b.hasVariant:
		return invalidIf("variant", stock.CheckSKU(c.Variant))
	}
	return nil
}

func (b *changeBody) onlyExtends() bool {
	return b.change.Lines == nil && !b.hasVariant && b.change.Qty == 0 && !b.change.Amount.Present()
}
