package ledger_test

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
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
	checkReached(t, cartSituations, auditCarts(t, n, stocktest.RandomCarts), n >= 500)
}

// The same holds for carts with prices, gifts, coupons and codes (R47).
func TestPricedCarts(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(100, 20)))
	situations := map[string]string{"Decide": "paid_late dropped refund_sold_out", "Return": "refunds", "Check": "qty_above_max"}
	checkReached(t, situations, auditCarts(t, n, stocktest.RandomPrices), n >= 100)
}

func auditCarts(t *testing.T, n uint64, random func(uint64, int) []stocktest.Step) map[string]int {
	reached := map[string]int{}
	for seed := *from; seed < *from+n; seed++ {
		a := newCartAudit(t, reached)
		a.run(random(seed, 250))
		diff := a.failure
		if diff == "" && (seed%16 == 0 || n == 1) {
			diff, _, _ = compareWithOracle(a.steps, true, 25)
		}
		if diff != "" {
			t.Fatalf("seed %d: %s\nrun it alone: go test ./stock/ledger -run '%s$' -args -sequences 1 -from %d", seed, diff, t.Name(), seed)
		}
	}
	return reached
}

// One line lacks only prepared units, and the other only those of a due hold. Both may come free,
// so neither admission nor a follower may refuse the order (R3, R35). A mistake does not wait.
func TestLinesWaitForAVoteAndADueHold(t *testing.T) {
	a := newCartAudit(t, map[string]int{})
	a.applyAt(1, &ledger.Init{Partitions: []stock.Partition{stock.PartitionOf("gig")}, Settings: stock.DefaultSettings()})
	gig := &ledger.Create{Spec: stock.DefaultSpec("gig"), Variants: []stock.VariantSpec{{Name: "F1", Stock: 1}, {Name: "F2", Stock: 1}}}
	gig.Spec.MaxQty = 2
	a.applyAt(1, gig)
	lines := []stock.Wanted{{SKU: "gig", Variant: "F1", Qty: 1}, {SKU: "gig", Variant: "F2", Qty: 1}}
	ask := ledger.Ask{Order: stock.OrderID{SKU: 2, Counter: 1}, User: "ada", Lines: lines[:1]}
	a.applyAt(1, &ledger.Prepare{To: stock.Address{SKU: "gig", Number: 1}, Ask: ask, Seq: 1, Until: 5000})
	a.applyAt(1, &ledger.Place{Meta: ledger.Meta{Key: "due"}, SKU: "gig", Variant: "F2", User: "bob", Qty: 1, HoldTTLMS: 5})
	both := &ledger.Place{Meta: ledger.Meta{Key: "both"}, User: "cy"}
	both.SetLines(lines)
	if out := a.applyAt(10, both); out.Code != stock.Busy || a.failure != "" {
		t.Errorf("%v; %s", out.Code, a.failure)
	}
	both.SetLines([]stock.Wanted{{SKU: "gig", Qty: 1, Optional: true}, lines[1]})
	if out := a.applyAt(10, both); out.Code != stock.InvalidValue || a.failure != "" {
		t.Errorf("an optional line without a variant: %v; %s", out.Code, a.failure)
	}
}

// A backup has each SKU at another moment. The planned repairs match the oracle, and leave every
// order whole (R37).
func TestRepairsMakeRandomCartsWhole(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(200, 30)))
	reached := map[string]int{}
	for seed := *from; seed < *from+n; seed++ {
		if diff := cmp.Or(auditRestore(t, seed, reached, stocktest.RandomCarts), auditRestore(t, seed, reached, stocktest.RandomPrices)); diff != "" {
			t.Fatalf("seed %d: %s\nrun it alone: go test ./stock/ledger -run %s -args -sequences 1 -from %d", seed, diff, t.Name(), seed)
		}
	}
	checkReached(t, map[string]string{"restore": "cancels_held cancels_confirmed drops_gift"}, reached, n >= 200)
}

