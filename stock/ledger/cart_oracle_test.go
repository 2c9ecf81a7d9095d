package ledger_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// Carts match the oracle under lost, repeated and reordered steps, also after a snapshot. An audit
// that needs no oracle checks that they stay whole, and settle by themselves.
func TestCarts(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(750, 60)))
	reached := map[string]int{}
	for seed := *from; seed < *from+n; seed++ {
		a := &cartAudit{
			t: t, book: ledger.NewBook(), oracle: stocktest.NewOracle(), reached: reached,
			reported: map[stock.OrderID]*stock.Decision{}, rows: map[uint32][]stock.Order{}, lastEvent: map[uint32]stock.Event{},
		}
		a.book.RecordEvents()
		a.run(stocktest.RandomCarts(seed, 250))
		diff := a.failure
		if diff == "" && (seed%16 == 0 || n == 1) {
			diff, _, _ = compareWithOracle(a.steps, true, 25)
		}
		if diff != "" {
			t.Fatalf("seed %d: %s\nrun it alone: go test ./stock/ledger -run 'TestCarts$' -args -sequences 1 -from %d", seed, diff, seed)
		}
	}
	for subject, situations := range cartSituations {
		for situation := range strings.FieldsSeq(situations) {
			if what := subject + " " + situation; n >= 250 && reached[what] == 0 {
				t.Errorf("the generator never reaches %q", what)
			}
		}
	}
	if testing.Verbose() {
		for _, what := range slices.Sorted(maps.Keys(reached)) {
			t.Logf("%7d %s", reached[what], what)
		}
	}
}

func TestCartsSurvivePromotion(t *testing.T) {
	t.Parallel()
	checkPlacement(t, 20, stocktest.RandomCarts)
}

// cartSituations has the codes of outcomes, and the names that cartAudit.count gives.
var cartSituations = map[string]string{
	"Check": "ok busy frozen limit_exceeded too_many_unpaid sold_out sold_out_pending insufficient_stock ticket_required qty_above_max",
	"BeginPlace": "ok replayed begins joins dropped busy outdated fenced idempotency_key_reused deadline_exceeded frozen limit_exceeded " +
		"too_many_unpaid insufficient_stock sku_not_found invalid_value overloaded refused_by_admission refused_by_follower",
	"BeginChange": "ok begins joins busy outdated revision_mismatch invalid_state cart_line hold_above_max limit_exceeded " +
		"insufficient_stock qty_above_max deadline_exceeded erased without_coordinator",
	"Prepare": "ok outdated frozen limit_exceeded too_many_unpaid sold_out_pending insufficient_stock ticket_required ticket_used " +
		"sku_not_found invalid_value overloaded refused_by_admission",
	"Decide":  "ok aborted outdated dropped without_coordinator",
	"Resolve": "ok order_not_found lowers_shortfall for_deleted",
	"Done":    "ok ignored",
	"Repair":  "ok aborts undoes_sale",
	"Place":   "busy refused_by_old_vote",
	"Pay":     "busy changed too_late_for_cart aborts cart_line",
	"Confirm": "revision_mismatch payment_refused aborts cart_line",
	"Amend":   "aborts hold_above_max cart_line",
	"Cancel":  "aborts cart_line",
	"Return":  "refunds replays_refund replayed invalid_value idempotency_key_reused without_coordinator cart_line",
	"Expire":  "aborts",
	"Fence":   "aborts",
	"Delete":  "ok sku_in_use",
	"Upsert":  "while_prepared",

	"EraseUser": "while_prepared",
	"Freeze":    "while_prepared",
	"FlushSpan": "while_prepared",

	"participant": "evicted",
	"event":       "stock.released",
}

// cartAudit applies a sequence to a book and to the oracle.
type cartAudit struct {
	t      *testing.T
	book   *ledger.Book
	oracle *stocktest.Oracle
	steps  []stocktest.Step
	// reported has what a resolver has received through TakeDecided; nil if nothing is left.
	reported map[stock.OrderID]*stock.Decision
	// rows and lastEvent are indexed by SKU number. open has the orders with an open transaction.
	rows      map[uint32][]stock.Order
	lastEvent map[uint32]stock.Event
	open      []stock.OrderID
	reached   map[string]int
	failure   string
}

