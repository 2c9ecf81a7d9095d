// This file has the recovery of a SKU (R41). A restored cluster lacks the last entries of its
// predecessor, so an available unit may be sold and an overdue hold may be paid. Recovery is a
// freeze that also postpones every decision that such a lost entry could contradict:
//
//	recovering -> extending the holds -> normal
//
// While a SKU is recovering, no hold expires, no payment is declined, nothing is evicted, and the
// timed deletion waits. Only requests that repeat lost ones can take units.
//
// The lost entries may also have created a SKU and sold its units. So the new SKUs of a restored
// shard start recovering too, until Reopen.

package ledger

import (
	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// recovery is the state of a SKU's latest recovery.
type recovery struct {
	// Since is the start. After a restore, that is the log time of the backup.
	Since stock.Time
	// PayUntil is 0 while the SKU is recovering. Afterwards it is the earliest deadline of the
	// orders that were unpaid. Invariant: PayUntil == 0 implies Ledger.frozen.
	PayUntil stock.Time
	// Extending is set while an order may still have a deadline before PayUntil.
	Extending bool
	// StaysFrozen is set if the SKU would be frozen without the recovery.
	StaysFrozen bool
}

func (l *Ledger) recovering() bool { return l.recovery != nil && l.recovery.PayUntil == 0 }

func (l *Ledger) extendingHolds() bool { return l.recovery != nil && l.recovery.Extending }

func (l *Ledger) expirySuspended() bool { return l.recovering() || l.extendingHolds() }

// overdue reports whether an order must expire before a command can change it (R3).
func (l *Ledger) overdue(r *row, now stock.Time) bool {
	return r.pending() && r.expires <= now && !l.expirySuspended()
}

// recovers reports whether a demand repeats a lost order. That order has passed the freeze, the end
// of the sale and the queue before, so it needs only its units and its user's limits.
func (l *Ledger) recovers(d *demand) bool { return l.recovering() && d.ticket.IsRecovery() }

// mayBeLostEntry reports whether a lost order must wait behind an unfinished draw. With a hold, it
// would win without a lot. It cannot join the draw after draw_at, because the seed may be public.
func (l *Ledger) mayBeLostEntry(d *demand) bool {
	if !l.recovers(d) || !l.spec.Ranked() || l.allocation.Draw.Decided() {
		return false
	}
	oneVariant := len(d.options.orZero().Lines) <= 1 && d.anyOf == nil
	return oneVariant && !d.line && d.holdTTLMS == 0 && d.qty <= stock.MaxEntryQty
}

// repeatsWin reports whether a payment shows that its entry has won in the old cluster, and the
// units are available. The new ranking may differ, and would then sell those units again.
func (l *Ledger) repeatsWin(c *Pay, r *row) bool {
	if !c.Recovery || !l.recovering() || r.state != stock.StateEntered || l.mismatch(r, c.charge()) != 0 {
		return false
	}
	return r.qty <= l.balanceOf(r.variant).Takeable() && l.allocation.fitsWave(r.entry.wave, r.qty)
}

func (l *Ledger) refuseFrozen() stock.Outcome {
	if l.recovering() && !l.broken {
		return refuseWith(stock.Frozen, stock.Detail{Reason: stock.ReasonRecovery})
	}
	return refuse(stock.Frozen)
}

// beginRecovery leaves a recovering SKU alone, so that a second restore does not mistake the freeze
// of the first for that of an operator.
func (l *Ledger) beginRecovery() {
	if l.recovering() {
		return
	}
	l.recovery = &recovery{Since: l.now, StaysFrozen: l.frozen}
	if !l.frozen {
		l.setFrozen(true, stock.ReasonRecovery)
	}
	l.touch()
}

// endRecovery gives each unpaid order at least the time of a new hold.
func (l *Ledger) endRecovery() {
	if !l.recovering() {
		return
	}
	l.recovery.PayUntil = l.now.Add(l.spec.HoldTTLMS)
	if !l.recovery.StaysFrozen {
		l.setFrozen(false, "")
	}
	l.touch()
	l.extendHolds()
}

// extendHolds extends one batch of holds, so that every apply is short (R3). Expire does the rest.
func (l *Ledger) extendHolds() {
	var transactions []deadline.Item
	for left := l.settings.ExpiryBatch; ; {
		e, ok := l.due.FirstCurrent(l.stillDue)
		l.recovery.Extending = ok && e.At < l.recovery.PayUntil
		if !l.recovery.Extending {
			break
		}
		r := l.find(e.Counter)
		if !r.pending() || r.expires != e.At {
			l.due.Pop()
			transactions = append(transactions, e)
			continue
		}
		if left == 0 {
			break
		}
		l.awaitExtendedHold(r.expires, l.recovery.PayUntil)
		l.extend(e.Counter, &r, l.recovery.PayUntil)
		left--
	}
	for _, e := range transactions {
		l.due.Push(e)
	}
}

// firstTransaction returns the earliest deadline of the SKU's own open transactions. They time out
// even while expiry is suspended, because an abort changes no order (R32).
func (l *Ledger) firstTransaction() (first deadline.Item, found bool) {
	for _, v := range l.records.voted {
		e := deadline.Item{At: v.Until, Counter: v.Order.Counter}
		if l.issues(v.Order) && (!found || e.Before(first)) {
			first = e
			found = true
		}
	}
	return first, found
}

// latePaymentTime returns the time at which the payment of an expired order counts as made. An
// order that could be paid late when the recovery began gets as much time as a hold.
func (l *Ledger) latePaymentTime(r *row, now stock.Time) stock.Time {
	if l.recovery == nil || r.expires > l.recovery.Since {
		return now
	}
	if l.recovering() || now < l.recovery.PayUntil {
		return l.recovery.Since
	}
	return now
}

// Reopen lets the SKUs that a restored shard creates from now on sell at once. It changes no
// existing SKU, because one entry would then have the events of a whole catalogue. A Freeze for
// each SKU ends its recovery.
type Reopen struct {
	Meta
	// Partition is any partition of the shard.
	Partition stock.Partition
}

// Kind implements [Request].
func (*Reopen) Kind() Kind { return KindReopen }

// Target implements [Request].
func (c *Reopen) Target() Target { return shardTarget(c.Partition) }

func (c *Reopen) fields(codec *stock.Codec) {
	codeKeyed(codec, KindReopen, &c.Meta, 1)
	stock.Uint(codec, &c.Partition, stock.Partitions-1)
}

// applyToShard remembers no outcome. Only a restore undoes the command, and no delayed copy can
// reach the new cluster.
func (c *Reopen) applyToShard(b *Book, at stock.Position) stock.Outcome {
	switch {
	case !b.Owns(c.Partition):
		return b.NotFound(c)
	case c.late(at.Now):
		return refuse(stock.DeadlineExceeded)
	}
	b.recovering = false
	return stock.Outcome{Code: stock.OK}
}
