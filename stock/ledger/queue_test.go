package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"testing"

	"holdfast/stock"
	"holdfast/stock/internal/hashindex"
	"holdfast/stock/internal/paged"
)

// room is a SKU with a queue, and its leader. Steps are applied at once.
type room struct {
	t         testing.TB
	book      *Book
	apply     func(stock.Time, Command) stock.Outcome
	ledger    *Ledger
	admission Admission
	keys      int
}

const opening stock.Time = 100_000

func newRoom(t testing.TB, units int64, change func(*stock.Spec)) *room {
	r := &room{t: t}
	r.book, r.apply = shard(t)
	r.apply(0, &RaiseLevel{Level: stock.Level})
	c := create("tea", units)
	c.Spec.Queue = true
	c.Spec.LimitPerUser = 5
	c.Spec.OpensAt = opening
	c.Spec.HoldTTLMS = 60_000
	if change != nil {
		change(&c.Spec)
	}
	if out := r.apply(1, c); out.Code != stock.OK {
		t.Fatalf("%v %+v", out.Code, out.Detail)
	}
	r.ledger = r.book.slots[0].ledger
	return r
}

// do passes a request through admission and the log.
func (r *room) do(now stock.Time, req Request) stock.Outcome {
	f := &Flight{Req: req}
	action, out := r.admission.Admit(r.ledger, now, f)
	if action == Propose {
		out = r.apply(now, req.(Command))
	}
	r.admission.Finish(f)
	return out
}

func (r *room) sync(now stock.Time, draws stock.Sketch) *stock.QueueState {
	q := &r.ledger.queue.Queue
	return r.do(now, &SyncQueue{SKU: "tea", Node: "n1", PollRate: 20_000, Queue: q.ID, Cohort: q.Open, Users: draws}).Queue
}

// join adds users to the open cohort and returns their positions.
func (r *room) join(now stock.Time, users int) []stock.QueuePosition {
	open := r.ledger.queue.Queue.Open
	rng, positions := rand.New(rand.NewPCG(uint64(now), uint64(open))), make([]stock.QueuePosition, users)
	var sketch stock.Sketch
	for i := range positions {
		positions[i] = stock.QueuePosition{Cohort: open, Draw: rng.Uint64()}
		sketch.Add(positions[i].Draw)
	}
	r.sync(now, sketch)
	return positions
}

func (r *room) serve(now stock.Time) *stock.QueueState {
	if step := r.admission.ServeQueue(r.ledger, now); step != nil {
		r.apply(now, step)
	}
	return r.sync(now, nil)
}

// serveUntil evaluates the rule at its usual times, from after from to until.
func (r *room) serveUntil(from, until stock.Time) (s *stock.QueueState) {
	for now := r.ledger.NextServe(from); now <= until; now = r.ledger.NextServe(now) {
		s = r.serve(now)
	}
	return s
}

func (r *room) order(user string, p stock.QueuePosition) *Place {
	r.keys++
	c := order("tea", user, fmt.Sprint("k", r.keys), 1)
	c.Ticket = &stock.Ticket{Queue: r.ledger.queue.Queue.ID, QueuePosition: p}
	return c
}

func (r *room) want(now stock.Time, req Request, code stock.Code) stock.Outcome {
	r.t.Helper()
	out := r.do(now, req)
	if out.Code != code {
		r.t.Fatalf("%+v at %d: %v %+v, want %v", req, now, out.Code, out.Detail, code)
	}
	return out
}

func TestQueueCountsRepeatedJoinsOnce(t *testing.T) {
	for _, users := range []int{0, 1, stock.SketchSize - 1, 30_000} {
		r := newRoom(t, 1, nil)
		var nodes [3]stock.Sketch
		for i := range 2 * users {
			nodes[i%3].Add(hashindex.TextHash(fmt.Sprint(i / 2)))
		}
		for _, sketch := range append(nodes[:], nodes[0]) {
			r.sync(10, sketch)
		}
		got, tolerance := r.serve(250).Sizes[0], float64(users/stock.SketchSize*stock.SketchSize)/10
		if math.Abs(float64(got-int64(users))) > tolerance {
			t.Errorf("%d users are estimated as %d", users, got)
		}
	}
}

