// This file checks that a snapshot describes a state that commands could have produced. A checksum
// proves only that the bytes are unchanged, and the rules rely on much more. Each function returns
// the first check that fails, or "".

package ledger

import (
	"cmp"
	"fmt"
	"math"
	"reflect"

	"holdfast/stock"
	"holdfast/stock/balance"
)

func malformed(problem string) error { return fmt.Errorf("%w: %s", stock.ErrMalformed, problem) }

// failOn stops the decoder if the row of a table has a problem.
func failOn(c *stock.Codec, table string, number uint64, problem string) {
	if problem != "" {
		c.Fail(fmt.Sprintf("%s %d %s", table, number, problem))
	}
}

func (h *bookHead) problem() string {
	if field, reason := h.Settings.Check(); field != "" {
		return "the shard's " + field + " " + reason
	}
	switch {
	case !validPartitions(h.Partitions):
		return "the shard has too many partitions, or an unknown partition"
	case len(h.Erasures) > MaxPendingErasures:
		return "too many pending erasures"
	case max(len(h.RealNames.Deleted), len(h.ShadowNames.Deleted)) > MaxDeletedNames:
		return "too many deleted names"
	}
	for i, e := range h.Erasures {
		switch {
		case i > 0 && e.Index < h.Erasures[i-1].Index:
			return "pending erasures not sorted"
		case e.Index > h.Index:
			return "a pending erasure is newer than its shard"
		case len(e.User) > stock.MaxUserBytes:
			return "the user of a pending erasure is too long"
		}
	}
	return ""
}

func (h *ledgerHead) problem() string {
	spec := h.Spec
	if h.Deletion != nil {
		if spec.Hot || spec.Queue || h.Waiting != 0 {
			return "a deleted SKU is in use"
		}
		spec.ClosesAt = math.MaxInt64 // Delete has cleared closes_at, which other settings require.
	}
	if field, reason := spec.Check(); field != "" && !h.Broken {
		return field + " " + reason
	}
	switch {
	case h.Creation.SKU != spec.SKU, h.Creation.Mode != spec.Mode:
		return "the name or the mode has changed since the creation"
	case h.Variants != nil && h.Creation.Stock != 0, h.Variants != nil && h.Variants.Count == 0 && !spec.Codes:
		return "a SKU with variants was not created with variants"
	case h.Version > h.Index:
		return "the version is newer than the last command"
	case h.Recovery != nil && h.Recovery.PayUntil == 0 && !h.Frozen:
		return "a recovering SKU is not frozen"
	case h.MaybeSold > h.Rows:
		return "an order that was never placed may have been sold"
	case h.UnpaidAfter > h.Rows:
		return "max_unpaid starts after the last order"
	}
	return cmp.Or(h.queueProblem(), h.allocationProblem(), h.activityProblem())
}

func (h *ledgerHead) queueProblem() string {
	switch r := h.Queue; {
	case (r != nil) != h.Spec.Queue:
		return "the queue does not match the setting queue"
	case r == nil:
	case !r.Queue.Valid():
		return "the queue's cohorts do not match its serving position"
	case r.Queue.ID > h.Index:
		return "the queue is newer than the last command"
	case len(r.Recent) > maxActivations:
		return "the queue has too many activations"
	case min(r.Activated, r.Orders, r.Units, r.Released) < 0, max(r.Activated, r.Units) > stock.MaxStock:
		return "a total of the queue is out of range"
	}
	return ""
}

func (h *ledgerHead) allocationProblem() string {
	s := h.Allocation
	if (s != nil) != cmp.Or(s, new(allocationState)).needsStoring(&h.Spec) {
		return "the allocation does not match the settings allocation and waves"
	}
	if s == nil {
		return ""
	}
	waves := len(h.Spec.Waves.List())
	for i, taken := range s.Taken {
		switch {
		case taken < 0:
			return "a wave has negative units"
		case taken > 0 && i >= waves:
			return "an unknown wave has units"
		}
	}
	switch {
	case s.FrozenAt != 0 && !h.Frozen:
		return "entries wait for a freeze that has ended"
	case s.Announced>>waves != 0:
		return "an unknown wave is announced"
	case s.Draw > stock.DrawCalledOff, (s.Draw != 0) != h.Spec.Ranked():
		return "the draw's state does not match the setting allocation"
	case s.Draw == 0 && s.LastEntry > 0:
		return "a SKU without a draw has entries of a draw"
	case s.Draw != stock.DrawDrawn && s.PublicValue != "":
		return "a public value exists before the draw"
	case len(s.PublicValue) > stock.MaxPublicValueBytes:
		return "the public value is too long"
	case s.Ranked > 0 && !s.Draw.Decided():
		return "entries are ranked before the draw"
	case s.Ranked > s.LastEntry:
		return "the draw has ranked more than its entries"
	case s.LastEntry > h.Rows:
		return "the draw has more entries than the SKU has orders"
	}
	return ""
}

