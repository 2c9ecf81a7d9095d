// This file generates carts. It plays the entry nodes and the resolver over a network that loses,
// repeats and reorders their steps.

package stocktest

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/ledger"
)

// RandomCarts is like RandomErasures, but most of its commands are the steps of carts. It may
// return a few more than n steps.
func RandomCarts(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{
		carts: true, payments: true, counts: true, queues: seed%3 == 2, erasures: seed%5 == 4, deletions: seed%4 == 3,
		variants: seed%7 < 4,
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
	steps []ledger.Command
	// responses has an element for each step, which is zero until it arrives.
	responses []stock.Outcome
	// One of the two is set.
	transaction *stock.Transaction
	decision    *stock.Decision
}

func (r *round) complete() bool {
	return !slices.ContainsFunc(r.responses, func(out stock.Outcome) bool { return out.Code == 0 })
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
		switch i := slices.Index(r.steps, c); {
		case i < 0 || r.responses[i].Code != 0:
		case r.transaction != nil:
			r.responses[i] = out
			if r.complete() || out.Code != stock.OK {
				g.send(ledger.NewDecide(r.transaction, r.responses))
			}
		case ledger.Acknowledges(out.Code):
			r.responses[i] = out
			if r.complete() {
				g.send(ledger.NewDone(r.decision))
			}
		}
	}
	if t := out.Transaction; t != nil {
		r := &round{transaction: t}
		for _, voter := range t.Voters {
			ticket := g.ticket(voter.SKU)
			if pay, ok := c.(*ledger.Pay); ok && pay.Recovery {
				ticket = stock.RecoveryTicket()
			}
			r.steps = append(r.steps, ledger.NewPrepare(t, voter, ticket))
		}
		g.start(r)
		if g.roll(10) == 9 { // a vote takes too long
			g.send(ledger.NewDecide(t, r.responses))
		}
	}
	g.deliverDecision(out.Decision)
}

func (g *generator) deliverDecision(d *stock.Decision) {
	if d == nil {
		return
	}
	r := &round{decision: d}
	for _, to := range d.To {
		r.steps = append(r.steps, ledger.NewDelivery(d, to))
	}
	g.start(r)
}