func TestQueueServesCohortsInOrder(t *testing.T) {
	r := newRoom(t, 100, nil)
	early := r.join(10, 100_000)
	if s := r.serveUntil(10, opening-1); s.Open != 0 || s.Serving != (stock.QueuePosition{}) || early[0].Cohort != s.Open {
		t.Fatalf("before the opening: %+v", s)
	}
	r.admission.Clear() // A new leader takes the size of the cohort from the log.
	s := r.serve(opening)
	if active := r.ledger.queue.Activated; s.Open != 1 || active != 200 {
		t.Fatalf("%d tickets are active at the opening: %+v", active, s)
	}
	late := r.join(opening+1, 10)
	s = r.serveUntil(opening, opening+cohortMS)
	if s.Open != 1 {
		t.Errorf("cohort 1 closed early: %+v", s)
	}
	s = r.serveUntil(opening+cohortMS, opening+3*cohortMS)
	if s.Open != 2 || s.Active(late[0]) || s.Ahead(late[0]) < s.Ahead(stock.QueuePosition{Cohort: 0, Draw: math.MaxUint64}) {
		t.Errorf("cohort 1 is not closed and behind cohort 0: %+v", s)
	}
}

func TestQueueWithoutCrowdHasNoWait(t *testing.T) {
	r := newRoom(t, 10, nil)
	s := r.serve(opening)
	for now := opening; now < opening+60_000; now += 7000 {
		if p := r.join(now, 1)[0]; !s.Active(p) {
			t.Fatalf("a single user waits at %d: %+v", now, s)
		} else {
			r.want(now, r.order(fmt.Sprint(now), p), stock.OK)
		}
		s = r.serveUntil(now, now+7000)
	}
	// A crowd ends this state at the next step.
	r.want(opening+63_000, r.order("last", stock.QueuePosition{}), stock.OK)
	r.join(opening+63_000, 5000)
	s = r.serve(opening + 63_250)
	if s.Active(stock.QueuePosition{Cohort: s.Open, Draw: 0}) {
		t.Errorf("new users are still active at once: %+v", s)
	}
}

// Neither refused orders nor their claims end the doubling.
func TestQueueActivatesEveryoneWhileStockIsIdle(t *testing.T) {
	r := newRoom(t, 1, nil)
	r.join(10, 200_000)
	now := opening
	for ; r.serve(now).Serving.Cohort == 0; now += ServeIntervalMS {
		if since := r.admission.IdleStockSince(r.ledger, now); since != opening || now > opening+60_000 {
			t.Fatalf("at %d, stock is idle since %d: %+v", now, since, r.ledger.queue)
		}
		r.admission.reserved.units = 1
		c := r.order(fmt.Sprint(now), stock.QueuePosition{})
		c.Qty = 2
		r.want(now, c, stock.InsufficientStock)
	}
	for range 3 {
		r.join(now, 1000)
		for until := now + 2*cohortMS; now < until; now += ServeIntervalMS {
			if s := r.serve(now); s.Serving != s.End() || r.admission.IdleStockSince(r.ledger, now) != 0 {
				t.Fatalf("later users wait: %+v", s)
			}
		}
	}
}

func TestQueueKeepsCohortsBounded(t *testing.T) {
	r := newRoom(t, 0, nil)
	for i := range stock.Time(stock.MaxCohorts + 10) {
		now := opening + i*2*cohortMS
		r.join(now, 1)
		r.serve(now)
		r.serve(now + cohortMS)
	}
	if q := restored(t, r.book).slots[0].ledger.queue.Queue; q.Open != stock.MaxCohorts || q.OpenSize() != 10 {
		t.Errorf("cohort %d is open, with %d users", q.Open, q.OpenSize())
	}
}

