// This file generates carts. It plays the entry nodes and the resolver over a network that loses,
// repeats and reorders their steps.

package stocktest

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// RandomCarts is like RandomErasures, but most of its commands are the steps of carts. It may
// return a few more than n steps.
func RandomCarts(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{
		carts: true, payments: true, counts: true, queues: seed%3 == 2, erasures: seed%5 == 4, deletions: seed%4 == 3,
	})
}

// network has the steps of carts that were sent.
type network struct {
	// inFlight is in the order of sending. sent has all steps, because a copy may arrive at any
	// time.
	inFlight, sent []ledger.Command
	rounds         []*round
}

// round is a node that waits for the votes of a transaction or the acknowledgements of a decision.
type round struct {
	missing []ledger.Command
	// passed is sent when no response is missing, and failed after a vote against the commit.
	passed, failed ledger.Command
}

func (g *generator) send(c ledger.Command) {
	if g.roll(30) == 29 {
		c.Head().Deadline = g.deadline()
	}
	g.inFlight = append(g.inFlight, c)
	g.sent = append(g.sent, c)
}

// react sends the steps that follow an outcome.
func (g *generator) react(c ledger.Command, out stock.Outcome) {
	for _, r := range g.rounds {
		switch i := slices.Index(r.missing, c); {
		case i < 0:
		case out.Code == stock.OK, r.failed == nil && ledger.Acknowledges(out.Code):
			r.missing = slices.Delete(r.missing, i, i+1)
			if len(r.missing) == 0 {
				g.send(r.passed)
			}
		case r.failed != nil:
			g.send(r.failed)
		}
	}
	if t := out.Transaction; t != nil {
		r := &round{passed: ledger.NewDecide(t, true), failed: ledger.NewDecide(t, false)}
		coordinator, _ := g.oracle.numbered(t.Order)
		for _, voter := range t.Voters {
			r.missing = append(r.missing, ledger.NewPrepare(t, voter, coordinator.byID(t.Order).order.User, g.ticket(voter.SKU)))
		}
		g.start(r)
		if g.roll(10) == 9 { // a vote takes too long
			g.send(r.failed)
		}
	}
	g.deliverDecision(out.Decision)
}

func (g *generator) deliverDecision(d *stock.Decision) {
	if d == nil {
		return
	}
	r := &round{passed: ledger.NewDone(d)}
	for _, to := range d.To {
		r.missing = append(r.missing, ledger.NewResolve(d, to))
	}
	g.start(r)
}

func (g *generator) start(r *round) {
	g.rounds = append(g.rounds, r)
	for _, c := range r.missing {
		g.send(c)
	}
}

// arrival removes a step from the network: usually the oldest, or else any. It may be lost.
func (g *generator) arrival() (c ledger.Command, lost bool) {
	i := 0
	if g.roll(3) == 2 {
		i = g.roll(len(g.inFlight))
	}
	c = g.inFlight[i]
	g.inFlight = slices.Delete(g.inFlight, i, i+1)
	return c, g.roll(10) == 9
}

// cartCommand delivers some steps, and then draws a request of a buyer or the copy of a step.
func (g *generator) cartCommand() ledger.Command {
	for n := oneOf(g, 12, 0, 1, 2, 4); n > 0 && len(g.inFlight) > 0; n-- {
		if c, lost := g.arrival(); !lost {
			g.emit(c)
			g.at = g.next(g.at)
		}
	}
	switch k := g.roll(44); {
	case k < 8 && len(g.sent) > 0:
		return g.sent[len(g.sent)-1-g.roll(min(len(g.sent), oneOf(g, 6, 20, math.MaxInt)))]
	case k < 19 && g.orders(heldOrder) != nil:
		return g.beginChange()
	case k < 23 && g.orders(heldOrder) != nil:
		return g.settleCart()
	case k < 26 && g.orders(soldOrder) != nil:
		return g.returnLine()
	case k < 30:
		s := oneOf(g, g.oracle.skus...)
		for _, r := range s.rows { // the resolver
			g.deliverDecision(r.decision())
		}
		return &ledger.Expire{SKU: s.row.SKU}
	case k < 33:
		return g.contend()
	case k < 35:
		return g.restore()
	case k < 38:
		return g.disturb()
	}
	return g.beginPlace()
}

func heldOrder(o *stock.Order) bool { return pending(o) && !o.IsParticipant() }

func soldOrder(o *stock.Order) bool { return sold(o) && !o.IsParticipant() }