func (a *cartAudit) failf(format string, args ...any) {
	if a.failure == "" {
		a.failure = fmt.Sprintf("step %d, %v: ", len(a.steps)-1, a.steps[len(a.steps)-1]) + fmt.Sprintf(format, args...)
	}
}

// run applies the steps, lets timeouts and the resolver work, and then delivers a copy of every
// step between nodes, which must change nothing.
func (a *cartAudit) run(steps []stocktest.Step) {
	for _, s := range steps {
		a.apply(s)
	}
	now := a.book.Now() + stock.TransactionMS
	a.settle(now)
	before := a.orders()
	for _, s := range steps {
		if s.Command.Target().IsLedger() && s.Command.Head() != nil {
			a.applyAt(now, s.Command)
		}
	}
	a.checkSettled()
	if diff := cmp.Or(stocktest.CompareOrders(before, a.orders()), compareState(a.oracle, a.book)); diff != "" {
		a.failf("after all copies: %s", diff)
	}
}

func (a *cartAudit) orders() (all []stock.Order) {
	a.book.Each(func(l *ledger.Ledger) { all = append(all, a.rows[l.Number()]...) })
	return all
}

func (a *cartAudit) applyAt(now stock.Time, c ledger.Command) stock.Outcome {
	return a.apply(stocktest.Step{At: stock.Position{Index: a.book.Index() + 1, Now: now}, Command: c})
}

func (a *cartAudit) apply(s stocktest.Step) stock.Outcome {
	if a.failure != "" {
		return stock.Outcome{}
	}
	a.steps = append(a.steps, s)
	at := a.book.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
	l := a.book.Owner(s.Command).Ledger
	early := stock.Outcome{}
	atFollower := stock.Outcome{}
	before := new(stock.SKU)
	if l != nil {
		a.compareCheck(l, s.Command)
		early, before = a.admit(l, s.Command), l.View()
		atFollower, _ = l.DecideAtFollower(s.Command, a.book.Now())
	}
	got := a.book.Apply(at, s.Command)
	want, meaningful := a.oracle.Apply(s.At, s.Command)
	if diff := stocktest.Compare(want, got); meaningful && diff != "" {
		a.failf("%s", diff)
	}
	if atFollower.Code.DependsOnState() {
		if diff := stocktest.Compare(got, atFollower); diff != "" {
			a.failf("a follower differs from the log: %s", diff)
		}
		a.reached[s.Command.Kind().String()+" refused_by_follower"]++
	}
	if early.Code != 0 {
		a.compareAdmission(s.Command, early, got)
	}
	if l != nil && l.View().Shortfall < before.Shortfall {
		a.reached[s.Command.Kind().String()+" lowers_shortfall"]++
	}
	if l != nil && l.View().SoldTotal < before.SoldTotal {
		a.reached[s.Command.Kind().String()+" undoes_sale"]++
	}
	for _, e := range decodeEvents(a.t, a.book.TakeEvents(), at) {
		if e.Late && e.Link.Cart != (stock.OrderID{}) {
			a.failf("a cart has no late payments: %+v", e)
		}
		a.lastEvent[e.Number] = e
		a.reached["event "+e.Type.String()]++
	}
	open := a.open
	a.checkWhole(l)
	a.count(l, s.Command, got, open)
	return got
}

// admit returns the reply of an idle leader to a placement or a step of a cart, or zero.
func (a *cartAudit) admit(l *ledger.Ledger, c ledger.Command) stock.Outcome {
	if k := c.Kind(); (k != ledger.KindPlace && k != ledger.KindBeginPlace && k != ledger.KindBeginChange && !betweenNodes(c)) || c.Head() == nil {
		return stock.Outcome{}
	}
	c = ledger.Clone(c).(ledger.Command)
	c.Head().Admin = true
	_, out := new(ledger.Admission).Admit(l, a.book.Now(), &ledger.Flight{Req: c})
	return out
}