func (h *ledgerHead) activityProblem() string {
	a := h.Activity
	switch {
	case a == nil:
		return ""
	case h.Spec.AutoFreeze == stock.AutoFreeze{}, h.Rows == 0:
		return "auto_freeze has counts without the setting or without orders"
	case a.Exceeded != h.Frozen:
		return "auto_freeze does not match the freeze"
	case !a.Settled.valid(), !a.Paid.valid(), a.Paid.Count > a.Settled.Count:
		return "the users of auto_freeze do not match their numbers"
	}
	var sum int64
	previous := h.Now - minuteMS + 1
	for _, t := range a.Recent {
		switch {
		case t.At < previous, t.At > h.Now:
			return "the units of auto_freeze are not sorted within the last minute"
		case t.Units < 1:
			return "auto_freeze has a millisecond without units"
		}
		sum += t.Units
		previous = t.At
	}
	if sum != a.Units {
		return "the units of auto_freeze do not match their sum"
	}
	return ""
}

// rowProblem and the functions below it return a predicate, such as "has an unknown user".
func (l *Ledger) rowProblem(r *row) string {
	switch {
	case int(r.caller) >= len(l.callers):
		return "has an unknown caller"
	case r.state != stock.StateFence && uint64(r.user) >= l.users.len():
		return "has an unknown user"
	case r.version > l.index, r.updated > l.now:
		return "is newer than its SKU"
	case r.firstVersion > r.version, r.created > r.updated:
		return "was changed before its creation"
	case r.created < 0:
		return "was created before 1970"
	case r.qty < 0, r.qty > stock.MaxStock:
		return "has a quantity out of range"
	case r.returned < 0, r.returned > r.qty:
		return "has returned units out of range"
	case r.state == 0:
		return "has no state"
	case (r.variant != 0 || r.entry.entered) && !l.validVariant(r.variant):
		return "has an unknown variant"
	case r.pending() && r.state != l.initialState():
		return "has a state of another mode"
	case !r.sold() && r.returned != 0:
		return "has returned units without a sale"
	case r.waived < 0, !r.sold() && r.hasPaymentAmounts():
		return "has the amounts of a payment that cannot have bought it"
	case r.state == stock.StateReturned && r.returnable() != 0:
		return "is returned, but still has units"
	}
	if problem := l.entryProblem(r); problem != "" {
		return problem
	}
	if len(r.cart) > 0 {
		return l.cartProblem(r)
	}
	return l.singleRowProblem(r)
}

// singleRowProblem has the checks that do not hold for a cart, whose quantity can rise or be 0,
// whose deadline can fall, and whose state is that of all lines.
func (l *Ledger) singleRowProblem(r *row) string {
	if r.amended() {
		switch {
		case r.placedQty < r.qty:
			return "has more units than it was placed with"
		case r.placedExpires <= r.created, r.placedExpires > r.expires:
			return "has a first deadline outside its hold"
		}
	}
	if r.state == stock.StateFence {
		hasTexts := len(r.clientRef) > 0 || len(r.paymentID) > 0
		if hasTexts || r.qty != 0 || r.amount.Present() || r.user != 0 {
			return "is a fence with the fields of an order"
		}
		return ""
	}
	released := r.state == stock.StateCancelled || r.state == stock.StateExpired
	switch {
	case r.state == stock.StatePlacing:
		return "is a placement without a cart"
	case r.qty == 0:
		return "has no units"
	case !l.validVariant(r.variant):
		return "has no variant"
	case r.pending() && r.expires < r.created:
		return "expires before its creation"
	case r.state == stock.StateConfirmed && r.returnable() == 0:
		return "is confirmed, but has returned all units"
	case released && l.spec.Mode == stock.ModeOnOrder, r.enteredOrLost() && l.spec.Mode != stock.ModeHold:
		return "has a state of another mode"
	}
	return ""
}

