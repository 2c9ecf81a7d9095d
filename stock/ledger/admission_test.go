package ledger

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"holdfast/stock"
)

// leader combines an Admission, a ledger and the proposals in flight.
type leader struct {
	t       testing.TB
	book    *Book
	l       *Ledger
	w       Admission
	clock   stock.Time
	index   uint64
	flights []*Flight // proposed, in the order of the log
}

func newLeader(t testing.TB, spec stock.Spec, settings stock.Settings) *leader {
	t.Helper()
	b, _ := shard(t)
	d := &leader{t: t, book: b, clock: 1000, index: b.index}
	d.apply(&SetSettings{Meta: Meta{Key: "settings"}, Settings: settings})
	if out := d.apply(&Create{Meta: Meta{Key: "create"}, Spec: spec}); out.Code != stock.OK {
		t.Fatal(out.Code)
	}
	d.l = b.slots[0].ledger
	return d
}

func (d *leader) apply(c Command) stock.Outcome {
	d.index++
	return d.book.Apply(d.book.Begin(Header{Clock: d.clock}, d.index), c)
}

func (d *leader) admit(r Request) (*Flight, Action, stock.Outcome) {
	f := &Flight{Req: r}
	action, out := d.w.Admit(d.l, d.clock, f)
	if action == Propose {
		d.flights = append(d.flights, f)
	}
	return f, action, out
}

// decide applies and finishes the oldest proposal.
func (d *leader) decide() (stock.Outcome, []*Flight) {
	f := d.flights[0]
	d.flights = d.flights[1:]
	out := d.apply(f.Req.(Command))
	return out, d.w.Finish(f)
}

// reconsider returns the keys and codes of the orders that left the queue.
func (d *leader) reconsider() (keys []string, codes []stock.Code) {
	d.w.Reconsider(d.l, d.clock, func(*Flight) bool { return false }, func(f *Flight, action Action, out stock.Outcome) {
		keys, codes = append(keys, f.Req.(*Place).Key), append(codes, out.Code)
		switch action {
		case Propose:
			d.flights = append(d.flights, f)
		case Reply:
			d.w.Finish(f)
		default:
			d.t.Fatalf("a parked order was decided as %d", action)
		}
	})
	return keys, codes
}

func (d *leader) want(r Request, action Action, code stock.Code) *Flight {
	d.t.Helper()
	f, got, out := d.admit(r)
	if got != action || out.Code != code {
		d.t.Fatalf("%T: action %d, %v; want %d, %v", r, got, out.Code, action, code)
	}
	return f
}

func tea(mode stock.Mode, units int64) stock.Spec {
	return stock.Spec{SKU: "tea", Stock: units, Mode: mode, HoldTTLMS: 100, MaxQty: 10}
}

func buy(user, key string, qty int64) *Place { return order("tea", user, key, qty) }

// Reservations never cause a refusal. The order is parked and reconsidered in FIFO order (R10).
func TestAdmissionParks(t *testing.T) {
	d := newLeader(t, tea(stock.ModeHold, 3), stock.DefaultSettings())
	d.want(buy("a", "k1", 2), Propose, 0)
	d.want(buy("b", "k2", 2), Park, 0) // fits the available stock, but not the unreserved part
	d.want(buy("c", "k3", 1), Park, 0) // fits, but must queue
	d.want(buy("d", "k4", 4), Reply, stock.InsufficientStock)
	d.flights[0].Req.(*Place).Qty = 1 // apply may take less than was reserved
	d.decide()
	if keys, _ := d.reconsider(); !slices.Equal(keys, []string{"k2"}) || d.w.Parked() != 1 {
		t.Fatalf("decided again: %v, %d parked", keys, d.w.Parked())
	}
	d.decide()
	if keys, codes := d.reconsider(); !slices.Equal(keys, []string{"k3"}) || codes[0] != stock.SoldOutPending || !d.w.Idle() {
		t.Fatalf("decided again: %v %v, idle %v", keys, codes, d.w.Idle())
	}
}