func TestQueueLimitsRetries(t *testing.T) {
	r := newRoom(t, 1, nil)
	r.serve(opening)
	first := r.order("ann", stock.QueuePosition{})
	held := r.want(opening, first, stock.OK).Order
	r.want(opening, r.order("bob", stock.QueuePosition{}), stock.SoldOutPending)
	r.want(opening, r.order("ann", stock.QueuePosition{}), stock.SoldOutPending)
	r.want(opening+1, first, stock.OK)
	marked := r.order("bob", stock.QueuePosition{})
	marked.Retry = true
	r.want(opening+1, marked, stock.SoldOutPending)
	r.want(opening+1, &Cancel{Order: held.ID}, stock.OK)
	r.want(opening+RetryIntervalMS-1, r.order("bob", stock.QueuePosition{}), stock.RateLimited)
	r.want(opening+RetryIntervalMS, r.order("bob", stock.QueuePosition{}), stock.OK)
}

// A user who gives an order back goes to the end of the queue, behind Bob.
func TestQueueTicketIsUsedUp(t *testing.T) {
	const later = opening + 60_000 // when the hold expires
	for name, giveBack := range map[string]func(*room, stock.OrderID){
		"cancel": func(r *room, id stock.OrderID) { r.want(opening, &Cancel{Order: id}, stock.OK) },
		"expire": func(r *room, _ stock.OrderID) { r.apply(later, &Expire{SKU: "tea"}) },
		"return": func(r *room, id stock.OrderID) {
			r.want(opening, &Confirm{Order: id, PaymentID: "p"}, stock.OK)
			r.want(opening, &Return{Meta: Meta{Key: "r"}, Order: id, Restock: true}, stock.OK)
		},
		"expire during the next order": func(*room, stock.OrderID) {},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRoom(t, 1, nil)
			id := r.ledger.queue.Queue.ID
			r.apply(opening, &AdvanceQueue{"tea", id, 0, 2, true, stock.QueuePosition{Cohort: 2, Draw: 0}})
			r.apply(opening, &AdvanceQueue{"tea", id, 1, 1, true, stock.QueuePosition{Cohort: 2, Draw: 0}})
			first := r.order("ann", stock.QueuePosition{})
			giveBack(r, r.want(opening, first, stock.OK).Order.ID)
			for cohort := range uint32(2) {
				if out := r.apply(later, r.order("ann", stock.QueuePosition{Cohort: cohort, Draw: 0})); out.Code != stock.TicketUsed {
					t.Fatalf("the ticket of cohort %d: %v", cohort, out.Code)
				}
			}
			r.want(later, first, stock.OK) // A retry still gets its order.
			r.want(later, r.order("ann", stock.QueuePosition{Cohort: 2, Draw: 0}), stock.TicketNotActive)
			r.want(later, &Cancel{Order: r.want(later, r.order("bob", stock.QueuePosition{}), stock.OK).Order.ID}, stock.OK)
			r.apply(later, &AdvanceQueue{SKU: "tea", Queue: id, Cohort: 2, Serving: stock.QueuePosition{Cohort: 3, Draw: 0}})
			r.want(later, &Cancel{Order: r.want(later, r.order("ann", stock.QueuePosition{Cohort: 2, Draw: 0}), stock.OK).Order.ID}, stock.OK)

			// In a new queue, the user starts afresh.
			r.want(later, &Update{Meta: Meta{Key: "u"}, SKU: "tea", Patch: stock.Patch{OpensAt: new(later + 1)}}, stock.OK)
			r.apply(later+1, &AdvanceQueue{SKU: "tea", Queue: r.ledger.queue.Queue.ID, Serving: stock.QueuePosition{Cohort: 1, Draw: 0}})
			r.want(later+1, r.order("ann", stock.QueuePosition{}), stock.OK)
		})
	}
}

func TestLoweringUsesUpTheTicketAndExtendingDoesNot(t *testing.T) {
	r := newRoom(t, 5, func(s *stock.Spec) { s.MaxQty, s.MaxHoldMS = 2, 120_000 })
	r.apply(opening, &AdvanceQueue{"tea", r.ledger.queue.Queue.ID, 0, 1, true, stock.QueuePosition{Cohort: 1, Draw: 0}})
	first := r.order("ann", stock.QueuePosition{})
	first.Qty = 2
	id := r.want(opening, first, stock.OK).Order.ID
	r.want(opening, &Amend{Order: id, ExpiresAt: opening + 90_000}, stock.OK)
	r.want(opening, r.order("ann", stock.QueuePosition{}), stock.OK)
	r.want(opening, changeQty(id, "tea", 1, 1), stock.OK)
	r.want(opening, r.order("ann", stock.QueuePosition{}), stock.TicketUsed)
	r.want(opening, &Confirm{Order: id, PaymentID: "p", Revision: 2}, stock.OK)
}

