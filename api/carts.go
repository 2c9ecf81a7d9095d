// This file prepares orders with lines for package cart, which adds the lines up and runs the
// two-phase commit. It also counts them, and changes, for the limits.

package api

import (
	"cmp"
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

// isPlacement reports whether the order needs package cart.
func (o *orderBody) isPlacement() bool { return o.lines != nil || o.priced != nil }

func (req *request) placement(o *orderBody) *cart.Placement {
	p := &cart.Placement{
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

func besideLines(name string) *problem {
	return invalid("lines", "cannot be combined with "+name+"; move it into a line")
}

// limitChange counts each rising SKU as an order. A change that only gives units back, or that
// repeats an accepted change, passes at every rate and degradation level. Only goods count, both
// as wanted and as held.
func (req *request) limitChange(l *limiter, c *cart.Change, order *stock.Order) *problem {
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
	from.extra = o.skuCount() - 1
	return from
}

func (o *orderBody) skuCount() int {
	if len(o.lines) > 1 {
		return len(risingLines(o.lines, nil))
	}
	return 1
}
