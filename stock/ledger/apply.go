// This file applies one committed command to a ledger. It does what all commands have in common,
// and calls the command's own rule.

package ledger

import "holdfast/stock"

// Apply applies the SKU's next command in log order.
func (l *Ledger) Apply(at stock.Position, c Command) stock.Outcome {
	l.now = at.Now
	l.index = at.Index
	l.outcomes.expire(at.Now)
	l.journal.events.begin(l)
	if !l.idle() {
		l.buf = l.buf[:0]
	} else if traits := TraitsOf(c); !traits.Broadcast() && !traits.rowless {
		l.allocTables()
	}
	out := l.applyOnce(c)
	l.addDecisionTo(&out)
	l.checkInvariants()
	l.applyAutoFreeze()
	if l.allocation != nil {
		l.followFreeze()
	}
	l.compactDeadlines()
	return out
}

// ApplyNoReply is like Apply, but saves building the outcome, as on a follower.
func (l *Ledger) ApplyNoReply(at stock.Position, c Command) {
	l.journal.noReply = true
	l.Apply(at, c)
	l.journal.noReply = false
}

// applyOnce calls the command's rule, unless an earlier copy of the command has decided its
// outcome.
func (l *Ledger) applyOnce(c Command) stock.Outcome {
	if order, ok := c.(*Place); ok { // the fast path
		return order.apply(l)
	}
	rule := c.(ledgerCommand)
	switch {
	case l.isForAnotherSKU(c, l.now):
		return refuse(stock.SKUReplaced)
	case TraitsOf(c).duplicates == rememberOutcome:
		out := l.rememberingOutcome(rule)
		return l.withDraw(c, l.withSKU(c, out))
	case len(l.outcomes.list) == 0 && c.Head() != nil && !c.Head().Retry:
		// There is nothing to repeat or to remember, which saves looking up the order.
	case l.remembersRefusal(c):
		return l.rememberingRefusal(rule)
	}
	return rule.apply(l)
}

// rememberingOutcome repeats any outcome until the deadline. So a delayed copy of a freeze cannot
// stop a sale that was resumed in the meantime (R5).
func (l *Ledger) rememberingOutcome(c ledgerCommand) stock.Outcome {
	m := c.Head()
	key := adminKey(m)
	if out, ok := l.outcomes.get(key, l.now); ok {
		return out
	}
	if m.late(l.now) {
		return refuse(stock.DeadlineExceeded)
	}
	out := c.apply(l)
	l.outcomes.remember(key, m.Deadline, l.now, out)
	return out
}

// remembersRefusal reports whether a refusal of c is remembered if c is a retry. A command for an
// order that is not in memory needs no record, because that order cannot come back. A payment does,
// because it can still become due for a refund, for example after a recovery (R41).
func (l *Ledger) remembersRefusal(c Command) bool {
	if TraitsOf(c).duplicates != rememberRefusal || c.Head() == nil {
		return false
	}
	target := c.Target()
	return !target.IsOrder() || target.OutlivesOrder() || l.order(target.Order).state != 0
}

// rememberingRefusal repeats the refusal of a retry until the deadline, so that no other copy
// succeeds after the client has seen the refusal (R4).
func (l *Ledger) rememberingRefusal(c ledgerCommand) stock.Outcome {
	m := c.Head()
	key := retryKey(c)
	if out, refused := l.outcomes.get(key, l.now); refused {
		if m.Retry {
			l.outcomes.extend(key, m.Deadline)
		}
		return out
	}
	out := c.apply(l)
	if m.Retry && out.Code.Refused() {
		l.outcomes.remember(key, m.Deadline, l.now, out)
	}
	return out
}

// checkInvariants runs after every command. A broken ledger refuses all further changes (R8).
func (l *Ledger) checkInvariants() {
	if l.broken {
		return
	}
	if !l.balancesValid() || l.waiting < 0 {
		l.broken = true
		l.touch()
		l.recordSKU(stock.EventFrozen, skuChange{reason: "broken"})
	}
}

func invalid(field, reason string) stock.Outcome {
	return refuseWith(stock.InvalidValue, stock.Detail{Field: field, Reason: reason})
}

type comparison struct {
	field string
	equal bool
}

// differing builds Detail.Differs. It returns nil if all fields are equal.
func differing(all ...comparison) (fields []string) {
	for _, c := range all {
		if !c.equal {
			fields = append(fields, c.field)
		}
	}
	return fields
}

func refuse(c stock.Code) stock.Outcome { return stock.Outcome{Code: c} }

func refuseWith(c stock.Code, d stock.Detail) stock.Outcome {
	return stock.Outcome{Code: c, Detail: &d}
}
