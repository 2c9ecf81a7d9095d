// This file decodes the lines of carts, counts them for the limits, and passes them to package
// cart, which adds them up and runs the two-phase commit.

package api

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"slices"

	"holdfast/api/waitingroom"
	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

var lineFields = []string{"sku", "qty", "amount", "ticket", "optional"}

// scanLines reads the lines of a placement, and sets SKU to their coordinator.
func (o *orderBody) scanLines(s *scanner) (p *problem) {
	o.lines, p = scanLines(s)
	if p != nil {
		return p
	}
	o.SKU = (&cart.Placement{Lines: o.lines}).Coordinator()
	if o.SKU == "" {
		return invalid("lines", "must have a line that is not optional")
	}
	return nil
}

// chooseCoordinator replaces the default coordinator, after the whole body has been read.
func (o *orderBody) chooseCoordinator(sku string) *problem {
	o.SKU = (&cart.Placement{Lines: o.lines, ChosenCoordinator: sku}).Coordinator()
	if sku == "" || o.SKU == "" {
		return invalid("coordinator", "must be the SKU of a line that is not optional")
	}
	return nil
}

func scanLines(s *scanner) (lines []cart.Line, p *problem) {
	p = s.array("lines", func() *problem {
		if len(lines) == stock.MaxLines {
			return invalid("lines", fmt.Sprintf("must have at most %d lines", stock.MaxLines))
		}
		line, p := scanLine(s)
		if p != nil {
			return p.within(fmt.Sprintf("lines[%d]", len(lines)))
		}
		lines = append(lines, line)
		return nil
	})
	if p == nil && len(lines) == 0 {
		p = invalid("lines", "must not be empty; to give up all units of an order, cancel it")
	}
	return lines, p
}

func scanLine(s *scanner) (line cart.Line, p *problem) {
	line.Qty = 1
	seen, p := s.object(lineFields, func(i int) (p *problem) {
		switch name := lineFields[i]; name {
		case "sku":
			line.SKU, p = s.text(name)
		case "qty":
			qty := field{name: name, min: 1, max: math.MaxInt64}
			line.Qty, p = qty.scanInt(s)
		case "amount":
			line.Amount, p = scanLineAmount(s)
		case "ticket":
			line.Ticket, p = s.text(name)
		case "optional":
			line.Optional, p = s.boolean(name)
		}
		return p
	})
	switch {
	case p != nil:
		return line, p
	case !seen.has(slices.Index(lineFields, "sku")):
		return line, fieldProblem(missingField, "sku", "")
	}
	return line, invalidIf("sku", stock.CheckSKU(line.SKU))
}

func hasTicket(lines []cart.Line) bool {
	return slices.ContainsFunc(lines, func(line cart.Line) bool { return line.Ticket != "" })
}

// hasTicket reports whether the body has a ticket, valid or not.
func (o *orderBody) hasTicket() bool { return o.ticket != "" || hasTicket(o.lines) }

// place executes an order with lines.
func (req *request) place(ctx context.Context, o *orderBody) stock.Outcome {
	p := &cart.Placement{
		Meta: o.Meta, User: o.User, ClientRef: o.ClientRef, HoldTTLMS: o.HoldTTLMS, Lines: o.lines, Verify: req.server.verify,
		ChosenCoordinator: o.SKU, Recovery: o.Ticket.IsRecovery(),
	}
	return req.scope.core.Place(ctx, p)
}

