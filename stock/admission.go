package stock

import "math"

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
	keys probeTable[*Flight]
	// parked is a FIFO of orders that wait for commands in flight or for expiry (R10).
	parked []*Flight
	// parkedBy counts the parked orders per caller.
	parkedBy  map[string]int64
	MaxParked int
	// MaxRemembered limits the outcomes remembered until a deadline. Callers share it (see
	// ShareUsed); administrative commands have a separate budget of the same size.
	MaxRemembered int
	// MaxRecords limits a caller's records without stock; see DefaultMaxRecords.
	MaxRecords int
	// MemoryShort lowers MaxRecords to zero.
	MemoryShort bool
	// queue is nil until the SKU has a queue; see leadQueue.
	queue *queueLeader
}

// DefaultMaxParked is the default limit of parked orders per SKU.
const DefaultMaxParked = 65536

// generation is compared by address, so its size must not be zero.
type generation struct{ _ byte }

// DefaultMaxRemembered is the default limit of remembered outcomes (240 bytes each) per SKU.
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
func (a *Admission) Admit(l *Ledger, clock Time, f *Flight) (Action, Outcome) {
	switch q := f.Req.(type) {
	case *Place:
		f.keyHash = textHash(q.Key)
		if first := a.byKey(f.keyHash, q.Caller, q.Key); first != nil {
			return first.join(f, q)
		}
		action, out := a.admitPlace(l, clock, f, len(a.parked) > 0)
		switch action {
		case Park:
			return a.park(f, q.Caller)
		case Propose:
			a.keys.add(f.keyHash, f)
			a.reserveOrder(l, f, q)
		}
		return action, out
	case *GetOutcome:
		if first := a.byKey(textHash(q.Key), q.Caller, q.Key); first != nil {
			first.joined = append(first.joined, f)
			return Join, Outcome{}
		}
		return Reply, l.Read(q)
	case *GetOrder, *GetSKU:
		return Reply, l.Read(q)
	case *SyncQueue:
		return Reply, a.syncQueue(l, clock, q)
	case Command:
		return a.admitOther(l, clock, f, q)
	}
	return Reply, refuse(Internal)
}

// byKey returns the undecided order with the key, or nil.
func (a *Admission) byKey(hash uint64, caller, key string) *Flight {
	for at := a.keys.first(hash); at >= 0; at = a.keys.next(at, hash) {
		if f := a.keys.slots[at].value; f.Req.(*Place).Key == key && f.Req.(*Place).Caller == caller {
			return f
		}
	}
	return nil
}

// join makes a duplicate wait for the first order. A different body is refused immediately, because
// the key is reused whatever the first outcome is (ADR 14).
func (first *Flight) join(f *Flight, c *Place) (Action, Outcome) {
	var undecided Order
	first.Req.(*Place).copyTo(&undecided)
	if d := c.differs(&undecided); d != nil {
		return Reply, refuseWith(IdempotencyKeyReused, Detail{Differs: d})
	}
	first.joined = append(first.joined, f)
	return Join, Outcome{}
}

func (a *Admission) admitPlace(l *Ledger, clock Time, f *Flight, behind bool) (Action, Outcome) {
	c := f.Req.(*Place)
	if out, known := l.replayOrder(c); known {
		return Reply, out
	}
	// A retry with a later deadline goes through the log to extend the refusal (R4).
	if out, until := l.outcomes.lookup(refusalKey(&c.Meta)); clock < until && (!c.Retry || c.Deadline <= until) {
		return Reply, out
	}
	if c.late(clock) {
		return Reply, refuse(DeadlineExceeded)
	}
	// Overloaded leaves the order undecided, so it is a safe reply to a retry too (R4).
	use := l.useOf(c.Caller)
	if a.recordsFull(l, use) {
		return Reply, tooManyRecords()
	}
	if c.Retry {
		return a.admitRetry(l, clock, c, use)
	}
	out := l.checkSale(c, clock)
	switch {
	// Only log time ends a sale, because the next leader's clock may be behind (R9).
	case out.Code == Ended && l.now < l.spec.ClosesAt:
		return Propose, Outcome{}
	case out.Code != 0:
		return Reply, out
	case l.spec.Queue && a.leadQueue(l, clock).retriesTooSoon(c.User, clock):
		return Reply, refuse(RateLimited)
	}
	used := l.used(c.User)
	if code := l.checkCapacity(c, used, inFlight{}); code != 0 {
		if due, ok := l.NextDue(); ok && due <= clock && code != InvalidValue {
			return Park, Outcome{}
		}
		if l.spec.Queue {
			a.queue.noteRefusal(c.User, code, clock)
		}
		return Reply, l.explain(code, c.User)
	}
	// The user's own orders in flight do not count; apply decides that case. Parking this order
	// would delay the orders of all other users by one commit.
	if behind || l.checkCapacity(c, used, a.reserved) != 0 {
		return Park, Outcome{}
	}
	if l.openFull(c.Caller, use) {
		return Reply, l.explain(Overloaded, c.User)
	}
	return Propose, Outcome{}
}

