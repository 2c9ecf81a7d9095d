// This file has what a flush mark removes from the oracle's memory (R27 and R44).

package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// mark evicts settled rows, refunds and old adjustment keys (R27).
func (o *Oracle) mark(at stock.Position, c *ledger.FlushSpan) {
	for _, s := range o.skus {
		if s.row.Broken || s.row.Recovering || s.row.Number < c.First || s.row.Number > c.Last {
			continue
		}
		s.records = slices.DeleteFunc(s.records, func(v record) bool { return !v.voted && v.until <= at.Now })
		for n, r := range o.settled(s, c.Early) {
			if int64(n) >= o.settings.EvictBatch || !o.evictable(s, r, at.Now, c) {
				break
			}
			s.evict(r, at.Now)
		}
		o.endCarts(s, at, c)
		s.dropUsers()
		o.evictRefunds(s, at.Now, c.Index)
		for n := int64(0); n < o.settings.EvictBatch && len(s.adjusted) > 0; n++ {
			if keys, _ := o.retentions(s); s.adjusted[0].at.Add(keys) > at.Now || at.Now < s.deletion.Deadline {
				break
			}
			s.adjusted = slices.Delete(s.adjusted, 0, 1)
		}
	}
}

// keptUntil returns the end of a settled row's retention.
func (o *Oracle) keptUntil(s *sku, r *row, early bool) stock.Time {
	keys, sold := o.retentions(s)
	if r.sold() && !early && !s.deleted() {
		return r.order.UpdatedAt.Add(sold)
	}
	return r.order.UpdatedAt.Add(keys)
}

// settled returns settled orders and fences by the end of their retention.
func (o *Oracle) settled(s *sku, early bool) []*row {
	var rows []*row
	for _, r := range s.rows {
		endsAsCart := r.several() || (r.participant && r.sold())
		if r.fence || (r.order.State.Settled() && !r.inProgress() && !endsAsCart) {
			rows = append(rows, r)
		}
	}
	slices.SortFunc(rows, func(a, b *row) int {
		return cmp.Or(
			cmp.Compare(o.keptUntil(s, a, early), o.keptUntil(s, b, early)),
			cmp.Compare(a.order.ID.Counter, b.order.ID.Counter),
		)
	})
	return rows
}

func (o *Oracle) evictable(s *sku, r *row, now stock.Time, c *ledger.FlushSpan) bool {
	old := o.keptUntil(s, r, c.Early) <= now && s.deletion.Deadline <= now
	durable := r.fence || s.shadow() || r.order.Version <= c.Index
	over := s.row.ClosesAt == 0 || now >= s.row.ClosesAt
	exported := !s.ranked() || s.deleted() || (s.row.Entries == 0 && now >= s.lastChance().Add(o.settings.RetentionMS))
	return old && durable && over && exported
}

// evict drops a row with its keys.
func (s *sku) evict(r *row, now stock.Time) {
	s.keepTotals(r)
	if r.participant {
		s.keepSeq(now, r.of, r.seq, r.until)
	}
	i := slices.Index(s.rows, r)
	s.rows = slices.Delete(s.rows, i, i+1)
}

// keepTotals lets the units of a row that leaves count towards the user's limit and the wave's cap.
func (s *sku) keepTotals(r *row) {
	if r.sold() {
		s.evictedUnits[r.buyer] += r.order.Qty - r.order.ReturnedQty
		s.evictedWaveUnits[r.entry().Wave] += r.order.Qty - r.order.ReturnedQty
	}
	if r.sold() && r.isOrder() {
		s.maybeSold = max(s.maybeSold, r.order.ID.Counter)
	}
}

// sweep offers one batch of the matching rows to take, the earliest first, until that declines.
func (o *Oracle) sweep(s *sku, match func(*row) bool, by func(*row) stock.Time, take func(*row) bool) {
	rows := slices.DeleteFunc(slices.Clone(s.rows), func(r *row) bool { return !match(r) })
	slices.SortStableFunc(rows, func(a, b *row) int { return cmp.Compare(by(a), by(b)) })
	for n, r := range rows {
		if int64(n) == o.settings.EvictBatch || !take(r) {
			return
		}
	}
}

func settledCart(r *row) bool { return r.several() && r.order.State.Settled() }

func lastChange(r *row) stock.Time { return r.order.UpdatedAt }

func (s *sku) outlived(r *row, retention int64, now stock.Time, c *ledger.FlushSpan) bool {
	return r.order.UpdatedAt.Add(retention) <= now && (s.shadow() || r.order.Version <= c.Index)
}

// endCarts ends the orders with several SKUs. They have the shard's retention, whatever is deleted.
func (o *Oracle) endCarts(s *sku, at stock.Position, c *ledger.FlushSpan) {
	if s.deleted() {
		o.releaseDeleted(s, at, c)
	}
	closed := func(r *row) bool { return settledCart(r) && r.closesAt != 0 && r.closesAt <= at.Now }
	o.sweep(s, closed, func(r *row) stock.Time { return r.closesAt }, func(r *row) bool {
		r.closesAt = 0
		return true
	})
	for _, sold := range []bool{false, true} {
		retention := o.settings.RetentionMS
		if sold && !c.Early {
			retention = o.soldRetention()
		}
		idle := func(r *row) bool { return settledCart(r) && r.sold() == sold && r.closesAt == 0 && !r.inProgress() }
		o.sweep(s, idle, lastChange, func(r *row) bool {
			switch {
			case !s.outlived(r, retention, at.Now, c):
				return false
			case sold:
				s.leaveStub(r, at.Now)
			default:
				s.evict(r, at.Now)
			}
			return true
		})
	}
}

// releaseDeleted ends a deleted SKU's overdue transactions, its sold reservations and its old keys.
func (o *Oracle) releaseDeleted(s *sku, at stock.Position, c *ledger.FlushSpan) {
	o.sweep(s, func(r *row) bool { return r.open != nil }, s.deadline, func(*row) bool { return s.releaseNext(at) })
	reserved := func(r *row) bool { return r.participant && r.sold() }
	o.sweep(s, reserved, func(*row) stock.Time { return 0 }, func(r *row) bool {
		s.evict(r, at.Now)
		return true
	})
	retention, _ := o.retentions(s)
	o.sweep(s, func(r *row) bool { return settledCart(r) && !r.keyless }, lastChange, func(r *row) bool {
		r.keyless = s.deletion.Deadline <= at.Now && s.outlived(r, retention, at.Now, c)
		return r.keyless
	})
}

// leaveStub keeps only what the delivery of Forget needs.
func (s *sku) leaveStub(r *row, now stock.Time) {
	s.keepTotals(r)
	s.refunds = slices.DeleteFunc(s.refunds, func(f *refund) bool { return f.declined && f.Order == r.order.ID })
	*r = row{
		order: stock.Order{ID: r.order.ID, SKU: r.order.SKU, Caller: r.order.Caller}, buyer: r.buyer, keyless: true,
		cartState: cartState{placing: true, stub: true, seq: r.seq + 1, until: r.until, since: now, former: r.participants()},
	}
}

func (s *sku) forget(at stock.Position, c *ledger.Forget) stock.Outcome {
	switch r := s.rowOf(c.Order); {
	case c.To != s.address():
		return refuse(stock.OrderNotFound)
	case !r.participant || !r.sold():
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	default:
		s.evict(r, at.Now)
	}
	return stock.Outcome{Code: stock.OK}
}