// A full queue refuses new orders and keeps the parked orders.
func TestAdmissionLimitsParkedOrders(t *testing.T) {
	d := newLeader(t, tea(stock.ModeHold, 2), stock.DefaultSettings())
	d.w.MaxParked = 2
	d.want(buy("a", "k1", 2), Propose, 0)
	d.want(buy("b", "k2", 1), Park, 0)
	d.want(buy("c", "k3", 1), Park, 0)
	if _, _, out := d.admit(buy("d", "k4", 1)); out.Code != stock.Overloaded || out.Detail.Bound != "max-parked" {
		t.Fatalf("%v %+v", out.Code, out.Detail)
	}
	if keys, codes := d.reconsider(); keys != nil || d.w.Parked() != 2 {
		t.Fatalf("%v: %v", keys, codes)
	}
	d.w.Finish(d.flights[0]) // not executed after all
	d.flights = nil
	if keys, codes := d.reconsider(); !slices.Equal(keys, []string{"k2", "k3"}) || codes[0] != 0 || codes[1] != 0 {
		t.Fatalf("%v: %v", keys, codes)
	}
}

// A user who repeats an order in flight delays no other user, and gets no unit above the limit.
func TestRepeatedUserDoesNotBlockAdmission(t *testing.T) {
	spec := tea(stock.ModeHold, 100)
	spec.LimitPerUser = 3
	d := newLeader(t, spec, stock.DefaultSettings())
	d.want(buy("a", "k1", 2), Propose, 0)
	d.want(buy("a", "k2", 4), Reply, stock.LimitExceeded)
	d.want(buy("a", "k3", 2), Propose, 0)
	d.want(buy("b", "k4", 2), Propose, 0)
	for _, want := range []stock.Code{stock.OK, stock.LimitExceeded, stock.OK} {
		if out, _ := d.decide(); out.Code != want {
			t.Errorf("got %v, want %v", out.Code, want)
		}
	}
	d.want(buy("a", "k5", 2), Reply, stock.LimitExceeded)
}

// The open-order limit and due holds also park orders.
func TestAdmissionParksForLimits(t *testing.T) {
	spec := tea(stock.ModeHold, 100)
	settings := stock.DefaultSettings()
	settings.MaxOpenOrders = 2
	d := newLeader(t, spec, settings)
	d.want(buy("a", "k4", 1), Propose, 0)
	d.want(buy("b", "k5", 1), Propose, 0)
	d.want(buy("c", "k6", 1), Park, 0)
	d.decide()
	d.decide()
	if _, codes := d.reconsider(); !slices.Equal(codes, []stock.Code{stock.Overloaded}) {
		t.Fatalf("%v", codes)
	}
	d.clock += 100 // both holds are due, so releasing them may make room
	d.want(buy("c", "k7", 1), Park, 0)
	d.apply(&Expire{SKU: "tea"})
	if keys, codes := d.reconsider(); !slices.Equal(keys, []string{"k7"}) || codes[0] != 0 {
		t.Fatalf("%v: %v", keys, codes)
	}
	d.decide()
	if !d.w.Idle() {
		t.Error("not idle with nothing in flight")
	}
}

// Confirms of open orders and negative adjustments reserve units too (R11).
func TestConfirmAndAdjustReserveStock(t *testing.T) {
	d := newLeader(t, tea(stock.ModeOnPayment, 3), stock.DefaultSettings())
	d.want(buy("a", "k1", 2), Propose, 0)
	out, _ := d.decide()
	d.want(&Confirm{Meta: Meta{Key: "c"}, Order: out.Order.ID, PaymentID: "p"}, Propose, 0)
	d.want(buy("b", "k2", 1), Propose, 0) // takes nothing yet, but one is left
	d.want(buy("b", "k3", 2), Park, 0)
	d.want(&Adjust{Meta: Meta{Key: "d"}, SKU: "tea", Delta: -1}, Propose, 0)
	d.decide()
	d.decide()
	d.decide()
	if keys, codes := d.reconsider(); !slices.Equal(keys, []string{"k3"}) || codes[0] != stock.SoldOut || !d.w.Idle() {
		t.Fatalf("%v: %v, idle %v", keys, codes, d.w.Idle())
	}
	d.want(&Confirm{Meta: Meta{Key: "c"}, Order: out.Order.ID, PaymentID: "p"}, Reply, stock.OK)
	d.want(&Confirm{Meta: Meta{Key: "c"}, Order: out.Order.ID, PaymentID: "q"}, Reply, stock.DuplicatePayment)
	d.want(&Cancel{Meta: Meta{Key: "c"}, Order: out.Order.ID}, Reply, stock.InvalidState)
	gone := out.Order.ID
	gone.Counter = 99
	for _, r := range []Request{&Confirm{Order: gone}, &Cancel{Order: gone}, &Return{Order: gone}, &GetOrder{Order: gone}} {
		d.want(r, Reply, stock.OrderNotFound)
	}
}