// compareAdmission checks that admission never decides differently from the log. It may delay a
// command instead, for example until a due hold is released.
func (a *cartAudit) compareAdmission(c ledger.Command, early, applied stock.Outcome) {
	if !early.Code.DependsOnState() {
		return
	}
	// A duplicate may join a change whose hold is due, because Decide then aborts.
	if early.Transaction != nil && applied.Code == stock.InvalidState {
		return
	}
	if diff := stocktest.Compare(applied, early); diff != "" {
		a.failf("admission differs from the log: %s", diff)
	}
	if early.Code.Refused() {
		a.reached[c.Kind().String()+" refused_by_admission"]++
	}
}

// compareCheck runs step 1 for the units that a command is about to take.
func (a *cartAudit) compareCheck(l *ledger.Ledger, c ledger.Command) {
	q := &ledger.Check{SKU: l.Name()}
	switch c := c.(type) {
	case *ledger.Place:
		q.Caller = c.Caller
		q.Ask = ledger.Ask{User: c.User, Qty: min(c.Qty, 9), Ticket: c.Ticket}
		q.HoldTTLMS = c.HoldTTLMS
	case *ledger.Prepare:
		q.Caller, q.Ask = c.Caller, c.Ask
	}
	if q.Qty == 0 || l.Deleted() {
		return
	}
	want := a.oracle.Check(a.book.Now(), q)
	_, got := new(ledger.Admission).Admit(l, a.book.Now(), &ledger.Flight{Req: q})
	got.SKU = nil
	if want.Code == stock.Ended && got.Code == stock.OK { // Only the log ends a sale (R9).
		return
	}
	if diff := stocktest.Compare(want, got); diff != "" {
		a.failf("%+v: %s", q, diff)
	}
	a.reached["Check "+got.Code.String()]++
}

// checkWhole checks that every held order has all its units. changed is the only ledger that the
// step has changed, or nil.
func (a *cartAudit) checkWhole(changed *ledger.Ledger) {
	a.book.Each(func(l *ledger.Ledger) {
		if changed == nil || l == changed {
			a.read(l)
		}
	})
	for _, rows := range a.rows {
		for i := range rows {
			o := &rows[i]
			if o.State != stock.StateHeld || o.Cart == nil {
				continue
			}
			for _, p := range o.Cart.Parts {
				if l := a.book.Ledger(p.Number); (changed == nil || changed == l || changed.Number() == o.ID.SKU) && l.UnitsOf(o.ID) < p.Qty {
					a.failf("order %v lacks units of %+v", o.ID, p)
				}
			}
		}
	}
}

// read updates the audit's copy of a ledger, in which each held unit must have a row or a vote.
func (a *cartAudit) read(l *ledger.Ledger) {
	for _, id := range l.TakeDecided() {
		a.reported[id] = l.Decision(id)
	}
	a.open = slices.DeleteFunc(slices.Clone(a.open), func(id stock.OrderID) bool { return id.SKU == l.Number() })
	a.open = append(a.open, slices.DeleteFunc(l.InProgress(), func(id stock.OrderID) bool { return l.Decision(id) != nil })...)
	rows, held := l.Orders(), l.Prepared()
	for _, old := range a.rows[l.Number()] {
		if old.IsParticipant() && !slices.ContainsFunc(rows, func(o stock.Order) bool { return o.ID == old.ID }) {
			a.reached["participant evicted"]++
		}
	}
	a.rows[l.Number()] = rows
	for i := range rows {
		if rows[i].State == stock.StateHeld {
			held += rows[i].Qty
		}
	}
	if row := l.View(); row.Broken || row.Held != held {
		a.failf("%+v has rows and votes for %d held units", row, held)
	}
}

