package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// handlePayment runs a Pay or MarkRefunded, whose order need not be in memory.
func (o *Oracle) handlePayment(at stock.Position, c ledger.Command, id stock.OrderID, payment string) stock.Outcome {
	s, no := o.numbered(id)
	if s == nil {
		return no
	}
	run := func() stock.Outcome { return o.payOrMark(s, at, c, id, payment) }
	if c.Kind() == ledger.KindPay {
		return o.unlessRefused(s, at, c, run)
	}
	return run()
}

func (o *Oracle) payOrMark(s *sku, at stock.Position, c ledger.Command, id stock.OrderID, payment string) stock.Outcome {
	_, r, no := o.findOrder(id)
	p := s.payment(r, c.Head().Caller, id, payment)
	pay, isPay := c.(*ledger.Pay)
	ofAllOwners := slices.DeleteFunc(s.refundsOf(id), func(f *refund) bool { return f.PaymentID != payment })
	if !isPay && c.Head().Admin {
		p.known = ofAllOwners
	}
	switch {
	case c.Head().Admin && len(p.known) == 0 && len(ofAllOwners) > 0:
		return invalidValue("payment_id", "has a refund under another key name; see the refunds table, or report it with the shop's key")
	case r == nil && len(p.known) == 0 && !o.leftUnsold(s, id):
		return no
	case !isPay:
		return s.markRefunded(r, p, at, c.Head())
	}
	return o.pay(s, r, p, at, pay)
}

func (o *Oracle) leftUnsold(s *sku, id stock.OrderID) bool {
	inMemory := slices.ContainsFunc(s.rows, func(r *row) bool { return r.order.ID.Counter == id.Counter })
	issued := id.Issuer == o.issuer && id.Partition == stock.PartitionOf(s.row.SKU)
	return !inMemory && issued && s.maybeSold < id.Counter && id.Counter <= s.last
}

// forgetSales runs when the epoch changes. Earlier orders may have been sold.
func (o *Oracle) forgetSales() {
	for _, s := range o.skus {
		s.maybeSold = s.last
	}
}

// refund is a payment that cannot buy its order.
type refund struct {
	stock.Refund
	// declined means that only a Confirm has named the payment.
	declined bool
	// ownsOrder means that Owner also placed the order.
	ownsOrder bool
}

func (s *sku) refundsOf(id stock.OrderID) (all []*refund) {
	for _, f := range s.refunds {
		if f.Order == id {
			all = append(all, f)
		}
	}
	return all
}

// payment is one key name's view of a payment.
type payment struct {
	// blank is the record that the payment would get.
	blank refund
	known []*refund
	full  bool
}

// payment looks a payment up for the order's owner, or for the caller if no record names the owner.
func (s *sku) payment(r *row, caller string, id stock.OrderID, paymentID string) payment {
	blank := refund{Refund: stock.Refund{Order: id, PaymentID: paymentID, Owner: caller}, declined: true}
	if r != nil {
		blank.Owner = r.order.Caller
		blank.ownsOrder = true
	}
	for _, f := range s.refundsOf(id) {
		if f.ownsOrder {
			blank.Owner = f.Owner
			blank.ownsOrder = true
		}
	}
	owned := slices.DeleteFunc(s.refundsOf(id), func(f *refund) bool { return f.Owner != blank.Owner })
	full := len(owned) == ledger.MaxOrderRefunds
	return payment{blank, slices.DeleteFunc(owned, func(f *refund) bool { return f.PaymentID != paymentID }), full}
}

func (s *sku) decline(p payment, reason stock.RefundReason) *refund {
	f := p.blank
	f.Reason = reason
	s.refunds = append(s.refunds, &f)
	return &f
}

// refundDue reports a refund, which is due from now on if it was only declined.
func refundDue(r *row, f *refund, at stock.Position) stock.Outcome {
	if f.declined {
		f.declined = false
		f.DueAt = at.Now
		f.Version = at.Index
	}
	out := stock.Outcome{Code: stock.OK, Refund: new(f.Refund)}
	if r != nil {
		out.Order = new(r.order)
	}
	return out
}