// Duplicates and GetOutcome wait for the undecided order. A fence does not wait.
func TestAdmissionJoinsDuplicates(t *testing.T) {
	d := newLeader(t, tea(stock.ModeHold, 5), stock.DefaultSettings())
	d.want(buy("a", "k", 1), Propose, 0)
	same := d.want(buy("a", "k", 1), Join, 0)
	d.want(buy("a", "k", 2), Reply, stock.IdempotencyKeyReused)
	asks := d.want(&GetOutcome{SKU: "tea", Key: "k"}, Join, 0)
	d.want(&GetOutcome{SKU: "tea", Key: "k", Caller: "shop"}, Reply, stock.OutcomeNotSeen)
	d.want(&Fence{Meta: Meta{Key: "k"}, SKU: "tea"}, Propose, 0)
	out, joined := d.decide()
	if out.Code != stock.OK || !slices.Equal(joined, []*Flight{same, asks}) {
		t.Fatalf("%v, %d joined", out.Code, len(joined))
	}
	if out, _ := d.decide(); out.Code != stock.OK || !out.Replayed {
		t.Errorf("the fence came second: %v", out.Code)
	}
	d.want(buy("a", "k", 2), Reply, stock.IdempotencyKeyReused)
	d.want(&Fence{Meta: Meta{Key: "k"}, SKU: "tea"}, Reply, stock.OK)
	d.want(&GetOutcome{SKU: "tea", Key: "k"}, Reply, stock.OK)

	// A fence that overtakes a parked order wins.
	d.want(buy("b", "l", 4), Propose, 0)
	d.want(buy("b", "m", 1), Park, 0)
	d.want(&Fence{Meta: Meta{Key: "m"}, SKU: "tea"}, Propose, 0)
	d.decide()
	d.decide()
	if keys, codes := d.reconsider(); !slices.Equal(keys, []string{"m"}) || codes[0] != stock.Fenced || !d.w.Idle() {
		t.Fatalf("%v: %v", keys, codes)
	}
}

func TestAdmissionComparesAmountsOfDuplicates(t *testing.T) {
	priced := func(amount int64) *Place {
		order := buy("a", "k", 1)
		order.Amount = stock.AmountOf(amount)
		return order
	}
	d := newLeader(t, tea(stock.ModeHold, 5), stock.DefaultSettings())
	d.want(priced(999), Propose, 0)
	d.want(priced(999), Join, 0)
	d.want(priced(998), Reply, stock.IdempotencyKeyReused)
	d.want(buy("a", "k", 1), Reply, stock.IdempotencyKeyReused)
}

// A retry is refused only through the log, even if a shorter refusal is remembered (R4).
func TestAdmissionProposesRetries(t *testing.T) {
	d := newLeader(t, tea(stock.ModeHold, 1), stock.DefaultSettings())
	retry := func(deadline stock.Time) *Place {
		c := buy("b", "k", 1)
		c.Retry, c.Deadline = true, deadline
		return c
	}
	d.want(buy("a", "l", 1), Propose, 0)
	d.decide()
	d.want(retry(1050), Propose, 0)
	if out, _ := d.decide(); out.Code != stock.SoldOutPending {
		t.Fatal(out.Code)
	}
	d.want(retry(1050), Reply, stock.SoldOutPending)
	d.want(buy("b", "k", 1), Reply, stock.SoldOutPending)
	d.want(retry(1070), Propose, 0)
	d.decide()
	d.clock = 1060
	d.want(retry(1070), Reply, stock.SoldOutPending)
	d.clock = 1070
	d.want(retry(1070), Reply, stock.DeadlineExceeded)
	d.want(retry(1090), Propose, 0)
}

