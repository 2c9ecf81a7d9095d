// This file follows the deletion of SKUs (ADR 79). The outcome of a Delete decides which ledger
// gets the next command for the name, so the shard actor must apply the Delete itself. If the SKU
// is hot, the actor demotes it first, and postpones the entry until the ledger has come back.
// An erasure recalls all hot SKUs in the same way, because its outcome counts their orders.

package actors

import (
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// recallLedgers demotes the hot SKUs that an entry needs, and reports whether there are any.
func (s *shardActor) recallLedgers(ctx actor.Context, e *logEntry) (waits bool) {
	if len(s.hot) == 0 {
		return false
	}
	recall := func(h *hotSKU) {
		waits = true
		if !h.handoffPending {
			s.demote(ctx, h)
		}
	}
	for i := range e.items {
		cmd := e.items[i].cmd
		switch c, deletes := cmd.(*ledger.Delete); {
		case deletes:
			if owner := s.book.Owner(&ledger.GetSKU{SKU: c.SKU}); owner.Detached() {
				recall(s.hot[owner.Number])
			}
		case ledger.TraitsOf(cmd).NeedsLedgers:
			for _, h := range s.hot {
				recall(h)
			}
		case ledger.TraitsOf(cmd).DeletesShadows:
			for number, h := range s.hot {
				if number&stock.ShadowBit != 0 {
					recall(h)
				}
			}
		}
	}
	return waits
}

// postpone keeps a message behind an entry that waits for a ledger, and reports whether it did.
func (s *shardActor) postpone(msg any) bool {
	if _, returned := msg.(*returnedLedger); returned || len(s.postponed) == 0 {
		return false
	}
	s.postponed = append(s.postponed, msg)
	return true
}

// resume handles the postponed messages in their order. They may be postponed again.
func (s *shardActor) resume(ctx actor.Context) {
	messages := s.postponed
	s.postponed = nil
	for _, msg := range messages {
		s.handlePriority(ctx, msg)
	}
}

// mayPromote reports whether a hot SKU can get its actor before the next commands are applied.
// Otherwise a later command for the SKU promotes it.
func (s *shardActor) mayPromote(l *ledger.Ledger, next []item) bool {
	recalls := func(it item) bool {
		if c, ok := it.cmd.(*ledger.Delete); ok && c.SKU == l.Name() {
			return true
		}
		if ledger.TraitsOf(it.cmd).NeedsLedgers {
			return true
		}
		return l.Shadow() && ledger.TraitsOf(it.cmd).DeletesShadows
	}
	return s.book.MayDetach(l) && s.hasActorFor(l) && !slices.ContainsFunc(next, recalls)
}

// promoteRecalled gives the hot SKUs their actors again after a command that needed all ledgers.
func (s *shardActor) promoteRecalled(ctx actor.Context, next []item) {
	s.book.Each(func(l *ledger.Ledger) {
		if l.Hot() && s.mayPromote(l, next) {
			handler := s.handler(ledger.Owner{Ledger: l, Number: l.Number()})
			handler.publishAndReply()
			s.promote(ctx, handler)
		}
	})
}

// postponedItems returns the commands of the entry that waits for a ledger, if there is one.
func (s *shardActor) postponedItems() []item {
	if len(s.postponed) == 0 {
		return nil
	}
	return s.postponed[0].(*logEntry).items
}

// retire frees the name of a SKU that has just been deleted. Its orders in flight will be applied
// without it, so it clears admission, and sends the parked orders to the name's next owner.
func (s *shardActor) retire(h *skuHandler) {
	s.r.directory.removeName(h.ledger)
	delete(s.queues, h.ledger.Number())
	delete(s.promoting, h.ledger.Number())
	h.reportIdleStock(0)
	for _, parked := range h.admission.Clear() {
		h.metrics().parked.Dec()
		s.r.send(parked.Owner.(*pending))
		for _, f := range h.admission.Finish(parked) {
			s.r.send(f.Owner.(*pending))
		}
	}
}

// shadowsAtRisk returns the handlers of the live shadow SKUs if a command for the shard may delete
// them.
func (s *shardActor) shadowsAtRisk(c ledger.Command) (live []*skuHandler) {
	if !ledger.TraitsOf(c).DeletesShadows {
		return nil
	}
	s.book.EachShadow(func(l *ledger.Ledger) {
		if !l.Deleted() {
			live = append(live, s.handler(ledger.Owner{Ledger: l, Number: l.Number()}))
		}
	})
	return live
}

// forgetRemoved drops what the replica has of the ledgers that a flush mark has removed.
func (s *shardActor) forgetRemoved() {
	for _, number := range s.book.Removed() {
		delete(s.handlers, number)
		s.r.directory.remove(number)
		s.vacated++
	}
	// Go maps never shrink. Copying them this rarely costs a constant time per removal.
	if d := &s.r.directory; s.vacated > len(d.byNumber) {
		s.handlers = maps.Collect(maps.All(s.handlers))
		s.vacated = 0
		d.shrink()
	}
}
