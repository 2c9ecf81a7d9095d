package cart

import (
	"slices"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// trace sends the steps of carts one by one, in an order that breaks a protocol without one of the
// rules. After each step, every held or sold order must have its units.
type trace struct {
	*ledgers
	// deliver is ledgers.admit or ledgers.commit, because both admission and apply need each rule.
	deliver func(ledger.Command) stock.Outcome
}

func (tr trace) send(c ledger.Command, want stock.Code) stock.Outcome {
	tr.t.Helper()
	out := tr.deliver(c)
	if out.Code != want {
		tr.t.Fatalf("%s: got %s, want %s", describe(c), show(out), want)
	}
	tr.wantWhole()
	return out
}

func (tr trace) wantWhole() {
	tr.t.Helper()
	taken, needed := tr.units()
	for sku := range needed {
		if taken[sku] < needed[sku] {
			tr.t.Fatalf("%s has %d units for orders of %d", sku, taken[sku], needed[sku])
		}
	}
}

// open begins a placement.
func (tr trace) open(lines string) *stock.Transaction {
	_, out := tr.begin(tr.placing("k", lines))
	return out.Transaction
}

// openChange begins a change, and returns its Begin too.
func (tr trace) openChange(o *stock.Order, text string) (ledger.Command, *stock.Transaction) {
	lines, _ := normalize(parseLines(text))
	c := tr.alone().newChange(changeOf(o, text), lines)
	c.goal.baseOn(c.readOrder(tr.request(), o.ID, shop, false).Order)
	begin, out := tr.begin(c)
	return begin, out.Transaction
}

func (tr trace) vote(t *stock.Transaction, sku string, want stock.Code) stock.Outcome {
	tr.t.Helper()
	i := slices.IndexFunc(t.Voters, func(voter stock.WantedPart) bool { return voter.SKU == sku })
	return tr.send(ledger.NewPrepare(t, t.Voters[i], nil), want)
}

// commitOf returns the Decide that a yes of every voter leads to.
func commitOf(t *stock.Transaction) *ledger.Decide {
	return ledger.NewDecide(t, slices.Repeat([]stock.Outcome{{Code: stock.OK, Vote: new(stock.Vote)}}, len(t.Voters)))
}

func (tr trace) resolve(d *stock.Decision, sku string) {
	tr.t.Helper()
	tr.send(ledger.NewDelivery(d, tr.partOf(d.To, sku)), stock.OK)
}

func (tr trace) partOf(parts []stock.Part, sku string) stock.Part {
	tr.t.Helper()
	for _, part := range parts {
		if part.SKU == sku {
			return part
		}
	}
	tr.t.Fatalf("%s gets no message; the recipients are %v", sku, parts)
	return stock.Part{}
}

// agree collects all votes and commits. It delivers nothing.
func (tr trace) agree(t *stock.Transaction) stock.Outcome {
	tr.t.Helper()
	var votes []stock.Outcome
	for _, voter := range t.Voters {
		votes = append(votes, tr.vote(t, voter.SKU, stock.OK))
	}
	return tr.send(ledger.NewDecide(t, votes), stock.OK)
}

func (tr trace) agreeChange(o *stock.Order, lines string) stock.Outcome {
	tr.t.Helper()
	_, t := tr.openChange(o, lines)
	return tr.agree(t)
}

func (tr trace) extend(o *stock.Order) stock.Outcome {
	return tr.send(&ledger.Amend{Meta: ledger.Meta{Caller: shop}, Order: o.ID, ExpiresAt: o.ExpiresAt.Add(60_000)}, stock.OK)
}

// modelTraces has the shortest counterexample that an exhaustive search of a model found for each
// part of R31 to R36. The SKUs a and b have two units, and c and d have one. taken is their held
// and sold units after all timeouts and deliveries.
var modelTraces = map[string]struct {
	run   func(trace)
	taken [4]int64
}{
	"R31 a participant does not expire its row": {func(tr trace) {
		placed := tr.agree(tr.open("a b c"))
		tr.resolve(placed.Decision, "b")
		tr.extend(placed.Order)
		<-time.After(time.Until(placed.Order.ExpiresAt.Std()) + time.Second)
		tr.send(&ledger.Expire{SKU: "b"}, stock.OK)
	}, [4]int64{1, 1, 1}},
	"R31 an extension aborts an open change": {func(tr trace) {
		o := tr.agree(tr.open("a=2 b")).Order
		_, t := tr.openChange(o, "a=2 b=2")
		tr.vote(t, "b", stock.OK)
		extended := tr.extend(o)
		tr.send(commitOf(t), stock.Outdated)
		tr.resolve(extended.Decision, "b")
	}, [4]int64{2, 1}},
	"R32 a lost Begin is followed by no Prepare": {func(tr trace) {
		tr.on("BeginPlace", answer(stock.Outcome{Code: stock.OutcomeUnknown}))
		tr.want(tr.place("k", "a b c"), "outcome_unknown")
		tr.wantSteps("Check a=1, Check b=1, Check c=1, BeginPlace, Lookup")
	}, [4]int64{}},
	"R32 a commit needs every vote": {func(tr trace) {
		tr.on("Prepare c", answer(stock.Outcome{Code: stock.OutcomeUnknown}))
		tr.want(tr.place("k", "a b c"), "overloaded cart-attempts")
	}, [4]int64{}},
	"R32 an old Decide does not commit a change": {func(tr trace) {
		first := tr.open("a=2 b")
		tr.openChange(tr.agree(first).Order, "a=2 b=2")
		tr.send(commitOf(first), stock.Outdated)
	}, [4]int64{2, 1}},
	"R32 an abandoned transaction is aborted": {func(tr trace) { tr.open("a b c") }, [4]int64{}},
	"R33 a Begin releases nothing": {func(tr trace) {
		tr.openChange(tr.agree(tr.open("a=2 b")).Order, "a b=2")
		tr.wantWhole()
	}, [4]int64{2, 1}},
	"R33 a late Resolve takes no units": {func(tr trace) {
		raised := tr.agreeChange(tr.agree(tr.open("a b")).Order, "a b=2")
		tr.resolve(tr.send(cancelOf(raised.Order), stock.OK).Decision, "b")
		<-time.After(time.Duration(stock.DefaultSettings().RetentionMS) * time.Millisecond)
		tr.evictRecords("b")
		tr.want(tr.place("other", "b c"), "ok b=1 c=1")
		if out := tr.deliver(ledger.NewDelivery(raised.Decision, tr.partOf(raised.Decision.To, "b"))); out.Code != stock.OrderNotFound {
			tr.t.Errorf("got %s, want an acknowledgement without a record", out.Code)
		}
	}, [4]int64{0, 1, 1}},
	"R33 a Prepare after its abort is refused":     {func(tr trace) { tr.prepareAfterAbort(0) }, [4]int64{}},
	"R33 an empty record stays until the deadline": {func(tr trace) { tr.prepareAfterAbort(decideTimeout - time.Millisecond) }, [4]int64{}},
	"R33 an old Resolve is ignored": {func(tr trace) {
		placed := tr.agree(tr.open("a=2 b"))
		tr.agreeChange(placed.Order, "a=2 b=2")
		tr.resolve(placed.Decision, "b")
	}, [4]int64{2, 2}},
	"R34 an abort without an entry node is delivered": {func(tr trace) { tr.vote(tr.open("a b c"), "b", stock.OK) }, [4]int64{}},
	"R34 a vote after the abort is released": {func(tr trace) {
		t := tr.open("a b c")
		tr.send(ledger.NewDecide(t, nil), stock.Aborted)
		tr.vote(t, "b", stock.OK)
	}, [4]int64{}},
	"R34 a removed line is released": {func(tr trace) {
		placed := tr.agree(tr.open("a b"))
		tr.resolve(placed.Decision, "b")
		tr.send(ledger.NewDone(placed.Decision), stock.OK)
		tr.agreeChange(placed.Order, "a c")
	}, [4]int64{1, 0, 1}},
	"R34 an old Done does not end a delivery": {func(tr trace) {
		placed := tr.agree(tr.open("a b c"))
		tr.resolve(placed.Decision, "b")
		tr.resolve(placed.Decision, "c")
		tr.send(cancelOf(placed.Order), stock.OK)
		tr.send(ledger.NewDone(placed.Decision), stock.OK)
	}, [4]int64{}},
	"R35 prepared units delay another cart": {func(tr trace) {
		t := tr.open("a c d")
		tr.vote(t, "c", stock.OK)
		time.AfterFunc(100*time.Millisecond, func() { tr.alone().deliver(tr.admit(ledger.NewDecide(t, nil)).Decision, make(chan struct{})) })
		tr.want(tr.place("other", "b c d"), "ok b=1 c=1 d=1")
	}, [4]int64{0, 1, 1, 1}},
	"R35 a duplicate is not refused by its own order": {func(tr trace) {
		tr.agree(tr.open("a=2 c d"))
		tr.want(tr.place("k", "a=2 c d"), "ok replayed a=2 c=1 d=1")
	}, [4]int64{2, 0, 1, 1}},
	"R36 a change needs only the increase": {func(tr trace) {
		placed := tr.agree(tr.open("a b"))
		tr.resolve(placed.Decision, "b")
		tr.want(tr.change(placed.Order, "a b=2"), "ok a=1 b=2")
	}, [4]int64{1, 2}},
	"R36 an old change does not replace a newer one": {func(tr trace) {
		o := tr.agree(tr.open("a=2 b")).Order
		begin, t := tr.openChange(o, "a=2 b=2")
		tr.send(ledger.NewDecide(t, nil), stock.Aborted)
		tr.agreeChange(o, "a b=2")
		tr.send(begin, stock.RevisionMismatch)
	}, [4]int64{1, 2}},
	"R36 a payment buys only its revision": {func(tr trace) {
		o := tr.agree(tr.open("a=2 b")).Order
		tr.agreeChange(o, "a=2 b=2")
		paid := tr.send(&ledger.Pay{Meta: ledger.Meta{Caller: shop}, Order: o.ID, PaymentID: "p", Revision: 1}, stock.OK)
		if paid.Order.State != stock.StateHeld || paid.Refund == nil || paid.Refund.Reason != stock.RefundChanged {
			tr.t.Errorf("the order is %s, with the refund %+v", paid.Order.State, paid.Refund)
		}
	}, [4]int64{2, 2}},
}

// prepareAfterAbort lets an abort overtake a Prepare by the given time.
func (tr trace) prepareAfterAbort(delay time.Duration) {
	t := tr.open("a b c")
	d := tr.send(ledger.NewDecide(t, nil), stock.Aborted).Decision
	tr.resolve(d, "b")
	if delay > 0 {
		<-time.After(delay)
		tr.evictRecords("b")
	}
	tr.vote(t, "b", stock.Outdated)
	tr.resolve(d, "c")
	tr.send(ledger.NewDone(d), stock.OK)
}

// evictRecords removes from a SKU all that may leave memory early.
func (tr trace) evictRecords(sku string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	book := tr.book(stock.PartitionOf(sku))
	number := book.Owner(&ledger.GetSKU{SKU: sku}).Ledger.Number()
	tr.apply(book, &ledger.FlushSpan{Index: tr.index, First: number, Last: number, Early: true})
}

func TestModelTraces(t *testing.T) {
	t.Parallel()
	for name, c := range modelTraces {
		for _, path := range []string{"admitted", "applied"} {
			t.Run(name+"/"+path, func(t *testing.T) {
				t.Parallel()
				withLedgers(t, "", func(t *testing.T, w *ledgers) {
					for _, sku := range []string{"a=2", "b=2", "c=1", "d=1"} {
						w.create(sku, func(s *stock.Spec) { s.MaxHoldMS = 2 * s.HoldTTLMS })
					}
					tr := trace{w, w.commit}
					if path == "admitted" {
						tr.deliver = func(c ledger.Command) stock.Outcome {
							if c.Head() == nil {
								return w.commit(c)
							}
							return w.admit(c)
						}
					}
					c.run(tr)
					w.recover()
					taken, _ := w.units()
					if got := [4]int64{taken["a"], taken["b"], taken["c"], taken["d"]}; got != c.taken {
						t.Errorf("the SKUs have %v units taken, want %v", got, c.taken)
					}
				})
			})
		}
	}
}
