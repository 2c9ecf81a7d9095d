package stocktest

import (
	"cmp"
	"math"
	"slices"

	"holdfast/stock"
)

// handlePayment runs a Pay or MarkRefunded, whose order need not be in memory.
func (o *Oracle) handlePayment(at stock.Position, c stock.Command, id stock.OrderID, payment string) stock.Outcome {
	s, r, no := o.findOrder(id)
	for _, other := range o.skus {
		if no.Code == stock.OrderNotFound && other.row.Number == id.SKU && stock.PartitionOf(other.row.SKU) == id.Partition {
			s = other
		}
	}
	if s == nil {
		return no
	}
	known := s.refund(id, payment)
	pay, isPay := c.(*stock.Pay)
	switch {
	case r == nil && known == nil && !o.leftUnsold(s, id):
		return no
	case !isPay:
		return s.markRefunded(known, at, c.Head())
	case r == nil:
		return o.pay(s, r, at, pay)
	}
	return o.unlessRefused(s, at, c, func() stock.Outcome { return o.pay(s, r, at, pay) })
}

func (o *Oracle) leftUnsold(s *sku, id stock.OrderID) bool {
	inMemory := slices.ContainsFunc(s.rows, func(r *row) bool { return r.order.ID.Counter == id.Counter })
	return !inMemory && id.Issuer == o.issuer && s.maybeSold < id.Counter && id.Counter <= s.last
}

// forgetSales runs when the epoch changes. Earlier orders may have been sold.
func (o *Oracle) forgetSales() {
	for _, s := range o.skus {
		s.maybeSold = s.last
	}
}

func (s *sku) refundsOf(id stock.OrderID) (all []*stock.Refund) {
	for _, f := range s.refunds {
		if f.Order == id {
			all = append(all, f)
		}
	}
	return all
}

func (s *sku) refund(id stock.OrderID, payment string) *stock.Refund {
	for _, f := range s.refundsOf(id) {
		if f.PaymentID == payment {
			return f
		}
	}
	return nil
}

func refundDue(r *row, f stock.Refund) stock.Outcome {
	out := stock.Outcome{Code: stock.OK, Refund: &f}
	if r != nil {
		out.Order = new(r.order)
	}
	return out
}

// pay decides a payment. r is nil if the order has left memory.
func (o *Oracle) pay(s *sku, r *row, at stock.Position, c *stock.Pay) stock.Outcome {
	switch known, all := s.refund(c.Order, c.PaymentID), s.refundsOf(c.Order); {
	case known != nil:
		return refundDue(r, *known)
	case r != nil && r.order.PaymentID == c.PaymentID:
		return r.outcome()
	case len(all) == stock.MaxOrderRefunds:
		return refundDue(r, stock.Refund{Order: c.Order, PaymentID: c.PaymentID, Reason: all[len(all)-1].Reason})
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	}
	reason := stock.RefundTooLate
	if r != nil {
		var out stock.Outcome
		reason, out = o.payOrder(s, r, at, c.PaymentID)
		if reason == 0 {
			return out
		}
	}
	f := stock.Refund{Order: c.Order, PaymentID: c.PaymentID, Reason: reason, DueAt: at.Now, Version: at.Index}
	s.refunds = append(s.refunds, &f)
	return refundDue(r, f)
}

// payOrder returns either the reason for a refund or the outcome.
func (o *Oracle) payOrder(s *sku, r *row, at stock.Position, payment string) (_ stock.RefundReason, out stock.Outcome) {
	if r.due(at.Now) {
		s.release(r, at)
	}
	window := stock.Time(min(s.row.LatePaymentMS, o.settings.RetentionMS))
	switch state := r.order.State; {
	case r.order.PaymentID != "":
		return stock.RefundDuplicate, out
	case state == stock.StateReturned:
		return stock.RefundReturned, out
	case state == stock.StateCancelled:
		return stock.RefundCancelled, out
	case state == stock.StateConfirmed:
		r.order.PaymentID = payment
		r.touch(at)
		return 0, r.outcome()
	case state == stock.StateHeld:
		s.row.Held -= r.order.Qty
		return 0, s.sell(r, at, payment)
	case state == stock.StateExpired && at.Now-r.order.ExpiredAt >= window:
		return stock.RefundTooLate, out
	case s.row.Frozen:
		return 0, refuse(stock.Frozen)
	}
	reason := s.shortage(r)
	for n := int64(0); reason != 0 && !r.pending() && n < o.settings.ExpiryBatch && s.releaseNext(at); n++ {
		reason = s.shortage(r)
	}
	if reason != 0 {
		return reason, out
	}
	s.row.Available -= r.order.Qty
	r.order.ExpiredAt = 0
	return 0, s.sell(r, at, payment)
}

// shortage returns why an open or expired order cannot get its units, or 0.
func (s *sku) shortage(r *row) stock.RefundReason {
	switch limit := cmp.Or(s.row.LimitPerUser, math.MaxInt64); {
	case !r.pending() && r.order.Qty > limit-s.used(r.order.User):
		return stock.RefundLimitExceeded
	case s.row.Available < r.order.Qty:
		return stock.RefundSoldOut
	}
	return 0
}

func (s *sku) markRefunded(f *stock.Refund, at stock.Position, m *stock.Meta) stock.Outcome {
	switch {
	case f == nil:
		return refuse(stock.RefundNotFound)
	case f.RefundedAt != 0:
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(m, at.Now):
		return refuse(stock.DeadlineExceeded)
	default:
		f.RefundedAt, f.Version = at.Now, at.Index
	}
	return stock.Outcome{Code: stock.OK, Refund: new(*f)}
}