// auditRestore stops one SKU early, and the others before the next command that concerns them all.
func auditRestore(t *testing.T, seed uint64, reached map[string]int, random func(uint64, int) []stocktest.Step) string {
	a := newCartAudit(t, reached)
	for i, s := range random(seed, 120) {
		number := a.book.Owner(s.Command).Number
		forAll := number == 0 || s.Command.Kind() == ledger.KindRepair || s.Command.Kind() == ledger.KindDelete
		if a.torn && forAll {
			break
		}
		a.torn = a.torn || (i >= 10+int(seed%70) && s.Command.Kind() == ledger.KindPrepare)
		if !a.torn || number != uint32(1+seed%3) {
			a.apply(s)
		}
	}
	a.torn = true
	now := a.book.Now()
	// The SKUs share the book's time, so no sale may seem to be past the retention.
	a.applyAt(now, &ledger.SetSettings{Meta: ledger.Meta{Key: "restore"}, Settings: stock.DefaultSettings()})
	var repairs []*ledger.Repair
	for _, o := range ledger.PlanRepairs([]*ledger.Book{a.book}, func(c *ledger.Repair) { repairs = append(repairs, c) }) {
		reached["restore cancels_"+o.State.String()]++
	}
	for _, c := range repairs {
		reached["restore drops_gift"] += len(c.Gifts)
		a.applyAt(now, c)
	}
	a.checkSettled()
	a.torn = false
	a.checkWhole(nil)
	_, err := copyOf(a.book)
	if diff := compareState(a.oracle, a.book); diff != "" || err != nil {
		a.failf("%s %v", diff, err)
	}
	return a.failure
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
	"BeginChange": "ok begins joins busy outdated revision_mismatch invalid_state hold_above_max limit_exceeded " +
		"insufficient_stock qty_above_max deadline_exceeded erased without_coordinator",
	"Prepare": "ok outdated frozen limit_exceeded too_many_unpaid sold_out_pending insufficient_stock ticket_required ticket_used " +
		"sku_not_found invalid_value overloaded refused_by_admission variant_not_found picks " +
		"late_ok late_sold_out late_limit_exceeded late_frozen late_aborted",
	"Decide": "ok aborted outdated dropped without_coordinator stores_pick swaps paid_late refund_sold_out refund_limit_exceeded " +
		"finds_payment_refused",
	"Resolve": "ok order_not_found lowers_shortfall for_deleted swaps",
	"Done":    "ok ignored",
	"Repair":  "ok aborts undoes_sale drops_reservation",
	"Place":   "busy refused_by_old_vote",
	"Pay":     "busy changed too_late_for_cart aborts begins joins refund_sold_out for_deleted",
	"Confirm": "revision_mismatch payment_refused aborts",
	"Amend":   "aborts hold_above_max",
	"Cancel":  "aborts",
	"Return":  "refunds replays_refund replayed invalid_value idempotency_key_reused without_coordinator for_deleted",
	"Expire":  "aborts",
	"Fence":   "aborts",
	"Delete":  "ok sku_in_use",
	"Upsert":  "while_prepared",

	"EraseUser": "while_prepared",
	"Freeze":    "while_prepared",
	"FlushSpan": "while_prepared leaves_stub drops_reservation",

	"Forget": "ok drops_reservation",
	"event":  "stock.changed",
}

// cartAudit applies a sequence to a book and to the oracle.
type cartAudit struct {
	t      *testing.T
	book   *ledger.Book
	oracle *stocktest.Oracle
	steps  []stocktest.Step
	// reported has what a resolver has received through TakeDecided; nil if nothing is left.
	reported map[stock.OrderID]*stock.Decision
	// units and lastEvent are indexed by SKU number. open has the orders with an open transaction.
	units     map[uint32]*unitsAudit
	lastEvent map[uint32]stock.Event
	open      []stock.OrderID
	reached   map[string]int
	// sales has the last state of each sold order, also after its eviction.
	sales map[stock.OrderID]stock.Order
	// torn is set while the SKUs are at different moments, as in a backup.
	torn    bool
	failure string
}

func newCartAudit(t *testing.T, reached map[string]int) *cartAudit {
	a := &cartAudit{
		t: t, book: ledger.NewBook(), oracle: stocktest.NewOracle(), reached: reached, sales: map[stock.OrderID]stock.Order{},
		reported: map[stock.OrderID]*stock.Decision{}, units: map[uint32]*unitsAudit{}, lastEvent: map[uint32]stock.Event{},
	}
	a.book.RecordEvents()
	return a
}