// updateOrder sends a change of the lines to package cart. A new deadline alone is one command.
func (req *request) updateOrder() *problem {
	extend := &ledger.Amend{Meta: req.commandMeta()}
	var lines []cart.Line
	var qty, amount, revision *int64
	if p := req.decode(requiredBody,
		field{name: "expires_at", dst: &extend.ExpiresAt},
		revisionField(&revision),
		field{name: "lines", dst: &lines},
		field{name: "qty", dst: &qty, min: 1, max: math.MaxInt64},
		field{name: "amount", dst: &amount, max: stock.MaxAmount},
	); p != nil {
		return p
	}
	recovery, p := req.isRecovery()
	if p != nil {
		return p
	}
	retry, p := req.isRetry()
	switch {
	case p != nil:
		return p
	case lines == nil && qty == nil && amount == nil:
		return req.changeOrder(extend, &extend.Meta, &extend.Order)
	case lines != nil && qty != nil:
		return invalid("lines", "cannot be combined with qty; move it into a line")
	case lines != nil && amount != nil:
		return invalid("lines", "cannot be combined with amount; move it into a line")
	case hasTicket(lines) && req.server.signer.Load() == nil:
		return &problem{code: stock.NoLeader}
	}
	if p := req.addressOrder(extend, &extend.Meta, &extend.Order); p != nil {
		return p
	}
	c := &cart.Change{
		Meta: extend.Meta, Order: extend.Order, ExpiresAt: extend.ExpiresAt, Lines: lines, Verify: req.server.verify,
		Revision: *cmp.Or(revision, new(int64(1))), Qty: *cmp.Or(qty, new(int64)), Recovery: recovery,
	}
	c.Retry = retry
	if amount != nil {
		c.Amount = stock.AmountOf(*amount)
	}
	if l := req.server.limiter.Load(); l.restrictsOrders() {
		if p := req.limitChange(l, c); p != nil {
			return p
		}
	}
	out := req.call(func(ctx context.Context) stock.Outcome { return req.scope.core.Change(ctx, c) })
	p = req.writeOrder(http.StatusOK, &out)
	if out.Code == stock.InvalidValue && p.code == missingField {
		return withinLine(p, lines, out.Detail.SKU)
	}
	// The ledger refuses to change an unpaid order only if it has no user.
	if out.Code == stock.InvalidState && (out.Detail.State == stock.StateHeld || out.Detail.State == stock.StateOpen) {
		p.explanation = "The order's user was erased, so its lines cannot change. It can still be paid or cancelled."
	}
	return p
}

// withinLine puts the path of the SKU's first line before the field of p, if there is such a line.
func withinLine(p *problem, lines []cart.Line, sku string) *problem {
	i := slices.IndexFunc(lines, func(line cart.Line) bool { return line.SKU == sku })
	if i < 0 {
		return p
	}
	return p.within(fmt.Sprintf("lines[%d]", i))
}

// limitChange counts each rising line as an order. A change that only gives units back, or that
// repeats an accepted change, passes at every rate and degradation level.
func (req *request) limitChange(l *limiter, c *cart.Change) *problem {
	found := req.do(&ledger.GetOrder{Order: c.Order, Caller: c.Caller})
	req.timeout -= req.coreEnd.Sub(req.coreStart)
	if p := outcomeProblem(&found, found.Order != nil); p != nil {
		return p
	}
	order := found.Order
	switch {
	case !c.Admin && order.Caller != c.Caller:
		return &problem{code: stock.OrderNotFound}
	case order.State.Settled() || order.Link().Revision > c.Revision: // It can take no units.
		return nil
	}
	held := order.Parts()
	wanted := c.Lines
	if c.Qty > 0 && len(held) > 0 {
		wanted = []cart.Line{{SKU: held[0].SKU, Qty: c.Qty}}
	}
	if order.Link().Revision < c.Revision { // Another change may still lower any line.
		held = nil
	}
	rising := risingLines(wanted, held)
	if len(rising) == 0 {
		return nil
	}
	return req.limitOrder(l, &orderBody{Place: ledger.Place{Meta: c.Meta, SKU: rising[0].SKU, User: order.User}, lines: rising})
}

// risingLines returns one line for each SKU whose wanted lines add up to more than it holds.
func risingLines(wanted []cart.Line, held []stock.Part) (rising []cart.Line) {
	left := make(map[string]int64, len(wanted))
	for _, part := range held {
		left[part.SKU] = part.Qty
	}
	for _, line := range wanted {
		if left[line.SKU] < 0 {
			continue
		}
		left[line.SKU] -= line.Qty
		if left[line.SKU] < 0 {
			rising = append(rising, line)
		}
	}
	return rising
}

// orderSender returns the sender of an order for the limits. Each SKU counts as one order.
func (req *request) orderSender(o *orderBody) sender {
	from := req.sender(waitingroom.Ordering, o.User)
	from.moreLines = o.skuCount() - 1
	return from
}

func (o *orderBody) skuCount() int {
	if len(o.lines) > 1 {
		return len(risingLines(o.lines, nil))
	}
	return 1
}
