// This file has the commands for an existing order, and the steps that each takes: prepareOp, the
// pacing of a payment, a read of the order if the audit log or a limit needs it, the Core, and the
// result. orderOp.serve takes one command through them, and a batchRun takes many.

package api

import (
	"context"
	"net/http"
	"time"

	"holdfast/api/access"
	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// orderOp describes one kind of command for an existing order.
type orderOp struct {
	fields  []string
	newBody func() opBody
	rule    bodyRule
	// hasKey is set if the client chooses the idempotency key.
	hasKey bool
	// reads has the headers that apply.
	reads marks
	// paced is set if payment_rps applies.
	paced bool
}

var (
	payOp = &orderOp{
		fields: paymentFields, reads: marks{recovery: true}, paced: true,
		newBody: func() opBody { return new(payBody) },
	}
	confirmOp = &orderOp{
		fields: paymentFields, paced: true,
		newBody: func() opBody { return new(confirmBody) },
	}
	// refundOp is not paced, because the money has already been paid back.
	refundOp = &orderOp{
		fields:  []string{paymentIDAt: "payment_id", "reason"},
		newBody: func() opBody { return new(refundBody) },
	}
	cancelOp = &orderOp{
		fields: []string{"reason"}, rule: optionalBody,
		newBody: func() opBody { return new(cancelBody) },
	}
	changeOp = &orderOp{
		fields:  []string{"expires_at", "revision", "lines", "variant", "qty", "amount", "codes", "exclude", "expected_total", "reason"},
		reads:   marks{retry: true, recovery: true},
		newBody: func() opBody { return &changeBody{change: cart.Change{Revision: 1}} },
	}
	returnOp = &orderOp{
		fields: []string{"sku", "variant", "ref", "qty", "restock", "reason"}, hasKey: true, reads: marks{retry: true},
		newBody: func() opBody { return &returnBody{ledger.Return{Restock: true}} },
	}
)

// marks has the values of the headers Idempotency-Retry and Holdfast-Recovery.
type marks struct{ retry, recovery bool }

// readMarks parses the wanted headers, and ignores the others.
func (req *request) readMarks(wanted marks) (m marks, p *problem) {
	if wanted.retry {
		m.retry, p = req.isRetry()
	}
	if wanted.recovery && p == nil {
		m.recovery, p = req.isRecovery()
	}
	return m, p
}

// opCall is one command for an existing order.
type opCall struct {
	op      *orderOp
	body    opBody
	id, key string // as the client sent them
	text    []byte // the JSON of an item of a batch, for the audit log

	// prepareOp sets the next fields. If change is set, it is executed instead of command.
	order   stock.OrderID
	command ledger.Command
	change  *changeBody

	audited  bool
	auditSKU string
}

// serve is the handler of the op's own route.
func (op *orderOp) serve(req *request) (p *problem) {
	c := &opCall{op: op, body: op.newBody(), id: req.params[0]}
	if op.hasKey {
		c.key, p = idempotencyKey(req.r.Header)
		if p != nil {
			return p
		}
	}
	m, p := req.readMarks(op.reads)
	if p != nil {
		return p
	}
	if p := req.readBody(req.server.cfg.MaxBodyBytes, op.rule); p != nil {
		return p
	}
	if p := c.decode(req.in); p != nil {
		return p
	}
	req.hintOrder(c.id)
	if p := req.prepareOp(c, m); p != nil {
		return p
	}
	if p := req.admitSingleOp(c); p != nil {
		return p
	}
	out := req.call(func(ctx context.Context) stock.Outcome {
		if c.change != nil {
			return req.scope.core.Change(ctx, &c.change.change)
		}
		return req.scope.core.Do(ctx, c.command)
	})
	req.setServerTiming()
	if p := req.opProblem(c, &out); p != nil {
		return p
	}
	if op.hasKey {
		req.markReplay(&out)
	}
	return req.writeJSON(http.StatusOK, c.appendResult(req.out, &out))
}

// prepareOp completes a decoded command with the order, the caller and the headers.
func (req *request) prepareOp(c *opCall, m marks) *problem {
	order, ok := req.scope.orderID(c.id)
	if !ok {
		return &problem{code: stock.OrderNotFound}
	}
	command, target := c.body.command()
	*target = order
	c.order = order
	c.command = command
	head := command.Head()
	*head = req.commandMeta()
	head.Key = c.key
	head.Admin = req.reachesAllOrders()
	switch b := c.body.(type) {
	case *payBody:
		b.Recovery = m.recovery
	case *returnBody:
		b.Retry = m.retry
	case *changeBody:
		if b.onlyExtends() {
			b.extend.ByStaff = req.isFromStaff()
			return nil
		}
		if p := req.checkChangeOfLines(); p != nil {
			return p
		}
		if hasTicket(b.change.Lines) && req.server.signer.Load() == nil {
			return &problem{code: stock.NoLeader}
		}
		b.change.Meta = *head
		b.change.Order = order
		b.change.Retry = m.retry
		b.change.Recovery = m.recovery
		b.change.Verify = req.server.verify
		c.change = b
	}
	return nil
}

// admitSingleOp runs the steps between prepareOp and the Core.
func (req *request) admitSingleOp(c *opCall) *problem {
	l := req.server.limiter.Load()
	delay, p := req.schedulePayment(l, c)
	if delay > 0 {
		p = req.awaitPayments(l, 1, time.Now().Add(delay))
		req.timeout -= delay
	}
	if p != nil {
		return p
	}
	if req.needsOrder(l, c) {
		found := req.do(c.lookup())
		req.timeout -= req.coreEnd.Sub(req.coreStart)
		if p := req.decideAudit(c, &found); p != nil {
			return p
		}
		req.audited = c.audited
		if p := req.auditIntent(c.auditSKU); p != nil {
			return p
		}
		if p := req.limitOp(l, c, &found); p != nil {
			return p
		}
	}
	if t, lines := c.terms(); t != nil {
		return req.completeTerms(t, lines)
	}
	return req.checkMarkOfRefund(c)
}

// terms returns those of a priced change with the number of its lines, or nil.
func (c *opCall) terms() (t *terms, lines int) {
	if c.change == nil || c.change.change.Pricing == nil {
		return nil, 0
	}
	return &c.change.terms, len(c.change.change.Lines)
}

// needsOrder reports whether decideAudit or limitOp needs the outcome of c.lookup.
func (req *request) needsOrder(l *limiter, c *opCall) bool {
	return req.mayAuditOps() || c.isLimited(l)
}

func (req *request) mayAuditOps() bool {
	if req.audited {
		return true
	}
	return req.caller.Role == access.RoleAdmin && req.auditsCommands()
}

func (c *opCall) isLimited(l *limiter) bool { return c.change != nil && l.restrictsOrders() }

func (c *opCall) lookup() *ledger.GetOrder {
	return &ledger.GetOrder{Order: c.order, Caller: c.command.Head().Caller}
}

// decideAudit marks the op of an audited request, and an administrator's change to another owner's
// order. Owners never change, so there is no race.
func (req *request) decideAudit(c *opCall, found *stock.Outcome) *problem {
	if !req.mayAuditOps() {
		return nil
	}
	if found.Code == stock.OrderNotFound && c.command.Target().OutlivesOrder() {
		c.audited = true
		return nil
	}
	if p := outcomeProblem(found, found.Order != nil); p != nil {
		return p
	}
	c.audited = req.audited || found.Order.Caller != req.caller.Name
	c.auditSKU = found.Order.SKU
	return nil
}

// limitOp applies the limits of orders to a change.
func (req *request) limitOp(l *limiter, c *opCall, found *stock.Outcome) *problem {
	if !c.isLimited(l) {
		return nil
	}
	if p := outcomeProblem(found, found.Order != nil); p != nil {
		return p
	}
	return req.limitChange(l, &c.change.change, found.Order)
}

// opProblem returns the explained problem of an outcome, or nil.
func (req *request) opProblem(c *opCall, out *stock.Outcome) *problem {
	switch c.op {
	case payOp: // Either decision is a success, so that a payment provider stops retrying.
		return outcomeProblem(out, out.Order != nil || out.Refund != nil)
	case refundOp:
		return outcomeProblem(out, out.Refund != nil)
	}
	p := outcomeProblem(out, out.Order != nil)
	switch {
	case p == nil:
	case c.op == confirmOp:
		p.final = p.code == stock.InsufficientStock // new stock does not help this payment (R28)
	case c.op == returnOp:
		return explainReturn(p)
	case c.change != nil:
		return req.withQuote(explainChange(withinLine(p, c.change.change.Lines)), &c.change.terms)
	}
	return p
}

// appendResult appends the response body for an outcome without a problem.
func (c *opCall) appendResult(b []byte, out *stock.Outcome) []byte {
	switch body := c.body.(type) {
	case *payBody:
		return appendPayment(b, &body.Pay, out)
	case *refundBody:
		return appendMarkedRefund(b, out.Refund)
	}
	return append(amountField(beginOrder(b, out.Order), "refund_amount", out.RefundAmount), '}')
}
