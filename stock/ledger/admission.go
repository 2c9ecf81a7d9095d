package ledger

import (
	"math"

	"holdfast/internal/share"
	"holdfast/stock"
	"holdfast/stock/internal/hashindex"
)

// Admission is the leader's filter in front of the log for one SKU. It counts the units of commands
// in flight, so that orders that would be refused cost no log entry. Ledger.Apply still decides
// every admitted command (R9 to R11). The ledger's actor owns the Admission.
//
// A zero limit means the default. Commands in flight may overshoot MaxRemembered and MaxRecords.
type Admission struct {
	reserved inFlight
	// generation is replaced by Clear, which voids all earlier reservations.
	generation *generation
	// keys holds the first undecided order per key.
	keys hashindex.Multimap[*Flight]
	// parked is a FIFO of orders that wait for commands in flight or for expiry (R10).
	parked []*Flight
	// parkedBy counts the parked orders per caller.
	parkedBy  map[string]int64
	MaxParked int
	// MaxRemembered limits the outcomes remembered until a deadline. Callers share it (see
	// share.Room); administrative commands have a separate budget of the same size.
	MaxRemembered int
	// MaxRecords limits a caller's records without stock and, separately, its refund records; see
	// DefaultMaxRecords.
	MaxRecords int
	// MemoryShort lowers MaxRecords to zero.
	MemoryShort bool
	// queue is nil until the SKU has a queue; see leadQueue.
	queue *queueLeader
}

// DefaultMaxParked is the default limit of parked orders per SKU. A parked order holds a request
// and its admission token.
const DefaultMaxParked = 65536

// generation is compared by address, so its size must not be zero.
type generation struct{ _ byte }

// DefaultMaxRemembered is the default limit of remembered outcomes (240 bytes each) per SKU. That
// bounds what a client can occupy by marking every request as a retry.
const DefaultMaxRemembered = 65536

// Flight is a request in flight, with its reservations.
type Flight struct {
	Req Request
	// Owner is opaque data with which the actor finds the waiting caller.
	Owner any

	units, waiting int64
	generation     *generation // nil without a reservation
	joined         []*Flight
	keyHash        uint64
}

// Action is the result of admission.
type Action uint8

const (
	// Reply sends the returned outcome now, without a log entry.
	Reply Action = iota + 1
	// Propose appends the command to the log.
	Propose
	// Park queues the order until Reconsider returns it.
	Park
	// Join attaches the request to the undecided order with its key; Finish returns it.
	Join
)

// Admit chooses the action for a request from the leader's clock and the applied state.
func (a *Admission) Admit(l *Ledger, clock stock.Time, f *Flight) (Action, stock.Outcome) {
	if order, ok := f.Req.(*Place); ok {
		return a.admitOrder(l, clock, f, order)
	}
	if q, ok := f.Req.(query); ok {
		return q.answer(a, l, clock, f)
	}
	action, out := a.admitCommand(l, clock, f, f.Req.(Command))
	l.addDecisionTo(&out)
	return action, out
}

// admitOrder admits a new order. Only orders wait for each other, because only they arrive in
// crowds that exceed the stock.
func (a *Admission) admitOrder(l *Ledger, clock stock.Time, f *Flight, c *Place) (Action, stock.Outcome) {
	if l.Deleted() {
		return a.admitAfterDeletion(l, clock, c)
	}
	f.keyHash = hashindex.TextHash(c.Key)
	if first := a.byKey(f.keyHash, c.Caller, c.Key); first != nil {
		return first.join(f, c)
	}
	action, out := a.decideOrder(l, clock, f, len(a.parked) > 0)
	switch action {
	case Park:
		return a.park(f, c.Caller)
	case Propose:
		a.keys.Add(f.keyHash, f)
		a.reserveOrder(l, f, c)
	}
	return action, out
}