func (r *row) enteredOrLost() bool {
	return r.state == stock.StateEntered || r.state == stock.StateLost
}

func (l *Ledger) entryProblem(r *row) string {
	e := r.entry
	switch {
	case !r.isOrder() || r.participant():
		return unless(e == rowEntry{}, "cannot have the fields of an entry")
	case int(e.wave) > len(l.allocation.allWaves()), (e.wave == 0) != (l.spec.Waves == ""):
		return "is not in one of the SKU's waves"
	case e.score != 0 && l.spec.Allocation != stock.AllocationScore:
		return "has a score that the SKU does not use"
	case !e.entered:
		return unless(e.won == 0 && !r.enteredOrLost(), "was not placed as an entry")
	case e.won != 0 && r.enteredOrLost():
		return "has won, but is entered or lost"
	case e.won != 0:
		return unless(r.created <= e.won && e.won <= r.updated, "has won before its creation or after its last change")
	case !r.enteredOrLost() && r.state != stock.StateCancelled, r.expires != 0:
		return "has had a hold without a win"
	case r.qty > stock.MaxEntryQty:
		return "has too many units for an entry"
	}
	return ""
}

func unless(ok bool, problem string) string {
	if ok {
		return ""
	}
	return problem
}

func (l *Ledger) cartProblem(r *row) string {
	k := new(cart)
	c := stock.NewDecoder(r.cart)
	codeCart(c, k)
	if err := c.End(); err != nil {
		return "has an unreadable cart (" + err.Error() + ")"
	}
	for _, line := range k.LinesOf(l.address()) {
		if _, ok := l.findVariant(line.Variant); !ok {
			return "has an unknown variant"
		}
	}
	open := k.open != nil
	own := k.SumOf(l.address())
	others := k.Others(l.address())
	switch {
	case r.state == stock.StateFence:
		return "is a fence with a cart"
	case k.participant && (r.state == stock.StatePlacing || r.qty == 0):
		return "is a participant without units"
	case r.state == stock.StatePlacing:
		return cmp.Or(
			unless(len(k.Lines) == 0 && !r.several(), "has lines before its commit"),
			unless(open == (len(r.key) > 0), "is a placement whose key does not match its transaction"),
			unless(open || k.unresolvedSince != 0, "is a placement that has ended"),
			unless(!open || !k.evicted, "is evicted, but has an open transaction"))
	case len(k.Lines) == 0:
		return "has no lines"
	case own.Qty != r.qty, own.Returned != r.returned, own.Amount != r.amount:
		return "differs from its own line"
	case r.state == stock.StateEntered && (len(k.Lines) != 1 || own.Variant != l.variantName(r.variant)):
		return "is an entry with other lines than its variant"
	case k.participant:
		return cmp.Or(
			unless(len(r.key) == 0, "is a participant with a key"),
			unless(others == 0, "is a participant with the lines of another SKU"),
			unless(l.cartRows[packID(k.order)] == 0, "is the second reservation of an order"))
	case !r.amended():
		return "lacks the quantity that it was placed with"
	case k.evicted:
		return "is evicted, but has lines"
	case others == 0 && k.flags() != 0, others > 0 && len(k.windows) != len(k.Addresses()):
		return "has terms that do not match its SKUs"
	case open && !r.pending() && (r.state != stock.StateExpired || others == 0):
		return "is settled, but has an open transaction"
	}
	return ""
}

