package waitingroom

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// saleScenario describes the users of a simulated sale with holds of one minute.
type saleScenario struct {
	name         string
	users, units int
	// present is the share of users who are there at the opening, and pays the share of paid holds.
	present, pays float64
	// newLeaderMS is the interval between leader changes, or 0.
	newLeaderMS stock.Time
	// ninetyMS limits the time until 90 % of the units are taken.
	ninetyMS stock.Time
}

// No unit stays unsold, stock is never idle for long, and the polls stay below the nodes' rate.
func TestQueueScenarios(t *testing.T) {
	t.Parallel()
	for _, s := range []saleScenario{
		{"1M users", 1e6, 10_000, 0.6, 0.75, 0, 8000},
		{"10M users", 1e7, 10_000, 0.6, 0.75, 0, 8000},
		{"1M users, new leader every 4 s", 1e6, 10_000, 0.6, 0.75, 4000, 8000},
		{"100k users", 1e5, 1000, 0.6, 0.75, 0, 8000},
		{"100k users, few present", 1e5, 1000, 0.05, 0.75, 0, 35_000},
		{"100k users, few pay", 1e5, 1000, 0.6, 0.1, 0, 8000},
	} {
		t.Run(s.name, func(t *testing.T) {
			if s.users >= 1e6 && s.newLeaderMS == 0 {
				longtest.Skip(t, "simulates millions of retries")
			}
			if s.users >= 1e6 || s.pays < 0.5 {
				longtest.SkipOutsideGate(t, "a large crowd or a long sale")
			}
			x := newSimulatedSale(t, s)
			x.run()
			activated, unsold := x.joined-x.waiting(), int64(s.units)-x.ledger.Availability().Sold
			t.Logf("90 %% taken after %d ms, longest idle %d ms, unsold %d, activated %d, peak polls/s %d",
				x.ninety, x.longestIdle, unsold, activated, x.peakPolls)
			// If few pay, a few units are still in their sixtieth hold after the hour.
			if (unsold > 0 && s.pays > 0.5) || unsold > int64(s.units/100) || x.longestIdle > 10_000 || x.ninety == 0 || x.ninety > s.ninetyMS {
				t.Error("the sale was too slow")
			}
			// Activating everyone would also sell the units, but to the fastest users.
			if needed := float64(s.units) / s.present / s.pays; float64(activated) > 4*needed || x.peakPolls > 20_000 {
				t.Errorf("too many tickets or polls; %.0f tickets are needed", needed)
			}
		})
	}
}

const (
	saleTickMS = 50
	saleMS     = 3_600_000
)

// simulatedSale runs a real ledger and its leader against simulated users.
type simulatedSale struct {
	saleScenario
	*room
	rng       *rand.Rand
	now       stock.Time
	state     *stock.QueueState // as the nodes see it
	positions []stock.QueuePosition
	joined    int64  // as the leader estimates it
	warned    []bool // by user: saw the verdict "unlikely" and stayed

	// The calendars list by tick who polls, who orders and which orders are paid.
	polls, orders [][]int32
	payments      [][]stock.OrderID

	idleSince, longestIdle, ninety stock.Time
	pollsInSecond, peakPolls       int
}

func newSimulatedSale(t *testing.T, s saleScenario) *simulatedSale {
	const ticks = saleMS / saleTickMS
	x := &simulatedSale{
		saleScenario: s, room: newRoom(t, int64(s.units)), rng: rand.New(rand.NewPCG(1, 2)), warned: make([]bool, s.users),
		polls: make([][]int32, ticks), orders: make([][]int32, ticks), payments: make([][]stock.OrderID, ticks),
		now: opening - 1000, idleSince: opening,
	}
	x.positions = x.join(x.now, s.users)
	x.state = x.serve(x.now)
	x.joined = x.waiting()
	for user, p := range x.positions {
		if x.rng.Float64() < s.present {
			schedule(x.polls, x.now.Add(StatusOf(x.state, p, x.now, true).PollAfterMS), int32(user))
		}
	}
	return x
}

// waiting returns the leader's estimate of the users who are not active.
func (x *simulatedSale) waiting() int64 {
	return x.state.Ahead(stock.QueuePosition{Cohort: x.state.Open + 1})
}

func schedule[T any](calendar [][]T, at stock.Time, event T) {
	if tick := int(at-opening) / saleTickMS; tick < len(calendar) {
		calendar[tick] = append(calendar[tick], event)
	}
}

func (x *simulatedSale) run() {
	for tick := 0; tick < len(x.polls) && x.ledger.Availability().Sold < int64(x.units); tick++ {
		x.now = opening + stock.Time(tick*saleTickMS)
		x.lead()
		for _, id := range x.payments[tick] {
			x.must(x.now, &ledger.Confirm{Order: id, PaymentID: "p"})
		}
		if x.now%1000 == 0 {
			x.pollsInSecond = 0
		}
		x.pollsInSecond += len(x.polls[tick])
		for _, user := range x.polls[tick] {
			x.poll(user)
		}
		for _, user := range x.orders[tick] {
			x.buy(user)
		}
		x.polls[tick] = nil
		x.measure()
	}
}

func (x *simulatedSale) lead() {
	if x.newLeaderMS > 0 && x.now%x.newLeaderMS == 0 {
		x.admission.Clear()
	}
	x.expire(x.now)
	if x.now%ledger.ServeIntervalMS == 0 {
		old := x.state
		x.state = x.serve(x.now)
		if old.Active(x.state.Serving) {
			x.t.Fatalf("the serving position went from %v to %v", old.Serving, x.state.Serving)
		}
	}
}