// disturb draws a fence or a freeze for a recent step, or a copy whose step 1 had another result.
func (g *generator) disturb() ledger.Command {
	for _, c := range slices.Backward(g.sent) {
		if vote, ok := c.(*ledger.Prepare); ok && g.roll(6) == 5 {
			return &ledger.Freeze{Meta: g.nodeMeta(), SKU: vote.To.SKU, Frozen: true}
		}
		first, ok := c.(*ledger.BeginPlace)
		if !ok {
			continue
		}
		again := *first
		own := stock.Part{Address: stock.Address{SKU: again.SKU, Number: g.oracle.Counters(again.SKU).Number}, Qty: 1}
		switch g.roll(4) {
		case 0:
			return &ledger.Fence{Meta: first.Meta, SKU: first.SKU}
		case 1:
			again.Plan = ledger.Plan{Refusal: &stock.Refusal{SKU: again.SKU, Code: stock.SoldOut}}
			return &again
		case 2: // The SKU was created again.
			own.Number++
		}
		again.Plan = ledger.Plan{Contents: stock.Contents{Parts: []stock.Part{own}}, HoldTTLMS: 50, MaxHoldMS: 50}
		return &again
	}
	return g.beginPlace()
}

// contend draws a late payment or an order for a SKU that has prepared units.
func (g *generator) contend() ledger.Command {
	c := g.place().(*ledger.Place)
	for _, s := range g.oracle.skus {
		if s.votes() == 0 {
			continue
		}
		for _, r := range s.rows {
			if expired(&r.order) && r.order.Cart == nil && g.roll(2) == 0 {
				return &ledger.Pay{Meta: g.nodeMeta(), Order: r.order.ID, PaymentID: g.numbered("p", len(g.steps))}
			}
		}
		c.SKU = s.row.SKU
		c.Qty = oneOf(g, 1, s.row.Available+1)
		c.Ticket = g.ticket(s.row.SKU)
	}
	return c
}

// ticket returns the first ticket of the SKU's queue or of its newest active cohort, or nil.
func (g *generator) ticket(name string) *stock.Ticket {
	s, _ := g.oracle.find(name)
	if s == nil || s.queue == nil || g.roll(8) == 7 {
		return nil
	}
	return &stock.Ticket{Queue: s.queue.id, QueuePosition: stock.QueuePosition{Cohort: oneOf(g, 0, max(s.queue.serving.Cohort, 1)-1)}}
}

func (g *generator) line() ledger.Line {
	name := oneOf(g, g.skus()...)
	return ledger.Line{SKU: name, Qty: oneOf(g, 1, 1, 1, 2, 2, 3, min(g.oracle.Counters(name).Available, 9)+1), Optional: g.roll(5) == 4}
}

// pricedLines sorts the lines, and gives some of them an amount.
func (g *generator) pricedLines(wanted map[string]ledger.Line) []ledger.Line {
	lines := slices.SortedFunc(maps.Values(wanted), func(a, b ledger.Line) int { return cmp.Compare(a.SKU, b.SKU) })
	for i := range lines {
		lines[i].Amount = g.amount(i)
	}
	return lines
}

func (g *generator) beginPlace() ledger.Command {
	wanted := map[string]ledger.Line{}
	for range 2 + g.roll(2) {
		line := g.line()
		wanted[line.SKU] = line
	}
	lines := g.pricedLines(wanted)
	coordinator := &lines[max(0, slices.IndexFunc(lines, func(l ledger.Line) bool { return !l.Optional }))]
	coordinator.Optional = false
	c := &ledger.BeginPlace{
		Meta: g.meta(), SKU: coordinator.SKU, User: g.numbered("u", g.roll(3)), ClientRef: oneOf(g, "", "ref"), Lines: ledger.DigestLines(lines),
	}
	c.Plan = g.plan(&stock.Order{SKU: c.SKU, User: c.User, Caller: c.Caller}, lines)
	return g.sendBegin(c)
}

// sendBegin usually returns c, but may delay it, so that its plan is stale.
func (g *generator) sendBegin(c ledger.Command) ledger.Command {
	if g.roll(8) == 7 {
		g.send(c)
		return oneOf(g, g.place, g.adjust, g.beginPlace)()
	}
	g.sent = append(g.sent, c)
	return c
}

func (g *generator) beginChange() ledger.Command {
	o := g.oracle.Read(&ledger.GetOrder{Order: oneOf(g, g.orders(heldOrder)...)}).Order
	wanted := map[string]ledger.Line{}
	for _, p := range o.Parts() {
		if g.roll(4) != 3 {
			wanted[p.SKU] = ledger.Line{SKU: p.SKU, Qty: max(1, min(p.Qty, 9)+oneOf[int64](g, 0, 1, -1)), Optional: g.roll(5) == 4}
		}
	}
	if line := g.line(); len(wanted) == 0 || g.roll(2) == 1 {
		wanted[line.SKU] = line
	}
	lines := g.pricedLines(wanted)
	c := &ledger.BeginChange{Meta: g.meta(), Order: o.ID, Revision: o.Link().Revision, Plan: g.plan(o, lines)}
	switch g.roll(16) {
	case 15:
		c.Order = g.order(pending)
		c.Plan = ledger.Plan{}
	case 14:
		c.Revision--
	case 13, 12:
		c.ExpiresAt = o.ExpiresAt + oneOf[stock.Time](g, 5, 20_000, -1)
	}
	c.Caller = o.Caller
	c.Key = fmt.Sprint(c.Order, c.Revision, lines, c.ExpiresAt)
	return g.sendBegin(c)
}