// NotStarted follows the leader's clock, but Ended requires applied log time (R9).
func TestAdmissionChecksSaleTimes(t *testing.T) {
	spec := tea(stock.ModeHold, 1)
	spec.OpensAt, spec.ClosesAt = 1100, 1200
	d := newLeader(t, spec, stock.DefaultSettings())
	d.want(buy("a", "k", 1), Reply, stock.NotStarted)
	d.clock = 1200
	d.want(buy("a", "k", 1), Propose, 0) // another leader's clock may be behind
	if out, _ := d.decide(); out.Code != stock.Ended {
		t.Fatal(out.Code)
	}
	d.want(buy("a", "k", 1), Reply, stock.Ended)
	late := &Cancel{Meta: Meta{Deadline: 1200}, Order: stock.OrderID{Partition: stock.PartitionOf("tea"), SKU: 1, Counter: 1}}
	d.want(late, Reply, stock.OrderNotFound)
	d.want(&Adjust{Meta: Meta{Deadline: 1200}, SKU: "tea", Delta: 1}, Reply, stock.DeadlineExceeded)
}

// All refusals apply at first; the test removes their causes in order of precedence.
func TestAdmissionPrecedence(t *testing.T) {
	spec := tea(stock.ModeHold, 1)
	spec.LimitPerUser = 2
	spec.MaxQty = 5
	spec.OpensAt = 2000
	d := newLeader(t, spec, stock.DefaultSettings())
	patch := func(p stock.Patch) func() {
		return func() { d.apply(&Update{Meta: Meta{Key: fmt.Sprint("u", d.index)}, SKU: "tea", Patch: p}) }
	}
	d.apply(&Fence{Meta: Meta{Key: "k"}, SKU: "tea"})
	d.apply(&Freeze{Meta: Meta{Key: "f"}, SKU: "tea", Frozen: true})
	key := "k"
	limit := int64(0)
	most := int64(10)
	opens := stock.Time(0)
	closes := stock.Time(900)
	for _, step := range []struct {
		want stock.Code
		then func()
	}{
		{stock.Fenced, func() { key = "l" }},
		{stock.Frozen, func() { d.apply(&Freeze{Meta: Meta{Key: "g"}, SKU: "tea"}) }},
		{stock.NotStarted, patch(stock.Patch{OpensAt: &opens, ClosesAt: &closes})},
		{stock.Ended, patch(stock.Patch{ClosesAt: &opens})},
		{stock.QtyAboveMax, patch(stock.Patch{MaxQty: &most})},
		{stock.LimitExceeded, patch(stock.Patch{LimitPerUser: &limit})},
		{stock.InsufficientStock, func() { d.apply(&Adjust{Meta: Meta{Key: "a"}, SKU: "tea", Delta: -1}) }},
		{stock.SoldOut, func() { d.apply(&Adjust{Meta: Meta{Key: "b"}, SKU: "tea", Delta: 9}) }},
	} {
		d.want(buy("a", key, 6), Reply, step.want)
		if out := d.apply(buy("a", key, 6)); out.Code != step.want {
			t.Errorf("the log returns %v, admission %v", out.Code, step.want)
		}
		step.then()
	}
	d.want(buy("a", key, 6), Propose, 0)
}