// pay decides a payment. r is nil if the order has left memory.
func (o *Oracle) pay(s *sku, r *row, p payment, at stock.Position, c *ledger.Pay) stock.Outcome {
	switch {
	case len(p.known) > 0 && !p.known[0].declined:
		return refundDue(r, p.known[0], at)
	case r != nil && r.order.PaymentID == c.PaymentID:
		return r.outcome()
	case len(p.known) == 0 && p.full:
		return refuse(stock.TooManyRefunds)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case len(p.known) > 0 && s.row.Recovering:
		return s.frozen()
	case len(p.known) > 0:
		p.known[0].Amount = cmp.Or(p.known[0].Amount, c.Amount)
		return refundDue(r, p.known[0], at)
	}
	p.blank.Amount = c.Amount
	reason := stock.RefundTooLate
	if r != nil {
		var out stock.Outcome
		reason, out = o.payOrder(s, r, at, c)
		if reason == 0 {
			return out
		}
	}
	if s.row.Recovering {
		return s.frozen()
	}
	return refundDue(r, s.decline(p, reason), at)
}

// payOrder returns either the reason for a refund or the outcome.
func (o *Oracle) payOrder(s *sku, r *row, at stock.Position, c *ledger.Pay) (_ stock.RefundReason, out stock.Outcome) {
	if s.due(r, at.Now) {
		s.release(r, at)
	}
	lostWin := c.Recovery && s.row.Recovering && r.entered() && !r.changedFrom(c.Revision) && !r.costsMore(c.Amount)
	if lostWin && r.order.Qty <= s.variant(r.order.Variant).Available && s.fitsWave(r.entry().Wave, r.order.Qty) {
		s.win(r, at)
	}
	window := stock.Time(min(s.row.LatePaymentMS, o.settings.RetentionMS))
	switch state := r.order.State; {
	case r.order.PaymentID != "":
		return stock.RefundDuplicate, out
	case state == stock.StateReturned:
		return stock.RefundReturned, out
	case state == stock.StateCancelled:
		return stock.RefundCancelled, out
	case state == stock.StateEntered, state == stock.StateLost:
		return stock.RefundNotWon, out
	case state == stock.StateExpired && (r.several() || r.hasDerived()):
		return o.payLate(s, r, at, c)
	case state == stock.StateExpired && s.lateBy(r, at.Now) >= window:
		return stock.RefundTooLate, out
	case state == stock.StateHeld, state == stock.StateConfirmed:
	case s.row.Frozen && (!c.Recovery || !s.row.Recovering):
		return 0, s.frozen()
	case state == stock.StateOpen:
		if s.lacksStock(r.again()).Code != 0 {
			return stock.RefundSoldOut, out
		}
	default:
		reason, busy := s.retake(at, r.again(), at.Now-1000, new(o.settings.ExpiryBatch))
		if busy {
			return 0, refuse(stock.Busy)
		}
		if reason != 0 {
			return reason, out
		}
	}
	switch state := r.order.State; {
	case r.changedFrom(c.Revision):
		return stock.RefundChanged, out
	case r.costsMore(c.Amount):
		return stock.RefundUnderpaid, out
	case r.ambiguous(c.Revision):
		return 0, missingRevision()
	case state == stock.StateConfirmed:
		return 0, r.recordPayment(at, c.PaymentID, c.Amount)
	case state != stock.StateHeld:
		s.hold(at, r.own())
	}
	return 0, s.sell(r, at, c.PaymentID, c.Amount)
}