func (l *Ledger) recordProblem(r *record) string {
	switch {
	case l.records.byOrder[r.Order] != nil:
		return "occurs twice"
	case int(r.Caller) >= len(l.callers):
		return "has an unknown caller"
	case !r.Voted:
		tombstone := record{Order: r.Order, Seq: r.Seq, Until: r.Until, Caller: r.Caller}
		return unless(reflect.DeepEqual(*r, tombstone), "is a tombstone with the fields of a vote")
	case uint64(r.User) >= l.users.len():
		return "has an unknown user"
	case r.Units < 0, r.Units > stock.MaxStock:
		return "has units out of range"
	case r.At > l.now:
		return "is newer than its SKU"
	case r.Pick != "" && stock.Decode((*stock.Codec).Contents, []byte(r.Pick), new(stock.Contents)) != nil:
		return "has an unreadable pick"
	}
	for i, p := range r.Takes {
		switch {
		case !l.validVariant(p.Variant), i > 0 && r.Takes[i-1].Variant >= p.Variant:
			return "has an unknown or repeated variant"
		case p.Units < 1, p.Units > stock.MaxStock:
			return "has units out of range"
		}
	}
	return ""
}

func (l *Ledger) returnProblem(rt *returnRecord) string {
	r := l.find(rt.counter)
	_, twice := l.returnKeys[scopedKey{rt.caller, rt.key}]
	switch {
	case r.state == 0:
		return "has no order"
	case r.returned < rt.total:
		return "has more units than its order has returned"
	case int(rt.caller) >= len(l.callers):
		return "has an unknown caller"
	case rt.previous != l.lastReturn[rt.counter]:
		return "does not follow the order's previous return"
	case twice:
		return "has the key of another return"
	case !rt.state.Sold():
		return "has an order that was not sold"
	}
	return ""
}

func (l *Ledger) refundProblem(f *refundRecord) string {
	switch {
	case f.counter == 0:
		return "has no order"
	case f.reason == 0:
		return "has no reason"
	case int(f.caller) >= len(l.callers):
		return "has an unknown caller"
	case min(f.due, f.refunded) < 0:
		return "has a time before 1970"
	case f.version > l.index, f.updated() > l.now:
		return "is newer than its SKU"
	}
	switch p := l.findPayment(l.callers[f.caller], l.orderOfRefund(f), f.paymentID); {
	case f.declined() && p.row.state == 0:
		return "is only declined, but has outlived its order"
	case f.declined() && f.updated() != 0:
		return "is only declined, but has a time"
	case p.recorded():
		return "repeats a payment"
	case p.full:
		return "exceeds the refunds of one order"
	case p.owner != l.callers[f.caller]:
		return "has another owner than its order"
	}
	return ""
}

// lengthsProblem compares the tables with their lengths in the head, which include evicted rows.
func (l *Ledger) lengthsProblem(h *ledgerHead) string {
	switch {
	case h.Users != l.users.len():
		return "the number of users differs from the head"
	case l.hasVariants() && h.Variants.Count != l.variants.Count:
		return "the number of variants differs from the head"
	case h.Rows < l.rows.len():
		return "more orders than the head counts"
	case h.Returns < l.returns.Len():
		return "more returns than the head counts"
	case h.Refunds < l.refunds.Len():
		return "more refunds than the head counts"
	case max(h.Rows, h.Returns, h.Refunds) > stock.MaxOrders:
		return "a table is too long"
	case h.Rows == 0 && h.Refunds > 0:
		return "refunds without orders"
	}
	return ""
}

// countersProblem compares the counters with the orders in memory. The sold and used units may be
// higher than their sums, because of eviction.
func (l *restorer) countersProblem(h *ledgerHead) string {
	if problem := cmp.Or(l.balancesProblem(), l.sums.problem(&l.balance)); problem != "" {
		return problem
	}
	if l.waiting != h.Waiting {
		return fmt.Sprintf("%d are unpaid, and the head counts %d", l.waiting, h.Waiting)
	}
	for user, used := range l.sums.used {
		if total := l.users.used(uint32(user)); used < 0 || used > total {
			return fmt.Sprintf("user number %d has ordered %d units, and has a total of %d", user, used, total)
		}
	}
	return ""
}

func (s unitSums) problem(b *balance.Balance) string {
	switch {
	case s.held != b.Held():
		return fmt.Sprintf("they hold %d units, and held is %d", s.held, b.Held())
	case s.sold < 0, s.sold > b.Sold():
		return fmt.Sprintf("they have bought %d units, and sold is %d", s.sold, b.Sold())
	}
	return ""
}
