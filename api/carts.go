// This file passes orders with lines, and changes, to package cart, which adds the lines up and
// runs the two-phase commit. It also counts them for the limits.

package api

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"strings"

	"holdfast/api/waitingroom"
	"holdfast/cluster/cart"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// scanLines reads the lines of a placement, and sets SKU to their coordinator.
func (o *orderBody) scanLines(s *scanner) (p *problem) {
	o.lines, p = scanLines(s, lineFields)
	if p != nil {
		return p
	}
	if asksForPrice(o.lines) {
		o.markPriced()
	}
	o.SKU = (&cart.Placement{Lines: o.lines}).Coordinator()
	if o.SKU == "" {
		return invalid("lines", "must have a line that is not optional")
	}
	return nil
}

func hasTicket(lines []cart.Line) bool {
	return slices.ContainsFunc(lines, func(line cart.Line) bool { return line.Ticket != "" })
}

// hasTicket reports whether the body has a ticket, valid or not.
func (o *orderBody) hasTicket() bool { return o.ticket != "" || hasTicket(o.lines) }

// place executes an order with lines or prices.
func (req *request) place(ctx context.Context, o *orderBody) stock.Outcome {
	return req.scope.core.Place(ctx, new(req.placement(o)))
}

func (req *request) placement(o *orderBody) cart.Placement {
	p := cart.Placement{
		Meta: o.Meta, User: o.User, ClientRef: o.ClientRef, HoldTTLMS: o.HoldTTLMS, Lines: o.lines, Verify: req.server.verify,
		Recovery: o.Ticket.IsRecovery(),
	}
	if o.Options != nil {
		p.Score = o.Options.Score
		p.Wave = o.Options.Wave
		p.Waitlist = o.Options.Waitlist
	}
	if o.priced != nil {
		p.Pricing = &o.priced.Pricing
		if o.lines == nil {
			p.Lines = o.priced.only[:]
		}
	}
	return p
}

// explainOrder relates the problem of an outcome to the body that the client has sent. p may be
// nil.
func (req *request) explainOrder(p *problem, o *orderBody) *problem {
	if p == nil || o.priced == nil {
		return withinLine(p, o.lines)
	}
	if name, ok := strings.CutPrefix(p.details().Field, "lines[0]."); ok && o.lines == nil {
		p.detail = edited(p.detail, func(d *stock.Detail) { d.Field = name })
	}
	return req.withQuote(withinLine(p, o.lines), &o.priced.terms)
}

// updateOrder sends a change of the lines to package cart. A new deadline alone is one command.
func (req *request) updateOrder() *problem {
	extend := &ledger.Amend{Meta: req.commandMeta()}
	var lines []cart.Line
	var variant *string
	var qty, amount, revision *int64
	var t terms
	if p := req.decode(requiredBody,
		field{name: "expires_at", dst: &extend.ExpiresAt},
		revisionField(&revision),
		field{name: "lines", dst: &lines},
		field{name: "variant", dst: &variant},
		field{name: "qty", dst: &qty, min: 1, max: math.MaxInt64},
		field{name: "amount", dst: &amount, max: stock.MaxAmount},
		t.field("codes"), t.field("exclude"), t.field("expected_total"),
	); p != nil {
		return p
	}
	recovery, p := req.isRecovery()
	if p != nil {
		return p
	}
	retry, p := req.isRetry()
	priced := t.sent != "" || asksForPrice(lines)
	if priced {
		p = cmp.Or(p, t.checkLines(lines))
	}
	switch {
	case p != nil:
		return p
	case lines == nil && variant == nil && qty == nil && amount == nil:
		return req.changeOrder(extend, &extend.Meta, &extend.Order)
	case lines != nil && variant != nil:
		return besideLines("variant")
	case lines != nil && qty != nil:
		return besideLines("qty")
	case lines != nil && amount != nil:
		return besideLines("amount")
	case variant != nil && stock.CheckSKU(*variant) != "":
		return invalid("variant", stock.CheckSKU(*variant))
	case hasTicket(lines) && req.server.signer.Load() == nil:
		return &problem{code: stock.NoLeader}
	}
	if p := req.addressOrder(extend, &extend.Meta, &extend.Order); p != nil {
		return p
	}
	c := &cart.Change{
		Meta: extend.Meta, Order: extend.Order, ExpiresAt: extend.ExpiresAt, Lines: lines, Verify: req.server.verify,
		Revision: *cmp.Or(revision, new(int64(1))), Qty: *cmp.Or(qty, new(int64)), Recovery: recovery,
		Variant: *cmp.Or(variant, new(string)),
	}
	c.Retry = retry
	if amount != nil {
		c.Amount = stock.AmountOf(*amount)
	}
	if priced {
		c.Pricing = &t.Pricing
	}
	return req.change(c, &t)
}

// change executes c. t has its terms, if it is priced.
func (req *request) change(c *cart.Change, t *terms) *problem {
	if l := req.server.limiter.Load(); l.restrictsOrders() {
		if p := req.limitChange(l, c); p != nil {
			return p
		}
	}
	if c.Pricing != nil {
		if p := req.completeTerms(t, len(c.Lines)); p != nil {
			return p
		}
	}
	out := req.call(func(ctx context.Context) stock.Outcome { return req.scope.core.Change(ctx, c) })
	return req.withQuote(explainChange(withinLine(req.writeOrder(http.StatusOK, &out), c.Lines)), t)
}

func besideLines(name string) *problem {
	return invalid("lines", "cannot be combined with "+name+"; move it into a line")
}

// limitChange counts each rising SKU as an order. A change that only gives units back, or that
// repeats an accepted change, passes at every rate and degradation level. Only goods count, both
// as wanted and as held.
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
	case order.State.Settled() || order.Revision() > c.Revision: // It can take no units.
		return nil
	}
	held := slices.DeleteFunc(slices.Clone(order.Lines()), func(line stock.Line) bool { return line.Kind != stock.KindGoods })
	wanted := c.Lines
	if (c.Qty > 0 || c.Variant != "") && len(held) > 0 {
		wanted = []cart.Line{{SKU: held[0].SKU, Variant: cmp.Or(c.Variant, held[0].Variant), Qty: cmp.Or(c.Qty, held[0].Qty)}}
	}
	if order.Revision() < c.Revision { // Another change may still lower any line.
		held = nil
	}
	rising := risingLines(wanted, held)
	if len(rising) == 0 {
		return nil
	}
	return req.limitOrder(l, &orderBody{Place: ledger.Place{Meta: c.Meta, SKU: rising[0].SKU, User: order.User}, lines: rising})
}

// risingLines returns one line for each SKU of which the order wants more of a variant than it
// holds. A line with any_of always rises. A line with a ticket is preferred, for the priority.
func risingLines(wanted []cart.Line, held []stock.Line) (rising []cart.Line) {
	type item struct{ sku, variant string }
	left := make(map[item]int64, len(wanted))
	for _, line := range held {
		left[item{line.SKU, line.Variant}] += line.Qty
	}
	for _, line := range wanted {
		if key := (item{line.SKU, line.Variant}); left[key] >= line.Qty {
			left[key] -= line.Qty
			continue
		}
		i := slices.IndexFunc(rising, func(other cart.Line) bool { return other.SKU == line.SKU })
		if i < 0 {
			rising = append(rising, line)
		} else if line.Ticket != "" {
			rising[i] = line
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