// Random requests, applies and leader changes, checked against recounted reservations.
func TestAdmissionMatchesModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		spec := tea(rapid.SampledFrom([]stock.Mode{stock.ModeHold, stock.ModeOnOrder, stock.ModeOnPayment}).Draw(rt, "mode"), rapid.Int64Range(1, 12).Draw(rt, "stock"))
		spec.LimitPerUser = rapid.Int64Range(0, 5).Draw(rt, "limit")
		settings := stock.DefaultSettings()
		settings.MaxOpenOrders = rapid.Int64Range(1, 8).Draw(rt, "open")
		m := &admissionModel{leader: newLeader(t, spec, settings), rt: rt}
		for range rapid.IntRange(1, 60).Draw(rt, "steps") {
			m.step()
			m.check()
		}
		for len(m.flights) > 0 || m.w.Parked() > 0 {
			m.clock += 100
			m.apply(&Expire{SKU: "tea"})
			for len(m.flights) > 0 {
				m.decide()
			}
			m.again()
			m.check()
		}
		if !m.w.Idle() {
			rt.Fatalf("nothing is in flight, but the admission is not idle: %+v", m.w)
		}
	})
}

type admissionModel struct {
	*leader
	rt     *rapid.T
	n      int
	parked []string // keys, in their order
}

func (m *admissionModel) step() {
	switch k := rapid.IntRange(0, 11).Draw(m.rt, "what"); {
	case k < 6:
		m.place()
	case k < 8 && len(m.flights) > 0:
		m.decide()
		m.again()
	case k == 8 && len(m.flights) > 0: // not executed
		f := m.flights[len(m.flights)-1]
		m.flights = m.flights[:len(m.flights)-1]
		m.w.Finish(f)
		m.again()
	case k == 9:
		m.clock += rapid.SampledFrom([]stock.Time{0, 1, 99, 100}).Draw(m.rt, "time")
		m.apply(&Expire{SKU: "tea"})
		m.again()
	case k == 10:
		m.confirm()
	case k == 11 && rapid.IntRange(0, 9).Draw(m.rt, "loss") == 0:
		lost := m.flights
		if got := len(m.w.Clear()); got != len(m.parked) || !m.w.Idle() {
			m.rt.Fatalf("%d parked come back of %d, idle %v", got, len(m.parked), m.w.Idle())
		}
		m.flights, m.parked = nil, nil
		for _, f := range lost { // a proposal of an earlier term is applied late
			m.apply(f.Req.(Command))
			m.w.Finish(f)
		}
	}
}

func (m *admissionModel) place() {
	m.n++
	c := buy(fmt.Sprint("u", rapid.IntRange(0, 2).Draw(m.rt, "user")), fmt.Sprint("k", m.n), rapid.Int64Range(1, 6).Draw(m.rt, "qty"))
	c.Retry = rapid.IntRange(0, 7).Draw(m.rt, "retry") == 0
	_, action, out := m.admit(c)
	switch action {
	case Park:
		m.parked = append(m.parked, c.Key)
	case Reply:
		m.refused(c, out)
	}
}

// refused fails if the applied state, after releasing due holds, would accept the order.
func (m *admissionModel) refused(c *Place, out stock.Outcome) {
	copied := restored(m.t, m.book)
	index := m.index + 1
	again := copied.Apply(copied.Begin(Header{Clock: m.clock}, index), c)
	if again.Code != out.Code || c.Retry {
		m.rt.Fatalf("%+v was refused with %v; applied now it is %v", c, out.Code, again.Code)
	}
}

func (m *admissionModel) confirm() {
	if n := m.l.rows.len(); n > 0 {
		counter := rapid.Uint64Range(1, n).Draw(m.rt, "order")
		id := stock.OrderID{Partition: m.l.partition, SKU: 1, Counter: counter}
		m.n++
		m.admit(&Confirm{Meta: Meta{Key: fmt.Sprint("c", m.n)}, Order: id, PaymentID: "p"})
	}
}

// again checks that Reconsider keeps FIFO order and stops only at an order that must wait.
func (m *admissionModel) again() {
	keys, _ := m.reconsider()
	if len(keys) > len(m.parked) || !slices.Equal(keys, m.parked[:len(keys)]) {
		m.rt.Fatalf("%v were decided of %v", keys, m.parked)
	}
	m.parked = m.parked[len(keys):]
	if len(m.parked) == 0 {
		return
	}
	c := m.w.parked[0].Req.(*Place)
	claims := m.counted()
	due, waits := m.l.NextDue()
	d := m.l.demandOf(c.Caller, &Ask{User: c.User, Lines: []stock.Wanted{{Qty: c.Qty}}, Ticket: c.Ticket})
	if m.l.checkCapacity(&d, claims) == 0 || (m.l.checkCapacity(&d, inFlight{}) != 0 && (!waits || due > m.clock)) {
		m.rt.Fatalf("%+v is parked with nothing to wait for", c)
	}
}