// Ann's turn ended with her hold. Three units are available when her payment arrives.
func TestLatePaymentLeavesAUnitForEachWaitingUser(t *testing.T) {
	for waiting, wantRefund := range []bool{false, false, false, true, true} {
		r := newRoom(t, 3, func(s *stock.Spec) { s.LatePaymentMS = 1000 })
		queue := r.ledger.queue.Queue.ID
		r.apply(opening, &AdvanceQueue{"tea", queue, 0, 1, true, stock.QueuePosition{Cohort: 1, Draw: 0}})
		held := r.want(opening, r.order("ann", stock.QueuePosition{}), stock.OK).Order
		r.apply(opening, &AdvanceQueue{SKU: "tea", Queue: queue, Cohort: 1, Size: int64(waiting)})
		r.apply(held.ExpiresAt, &Expire{SKU: "tea"})
		pay := &Pay{Order: held.ID, PaymentID: "p"}
		if claimed := pay.claim(r.ledger, held.ExpiresAt).refunds > 0; claimed != wantRefund {
			t.Errorf("%d users wait, and admission expects a refund: %t", waiting, claimed)
		}
		out := r.want(held.ExpiresAt, pay, stock.OK)
		refunded := out.Refund != nil && out.Refund.Reason == stock.RefundSoldOut
		if refunded != wantRefund || (out.Order.State == stock.StateConfirmed) == wantRefund {
			t.Errorf("%d users wait: %+v, %+v", waiting, out.Order, out.Refund)
		}
	}
}

// The used tickets are written out of order, before and after a cut, and into two of three pages.
func TestUsedTicketsAreSparseAndCopiedOnWrite(t *testing.T) {
	const users = 2*paged.PageRows + 2
	r := newRoom(t, users, nil)
	r.apply(opening, &AdvanceQueue{"tea", r.ledger.queue.Queue.ID, 0, users, true, stock.QueuePosition{Cohort: 1, Draw: 0}})
	var orders []stock.OrderID
	for user := range users {
		orders = append(orders, r.want(opening, r.order(fmt.Sprint(user), stock.QueuePosition{}), stock.OK).Order.ID)
	}
	r.want(opening, &Cancel{Order: orders[users-1]}, stock.OK)
	before, cut := snapshot(t, r.book), r.book.Cut()
	r.want(opening, &Cancel{Order: orders[users-2]}, stock.OK)
	r.want(opening, &Cancel{Order: orders[0]}, stock.OK)
	var written bytes.Buffer
	if _, err := cut.WriteTo(&written); err != nil || !bytes.Equal(written.Bytes(), before) {
		t.Errorf("later cancellations changed the cut: %v", err)
	}
	for _, l := range []*Ledger{r.ledger, restored(t, r.book).slots[0].ledger} {
		for user := range users {
			c := r.order(fmt.Sprint(user), stock.QueuePosition{})
			d := l.demandOf(c.Caller, &Ask{User: c.User, Lines: []stock.Wanted{{Qty: 1}}, Ticket: c.Ticket})
			if used := l.ticketUsed(&d); used != (user == 0 || user >= users-2) {
				t.Fatalf("the ticket of user %d is used: %t", user, used)
			}
		}
		if l.users.validFrom.At(paged.PageRows) != nil {
			t.Error("a page without a used ticket is allocated")
		}
	}
}