func (s *sku) markRefunded(r *row, p payment, at stock.Position, m *ledger.Meta) stock.Outcome {
	switch {
	case r != nil && r.order.PaymentID == p.blank.PaymentID:
		return refuseWith(stock.PaymentBoughtOrder, stock.Detail{Returnable: returnable(ofKind(r.lines(), stock.KindGoods, stock.KindGift))})
	case len(p.known) > 0:
	case p.full:
		return refuse(stock.TooManyRefunds)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(m, at.Now):
		return refuse(stock.DeadlineExceeded)
	default:
		p.known = []*refund{s.decline(p, stock.RefundUnreported)}
	}
	for _, f := range p.known {
		if f.RefundedAt != 0 {
			continue
		}
		if late(m, at.Now) {
			return refuse(stock.DeadlineExceeded)
		}
		refundDue(nil, f, at)
		f.RefundedAt = at.Now
		f.Version = at.Index
	}
	return refundDue(nil, p.known[0], at)
}

func (s *sku) maxHold() int64 { return cmp.Or(s.row.MaxHoldMS, s.row.HoldTTLMS) }

// amendOnce turns the copies of a successful retry into extensions that change nothing (R5).
func (s *sku) amendOnce(r *row, at stock.Position, c *ledger.Amend) stock.Outcome {
	key := retryKeyOf(c)
	key.extended = true
	until := s.refused[key].until
	step := *c
	if at.Now < until {
		step.ExpiresAt = r.order.ExpiresAt
	}
	out := s.amend(r, at, &step)
	if c.Retry && out.Code == stock.OK {
		s.refused[key] = remembered{until: max(until, c.Deadline)}
	}
	return out
}

func (s *sku) amend(r *row, at stock.Position, c *ledger.Amend) stock.Outcome {
	switch {
	case !r.pending():
		return invalidState(r, 0)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case s.due(r, at.Now):
		s.release(r, at)
		return invalidState(r, 0)
	case c.ExpiresAt <= r.order.ExpiresAt:
		return r.outcome()
	case c.ByStaff && c.ExpiresAt > s.latestDeadline(r)+stock.StaffExtensionMS:
		return holdEndsBy(r, s.latestDeadline(r)+stock.StaffExtensionMS)
	case !c.ByStaff && c.ExpiresAt > s.latestDeadline(r):
		return holdEndsBy(r, s.latestDeadline(r))
	}
	s.addDecision(r, at)
	r.order.ExpiresAt = c.ExpiresAt
	r.touch(at)
	return r.outcome()
}

func (o *Oracle) soldRetention() int64 {
	return max(o.settings.RetentionMS, cmp.Or(o.settings.SoldRetentionMS, stock.DefaultSoldRetentionMS))
}

// evictRefunds drops the declined payments and the oldest paid refunds whose order has left memory.
func (o *Oracle) evictRefunds(s *sku, now stock.Time, flushed uint64) {
	inMemory := func(f *refund) bool {
		return slices.ContainsFunc(s.rows, func(r *row) bool { return r.order.ID == f.Order })
	}
	s.refunds = slices.DeleteFunc(s.refunds, func(f *refund) bool { return f.declined && !inMemory(f) })
	paid := slices.DeleteFunc(slices.Clone(s.refunds), func(f *refund) bool { return f.RefundedAt == 0 || inMemory(f) })
	slices.SortStableFunc(paid, func(a, b *refund) int { return cmp.Compare(a.RefundedAt, b.RefundedAt) })
	_, retention := o.retentions(s)
	for n, f := range paid {
		awaitsFlush := f.Version > flushed && !s.shadow()
		if int64(n) >= o.settings.EvictBatch || awaitsFlush || f.RefundedAt.Add(retention) > now {
			return
		}
		s.refunds = slices.DeleteFunc(s.refunds, func(other *refund) bool { return other == f })
	}
}

// Refunds returns the due and paid refunds in memory, by SKU number and then oldest first.
func (o *Oracle) Refunds() (refunds []stock.Refund) {
	for _, s := range o.skus {
		for _, f := range s.refunds {
			if !f.declined {
				refunds = append(refunds, f.Refund)
			}
		}
	}
	return refunds
}