func (a *cartAudit) unitsOf(number uint32) *unitsAudit {
	if a.units[number] == nil {
		a.units[number] = &unitsAudit{holdings: map[stock.OrderID]holding{}, inFeed: map[string]stock.EventVariant{}}
	}
	return a.units[number]
}

func (a *cartAudit) note(situation string, happened bool) {
	if happened {
		a.reached[a.steps[len(a.steps)-1].Command.Kind().String()+" "+situation]++
	}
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
	if diff := cmp.Or(stocktest.CompareOrders(before, a.orders()), compareState(a.oracle, a.book), compareSearches(a.oracle, a.book)); diff != "" {
		a.failf("after all copies: %s", diff)
	}
}

func (a *cartAudit) orders() (all []stock.Order) {
	a.book.Each(func(l *ledger.Ledger) { all = append(all, a.units[l.Number()].orders...) })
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
	due := hasDueVariant(l, at.Now)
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
		if diff := compareWithLog(atFollower, got, due); diff != "" {
			a.failf("a follower differs from the log: %s", diff)
		}
		a.reached[s.Command.Kind().String()+" refused_by_follower"]++
	}
	if early.Code != 0 {
		a.compareAdmission(s.Command, early, got, due)
	}
	if l != nil && l.View().Shortfall < before.Shortfall {
		a.reached[s.Command.Kind().String()+" lowers_shortfall"]++
	}
	if l != nil && l.View().SoldTotal < before.SoldTotal {
		a.reached[s.Command.Kind().String()+" undoes_sale"]++
	}
	for _, e := range decodeEvents(a.t, a.book.TakeEvents(), at) {
		for _, v := range e.Variants {
			a.unitsOf(e.Number).inFeed[v.Name] = v
		}
		a.lastEvent[e.Number] = e
		a.reached["event "+e.Type.String()]++
	}
	open := a.open
	a.checkWhole(l)
	a.count(l, s.Command, got, open)
	a.countLines(s.Command, got)
	if *sequences == 1 {
		if diff := compareState(a.oracle, a.book); diff != "" {
			a.failf("%s", diff)
		}
	}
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
func (a *cartAudit) compareAdmission(c ledger.Command, early, applied stock.Outcome, due bool) {
	if !early.Code.DependsOnState() {
		return
	}
	// A duplicate may join a change whose hold is due, because Decide then aborts.
	if early.Transaction != nil && applied.Code == stock.InvalidState {
		return
	}
	if diff := compareWithLog(early, applied, due); diff != "" {
		a.failf("admission differs from the log: %s", diff)
	}
	if early.Code.Refused() {
		a.reached[c.Kind().String()+" refused_by_admission"]++
	}
}