// byKey returns the undecided order with the key, or nil.
func (a *Admission) byKey(hash uint64, caller, key string) *Flight {
	for at := a.keys.First(hash); at >= 0; at = a.keys.Next(at, hash) {
		f := a.keys.At(at)
		if m := f.Req.(Command).Head(); m.Key == key && m.Caller == caller {
			return f
		}
	}
	return nil
}

// join makes a duplicate wait for the first order. A different body is refused immediately, because
// the key is reused whatever the first outcome is.
func (first *Flight) join(f *Flight, c *Place) (Action, stock.Outcome) {
	place, ok := first.Req.(*Place)
	if !ok {
		return Reply, refuse(stock.Busy)
	}
	if d := c.differs(place.keyed()); d != nil {
		return Reply, refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: d})
	}
	first.joined = append(first.joined, f)
	return Join, stock.Outcome{}
}

func (a *Admission) decideOrder(l *Ledger, clock stock.Time, f *Flight, behind bool) (Action, stock.Outcome) {
	c := f.Req.(*Place)
	if out, known := l.replayOrder(c); known {
		l.addDecisionTo(&out)
		return Reply, out
	}
	if out, until := l.outcomes.lookup(refusalKey(&c.Meta)); c.coveredBy(until, clock) {
		return Reply, out
	}
	if c.late(clock) {
		return Reply, refuse(stock.DeadlineExceeded)
	}
	// Overloaded leaves the order undecided, so it is a safe reply to a retry too (R4).
	use := l.useOf(c.Caller)
	if a.recordsFull(l, use) {
		return Reply, tooManyRecords()
	}
	if c.Retry {
		return a.admitRetry(l, clock, c, use)
	}
	var d demand
	c.demand(&d)
	out := l.checkSale(&d, clock)
	switch {
	// Only log time ends a sale, because the next leader's clock may be behind (R9).
	case out.Code == stock.Ended && l.now < l.spec.ClosesAt:
		return Propose, stock.Outcome{}
	case out.Code != 0:
		return Reply, out
	case l.spec.Queue && a.leadQueue(l, clock).retriesTooSoon(c.User, &d, clock):
		return Reply, refuse(stock.RateLimited)
	}
	d.user, d.known = l.userAt(c.User)
	d.entry = l.wouldEnter(&d)
	if code := l.checkCapacity(&d, inFlight{}); code != 0 {
		switch {
		case l.releaseMayHelp(code, &d, clock):
			return Park, stock.Outcome{}
		case l.waitsForPrepared(&d, clock):
			return Reply, refuse(stock.Busy)
		case l.spec.Queue:
			a.queue.noteRefusal(c.User, d.variant, code, clock)
		}
		return Reply, l.explain(code, &d)
	}
	// The user's own orders in flight do not count; apply decides that case. Parking this order
	// would delay the orders of all other users by one commit.
	if behind || l.checkCapacity(&d, a.reserved) != 0 {
		return Park, stock.Outcome{}
	}
	switch {
	case !l.openFull(&d, use, a.reserved.waiting):
		return Propose, stock.Outcome{}
	case l.openFull(&d, use, 0):
		return Reply, tooManyOpen()
	}
	return Park, stock.Outcome{}
}

// coveredBy reports whether a refusal that is remembered until a time answers the command. A retry
// with a later deadline goes through the log to extend the refusal, which must outlast every copy
// (R4).
func (m *Meta) coveredBy(until, clock stock.Time) bool {
	return clock < until && (!m.Retry || m.Deadline <= until)
}

// admitRetry proposes an order that may have a duplicate in flight. Such an order is refused only
// through the log, which remembers the refusal (R4). If no more refusals can be remembered, the
// reply is Overloaded and the order stays undecided.
func (a *Admission) admitRetry(l *Ledger, clock stock.Time, c *Place, use callerUse) (Action, stock.Outcome) {
	var d demand
	c.demand(&d)
	d.user, d.known = l.userAt(c.User)
	d.entry = l.wouldEnter(&d)
	open := l.checkSale(&d, clock).Code == 0
	refused := !open || l.checkCapacity(&d, inFlight{}) != 0
	switch {
	case refused && open && l.waitsForPrepared(&d, clock):
		return Reply, refuse(stock.Busy)
	case refused && a.outcomesFull(l, clock, c.Caller):
		return Reply, tooManyRemembered()
	case !refused && c.Caller != "" && l.openFull(&d, use, a.reserved.waiting):
		return Reply, tooManyOpen()
	}
	return Propose, stock.Outcome{}
}