// plan is step 1 for an order, which has no ID if it is new. Some plans skip the checks, as if the
// SKUs had changed since.
func (g *generator) plan(o *stock.Order, lines []ledger.Line) ledger.Plan {
	p := ledger.Plan{Ticket: g.ticket(o.SKU)}
	checked := g.roll(4) != 3
	for _, line := range lines {
		row := g.oracle.Counters(line.SKU)
		address := stock.Address{SKU: line.SKU, Number: row.Number}
		has := partOf(o.Parts(), address).Qty
		no := g.checkLine(o, line, has)
		switch {
		case no == nil, !checked && no.Code != stock.SKUNotFound:
		case !line.Optional:
			return ledger.Plan{Refusal: no}
		default:
			p.Dropped = append(p.Dropped, stock.DroppedLine{SKU: line.SKU, Code: no.Code})
			line.Qty = has
		}
		if line.Qty == 0 {
			continue
		}
		p.Parts = append(p.Parts, stock.Part{Address: address, Qty: line.Qty, Amount: line.Amount})
		if line.Optional && line.SKU == o.SKU {
			p.Optional = true
		}
		if has == 0 {
			p.HoldTTLMS = min(cmp.Or(p.HoldTTLMS, math.MaxInt64), row.HoldTTLMS)
			p.MaxHoldMS = min(cmp.Or(p.MaxHoldMS, math.MaxInt64), row.MaxHold())
		}
	}
	return p
}

// checkLine returns the refusal of a line, or nil.
func (g *generator) checkLine(o *stock.Order, line ledger.Line, has int64) *stock.Refusal {
	if line.Qty <= has {
		return nil
	}
	ask := ledger.Ask{Order: o.ID, User: o.User, Qty: line.Qty, Ticket: g.ticket(line.SKU)}
	out := g.oracle.Check(g.at.Now, &ledger.Check{SKU: line.SKU, Caller: o.Caller, Ask: ask})
	if !out.Code.Refused() {
		return nil
	}
	return &stock.Refusal{SKU: line.SKU, Code: out.Code, Detail: out.Detail}
}

// settleCart draws a payment, a cancellation or an extension of an unpaid order.
func (g *generator) settleCart() ledger.Command {
	o := g.oracle.Read(&ledger.GetOrder{Order: oneOf(g, g.orders(heldOrder)...)}).Order
	payment := g.numbered("p", g.roll(3))
	revision := oneOf(g, o.Link().Revision, 0, 1, 2)
	switch g.roll(6) {
	case 0, 1:
		return &ledger.Pay{Meta: g.nodeMeta(), Order: o.ID, PaymentID: payment, Revision: revision}
	case 2, 3:
		return &ledger.Confirm{Meta: g.nodeMeta(), Order: o.ID, PaymentID: payment, Revision: revision}
	case 4:
		return &ledger.Cancel{Meta: g.nodeMeta(), Order: o.ID}
	}
	return &ledger.Amend{Meta: g.nodeMeta(), Order: o.ID, ExpiresAt: o.ExpiresAt + oneOf[stock.Time](g, 5, 3000, 20_000)}
}

func (g *generator) returnLine() ledger.Command {
	o := g.oracle.Read(&ledger.GetOrder{Order: oneOf(g, g.orders(soldOrder)...)}).Order
	part := oneOf(g, o.Parts()...)
	return &ledger.Return{
		Meta: g.meta(), Order: o.ID, SKU: oneOf(g, part.SKU, part.SKU, part.SKU, ""), Qty: oneOf(g, 1, 0, 0, part.Qty), Restock: g.roll(3) != 2,
	}
}

// suitCarts changes a spec so that most carts can succeed, and many holds outlast a transaction.
func (g *generator) suitCarts(spec *stock.Spec) {
	spec.LatePaymentMS = min(spec.LatePaymentMS, g.oracle.settings.RetentionMS)
	if g.roll(12) == 11 {
		return
	}
	spec.Mode = stock.ModeHold
	spec.Stock = oneOf[int64](g, 8, 3, 5, 20)
	spec.OpensAt = 0
	spec.MaxQty = oneOf[int64](g, 9, 9, 2)
	spec.LimitPerUser = oneOf[int64](g, 0, 0, 4, 7)
	spec.HoldTTLMS = oneOf[int64](g, 20_000, 20_000, 7000, 300, 40)
	spec.MaxHoldMS = spec.HoldTTLMS * oneOf[int64](g, 2, 0, 500)
	spec.MaxUnpaid = oneOf[int32](g, 0, 0, 0, 2, 1)
	spec.Queue = spec.Queue && g.roll(2) == 1
	if spec.Queue {
		spec.LimitPerUser = 7
	}
}