// counted sums the reservations of all flights.
func (m *admissionModel) counted() (f inFlight) {
	for _, flight := range m.flights {
		switch c := flight.Req.(type) {
		case *Place:
			if m.l.spec.Mode != stock.ModeOnPayment {
				f.units += c.Qty
			}
			if m.l.spec.Mode != stock.ModeOnOrder {
				f.waiting++
			}
		case *Confirm:
			f.units += flight.units
			if r := m.l.find(c.Order.Counter); flight.units != 0 && flight.units != r.qty {
				m.rt.Fatalf("a payment claims %d of %d units", flight.units, r.qty)
			}
		}
	}
	return f
}

func (m *admissionModel) check() {
	if want := m.counted(); m.w.reserved != want {
		m.rt.Fatalf("claims %+v, counted %+v", m.w.reserved, want)
	}
	if m.w.Parked() != len(m.parked) {
		m.rt.Fatalf("%d parked of %d", m.w.Parked(), len(m.parked))
	}
	if m.w.Idle() != (len(m.flights) == 0 && len(m.parked) == 0) && len(m.flights) > 0 && m.counted() != (inFlight{}) {
		m.rt.Fatal("idle with something in flight, or not with nothing")
	}
}

// At MaxRemembered, only retries that would succeed are proposed, until an outcome expires.
func TestAdmissionLimitsRememberedOutcomes(t *testing.T) {
	d := newLeader(t, tea(stock.ModeOnPayment, 1), stock.DefaultSettings())
	d.w.MaxRemembered = 20
	open := d.apply(buy("a", "open", 1)).Order
	retried := func(key string, qty int64, deadline stock.Time) *Place {
		p := buy("b", key, qty)
		p.Retry, p.Deadline = true, deadline
		return p
	}
	full := func(r Request) {
		t.Helper()
		if _, action, out := d.admit(r); action != Reply || out.Code != stock.Overloaded || out.Detail.Bound != "max-remembered" {
			t.Fatalf("%T: action %d, %v %+v", r, action, out.Code, out.Detail)
		}
	}
	before := len(d.l.outcomes.list)
	for i := before; i < 20; i++ {
		d.want(retried(fmt.Sprint("k", i), 2, 2000), Propose, 0)
		if out, _ := d.decide(); out.Code != stock.InsufficientStock {
			t.Fatal(out.Code)
		}
	}
	full(retried("more", 2, 2000))
	full(retried("k5", 2, 3000)) // extending the refusal would add an entry
	d.want(retried("k5", 2, 2000), Reply, stock.InsufficientStock)
	// administrative commands have a separate budget
	d.want(&Freeze{Meta: Meta{Key: "f", Deadline: 2000}, SKU: "tea"}, Propose, 0)
	if out, _ := d.decide(); out.Code != stock.OK {
		t.Fatal(out.Code)
	}
	d.want(retried("fits", 1, 2000), Propose, 0)
	if out, _ := d.decide(); out.Code != stock.OK {
		t.Fatal(out.Code)
	}
	full(&Confirm{Meta: Meta{Key: "p", Deadline: 2000, Retry: true}, Order: open.ID, PaymentID: "p"})
	d.clock = 2000 // all outcomes have expired
	again := retried("more", 2, 3000)
	d.want(again, Propose, 0)
	d.decide()
	if n := len(d.l.outcomes.list); n != 1 {
		t.Errorf("%d outcomes are remembered", n)
	}
}

// BenchmarkRemembered reports the memory per remembered refusal.
func BenchmarkRemembered(b *testing.B) {
	d := newLeader(b, tea(stock.ModeHold, 0), stock.DefaultSettings())
	before := heap()
	n := 0
	for b.Loop() {
		n++
		p := buy("user", fmt.Sprintf("a-key-of-thirty-six-bytes-%010d", n), 1)
		p.Retry, p.Deadline = true, 1<<40
		d.apply(p)
	}
	b.ReportMetric(float64(heap()-before)/float64(n), "B/outcome")
	if len(d.l.outcomes.list) < n {
		b.Fatalf("%d of %d are remembered", len(d.l.outcomes.list), n)
	}
}