func (a *Admission) outcomesFull(l *Ledger, clock stock.Time, caller string) bool {
	return l.outcomes.full(orDefault(a.MaxRemembered, DefaultMaxRemembered), caller, clock)
}

func tooManyRemembered() stock.Outcome {
	return refuseWith(stock.Overloaded, stock.Detail{Bound: "max-remembered"})
}

func (a *Admission) reserveOrder(l *Ledger, f *Flight, c *Place) {
	var d demand
	c.demand(&d)
	d.entry = l.wouldEnter(&d)
	a.reserveDemand(l, f, &d)
}

func (a *Admission) reserveDemand(l *Ledger, f *Flight, d *demand) {
	if l.spec.Mode != stock.ModeOnPayment && !d.entry {
		f.units = d.units
	}
	if l.spec.Mode != stock.ModeOnOrder && !d.rise {
		f.waiting = 1
	}
	a.reserve(f)
}

func (a *Admission) reserve(f *Flight) {
	if a.generation == nil {
		a.generation = new(generation)
	}
	f.generation = a.generation
	// Saturating is safe: the reservation then already exceeds any stock.
	f.units = min(f.units, math.MaxInt64-a.reserved.units)
	a.reserved.units += f.units
	a.reserved.waiting += f.waiting
}

// admitCommand admits every client command except Place.
func (a *Admission) admitCommand(l *Ledger, clock stock.Time, f *Flight, c Command) (Action, stock.Outcome) {
	m := c.Head()
	if !l.mayAddress(m, c.Target()) {
		return Reply, refuse(stock.OrderNotFound)
	}
	if step, ok := c.(admitter); ok {
		return step.admit(a, l, clock, f)
	}
	if u, ok := c.(*Upsert); ok {
		if out, final := u.previewAt(l, clock); final {
			return Reply, out
		}
	}
	if p, ok := c.(previewer); ok {
		if out, final := p.preview(l); final {
			return Reply, out
		}
	}
	if m.late(clock) {
		return Reply, refuse(stock.DeadlineExceeded)
	}
	need := claimOf(c, l, clock)
	if out := a.checkLimits(l, clock, c, need); out.Code != 0 {
		return Reply, out
	}
	f.units = need.units
	a.reserve(f)
	return Propose, stock.Outcome{}
}

// mayAddress is the ownership check of all commands. The order of another caller looks like an
// order that does not exist. An owner never changes, so apply need not check again.
func (l *Ledger) mayAddress(m *Meta, t Target) bool {
	if !t.IsOrder() {
		return true
	}
	r := l.order(t.Order)
	if r.state == 0 && !t.OutlivesOrder() {
		return false
	}
	// If the owner is forgotten, the caller reaches only its own refunds; see payment.owner.
	owner, known := l.ownerOf(t.Order, &r)
	return !known || l.owns(m, owner)
}

func (l *Ledger) owns(m *Meta, owner uint32) bool { return m.Admin || l.callers[owner] == m.Caller }

// checkLimits refuses a command that would exceed a memory limit.
func (a *Admission) checkLimits(l *Ledger, clock stock.Time, c Command, need claim) stock.Outcome {
	m := c.Head()
	traits := TraitsOf(c)
	noRoom := need.record && a.recordsFull(l, l.useOf(m.Caller))
	if noRoom || need.refunds > a.recordLimit(l) {
		return tooManyRecords()
	}
	refusableRetry := m.Retry && l.remembersRefusal(c)
	remembers := traits.duplicates == rememberOutcome || refusableRetry
	deletesShadow := l.Shadow() && c.Kind() == KindDelete
	if !remembers || deletesShadow {
		return stock.Outcome{}
	}
	full := a.outcomesFull(l, clock, m.Caller)
	if traits.Class != Client {
		full = l.outcomes.adminFull(orDefault(a.MaxRemembered, DefaultMaxRemembered), clock)
	}
	if full {
		return tooManyRemembered()
	}
	return stock.Outcome{}
}