// poll makes an active user order after 3.5 s on average. One in ten users stays after "unlikely".
func (x *simulatedSale) poll(user int32) {
	status := x.answerPoll(x.state, x.positions[user], x.now)
	switch status.State {
	case TicketActive:
		schedule(x.orders, x.now.Add(1000+int64(2500*x.rng.ExpFloat64())), user)
		return
	case TicketUnlikely:
		if !x.warned[user] && x.rng.Float64() > 0.1 {
			return
		}
		x.warned[user] = true
	}
	schedule(x.polls, x.now.Add(status.PollAfterMS+x.rng.Int64N(1000)), user)
}

// buy takes a unit, or tries again 2 to 3 s later.
func (x *simulatedSale) buy(user int32) {
	switch out := x.do(x.now, x.order(strconv.Itoa(int(user)), x.positions[user])); out.Code {
	case stock.OK:
		x.idleSince = x.now
		if x.rng.Float64() < x.pays {
			schedule(x.payments, x.now.Add(5000+x.rng.Int64N(54_000)), out.Order.ID)
		}
	case stock.SoldOutPending, stock.SoldOut:
		schedule(x.orders, x.now.Add(ledger.RetryIntervalMS+x.rng.Int64N(1000)), user)
	default:
		x.t.Fatalf("an active user got %v", out.Code)
	}
}

func (x *simulatedSale) measure() {
	if x.ledger.Availability().Available == 0 {
		x.idleSince = x.now
	}
	x.longestIdle, x.peakPolls = max(x.longestIdle, x.now-x.idleSince), max(x.peakPolls, x.pollsInSecond)
	if x.ninety == 0 && x.ledger.Availability().Available <= int64(x.units/10) {
		x.ninety = x.now - opening
	}
}

const opening stock.Time = 100_000

// room is a SKU with a queue, and its leader. Commands are applied at once.
type room struct {
	t         *testing.T
	book      *ledger.Book
	ledger    *ledger.Ledger
	admission ledger.Admission
	queue     uint64
	keys      int
	// polling is the next report of polls.
	polling  stock.Front
	pollRate int64
}

func newRoom(t *testing.T, units int64) *room {
	r := &room{t: t, book: ledger.NewBook(), pollRate: 20_000}
	r.apply(0, &ledger.Init{Partitions: []stock.Partition{stock.PartitionOf("tea")}, Settings: stock.DefaultSettings()})
	spec := stock.Spec{
		SKU: "tea", Stock: units, Mode: stock.ModeHold, HoldTTLMS: 60_000, MaxQty: 3, LimitPerUser: 5, Queue: true, OpensAt: opening,
	}
	if out := r.apply(1, &ledger.Create{Spec: spec}); out.Code != stock.OK {
		t.Fatalf("%v %+v", out.Code, out.Detail)
	}
	r.book.Each(func(l *ledger.Ledger) { r.ledger = l })
	r.queue = r.sync(1, nil).ID
	return r
}

func (r *room) apply(now stock.Time, c ledger.Command) stock.Outcome {
	return r.book.Apply(r.book.Begin(ledger.Header{Clock: now}, r.book.Index()+1), c)
}

// do passes a request through admission and the log.
func (r *room) do(now stock.Time, req ledger.Request) stock.Outcome {
	f := &ledger.Flight{Req: req}
	action, out := r.admission.Admit(r.ledger, now, f)
	if action == ledger.Propose {
		out = r.apply(now, req.(ledger.Command))
	}
	r.admission.Finish(f)
	return out
}

func (r *room) must(now stock.Time, req ledger.Request) stock.Outcome {
	r.t.Helper()
	out := r.do(now, req)
	if out.Code != stock.OK {
		r.t.Fatalf("%+v at %d: %v %+v", req, now, out.Code, out.Detail)
	}
	return out
}

// sync reports users of the first cohort.
func (r *room) sync(now stock.Time, users stock.Sketch) *stock.QueueState {
	report := &ledger.SyncQueue{SKU: "tea", Node: "n1", PollRate: r.pollRate, Queue: r.queue, Users: users, Polling: r.polling}
	r.polling = nil
	return r.must(now, report).Queue
}

func (r *room) answerPoll(s *stock.QueueState, p stock.QueuePosition, now stock.Time) TicketStatus {
	if !s.Active(p) {
		r.polling.Add(p)
	}
	return StatusOf(s, p, now, false)
}

// join adds users to the first cohort and returns their positions.
func (r *room) join(now stock.Time, users int) []stock.QueuePosition {
	rng := rand.New(rand.NewPCG(uint64(now), 0))
	positions := make([]stock.QueuePosition, users)
	var sketch stock.Sketch
	for i := range positions {
		positions[i].Draw = rng.Uint64()
		sketch.Add(positions[i].Draw)
	}
	r.sync(now, sketch)
	return positions
}

func (r *room) expire(now stock.Time) {
	for due, ok := r.ledger.NextDue(); ok && due <= now; due, ok = r.ledger.NextDue() {
		r.apply(now, &ledger.Expire{SKU: "tea"})
	}
}

func (r *room) serve(now stock.Time) *stock.QueueState {
	if step := r.admission.ServeQueue(r.ledger, now); step != nil {
		r.apply(now, step)
	}
	return r.sync(now, nil)
}

func (r *room) order(user string, p stock.QueuePosition) *ledger.Place {
	r.keys++
	return &ledger.Place{
		Meta: ledger.Meta{Key: "k" + strconv.Itoa(r.keys)}, SKU: "tea", User: user, Qty: 1,
		Ticket: &stock.Ticket{Queue: r.queue, QueuePosition: p},
	}
}