// admitRetry proposes an order that may have a duplicate in flight. Such an order is refused only
// through the log, which remembers the refusal (R4). If no more refusals can be remembered, the
// reply is Overloaded and the order stays undecided.
func (a *Admission) admitRetry(l *Ledger, clock Time, c *Place, use callerUse) (Action, Outcome) {
	refused := l.checkSale(c, clock).Code != 0 || l.checkCapacity(c, l.used(c.User), inFlight{}) != 0
	switch {
	case refused && a.outcomesFull(l, clock, c.Caller):
		return Reply, tooManyRemembered()
	case !refused && l.openFull(c.Caller, use):
		return Reply, l.explain(Overloaded, c.User)
	}
	return Propose, Outcome{}
}

func (a *Admission) outcomesFull(l *Ledger, clock Time, caller string) bool {
	return l.outcomes.full(orDefault(a.MaxRemembered, DefaultMaxRemembered), caller, clock)
}

func tooManyRemembered() Outcome { return refuseWith(Overloaded, Detail{Bound: "max-remembered"}) }

func (a *Admission) reserveOrder(l *Ledger, f *Flight, c *Place) {
	if l.spec.Mode != ModeOnPayment {
		f.units = c.Qty
	}
	if l.spec.Mode != ModeOnOrder {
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

// admitOther admits every command except Place.
func (a *Admission) admitOther(l *Ledger, clock Time, f *Flight, c Command) (Action, Outcome) {
	if out, final := l.preview(c); final {
		return Reply, out
	}
	if m := c.Head(); m != nil && m.late(clock) {
		return Reply, refuse(DeadlineExceeded)
	}
	if out := a.checkLimits(l, clock, c); out.Code != 0 {
		return Reply, out
	}
	switch c := c.(type) {
	case *Confirm:
		if r := l.order(c.Order); r.state == StateOpen {
			f.units = r.qty
		}
	case *Pay:
		if r := l.order(c.Order); l.paymentTakesStock(&r, clock) {
			f.units = r.qty
		}
	case *Adjust:
		f.units = max(0, -max(c.Delta, -MaxStock))
	}
	a.reserve(f)
	return Propose, Outcome{}
}

// checkLimits refuses a command that would exceed a memory limit.
func (a *Admission) checkLimits(l *Ledger, clock Time, c Command) Outcome {
	keeps := l.mayRemember(c)
	switch c := c.(type) {
	case *Create, *Update, *Freeze, *Adjust:
		keeps = keeps || c.Kind() != KindAdjust
		if keeps && l.outcomes.adminFull(orDefault(a.MaxRemembered, DefaultMaxRemembered), clock) {
			return tooManyRemembered()
		}
		return Outcome{}
	case *Fence:
		if a.recordsFull(l, l.useOf(c.Caller)) {
			return tooManyRecords()
		}
	case *Confirm:
		r := l.order(c.Order)
		keeps = keeps || r.state == StateOpen && l.checkStock(r.qty, 0) != 0
	}
	if keeps && a.outcomesFull(l, clock, c.Head().Caller) {
		return tooManyRemembered()
	}
	return Outcome{}
}

// ownedOrder is like order, but hides the orders of other callers. The owner never changes, so only
// admission checks it (ADR 31).
func (l *Ledger) ownedOrder(id OrderID, m *Meta) row {
	if r := l.order(id); r.state != 0 && l.owns(m, r.caller) {
		return r
	}
	return row{}
}

func (l *Ledger) owns(m *Meta, owner uint32) bool { return m.Admin || l.callers[owner] == m.Caller }

// preview returns the outcome of a command that can change nothing in the applied state.
func (l *Ledger) preview(c Command) (Outcome, bool) {
	switch c := c.(type) {
	case *Confirm:
		r := l.ownedOrder(c.Order, &c.Meta)
		return l.finalConfirm(c, &r)
	case *Cancel:
		r := l.ownedOrder(c.Order, &c.Meta)
		if r.state == 0 {
			return refuse(OrderNotFound), true
		}
		if !r.pending() {
			return l.cancel(c), true // does not change a settled order
		}
	case *Amend:
		r := l.ownedOrder(c.Order, &c.Meta)
		if r.state == 0 {
			return refuse(OrderNotFound), true
		}
		if !r.pending() {
			return l.amend(c), true // does not change a settled order
		}
	case *Pay:
		if l.foreignPayment(c.Order, c.PaymentID, &c.Meta) {
			return refuse(OrderNotFound), true
		}
		r := l.order(c.Order)
		return l.finalPayment(c, &r)
	case *MarkRefunded:
		if l.foreignPayment(c.Order, c.PaymentID, &c.Meta) {
			return refuse(OrderNotFound), true
		}
		return l.finalRefund(c)
	case *Return:
		if r := l.ownedOrder(c.Order, &c.Meta); r.state == 0 {
			return refuse(OrderNotFound), true
		}
		return l.replayReturn(c)
	case *Fence:
		out, known := l.outcome(c.Caller, c.Key)
		out.Replayed = out.Code == OK
		return out, known
	}
	return Outcome{}, false
}

// Finish releases a flight that was applied or not executed, and returns its joined flights.
func (a *Admission) Finish(f *Flight) (joined []*Flight) {
	joined, f.joined = f.joined, nil
	if _, place := f.Req.(*Place); place {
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

// removeKey removes the key if f was the first order with it.
func (a *Admission) removeKey(f *Flight) {
	for at := a.keys.first(f.keyHash); at >= 0; at = a.keys.next(at, f.keyHash) {
		if a.keys.slots[at].value == f {
			a.keys.remove(at)
			return
		}
	}
}

// Reconsider admits parked orders in FIFO order until one must keep waiting (R10), and calls
// decided for each. An order whose caller is gone gets Action 0.
func (a *Admission) Reconsider(l *Ledger, clock Time, gone func(*Flight) bool, decided func(*Flight, Action, Outcome)) {
	for len(a.parked) > 0 {
		f := a.parked[0]
		c := f.Req.(*Place)
		if gone(f) {
			a.unpark()
			decided(f, 0, Outcome{})
			continue
		}
		action, out := a.admitPlace(l, clock, f, false)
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

func (a *Admission) park(f *Flight, caller string) (Action, Outcome) {
	limit := orDefault(a.MaxParked, DefaultMaxParked)
	if ShareUsed(caller, a.parkedBy[caller], int64(len(a.parked)), int64(limit)) {
		return Reply, refuseWith(Overloaded, Detail{Bound: "max-parked"})
	}
	if a.parkedBy == nil {
		a.parkedBy = make(map[string]int64)
	}
	a.parkedBy[caller]++
	a.parked = append(a.parked, f)
	a.keys.add(f.keyHash, f)
	return Park, Outcome{}
}

func (a *Admission) unpark() {
	a.parkedBy[a.parked[0].Req.(*Place).Caller]--
	a.parked[0] = nil
	a.parked = a.parked[1:]
	if len(a.parked) == 0 {
		a.parked, a.parkedBy = nil, nil
	}
}

// Parked returns the number of parked orders.
func (a *Admission) Parked() int { return len(a.parked) }

// Clear drops all reservations (R11) and returns the parked flights. The caller must reply to these
// and to the proposed flights.
func (a *Admission) Clear() (parked []*Flight) {
	parked = a.parked
	*a = Admission{MaxParked: a.MaxParked, MaxRemembered: a.MaxRemembered, MaxRecords: a.MaxRecords}
	return parked
}

// Idle reports whether nothing is in flight and nothing parked.
func (a *Admission) Idle() bool {
	return a.reserved == inFlight{} && a.keys.n == 0 && len(a.parked) == 0
}

// callerUse counts a caller's rows in one SKU. Only admission reads the counters, so they affect no
// applied outcome (R1) and are in neither snapshot nor hash.
type callerUse struct {
	// open counts orders in StateOpen.
	open int64
	// records counts fences, returns, and orders that are neither held nor confirmed.
	records int64
}

// countRow adds n, 1 or -1, to the derived counters. The stock bounds held and sold orders.
func (l *Ledger) countRow(r *row, n int64) {
	if r.state == StateHeld {
		l.expiring.add(r.expires, n*r.qty)
	}
	if r.state != StateHeld && r.state != StateConfirmed {
		l.uses[r.caller].records += n
	}
	if r.state == StateOpen {
		l.uses[r.caller].open += n
	}
}

// DefaultMaxRecords is the default limit of records without stock (100 to 400 bytes each) per
// caller and SKU. Each unit of stock allows recordsPerUnit more.
const DefaultMaxRecords = 1_000_000

// recordsPerUnit allows for a sale in which most holds expire or are cancelled.
const recordsPerUnit = 10

func (a *Admission) recordsFull(l *Ledger, use callerUse) bool {
	limit := int64(orDefault(a.MaxRecords, DefaultMaxRecords))
	if a.MemoryShort {
		limit = 0
	}
	return use.records >= limit+recordsPerUnit*l.spec.Stock
}

func tooManyRecords() Outcome {
	return refuseWith(Overloaded, Detail{Bound: "max-records-per-caller"})
}

// openFull reports whether a caller's share of the open orders of a SKU is used up.
func (l *Ledger) openFull(caller string, use callerUse) bool {
	return l.spec.Mode == ModeOnPayment && ShareUsed(caller, use.open, l.waiting, l.settings.MaxOpenOrders)
}

func (l *Ledger) useOf(caller string) callerUse {
	if i, ok := l.findCaller(caller); ok {
		return l.uses[i]
	}
	return callerUse{}
}

// ShareUsed reports whether a caller has exhausted its share of a common limit. A caller may use as
// much as is still free, so one caller gets at most half and others always find room. The anonymous
// caller "" may use the whole limit.
func ShareUsed(caller string, used, total, limit int64) bool {
	free := limit - total
	return free <= 0 || caller != "" && used >= free
}