// Finish releases a flight that was applied or not executed, and returns its joined flights.
func (a *Admission) Finish(f *Flight) (joined []*Flight) {
	joined = f.TakeJoined()
	if f.keyHash != 0 || f.Req.Kind() == KindPlace {
		a.removeKey(f)
	}
	if f.generation == nil || f.generation != a.generation {
		return joined
	}
	f.generation = nil
	a.reserved.units -= f.units
	a.reserved.waiting -= f.waiting
	return joined
}

// TakeJoined returns the requests that wait for the flight's outcome, and detaches them.
func (f *Flight) TakeJoined() (joined []*Flight) {
	joined = f.joined
	f.joined = nil
	return joined
}

// removeKey removes the key if f was the first order with it.
func (a *Admission) removeKey(f *Flight) {
	for at := a.keys.First(f.keyHash); at >= 0; at = a.keys.Next(at, f.keyHash) {
		if a.keys.At(at) == f {
			a.keys.Remove(at)
			return
		}
	}
}

// Reconsider admits parked orders in FIFO order until one must keep waiting, so that large orders
// do not starve (R10). It calls decided for each. An order whose caller is gone gets Action 0.
func (a *Admission) Reconsider(l *Ledger, clock stock.Time, gone func(*Flight) bool, decided func(*Flight, Action, stock.Outcome)) {
	for len(a.parked) > 0 {
		f := a.parked[0]
		c := f.Req.(*Place)
		if gone(f) {
			a.unpark()
			decided(f, 0, stock.Outcome{})
			continue
		}
		action, out := a.decideOrder(l, clock, f, false)
		if action == Park {
			return
		}
		a.unpark()
		if action == Propose {
			a.reserveOrder(l, f, c)
		}
		decided(f, action, out)
	}
}

func (a *Admission) park(f *Flight, caller string) (Action, stock.Outcome) {
	limit := orDefault(a.MaxParked, DefaultMaxParked)
	if !share.Allows(caller, a.parkedBy[caller], int64(limit-len(a.parked)), 1) {
		return Reply, refuseWith(stock.Overloaded, stock.Detail{Bound: "max-parked"})
	}
	if a.parkedBy == nil {
		a.parkedBy = make(map[string]int64)
	}
	a.parkedBy[caller]++
	a.parked = append(a.parked, f)
	a.keys.Add(f.keyHash, f)
	return Park, stock.Outcome{}
}

func (a *Admission) unpark() {
	a.parkedBy[a.parked[0].Req.(*Place).Caller]--
	a.parked[0] = nil
	a.parked = a.parked[1:]
	if len(a.parked) == 0 {
		a.parked = nil
		a.parkedBy = nil
	}
}

// Parked returns the number of parked orders.
func (a *Admission) Parked() int { return len(a.parked) }

// Clear drops all reservations, because they belong to one term (R11), and returns the parked
// flights. The caller must reply to these and to the proposed flights.
func (a *Admission) Clear() (parked []*Flight) {
	parked = a.parked
	*a = Admission{MaxParked: a.MaxParked, MaxRemembered: a.MaxRemembered, MaxRecords: a.MaxRecords}
	return parked
}

// Idle reports whether nothing is in flight and nothing parked.
func (a *Admission) Idle() bool {
	return a.reserved == inFlight{} && a.keys.Len() == 0 && len(a.parked) == 0
}

func orDefault(limit, fallback int) int {
	if limit > 0 {
		return limit
	}
	return fallback
}