// Only the owner and admins can change an order. Admission checks that; Apply does not.
func TestAdmissionFindsOrdersOfTheirOwner(t *testing.T) {
	d := newLeader(t, stock.Spec{SKU: "shoe", Stock: 9, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 9}, stock.DefaultSettings())
	for _, owner := range []string{"", "shop"} {
		out := d.apply(&Place{Meta: Meta{Caller: owner, Key: "k"}, SKU: "shoe", User: "u", Qty: 1})
		id := out.Order.ID
		for _, m := range []Meta{{}, {Caller: "shop"}, {Caller: "partner"}, {Caller: "partner", Retry: true}, {Caller: "ops", Admin: true}} {
			action, code := Reply, stock.OrderNotFound
			if m.Admin || m.Caller == owner {
				action, code = Propose, 0
			}
			d.want(&Cancel{Meta: m, Order: id}, action, code)
			d.want(&Confirm{Meta: m, Order: id, PaymentID: "p"}, action, code)
			m.Key = "r"
			d.want(&Return{Meta: m, Order: id}, action, code)
		}
	}
}

// One caller cannot exhaust a SKU's limits for other callers or for operators.
func TestCallersShareTheBoundsOfASKU(t *testing.T) {
	t.Run("remembered refusals", func(t *testing.T) {
		d := newLeader(t, tea(stock.ModeHold, 0), stock.DefaultSettings())
		d.w.MaxRemembered = 50
		retried := func(caller string) int {
			return d.fill("max-remembered", func(i int) Request {
				p := orderOf(caller, fmt.Sprint(i))
				p.Retry = true
				return p
			})
		}
		a := retried("partner")
		b := retried("shop")
		c := retried("web")
		if a != 40 || b != 8 || c != 2 {
			t.Errorf("%d, %d and %d retries are remembered", a, b, c)
		}
		operator := func(i int) Request { return &Freeze{Meta: Meta{Key: fmt.Sprint(i), Deadline: 2000}, SKU: "tea"} }
		if n := d.fill("max-remembered", operator); n < 48 || n > 50 {
			t.Errorf("%d changes of the SKU are remembered", n)
		}
	})
	t.Run("parked orders", func(t *testing.T) {
		d := newLeader(t, tea(stock.ModeHold, 1), stock.DefaultSettings())
		d.w.MaxParked = 50
		d.want(orderOf("shop", "in flight"), Propose, 0)
		parked := func(caller string) int {
			for i := 0; ; i++ {
				if _, action, _ := d.admit(orderOf(caller, fmt.Sprint(i))); action != Park {
					return i
				}
			}
		}
		if a, b := parked("partner"), parked("shop"); a != 40 || b != 8 {
			t.Errorf("%d and %d orders are parked", a, b)
		}
	})
	t.Run("open orders", func(t *testing.T) {
		settings := stock.DefaultSettings()
		settings.MaxOpenOrders = 50
		d := newLeader(t, tea(stock.ModeOnPayment, 1), settings)
		open := func(caller string) int {
			return d.fill("max_open_orders_per_sku", func(i int) Request { return orderOf(caller, fmt.Sprint(i)) })
		}
		if a, b := open("partner"), open("shop"); a != 40 || b != 8 {
			t.Errorf("%d and %d orders are open", a, b)
		}
	})
}