// settle does what a leader does by itself: it proposes Expire and runs the resolver.
func (a *cartAudit) settle(now stock.Time) {
	a.book.ResetDue()
	for due := a.book.TakeDue(now); len(due) > 0 && a.failure == ""; due = a.book.TakeDue(now) {
		for _, l := range due {
			a.applyAt(now, &ledger.Expire{SKU: l.Name()})
		}
	}
	for _, id := range slices.SortedFunc(maps.Keys(a.reported), stock.OrderID.Compare) {
		d := a.reported[id]
		if d == nil {
			continue
		}
		for _, to := range d.To {
			if out := a.applyAt(now, ledger.NewResolve(d, to)); !ledger.Acknowledges(out.Code) {
				a.failf("not acknowledged: %v", out.Code)
			}
		}
		a.applyAt(now, ledger.NewDone(d))
	}
	a.checkSettled()
}

// checkSettled checks that nothing is prepared, that the feed has the balances, and that all rows
// agree with their order.
func (a *cartAudit) checkSettled() {
	a.book.Each(func(l *ledger.Ledger) {
		if l.Prepared() != 0 || l.InProgress() != nil {
			a.failf("%s keeps %d prepared units and the orders %v", l.Name(), l.Prepared(), l.InProgress())
		}
		if e, row := a.lastEvent[l.Number()], l.View(); e.Available != row.Available || e.Held != row.Held || e.Sold != row.Sold {
			a.failf("the last event of %+v is %+v", row, e)
		}
	})
	orders := a.orders()
	for _, row := range orders {
		if !row.IsParticipant() || row.State == stock.StateCancelled {
			continue
		}
		i := slices.IndexFunc(orders, func(o stock.Order) bool { return o.ID == row.Cart.Cart })
		if i < 0 {
			if row.State == stock.StateHeld {
				a.failf("%+v is held, but its order has left memory", row)
			}
			continue
		}
		o := orders[i]
		agrees := func(p stock.Part) bool {
			return p.Number == row.ID.SKU && p.Qty == row.Qty && p.Returned == row.ReturnedQty && p.Amount == row.Amount
		}
		sameState := row.State == o.State || (row.State == stock.StateReturned && o.State == stock.StateConfirmed)
		if !slices.ContainsFunc(o.Parts(), agrees) || !sameState || row.ExpiresAt != o.ExpiresAt || row.PaymentID != o.PaymentID {
			a.failf("%+v differs from its order %+v with %+v", row, o, o.Parts())
		}
	}
}

// count records the situations of a step. open is from before the step.
func (a *cartAudit) count(l *ledger.Ledger, c ledger.Command, out stock.Outcome, open []stock.OrderID) {
	note := func(situation string, happened bool) {
		if happened {
			a.reached[c.Kind().String()+" "+situation]++
		}
	}
	detail, refund := cmp.Or(out.Detail, new(stock.Detail)), cmp.Or(out.Refund, new(stock.Refund))
	note(out.Code.String(), true)
	note("replayed", out.Replayed)
	note("refunds", out.RefundAmount.Value() > 0)
	note("replays_refund", out.Replayed && out.RefundAmount.Value() > 0)
	note("cart_line", detail.State == stock.StateCartLine)
	note("erased", detail.State == stock.StateHeld)
	note("changed", refund.Reason == stock.RefundChanged)
	note("begins", len(a.open) > len(open))
	note("joins", out.Transaction != nil && slices.Contains(open, out.Transaction.Order))
	note("aborts", len(a.open) < len(open))
	note("while_prepared", len(open) > 0)
	note("for_deleted", l != nil && l.Deleted())
	note("refused_by_old_vote", out.Code == stock.SoldOutPending && l.Prepared() > 0)
	if done, ok := c.(*ledger.Done); ok && l != nil {
		note("ignored", l.Decision(done.Order) != nil)
	}
	if o := out.Order; o != nil && o.Cart != nil {
		note("dropped", o.Cart.Dropped != nil)
		note("without_coordinator", o.Qty == 0)
		note("too_late_for_cart", refund.Reason == stock.RefundTooLate && a.book.Now() < o.ExpiredAt.Add(l.View().LatePaymentMS))
	}
}