// compareCheck runs step 1 for the units that a command is about to take.
func (a *cartAudit) compareCheck(l *ledger.Ledger, c ledger.Command) {
	q := &ledger.Check{SKU: l.Name(), Several: true}
	switch c := c.(type) {
	case *ledger.Place:
		q.Caller = c.Caller
		q.Ask = ledger.Ask{User: c.User, Lines: []stock.Wanted{{SKU: c.SKU, Variant: c.Variant, Qty: min(c.Qty, 9)}}, Ticket: c.Ticket}
		if c.Options != nil && c.Options.Lines != nil && c.Qty < 100 {
			q.Lines = c.Options.Lines
		}
		q.HoldTTLMS = c.HoldTTLMS
	case *ledger.Prepare:
		q.Caller, q.Ask = c.Caller, c.Ask
	}
	if q.Lines == nil || l.Deleted() {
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

// checkWhole checks that every held or sold order has all its units. changed is the only ledger
// that the step has changed, or nil.
func (a *cartAudit) checkWhole(changed *ledger.Ledger) {
	a.book.Each(func(l *ledger.Ledger) {
		if changed == nil || l == changed {
			a.read(l)
		}
	})
	for _, u := range a.units {
		for i := range u.orders {
			o := &u.orders[i]
			if a.torn || o.Cart == nil || (o.State != stock.StateHeld && o.State != stock.StateConfirmed) {
				continue
			}
			for _, line := range o.Cart.Lines {
				l := a.book.Ledger(line.Number)
				if l == nil || l.Deleted() || (changed != nil && changed != l && changed.Number() != o.ID.SKU) {
					continue
				}
				if p := o.Cart.PartOf(line.Address); l.UnitsOf(o.ID, line.Variant) < p.Of(line.Variant).Qty {
					a.failf("order %v lacks units of %+v", o.ID, p)
				}
			}
		}
	}
}

// read updates the audit's copy of a ledger.
func (a *cartAudit) read(l *ledger.Ledger) {
	for _, id := range l.TakeDecided() {
		a.reported[id] = l.Decision(id)
		a.note("leaves_stub", a.reported[id] != nil && a.reported[id].Forget)
	}
	a.open = slices.DeleteFunc(slices.Clone(a.open), func(id stock.OrderID) bool { return id.SKU == l.Number() })
	a.open = append(a.open, slices.DeleteFunc(l.InProgress(), func(id stock.OrderID) bool { return l.Decision(id) != nil })...)
	a.checkUnits(l)
	for _, o := range a.units[l.Number()].orders {
		delete(a.sales, o.ID)
		if o.State.Sold() {
			a.sales[o.ID] = o
		}
	}
}

// checkRevenue compares a ledger's running sums with the lines of all sold orders.
func (a *cartAudit) checkRevenue(l *ledger.Ledger) {
	var want stock.Revenue
	for _, o := range a.sales {
		for _, line := range o.Lines() {
			if line.Number == l.Number() {
				want.Add(stock.WorthOf(line))
			}
		}
	}
	got := l.Revenue()
	// A restore keeps an order that was returned whole, even if a participant has missed the sale.
	// That participant lacks both the sale and its return, so only their difference agrees.
	if a.torn && got.Gross.Low-got.Returned.Low == want.Gross.Low-want.Returned.Low {
		return
	}
	if got != want && !l.Deleted() {
		a.failf("%s has the revenue %v, but its orders add up to %v", l.Name(), got, want)
	}
}

// settle does what a leader does by itself: it proposes Expire and runs the resolver.
func (a *cartAudit) settle(now stock.Time) {
	// Only a flush mark ends the transaction of a deleted SKU.
	for range a.open {
		a.applyAt(now, &ledger.FlushSpan{Last: math.MaxUint32})
	}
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
			if out := a.applyAt(now, ledger.NewDelivery(d, to)); !ledger.Acknowledges(out.Code) {
				a.failf("not acknowledged: %v", out.Code)
			}
		}
		a.applyAt(now, ledger.NewDone(d))
	}
	a.checkSettled()
}

// checkSettled checks that nothing is prepared, that the feed has the balances, and that all
// reservations agree with their order.
func (a *cartAudit) checkSettled() {
	orders := a.orders()
	a.book.Each(func(l *ledger.Ledger) {
		if l.Prepared() != 0 || l.InProgress() != nil {
			a.failf("%s keeps %d prepared units and the orders %v", l.Name(), l.Prepared(), l.InProgress())
		}
		if e, row := a.lastEvent[l.Number()], l.View(); e.Available != row.Available || e.Held != row.Held || e.Sold != row.Sold {
			a.failf("the last event of %+v is %+v", row, e)
		}
		a.checkRevenue(l)
		for _, r := range l.Reservations() {
			i := slices.IndexFunc(orders, func(o stock.Order) bool { return o.ID == r.Order })
			switch {
			case r.State == stock.StateCancelled, r.State == stock.StateExpired:
			case i < 0:
				a.failf("%+v has units, but its order has left memory", r)
			default:
				o := orders[i]
				part := o.Cart.PartOf(stock.Address{SKU: l.Name(), Number: l.Number()})
				sameState := r.State == o.State || (r.State == stock.StateReturned && o.State == stock.StateConfirmed)
				agree := func(line, reserved stock.Units) bool {
					// Such a return stays there (ADR 85).
					if a.torn && reserved.Returned > line.Returned {
						line.Returned, line.Discarded = reserved.Returned, reserved.Discarded
					}
					return line == reserved
				}
				if !slices.EqualFunc(part.Units, r.Units, agree) || !sameState || r.Owner != o.Caller {
					a.failf("%+v differs from its order %+v with %+v", r, o, o.Lines())
				}
			}
		}
	})
}