func TestOrderOfAnEarlierQueueUsesUpNoTicket(t *testing.T) {
	const reopening, later = opening + 1, opening + 60_000 // The hold expires at later.
	for name, giveBack := range map[string]func(*room, stock.OrderID){
		"cancel": func(r *room, id stock.OrderID) { r.want(reopening, &Cancel{Order: id}, stock.OK) },
		"expire": func(r *room, _ stock.OrderID) { r.apply(later, &Expire{SKU: "tea"}) },
		"return": func(r *room, id stock.OrderID) {
			r.want(reopening, &Confirm{Order: id, PaymentID: "p"}, stock.OK)
			r.want(reopening, &Return{Meta: Meta{Key: "r"}, Order: id, Restock: true}, stock.OK)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRoom(t, 1, nil)
			r.apply(opening, &AdvanceQueue{"tea", r.ledger.queue.Queue.ID, 0, 1, true, stock.QueuePosition{Cohort: 1, Draw: 0}})
			earlier := r.want(opening, r.order("ann", stock.QueuePosition{}), stock.OK).Order.ID
			r.want(opening, &Update{Meta: Meta{Key: "u"}, SKU: "tea", Patch: stock.Patch{OpensAt: new(reopening)}}, stock.OK)
			r.apply(reopening, &AdvanceQueue{"tea", r.ledger.queue.Queue.ID, 0, 1, true, stock.QueuePosition{Cohort: 1, Draw: 0}})
			giveBack(r, earlier)
			r.want(later, r.order("ann", stock.QueuePosition{}), stock.OK)
		})
	}
}

func TestQueueKeepsItsDrawUntilItOpens(t *testing.T) {
	r := newRoom(t, 1, nil)
	id := r.ledger.queue.Queue.ID
	r.join(10, 100)
	r.serve(250)
	step := r.admission.ServeQueue(r.ledger, opening)
	r.want(opening, &Update{Meta: Meta{Key: "u"}, SKU: "tea", Patch: stock.Patch{OpensAt: new(2 * opening)}}, stock.OK)
	r.apply(opening, step)
	if q := &r.ledger.queue.Queue; !step.Close || q.ID != id || q.Begun() || q.OpenSize() != 100 {
		t.Errorf("after a postponed opening and the step %+v: %+v", step, q)
	}
}

func TestQueueKeepsCountedUsersBounded(t *testing.T) {
	r := newRoom(t, 0, nil)
	for i := range stock.Time(maxCounted/stock.SketchSize + 2) {
		now := opening + i*2*cohortMS
		r.join(now, stock.SketchSize)
		r.serve(now)
		r.serve(now + cohortMS)
	}
	if n := len(r.admission.queue.counted); n != maxCounted {
		t.Errorf("%d users are remembered", n)
	}
}

func queueRequests() []Request {
	ticket := &stock.Ticket{Queue: 1 << 40, QueuePosition: stock.QueuePosition{Cohort: 300, Draw: math.MaxUint64}}
	return []Request{
		&Place{SKU: "tea", User: "ann", Qty: 1, Ticket: ticket}, &Place{SKU: "tea", HoldTTLMS: 9, Ticket: ticket},
		&Create{Spec: stock.Spec{SKU: "tea", Queue: true}}, &Create{Spec: stock.Spec{SKU: "tea", ThinkMS: 1000}},
		&Create{Spec: stock.Spec{SKU: "tea", MaxHoldMS: 5, MaxUnpaid: 2}},
		&Update{SKU: "tea", Patch: stock.Patch{Queue: new(false)}}, &Update{SKU: "tea", Patch: stock.Patch{ThinkMS: new(int32(0))}},
		&Update{SKU: "tea", Patch: stock.Patch{MaxUnpaid: new(int32(3))}},
		&SyncQueue{"tea", "n1", 5000, 7, 2, stock.Sketch{1, math.MaxUint64}, stock.Front{{Cohort: 1, Draw: 2}}},
	}
}

func queueCommands() []Command {
	all := []Command{&AdvanceQueue{"tea", 7, 2, 1000, true, stock.QueuePosition{Cohort: 1, Draw: 1 << 63}}}
	for _, r := range queueRequests() {
		if c, ok := r.(Command); ok {
			all = append(all, c)
		}
	}
	return all
}

