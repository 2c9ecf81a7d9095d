// This file has the oracle's rules for the recovery of a SKU (R41), and generates recoveries.

package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

type recovery struct {
	since, payUntil        stock.Time
	staysFrozen, extending bool
}

func (s *sku) holdsExpire() bool { return !s.row.Recovering && !s.recovery.extending }

func (s *sku) recovers(d demand) bool { return s.row.Recovering && d.ticket.IsRecovery() }

func (s *sku) frozen() stock.Outcome {
	if s.row.Recovering && !s.row.Broken {
		return refuseWith(stock.Frozen, stock.Detail{Reason: "recovery"})
	}
	return refuse(stock.Frozen)
}

func (o *Oracle) freeze(s *sku, at stock.Position, c *ledger.Freeze) stock.Outcome {
	return once(s.done, at, &c.Meta, func() stock.Outcome {
		frozen := c.Frozen
		switch {
		case s.row.Broken:
			return refuse(stock.Frozen)
		case !c.Recovery:
			s.recovery.staysFrozen = c.Frozen
			frozen = c.Frozen || s.row.Recovering
		case s.shadow():
			return invalidValue("sku", "is a shadow SKU, which has no recovery")
		case c.Frozen == s.row.Recovering:
			return s.outcome()
		case c.Frozen:
			s.recovery = recovery{since: at.Now, staysFrozen: s.row.Frozen}
			s.row.Recovering = true
		default:
			frozen = s.recovery.staysFrozen
		}
		s.row.Frozen = frozen
		if c.Recovery && !c.Frozen {
			s.row.Recovering = false
			s.recovery.payUntil = at.Now.Add(s.row.HoldTTLMS)
			o.extendHolds(s, at)
		}
		s.touch(at)
		return s.outcome()
	})
}

func (o *Oracle) reopen(at stock.Position, c *ledger.Reopen) stock.Outcome {
	if !slices.Contains(o.owned, c.Partition) {
		return wrongShard()
	}
	if late(&c.Meta, at.Now) {
		return refuse(stock.DeadlineExceeded)
	}
	o.recovering = false
	return stock.Outcome{Code: stock.OK}
}

func (o *Oracle) extendHolds(s *sku, at stock.Position) {
	short := slices.DeleteFunc(slices.Clone(s.rows), func(r *row) bool {
		return !r.pending() || r.participant || r.order.ExpiresAt >= s.recovery.payUntil
	})
	slices.SortStableFunc(short, func(a, b *row) int { return cmp.Compare(a.order.ExpiresAt, b.order.ExpiresAt) })
	batch := min(len(short), int(o.settings.ExpiryBatch))
	for _, r := range short[:batch] {
		if s.row.Entries > 0 && !s.row.Frozen && r.order.ExpiresAt <= s.row.ClosesAt {
			s.observeFreeze(at.Now)
			s.pause.delay = max(s.pause.delay, s.recovery.payUntil-s.row.ClosesAt)
		}
		s.addDecision(r, at)
		r.order.ExpiresAt = s.recovery.payUntil
		r.touch(at)
	}
	s.recovery.extending = batch < len(short)
}

// lateBy returns how long ago an order has expired, without the time of a recent recovery.
func (s *sku) lateBy(r *row, now stock.Time) stock.Time {
	recent := s.row.Recovering || now < s.recovery.payUntil
	if recent && r.order.ExpiredAt <= s.recovery.since {
		now = s.recovery.since
	}
	return now - r.order.ExpiredAt
}

// RandomRecoveries is like RandomCounts, but SKUs often begin and end a recovery. Depending on the
// seed, it adds the other features. It may return a few more than n steps.
func RandomRecoveries(seed uint64, n int) []Step {
	return generate(seeded(seed), n, mix{
		recoveries: true, payments: true, counts: true, queues: seed%6 == 0,
		carts: seed%2 == 1, entries: seed%3 == 2, deletions: seed%5 == 4, autoFreezes: seed%7 == 3,
	})
}

func (g *generator) recoveryCommand() ledger.Command {
	switch g.roll(5) {
	case 4: // A SKU is created before or after its restored shard is reopened.
		if !g.oracle.recovering {
			return g.raiseEpoch(g.oracle.epoch + 1)
		}
		return g.create()
	case 0:
		c := g.place().(*ledger.Place)
		c.Ticket = stock.RecoveryTicket()
		return c
	case 1:
		unpaid := func(o *stock.Order) bool { return o.State.Unpaid() }
		order := g.order(oneOf(g, unpaid, expired))
		return &ledger.Pay{Meta: g.nodeMeta(), Order: order, PaymentID: g.numbered("p", g.roll(3)), Recovery: true}
	}
	return &ledger.Freeze{Meta: g.nodeMeta(), SKU: g.sku(), Frozen: g.roll(3) != 0, Recovery: true}
}