// count records the situations of a step. open is from before the step.
func (a *cartAudit) count(l *ledger.Ledger, c ledger.Command, out stock.Outcome, open []stock.OrderID) {
	note := a.note
	detail, refund := cmp.Or(out.Detail, new(stock.Detail)), cmp.Or(out.Refund, new(stock.Refund))
	note(out.Code.String(), true)
	note("replayed", out.Replayed)
	note("refunds", out.RefundAmount.Value() > 0)
	note("replays_refund", out.Replayed && out.RefundAmount.Value() > 0)
	note("erased", detail.State == stock.StateHeld)
	note("changed", refund.Reason == stock.RefundChanged)
	note("begins", len(a.open) > len(open))
	note("joins", out.Transaction != nil && slices.Contains(open, out.Transaction.Order))
	note("aborts", len(a.open) < len(open))
	note("while_prepared", len(open) > 0)
	note("for_deleted", l != nil && l.Deleted())
	note("refused_by_old_vote", out.Code == stock.SoldOutPending && l.Prepared() > 0)
	if vote, ok := c.(*ledger.Prepare); ok {
		note("late_"+out.Code.String(), vote.Late)
		note("picks", out.Vote != nil && vote.Lines[0].Picks())
	}
	if decide, ok := c.(*ledger.Decide); ok && decide.Commit {
		note("stores_pick", out.Code == stock.OK && decide.Votes[0].Lines != nil)
		d := out.Decision
		note("finds_payment_refused", out.Code == stock.Aborted && d.State == stock.StateExpired && a.book.Now() < d.Until &&
			d.EndedAt <= d.Until-stock.TransactionMS)
	}
	if done, ok := c.(*ledger.Done); ok && l != nil {
		note("ignored", l.Decision(done.Order) != nil)
	}
	if o := out.Order; o != nil && o.Cart != nil {
		note("paid_late", o.PaidLate())
		note("refund_"+refund.Reason.String(), out.Refund != nil)
		note("dropped", o.Cart.Dropped != nil)
		note("without_coordinator", o.Qty == 0)
		note("too_late_for_cart", refund.Reason == stock.RefundTooLate && a.book.Now() < o.ExpiredAt.Add(l.View().LatePaymentMS))
	}
}

// A Forget leaves a tombstone. The Repair of the same order drops it, although the row is gone.
func TestRepairDropsTheTombstoneOfAForgottenOrder(t *testing.T) {
	jar := stock.Address{SKU: "jar", Number: 1}
	create := &ledger.Create{Spec: stock.DefaultSpec("jar")}
	create.Spec.Stock = 1
	ask := ledger.Ask{Order: stock.OrderID{SKU: 2, Counter: 1}, User: "ada", Lines: []stock.Wanted{{SKU: "jar", Qty: 1}}}
	sale := &ledger.Resolve{
		Status: stock.Status{Order: ask.Order, Seq: 2, Until: 5000, State: stock.StateConfirmed, CreatedAt: 1, ConfirmedAt: 1},
		Part:   stock.Part{Address: jar, Units: []stock.Units{{Qty: 1}}},
	}
	var steps []stocktest.Step
	for i, c := range []ledger.Command{
		&ledger.Init{Partitions: []stock.Partition{stock.PartitionOf("jar")}, Settings: stock.DefaultSettings()},
		create,
		&ledger.Prepare{To: jar, Ask: ask, Seq: 1, Until: 5000},
		sale,
		&ledger.Forget{To: jar, Order: ask.Order},
		&ledger.Repair{Status: stock.Status{Order: ask.Order}, Part: stock.Part{Address: jar}, Forget: true},
		sale,
	} {
		steps = append(steps, stocktest.Step{At: stock.Position{Index: uint64(i + 1), Now: 1}, Command: c})
	}
	if diff, _, _ := compareWithOracle(steps, true, 1); diff != "" {
		t.Error(diff)
	}
}