func queueOutcomes() []stock.Outcome {
	return []stock.Outcome{
		{Code: stock.OK, Queue: &stock.QueueState{Queue: stock.Queue{ID: 1, Open: 2, Serving: stock.QueuePosition{Cohort: 1, Draw: 4}, Sizes: []int64{5, 6}}, ThinkMS: 7, Captcha: true, OpensAt: 8, ClosesAt: 9, Units: 10, Likely: 11, PollRate: 12, SoldOutPollMS: 13, Now: 14}},
		{Code: stock.OK, Queue: &stock.QueueState{}}, {Code: stock.OK, SKU: &stock.SKU{Spec: stock.Spec{Queue: true, ThinkMS: 1000, MaxUnpaid: 2}}},
		{Code: stock.TicketRequired}, {Code: stock.TicketNotActive, Detail: &stock.Detail{Ahead: 3}}, {Code: stock.TooManyUnpaid}, {Code: stock.RateLimited},
		{Code: stock.TicketUsed},
	}
}

// queueBook uses every snapshot field of a waiting room.
func queueBook(t testing.TB) *Book {
	r := newRoom(t, 9, func(s *stock.Spec) { s.ThinkMS = 2000 })
	id := r.ledger.queue.Queue.ID
	r.apply(opening, &AdvanceQueue{"tea", id, 0, 500, true, stock.QueuePosition{Cohort: 0, Draw: 1 << 60}})
	r.apply(opening, &AdvanceQueue{SKU: "tea", Queue: id, Cohort: 1, Size: 20})
	r.want(opening, &Cancel{Order: r.want(opening, r.order("eve", stock.QueuePosition{}), stock.OK).Order.ID}, stock.OK)
	brief := r.order("joe", stock.QueuePosition{})
	brief.HoldTTLMS = 1
	r.want(opening, brief, stock.OK)
	r.want(opening, &Update{Meta: Meta{Key: "u"}, SKU: "tea", Patch: stock.Patch{MaxUnpaid: new(int32(1))}}, stock.OK)
	r.want(opening, r.order("ann", stock.QueuePosition{}), stock.OK)
	early := r.order("bob", stock.QueuePosition{Cohort: 1, Draw: 0})
	early.Retry, early.Deadline = true, opening+1000
	r.want(opening, early, stock.TicketNotActive)
	r.apply(opening+1, &Expire{SKU: "tea"})
	return r.book
}

func TestQueueGoldenFiles(t *testing.T) {
	wire := wireMessage(t, queueRequests(), queueOutcomes())
	for name, now := range map[string][]byte{"wire": wire, "snapshot": snapshot(t, restored(t, queueBook(t)))} {
		path := filepath.Join("testdata", name+"_v1_queue.hex")
		goldenBytes(t, path, now)
	}
	rs, outs, err := readWire(wire, len(queueRequests()))
	if err != nil || !reflect.DeepEqual(rs, queueRequests()) || !reflect.DeepEqual(outs, queueOutcomes()) {
		t.Errorf("read %+v, %+v, %v", rs, outs, err)
	}
	if hash := queueBook(t).Hash(); hash != 0xc3f30a3142954f21 {
		t.Errorf("the state hash changed to %#x", hash)
	}
}

func TestQueueSnapshotIsValidated(t *testing.T) {
	for name, damage := range map[string]func(*Ledger){
		"no queue":           func(l *Ledger) { l.queue = nil },
		"queue without spec": func(l *Ledger) { l.spec.Queue = false },
		"no sizes":           func(l *Ledger) { l.queue.Queue.Sizes = nil },
		"negative size":      func(l *Ledger) { l.queue.Queue.Sizes = []int64{-1, 1} },
		"serving beyond end": func(l *Ledger) {
			l.queue.Queue.Serving, l.queue.Queue.Sizes = stock.QueuePosition{Cohort: 2, Draw: 1}, []int64{1}
		},
		"unpaid beyond rows": func(l *Ledger) { l.unpaidAfter = 9 },
	} {
		b := queueBook(t)
		damage(b.slots[0].ledger)
		if _, err := ReadSnapshot(bytes.NewReader(snapshot(t, b))); !errors.Is(err, stock.ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