// A caller sends a whole bound at once, before any of it is applied.
func TestABurstLeavesRoomForOtherCallers(t *testing.T) {
	for name, c := range map[string]struct {
		spec  stock.Spec
		retry bool
		want  stock.Code
	}{
		"remembered refusals": {tea(stock.ModeHold, 0), true, stock.SoldOut},
		"open orders":         {tea(stock.ModeOnPayment, 1), false, stock.OK},
		"retried open orders": {tea(stock.ModeOnPayment, 1), true, stock.OK},
	} {
		t.Run(name, func(t *testing.T) {
			settings := stock.DefaultSettings()
			settings.MaxOpenOrders = 50
			d := newLeader(t, c.spec, settings)
			d.w.MaxRemembered = 50
			order := func(caller string, i int) *Place {
				p := orderOf(caller, fmt.Sprint(i))
				p.Retry = c.retry
				return p
			}
			for i := range 60 {
				d.admit(order("partner", i))
			}
			for len(d.flights) > 0 {
				d.decide()
				d.reconsider()
			}
			d.want(order("partner", 60), Reply, stock.Overloaded)
			d.want(order("shop", 0), Propose, 0)
			if out, _ := d.decide(); out.Code != c.want {
				t.Errorf("the other caller gets %v, want %v", out.Code, c.want)
			}
		})
	}
}

func orderOf(caller, key string) *Place {
	p := buy("u-"+caller+key, key, 1)
	p.Caller, p.Deadline = caller, 2000
	return p
}

// fill sends requests until the bound refuses one, and returns the number admitted.
func (d *leader) fill(bound string, next func(i int) Request) int {
	d.t.Helper()
	for i := range 100 {
		_, action, out := d.admit(next(i))
		if action == Propose {
			d.decide()
			continue
		}
		if out.Code != stock.Overloaded || out.Detail.Bound != bound {
			d.t.Fatalf("%d: action %d, %v %+v; want the bound %s", i, action, out.Code, out.Detail, bound)
		}
		return i
	}
	d.t.Fatalf("%s does not hold", bound)
	return 0
}

// A caller's records without stock are limited, and eviction frees them.
func TestRecordsOfACallerAreBounded(t *testing.T) {
	d := newLeader(t, tea(stock.ModeHold, 1), stock.DefaultSettings())
	d.w.MaxRecords = 10
	spend := func(i int) Request {
		key := fmt.Sprint(i)
		switch i % 3 {
		case 0:
			return &Fence{Meta: Meta{Caller: "partner", Key: key}, SKU: "tea"}
		case 1:
			d.want(orderOf("partner", key), Propose, 0)
		default:
			d.want(orderOf("partner", key), Propose, 0)
			out, _ := d.decide()
			d.apply(&Confirm{Meta: Meta{Caller: "partner"}, Order: out.Order.ID, PaymentID: "p"})
			return &Return{Meta: Meta{Caller: "partner", Key: key}, Order: out.Order.ID, Restock: true}
		}
		out, _ := d.decide()
		return &Cancel{Meta: Meta{Caller: "partner"}, Order: out.Order.ID}
	}
	for i := range 15 {
		if _, action, out := d.admit(spend(i)); action != Propose {
			t.Fatalf("%d: %v %+v", i, out.Code, out.Detail)
		}
		d.decide()
	}
	full := d.l.useOf("partner")
	if full.open != 0 || full.records != 20 {
		t.Fatalf("%+v", full)
	}
	for _, r := range []Request{orderOf("partner", "more"), &Fence{Meta: Meta{Caller: "partner", Key: "more"}, SKU: "tea"}} {
		if _, action, out := d.admit(r); action != Reply || out.Code != stock.Overloaded || out.Detail.Bound != "max-records-per-caller" {
			t.Errorf("%T: action %d, %v %+v", r, action, out.Code, out.Detail)
		}
	}
	d.want(orderOf("partner", "1"), Reply, stock.OK) // a known key is answered
	d.want(orderOf("shop", "1"), Propose, 0)
	again, err := ReadSnapshot(bytes.NewReader(snapshot(t, d.book)))
	if err != nil {
		t.Fatal(err)
	}
	if got := again.slots[0].ledger.useOf("partner"); got != full {
		t.Errorf("after a restart %+v, before %+v", got, full)
	}
	d.clock += stock.DefaultSoldRetentionMS + 1
	d.apply(&FlushSpan{Index: d.index, Last: math.MaxUint32})
	if got := d.l.useOf("partner"); got != (callerUse{}) {
		t.Errorf("after the retention %+v", got)
	}
}