func (g *generator) start(r *round) {
	r.responses = make([]stock.Outcome, len(r.steps))
	g.rounds = append(g.rounds, r)
	for _, c := range r.steps {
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
	switch k := g.roll(56); {
	case len(g.oracle.skus) == 0:
		return g.create()
	case k >= 53 && g.orders(soldCart) != nil:
		return g.endCart(g.oneOrder(soldCart))
	case k >= 46 && g.orders(unsoldCart) != nil:
		return g.payLate(g.oneOrder(unsoldCart))
	case k < 8 && len(g.sent) > 0:
		return g.sent[len(g.sent)-1-g.roll(min(len(g.sent), oneOf(g, 6, 20, math.MaxInt)))]
	case k < 19 && g.orders(pending) != nil:
		return g.beginChange()
	case k < 23 && g.orders(pending) != nil:
		return g.settleCart()
	case k < 26 && g.orders(sold) != nil:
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
		own := stock.WantedPart{Address: stock.Address{SKU: again.SKU, Number: g.oracle.Counters(again.SKU).Number}}
		own.Lines = []stock.Wanted{{SKU: own.SKU, Variant: g.variantOf(own.SKU), Qty: 1}}
		switch g.roll(4) {
		case 0:
			return &ledger.Fence{Meta: first.Meta, SKU: first.SKU}
		case 1:
			again.Plan = ledger.Plan{Refusal: &stock.Refusal{SKU: again.SKU, Code: stock.SoldOut}}
			return &again
		case 2: // The SKU was created again.
			own.Number++
		}
		again.Plan = ledger.Plan{Parts: []stock.WantedPart{own}, HoldTTLMS: 50, MaxHoldMS: 50}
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
			if expired(&r.order) && r.isOrder() && g.roll(2) == 0 {
				return &ledger.Pay{Meta: g.nodeMeta(), Order: r.order.ID, PaymentID: g.numbered("p", len(g.steps))}
			}
		}
		l := g.line(s.row.SKU)
		l.Optional = false
		l.Qty = oneOf(g, l.Qty, g.counters(l.SKU, l.Variant).Available+1)
		c.SetLines([]stock.Wanted{l})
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

func (g *generator) beginPlace() ledger.Command {
	var lines []stock.Wanted
	first := g.roll(3)
	for i := range 2 + g.roll(2) {
		lines = append(lines, g.line(g.skus()[(first+oneOf(g, i, i, 0))%3]))
	}
	lines = g.normalized(g.withDerived(lines))
	coordinator := &lines[max(0, slices.IndexFunc(lines, func(l stock.Wanted) bool { return !l.Optional && l.Kind == stock.KindGoods }))]
	coordinator.Optional = false
	if lines[0].SKU == lines[len(lines)-1].SKU && !slices.ContainsFunc(lines, isDerived) {
		c := &ledger.Place{Meta: g.meta(), User: g.numbered("u", g.roll(3)), Ticket: g.ticket(coordinator.SKU)}
		c.SetLines(lines)
		return c
	}
	c := &ledger.BeginPlace{
		Meta: g.meta(), SKU: coordinator.SKU, User: g.numbered("u", g.roll(3)), ClientRef: oneOf(g, "", "ref"), Lines: ledger.DigestLines(lines),
	}
	c.Plan = g.plan(&stock.Order{SKU: c.SKU, User: c.User, Caller: c.Caller}, lines)
	return g.sendBegin(c)
}

// sendBegin usually returns c, but may delay it, so that its plan is stale.
func (g *generator) sendBegin(c ledger.Command) ledger.Command {
	if g.carts && g.roll(8) == 7 {
		g.send(c)
		return oneOf(g, g.place, g.adjust, g.beginPlace)()
	}
	g.sent = append(g.sent, c)
	return c
}

// changedLines draws the next revision: lines leave, change their quantity or variant, or are new.
func (g *generator) changedLines(o *stock.Order) []stock.Wanted {
	var lines []stock.Wanted
	for _, l := range asWanted(o.Lines()) {
		l.Qty = max(1, min(l.Qty, 9)+oneOf[int64](g, 0, 0, 1, -1))
		l.Optional = g.roll(5) == 4
		l.Variant = oneOf(g, l.Variant, g.variantOf(l.SKU))
		if g.roll(4) != 3 {
			lines = append(lines, l)
		}
	}
	skus := []string{o.SKU}
	if g.carts {
		skus = g.skus()
	}
	if len(lines) == 0 || g.roll(2) == 1 {
		lines = append(lines, g.line(oneOf(g, skus...)))
	}
	lines = g.normalized(g.withDerived(lines))
	for i, l := range lines {
		for _, had := range o.Lines() {
			if l.Optional && l.SKU == had.SKU && l.Variant == had.Variant && l.Ref == had.Ref {
				lines[i].Optional = l.Qty > had.Qty
				lines[i].Had = had.Qty
				lines[i].HadAmount = min(had.Amount, stock.AmountOf(9999))
			}
		}
	}
	return lines
}

func (g *generator) beginChange() ledger.Command {
	o := g.oneOrder(pending)
	lines := g.changedLines(o)
	c := &ledger.BeginChange{Meta: g.meta(), Order: o.ID, Revision: o.Revision(), Plan: g.plan(o, lines)}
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
	c.Key = fmt.Sprint(c.Order, c.Revision, ledger.DigestLines(lines), c.ExpiresAt)
	return g.sendBegin(c)
}

// plan is step 1 for an order, which has no ID if it is new. Some plans skip the checks, as if the
// SKUs had changed since.
func (g *generator) plan(o *stock.Order, lines []stock.Wanted) ledger.Plan {
	p := ledger.Plan{Ticket: g.ticket(o.SKU)}
	checked := g.roll(4) != 3
	for _, name := range slices.Sorted(slices.Values(g.skus())) {
		row := g.oracle.Counters(name)
		part := stock.WantedPart{Address: stock.Address{SKU: name, Number: row.Number}}
		part.Lines = slices.DeleteFunc(slices.Clone(lines), func(l stock.Wanted) bool { return l.SKU != name })
		var dropped []stock.DroppedLine
		if rises(part, o.Lines()) && (checked || row.Number == 0) {
			dropped, p.Refusal = g.checkPart(o, part, name != o.SKU || len(part.Lines) < len(lines))
		}
		if p.Refusal != nil {
			return ledger.Plan{Refusal: p.Refusal}
		}
		if name == o.SKU {
			p.Optional = slices.ContainsFunc(part.Lines, func(l stock.Wanted) bool { return l.Optional })
		}
		p.Dropped = append(p.Dropped, dropped...)
		part.Lines = required(part.Lines, dropped)
		if part.Lines == nil {
			continue
		}
		p.Parts = append(p.Parts, part)
		if linesOf(o.Lines(), part.Address) == nil {
			p.HoldTTLMS = min(cmp.Or(p.HoldTTLMS, math.MaxInt64), row.HoldTTLMS)
			p.MaxHoldMS = min(cmp.Or(p.MaxHoldMS, math.MaxInt64), row.MaxHold())
		}
	}
	return p
}

// required returns the lines as a plan has them. A dropped line keeps what it had.
func required(lines []stock.Wanted, dropped []stock.DroppedLine) (kept []stock.Wanted) {
	for _, l := range lines {
		if slices.ContainsFunc(dropped, func(d stock.DroppedLine) bool { return d.Variant == l.Variant && d.Ref == l.Ref }) {
			l.Qty = l.Had
			l.Amount = l.HadAmount
		}
		if l.Qty > 0 {
			l.Optional = false
			l.Had = 0
			l.HadAmount = stock.NoAmount
			kept = append(kept, l)
		}
	}
	return kept
}

// checkPart returns the lines that a SKU drops, or its refusal.
func (g *generator) checkPart(o *stock.Order, p stock.WantedPart, several bool) (dropped []stock.DroppedLine, _ *stock.Refusal) {
	ask := ledger.Ask{Order: o.ID, User: o.User, Lines: p.Lines, Ticket: g.ticket(p.SKU)}
	out := g.oracle.Check(g.at.Now, &ledger.Check{SKU: p.SKU, Caller: o.Caller, Ask: ask, Several: several})
	if !out.Code.Refused() {
		return cmp.Or(out.Vote, new(stock.Vote)).Dropped, nil
	}
	for _, l := range p.Lines {
		if !l.Optional || l.Had > 0 {
			return nil, &stock.Refusal{SKU: p.SKU, Code: out.Code, Detail: out.Detail}
		}
		dropped = append(dropped, stock.DroppedLine{SKU: p.SKU, Variant: l.Variant, Ref: l.Ref, Code: out.Code})
	}
	return dropped, nil
}

// settleCart draws a payment, a cancellation or an extension of an unpaid order.
func (g *generator) settleCart() ledger.Command {
	o := g.oneOrder(pending)
	payment := g.numbered("p", g.roll(3))
	revision := oneOf(g, o.Revision(), 0, 1, 2)
	switch g.roll(6) {
	case 0, 1:
		return &ledger.Pay{Meta: g.nodeMeta(), Order: o.ID, PaymentID: payment, Revision: revision}
	case 2, 3:
		return &ledger.Confirm{Meta: g.nodeMeta(), Order: o.ID, PaymentID: payment, Revision: revision}
	case 4:
		return &ledger.Cancel{Meta: g.nodeMeta(), Order: o.ID}
	}
	return &ledger.Amend{
		Meta: g.nodeMeta(), Order: o.ID, ExpiresAt: o.ExpiresAt + oneOf[stock.Time](g, 5, 3000, 20_000), ByStaff: len(g.steps)%4 == 0,
	}
}

func several(o *stock.Order) bool { return (&row{order: *o}).several() }

func soldCart(o *stock.Order) bool { return o.State.Sold() && several(o) }

func unsoldCart(o *stock.Order) bool {
	return (held(o) || expired(o)) && (several(o) || (&row{order: *o}).hasDerived())
}

// payLate pays a cart after its hold, and often interferes with the payment's transaction.
func (g *generator) payLate(o *stock.Order) ledger.Command {
	g.waitUntil(o.ExpiresAt)
	c := &ledger.Pay{Meta: g.nodeMeta(), Order: o.ID, PaymentID: g.numbered("p", len(g.steps)), Revision: oneOf(g, 0, o.Revision(), 1)}
	c.Recovery = g.recoveries && g.roll(2) == 1
	g.emit(c)
	switch l := oneOf(g, o.Lines()...); g.roll(12) {
	case 6:
		return &ledger.Confirm{Meta: g.nodeMeta(), Order: o.ID, PaymentID: c.PaymentID}
	case 7:
		return &ledger.MarkRefunded{Meta: g.nodeMeta(), Order: o.ID, PaymentID: c.PaymentID}
	case 8:
		return &ledger.Update{Meta: g.nodeMeta(), SKU: l.SKU, Patch: stock.Patch{LimitPerUser: new(int64(1))}}
	case 9:
		return &ledger.Freeze{Meta: g.nodeMeta(), SKU: l.SKU, Frozen: true}
	case 10, 11:
		return g.takeAll(l)
	}
	return &ledger.Pay{Meta: g.nodeMeta(), Order: o.ID, PaymentID: oneOf(g, c.PaymentID, "p0")}
}

// takeAll counts a line's variant as gone, or lets another cart prepare its available units.
func (g *generator) takeAll(l stock.Line) ledger.Command {
	v := g.counters(l.SKU, l.Variant)
	if v.Available == 0 || g.roll(2) == 0 {
		count := &balance.Count{SoldSeen: v.SoldTotal, At: max(g.at.Now, v.CountedAt+1)}
		if l.Variant == "" {
			return &ledger.Upsert{Meta: g.nodeMeta(), SKU: l.SKU, Count: count}
		}
		return &ledger.Upsert{Meta: g.nodeMeta(), SKU: l.SKU, Variants: []ledger.UpsertVariant{{Name: l.Variant, Count: count}}}
	}
	other := g.skus()[(slices.Index(g.skus(), l.SKU)+1)%3]
	lines := g.normalized([]stock.Wanted{{SKU: l.SKU, Variant: l.Variant, Qty: v.Available}, g.line(other)})
	plan := g.plan(&stock.Order{SKU: l.SKU, User: "u3"}, lines)
	return &ledger.BeginPlace{Meta: g.nodeMeta(), SKU: l.SKU, User: "u3", Lines: ledger.DigestLines(lines), Plan: plan}
}

// endCart draws a flush mark after the retention of a sold cart, or after the deletion of a line.
func (g *generator) endCart(o *stock.Order) ledger.Command {
	if name := oneOf(g, o.Lines()...).SKU; g.deletions && g.roll(2) == 0 {
		g.emit(&ledger.Freeze{Meta: g.nodeMeta(), SKU: name, Frozen: true})
		g.emit(&ledger.Delete{Meta: g.nodeMeta(), SKU: name, Purge: g.roll(3) != 2})
		g.waitUntil(g.at.Now + 200)
	} else {
		g.waitUntil(o.UpdatedAt.Add(g.oracle.settings.RetentionMS))
	}
	return &ledger.FlushSpan{Index: g.at.Index, Last: math.MaxUint32, Early: g.roll(2) == 1}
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
	spec.ClosesAt = oneOf(g, 0, 0, 0, g.at.Now+30_000)
	spec.LatePaymentMS = oneOf(g, spec.LatePaymentMS, g.oracle.settings.RetentionMS)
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