// paymentCommand draws a payment, a refund or a change, or a command that prepares for one.
func (g *generator) paymentCommand() ledger.Command {
	switch k := g.roll(40); {
	case k < 16:
		match := oneOf(g, pending, expired, expired, open, g.short, func(*stock.Order) bool { return true })
		return &ledger.Pay{Meta: g.nodeMeta(), Order: g.order(match), PaymentID: g.numbered("p", g.roll(3))}
	case k < 22:
		return g.aboutRefund()
	case k < 29:
		return g.about(pending, g.amend)
	case k < 33:
		c := g.place().(*ledger.Place)
		spec := g.oracle.Counters(c.SKU).Spec
		c.HoldTTLMS = oneOf(g, 3, 1, 20, max(1, spec.MaxHold()), spec.MaxHold()+1)
		return c
	case k < 37:
		patch := stock.Patch{LatePaymentMS: new(oneOf[int64](g, 20, 60, 200, 0, 1))}
		if g.roll(3) == 2 {
			patch = stock.Patch{MaxHoldMS: new(oneOf[int64](g, 150, 40, 0))}
		}
		return &ledger.Update{Meta: g.nodeMeta(), SKU: g.sku(), Patch: patch}
	}
	return &ledger.FlushSpan{Index: g.at.Index - uint64(g.roll(2)), First: 1, Last: 3, Early: g.roll(2) == 1}
}

func expired(o *stock.Order) bool { return o.State == stock.StateExpired }

// aboutRefund draws a command for a payment that has a refund, or another payment for its order.
func (g *generator) aboutRefund() ledger.Command {
	f := stock.Refund{Order: g.order(sold), PaymentID: "p0"}
	if all := g.oracle.Refunds(); len(all) > 0 && g.roll(6) != 5 {
		f = oneOf(g, all...)
	}
	switch g.roll(6) {
	case 5: // a refund that overtakes its payment
		f = stock.Refund{Order: g.order(pending), PaymentID: g.numbered("p", g.roll(3))}
	case 2:
		c := &ledger.Pay{Meta: g.nodeMeta(), Order: f.Order, PaymentID: f.PaymentID}
		c.Caller = oneOf(g, f.Owner, "partner")
		c.Admin = g.roll(3) == 2
		return c
	case 3:
		return &ledger.Confirm{Meta: g.nodeMeta(), Order: f.Order, PaymentID: f.PaymentID}
	case 4:
		for g.roll(12) != 0 { // approaches MaxOrderRefunds
			g.emit(&ledger.Pay{Meta: g.nodeMeta(), Order: f.Order, PaymentID: g.numbered("q", len(g.steps))})
		}
	}
	c := &ledger.MarkRefunded{Meta: g.nodeMeta(), Order: f.Order, PaymentID: f.PaymentID}
	c.Caller = oneOf(g, f.Owner, f.Owner, "partner")
	c.Admin = g.roll(3) == 2
	return c
}

// amend draws an extension, or a new quantity for an order with one SKU.
func (g *generator) amend() ledger.Command {
	c := &ledger.Amend{Meta: g.nodeMeta(), Order: g.order(pending), ByStaff: len(g.steps)%4 == 0}
	o := g.oracle.Read(&ledger.GetOrder{Order: c.Order}).Order
	if o != nil && g.roll(3) != 0 {
		spec := g.oracle.Counters(o.SKU).Spec
		last := (&row{order: *o}).holdStart().Add(spec.MaxHold())
		if c.ByStaff {
			last += stock.StaffExtensionMS
		}
		c.ExpiresAt = oneOf(g, last, last+1, o.ExpiresAt+5, o.ExpiresAt-1)
	}
	if o == nil || several(o) || g.roll(2) == 0 {
		return c
	}
	had := o.Lines()[0]
	lines := asWanted(o.Lines())
	lines[0].Qty = int64(1 + g.roll(3))
	return &ledger.BeginChange{
		Meta: c.Meta, Order: c.Order, Revision: o.Revision(), ExpiresAt: c.ExpiresAt,
		Plan: ledger.Plan{Parts: []stock.WantedPart{{Address: had.Address, Lines: lines}}},
	}
}