func (s *sku) maxHold() int64 { return cmp.Or(s.row.MaxHoldMS, s.row.HoldTTLMS) }

func (s *sku) holdAboveMax() stock.Outcome {
	return refuseWith(stock.HoldAboveMax, stock.Detail{Limit: s.maxHold()})
}

func (s *sku) amend(r *row, at stock.Position, c *stock.Amend) stock.Outcome {
	next := r.order
	next.ExpiresAt, next.Qty = max(next.ExpiresAt, c.ExpiresAt), min(next.Qty, cmp.Or(c.Qty, next.Qty))
	switch {
	case !r.pending():
		return invalidState(r, 0)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case r.due(at.Now):
		s.release(r, at)
		return invalidState(r, 0)
	case next == r.order:
		return r.outcome()
	case next.ExpiresAt != r.order.ExpiresAt && int64(next.ExpiresAt-next.CreatedAt) > s.maxHold():
		return s.holdAboveMax()
	}
	if freed := r.order.Qty - next.Qty; freed > 0 && next.State == stock.StateHeld {
		s.row.Held -= freed
		s.row.Available += freed
		s.touch(at)
	}
	r.order = next
	r.touch(at)
	return r.outcome()
}

func (o *Oracle) soldRetention() int64 {
	return max(o.settings.RetentionMS, cmp.Or(o.settings.SoldRetentionMS, stock.DefaultSoldRetentionMS))
}

// evictRefunds drops the oldest refunds whose order has left memory.
func (o *Oracle) evictRefunds(s *sku, now stock.Time, flushed uint64) {
	changed := func(f *stock.Refund) stock.Time { return max(f.DueAt, f.RefundedAt) }
	orphans := slices.DeleteFunc(slices.Clone(s.refunds), func(f *stock.Refund) bool {
		return slices.ContainsFunc(s.rows, func(r *row) bool { return r.order.ID == f.Order })
	})
	slices.SortStableFunc(orphans, func(a, b *stock.Refund) int { return cmp.Compare(changed(a), changed(b)) })
	for n, f := range orphans {
		if int64(n) >= o.settings.EvictBatch || f.Version > flushed || changed(f).Add(o.soldRetention()) > now {
			return
		}
		s.refunds = slices.DeleteFunc(s.refunds, func(other *stock.Refund) bool { return other == f })
	}
}

// Refunds returns the refunds in memory, by SKU number and then oldest first.
func (o *Oracle) Refunds() (refunds []stock.Refund) {
	for _, s := range o.skus {
		for _, f := range s.refunds {
			refunds = append(refunds, *f)
		}
	}
	return refunds
}

// paymentCommand draws a payment, a refund or a change, or a command that prepares for one.
func (g *generator) paymentCommand() stock.Command {
	switch k := g.roll(40); {
	case k < 16:
		match := oneOf(g, pending, expired, expired, open, g.short, func(*stock.Order) bool { return true })
		return &stock.Pay{Meta: g.nodeMeta(), Order: g.order(match), PaymentID: g.numbered("p", g.roll(3))}
	case k < 22:
		return g.aboutRefund()
	case k < 29:
		return g.about(pending, g.amend)
	case k < 33:
		c := g.place().(*stock.Place)
		spec := g.oracle.Counters(c.SKU).Spec
		c.HoldTTLMS = oneOf(g, 3, 1, 20, max(1, spec.MaxHold()), spec.MaxHold()+1)
		return c
	case k < 37:
		patch := stock.Patch{LatePaymentMS: new(oneOf[int64](g, 20, 60, 200, 0, 1))}
		if g.roll(3) == 2 {
			patch = stock.Patch{MaxHoldMS: new(oneOf[int64](g, 150, 40, 0))}
		}
		return &stock.Update{Meta: g.nodeMeta(), SKU: g.sku(), Patch: patch}
	}
	return &stock.FlushSpan{Index: g.at.Index - uint64(g.roll(2)), First: 1, Last: 3, Early: g.roll(2) == 1}
}

func expired(o *stock.Order) bool { return o.State == stock.StateExpired }

// aboutRefund draws a command for a payment that has a refund, or another payment for its order.
func (g *generator) aboutRefund() stock.Command {
	f := stock.Refund{Order: g.order(sold), PaymentID: "p0"}
	if all := g.oracle.Refunds(); len(all) > 0 && g.roll(6) != 5 {
		f = oneOf(g, all...)
	}
	switch g.roll(5) {
	case 2:
		return &stock.Pay{Meta: g.nodeMeta(), Order: f.Order, PaymentID: f.PaymentID}
	case 3:
		return &stock.Confirm{Meta: g.nodeMeta(), Order: f.Order, PaymentID: f.PaymentID}
	case 4:
		for g.roll(12) != 0 { // approaches MaxOrderRefunds
			g.emit(&stock.Pay{Meta: g.nodeMeta(), Order: f.Order, PaymentID: g.numbered("q", len(g.steps))})
		}
	}
	return &stock.MarkRefunded{Meta: g.nodeMeta(), Order: f.Order, PaymentID: f.PaymentID}
}

func (g *generator) amend() stock.Command {
	c := &stock.Amend{Meta: g.nodeMeta(), Order: g.order(pending), Qty: int64(g.roll(3))}
	if o := g.oracle.Read(&stock.GetOrder{Order: c.Order}).Order; o != nil && g.roll(3) != 0 {
		spec := g.oracle.Counters(o.SKU).Spec
		last := o.CreatedAt.Add(spec.MaxHold())
		c.ExpiresAt = oneOf(g, last, last+1, o.ExpiresAt+5, o.ExpiresAt-1)
	}
	return c
}
