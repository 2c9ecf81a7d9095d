// This file has step 2 of a cart (see cart.go): the coordinator opens a transaction. It is logged
// before the first Prepare, so the coordinator can reach every participant (R32).

package ledger

import (
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
	"holdfast/stock/internal/hashindex"
)

// Plan is the result of step 1. With neither parts nor a refusal, the Begin returns the outcome
// of its key or revision, and otherwise Outdated.
type Plan struct {
	// Parts has all SKUs of the next revision, without the Dropped lines.
	Parts   []stock.WantedPart
	Dropped []stock.DroppedLine
	// HoldTTLMS and MaxHoldMS are the shortest of the SKUs that are new to the order, or 0 if no
	// SKU is new. For a placement, HoldTTLMS is the requested hold, if there is one.
	HoldTTLMS, MaxHoldMS int64
	// Ticket is for the coordinator.
	Ticket *stock.Ticket
	// Optional is set if a line of the coordinator was optional. If its lines do not fit, the
	// outcome is Outdated instead of a refusal.
	Optional bool
	// Refusal, if set, replaces the other fields. It becomes the outcome unless the key, the state
	// or the revision decides, because the buyer's duplicate may have taken the last unit (R35).
	Refusal *stock.Refusal
}

func codePlan(c *stock.Codec, p *Plan) {
	c.Array(7)
	c.WantedParts(&p.Parts)
	c.DroppedLines(&p.Dropped)
	c.Int(&p.HoldTTLMS)
	c.Int(&p.MaxHoldMS)
	c.Check(0 <= p.HoldTTLMS && p.HoldTTLMS <= p.MaxHoldMS && p.MaxHoldMS <= stock.MaxHoldTTLMS, "invalid hold")
	if stock.Present(c, &p.Ticket) {
		c.Ticket(p.Ticket)
	}
	c.Bool(&p.Optional)
	if stock.Present(c, &p.Refusal) {
		c.Array(5)
		c.SKUName(&p.Refusal.SKU)
		c.Text(&p.Refusal.Variant, stock.MaxNameBytes)
		c.Text(&p.Refusal.Ref, stock.MaxRefBytes)
		stock.Uint(c, &p.Refusal.Code, stock.MaxCode)
		c.Check(p.Refusal.Code != 0 && !p.Refusal.Code.Executed(), "not a refusal")
		if stock.Present(c, &p.Refusal.Detail) {
			c.Detail(p.Refusal.Detail)
		}
	}
}

// refusedBy adds the SKU to a refusal. It copies the texts, because the ledger may remember them
// and they share the memory of a log entry.
func refusedBy(sku string, out stock.Outcome) stock.Outcome {
	var d stock.Detail
	if out.Detail != nil {
		d = *out.Detail
	}
	d.SKU = sku
	var copied stock.Detail // The result cannot be an error, because d is within the limits.
	_ = stock.Decode((*stock.Codec).Detail, stock.Encode((*stock.Codec).Detail, &d), &copied)
	return stock.Outcome{Code: out.Code, Detail: &copied}
}

// ownDemand returns what the plan needs of the coordinator, or the outcome of a plan that fails.
func (p *Plan) ownDemand(l *Ledger, order stock.OrderID, caller, user string) (demand, stock.Outcome) {
	ask := Ask{Order: order, User: user, Ticket: p.Ticket}
	several := false // Derived lines follow the rules of several SKUs, even at the coordinator.
	hasGoods := false
	for _, part := range p.Parts {
		for i := range part.Lines {
			goods := part.Lines[i].Kind == stock.KindGoods
			hasGoods = hasGoods || goods
			several = several || !goods
		}
		if part.Address == l.address() {
			ask.Lines = part.Lines
		} else {
			several = true
		}
	}
	switch excluded := l.conflict(stock.FeatureSeveralSKUs.If(several)); {
	case p.Refusal != nil:
		return demand{}, refusedBy(p.Refusal.SKU, stock.Outcome{Code: p.Refusal.Code, Detail: p.Refusal.Detail})
	case len(p.Parts) == 0:
		return demand{}, refuse(stock.Outdated)
	case !hasGoods:
		return demand{}, invalid("lines", "must have goods")
	case excluded != nil:
		return demand{}, refusedBy(l.spec.SKU, excluded.Refusal())
	}
	return l.demandOf(caller, &ask), stock.Outcome{}
}

// addsGoods reports whether the plan has more goods of any SKU than the order. Another variant does
// not count, and neither do gifts and coupons.
func (p *Plan) addsGoods(order *stock.Contents) bool {
	return slices.ContainsFunc(p.Parts, func(part stock.WantedPart) bool {
		var d demand
		d.want(part.Lines)
		return d.goods() > order.GoodsOf(part.Address)
	})
}

// ownRefusal turns the result of the coordinator's checks into the outcome of the Begin.
func (p *Plan) ownRefusal(l *Ledger, out stock.Outcome) stock.Outcome {
	switch {
	case !out.Code.Refused():
		return out
	case p.Optional:
		return refuse(stock.Outdated)
	}
	return refusedBy(l.spec.SKU, out)
}

// newTransaction decides the coordinator's demand when the Begin is applied, and picks its
// variants. It returns the transaction that replaces the given contents, or else the refusal.
func (p *Plan) newTransaction(l *Ledger, d *demand, before *stock.Contents) (*transaction, stock.Outcome) {
	if out := l.checkDemand(d); out.Code != 0 {
		return nil, p.ownRefusal(l, out)
	}
	t := &transaction{holdTTLMS: p.HoldTTLMS, maxHoldMS: p.MaxHoldMS}
	t.Dropped = p.Dropped
	t.voters = make([]stock.WantedPart, 0, len(p.Parts))
	for _, part := range p.Parts {
		switch {
		case part.Address == l.address():
			t.Lines = append(t.Lines, l.contentsOf(d).Lines...)
		case part.Rises(before):
			t.voters = append(t.voters, part)
		default:
			t.Lines = append(t.Lines, part.Named()...)
		}
	}
	if len(t.Lines) > stock.MaxLines { // The pick has changed since step 1, which reports this.
		return nil, refuse(stock.Outdated)
	}
	return t, stock.Outcome{}
}

// admitPlan admits a Begin whose key has no outcome. failure is the result of ownDemand.
func (a *Admission) admitPlan(l *Ledger, clock stock.Time, f *Flight, p *Plan, d *demand, failure stock.Outcome) (Action, stock.Outcome) {
	m := f.Req.(Command).Head()
	if m.late(clock) {
		return Reply, refuse(stock.DeadlineExceeded)
	}
	if failure.Code == 0 {
		failure = p.ownRefusal(l, a.forecast(l, clock, d))
	}
	switch {
	case failure.Code == 0:
	case !m.Retry || !failure.Code.Refused():
		return Reply, failure
	case a.outcomesFull(l, clock, m.Caller): // Only the log refuses a retry (R4).
		return Reply, tooManyRemembered()
	}
	a.keys.Add(f.keyHash, f)
	a.reserveDemand(l, f, d)
	return Propose, stock.Outcome{}
}

// keyInFlight reports whether an earlier request with the flight's key is undecided.
func (a *Admission) keyInFlight(f *Flight, m *Meta) bool {
	f.keyHash = hashindex.TextHash(m.Key)
	return a.byKey(f.keyHash, m.Caller, m.Key) != nil
}

// joinTransaction returns the outcome of a Begin whose transaction is open.
func (l *Ledger) joinTransaction(counter uint64, r *row, k *cart) stock.Outcome {
	if l.journal.noReply {
		return stock.Outcome{Code: stock.OK}
	}
	return stock.Outcome{Code: stock.OK, Transaction: &stock.Transaction{
		Order: l.idOf(counter, r), Seq: k.seq, Until: k.until, Owner: l.callers[r.caller],
		User: string(l.users.name(r.user, new(nameBuffer))), Late: r.state == stock.StateExpired, Voters: k.open.voters,
	}}
}

// openTransaction reserves the coordinator's units and stores t. Without voters, it commits too.
func (l *Ledger) openTransaction(counter uint64, r *row, k *cart, t *transaction, d *demand) stock.Outcome {
	k.seq++
	k.open = t
	k.until = l.now.Add(stock.TransactionMS)
	l.reserve(d, "", record{Seq: k.seq, Until: k.until, Late: r.state == stock.StateExpired})
	switch {
	case len(t.voters) > 0:
	case r.state == stock.StateExpired:
		return l.commitPayment(counter, r, k, nil)
	default:
		return l.commit(counter, r, k, t.Contents, nil)
	}
	l.edit(counter, r)
	r.placedQty, r.placedExpires = r.asPlaced()
	l.setCart(counter, r, k)
	l.store(counter, r)
	l.due.Push(deadline.Item{At: k.until, Counter: counter})
	l.noteDecision(counter, r)
	l.recordLevel()
	return l.joinTransaction(counter, r, k)
}

// BeginPlace is step 2 of a placement. Its outcome has the Order if that is placed, and otherwise
// the Transaction. Outdated sends the entry node back to step 1.
type BeginPlace struct {
	Meta
	// SKU is the coordinator, which scopes the key.
	SKU       string
	User      string
	ClientRef string
	// Lines is the result of DigestLines for the request.
	Lines uint64
	Plan  Plan
}

// Kind implements [Request].
func (*BeginPlace) Kind() Kind { return KindBeginPlace }

// Target implements [Request].
func (c *BeginPlace) Target() Target { return skuTarget(c.SKU) }

func (c *BeginPlace) fields(codec *stock.Codec) {
	codeKeyed(codec, KindBeginPlace, &c.Meta, 5)
	codec.SKUName(&c.SKU)
	codec.Text(&c.User, stock.MaxUserBytes)
	codec.Text(&c.ClientRef, stock.MaxClientRefBytes)
	stock.Uint(codec, &c.Lines, math.MaxUint64)
	codePlan(codec, &c.Plan)
}

func (c *BeginPlace) apply(l *Ledger) stock.Outcome {
	if out, known := c.replay(l); known {
		return out
	}
	if refusal := l.repeatRefusal(&c.Meta); refusal != nil {
		return *refusal
	}
	if c.late(l.now) {
		return refuse(stock.DeadlineExceeded)
	}
	var t *transaction
	d, out := c.demand(l)
	if out.Code == 0 {
		t, out = c.Plan.newTransaction(l, &d, new(stock.Contents))
	}
	if out.Code != 0 {
		if c.Retry && out.Code.Refused() {
			l.outcomes.remember(refusalKey(&c.Meta), c.Deadline, l.now, out)
		}
		return out
	}
	if !d.known {
		d.user = l.newUser(c.User)
		d.known = true
	}
	r := row{
		key: l.scratch(c.Key), clientRef: l.scratch(c.ClientRef), created: l.now, firstVersion: l.index,
		user: d.user, caller: l.internCaller(c.Caller), issuer: l.issuer, state: stock.StatePlacing,
	}
	counter := l.add(&r)
	l.linkOrder(r.user, uint32(counter))
	d.order = l.idOf(counter, &r)
	return l.openTransaction(counter, &r, &cart{request: c.Lines}, t, &d)
}

func (c *BeginPlace) demand(l *Ledger) (demand, stock.Outcome) {
	d, out := c.Plan.ownDemand(l, stock.OrderID{}, c.Caller, c.User)
	switch excluded := l.conflict(stock.FeatureSeveralSKUs); {
	case out.Code != 0:
		return d, out
	case d.qty == 0: // The name has another number than in step 1, so its settings may differ.
		return d, refuse(stock.Outdated)
	case excluded != nil:
		return d, excluded.Refusal()
	case c.Key == "" || c.Plan.HoldTTLMS == 0:
		return d, invalid("lines", "need a key and a hold")
	}
	return d, stock.Outcome{}
}

// replay returns the outcome for a key that an order, a transaction or a fence already uses.
func (c *BeginPlace) replay(l *Ledger) (stock.Outcome, bool) {
	counter, ok := l.counterByKey(c.Caller, c.Key)
	if !ok {
		return stock.Outcome{}, false
	}
	r := l.find(counter)
	if r.state == stock.StateFence {
		return refuse(stock.Fenced), true
	}
	k := l.cartOf(&r)
	d := differing(
		comparison{"user", l.users.hasName(r.user, []byte(c.User))},
		comparison{"lines", c.Lines == k.request},
		comparison{"client_ref", c.ClientRef == string(r.clientRef)})
	switch {
	case d != nil:
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: d}), true
	case r.state == stock.StatePlacing:
		return l.joinTransaction(counter, &r, k), true
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: r.state, Order: l.viewAsPlaced(counter, &r)}, true
}

func (c *BeginPlace) knownTo(l *Ledger, now stock.Time) bool {
	return (&Place{Meta: c.Meta}).knownTo(l, now)
}

func (c *BeginPlace) admit(a *Admission, l *Ledger, clock stock.Time, f *Flight) (Action, stock.Outcome) {
	if a.keyInFlight(f, &c.Meta) {
		return Reply, refuse(stock.Busy)
	}
	if out, known := c.replay(l); known {
		return Reply, out
	}
	if out, until := l.outcomes.lookup(refusalKey(&c.Meta)); c.coveredBy(until, clock) {
		return Reply, out
	}
	if l.Deleted() { // as in admitAfterDeletion
		return Propose, stock.Outcome{}
	}
	d, failure := c.demand(l)
	return a.admitPlan(l, clock, f, &c.Plan, &d, failure)
}

// BeginChange is step 2 of a change, with outcomes like BeginPlace. Meta.Key must be derived from
// the order's ID and the whole request, so that all duplicates of a change have one key (R36).
type BeginChange struct {
	Meta
	Order stock.OrderID
	// Revision is the revision that the change replaces, and that Plan is based on.
	Revision int64
	// ExpiresAt extends the hold too, unless it is zero.
	ExpiresAt stock.Time
	Plan      Plan
}

// Kind implements [Request].
func (*BeginChange) Kind() Kind { return KindBeginChange }

// Target implements [Request].
func (c *BeginChange) Target() Target { return orderTarget(c.Order) }

func (c *BeginChange) fields(codec *stock.Codec) {
	codeKeyed(codec, KindBeginChange, &c.Meta, 4)
	codec.OrderID(&c.Order)
	codec.Int(&c.Revision)
	codec.Time(&c.ExpiresAt)
	codePlan(codec, &c.Plan)
}

func (c *BeginChange) apply(l *Ledger) stock.Outcome {
	counter := c.Order.Counter
	r := l.order(c.Order)
	k := l.cartOf(&r)
	if l.overdue(&r, l.now) && !l.broken && !c.late(l.now) && k.change != xxhash.Sum64String(c.Key) {
		l.expireOrder(counter)
		r = l.find(counter)
	}
	if out := c.answer(l, &r, k); out.Code != 0 {
		return out
	}
	if c.late(l.now) {
		return refuse(stock.DeadlineExceeded)
	}
	d, out := c.demand(l, &r, k, l.now)
	if out.Code != 0 {
		return out
	}
	t, out := c.Plan.newTransaction(l, &d, &k.Contents)
	if out.Code != 0 {
		return out
	}
	t.change = xxhash.Sum64String(c.Key)
	t.expiresAt = c.ExpiresAt
	return l.openTransaction(counter, &r, k, t, &d)
}

// answer returns the outcome if the plan does not matter, in the API's order of precedence.
func (c *BeginChange) answer(l *Ledger, r *row, k *cart) stock.Outcome {
	switch change := xxhash.Sum64String(c.Key); {
	case r.state == 0:
		return refuse(stock.OrderNotFound)
	case change == k.change:
		return l.reply(c.Order.Counter, r)
	case !r.pending() || l.users.hasName(r.user, nil):
		return refuseWith(stock.InvalidState, stock.Detail{State: r.state})
	case c.Revision != k.Revision:
		return refuseWith(stock.RevisionMismatch, stock.Detail{Revision: k.Revision})
	case l.broken:
		return refuse(stock.Frozen)
	case k.open != nil && k.open.change == change:
		return l.joinTransaction(c.Order.Counter, r, k)
	case k.open != nil:
		return refuse(stock.Busy)
	}
	return stock.Outcome{}
}

func (c *BeginChange) demand(l *Ledger, r *row, k *cart, now stock.Time) (demand, stock.Outcome) {
	d, out := c.Plan.ownDemand(l, c.Order, l.callers[r.caller], "")
	d.user = r.user
	d.known = true
	if out.Code != 0 {
		return d, out
	}
	latest := l.latestDeadline(r, k)
	if c.Plan.MaxHoldMS > 0 {
		latest = min(latest, now.Add(c.Plan.MaxHoldMS))
	}
	participants := union(union(k.others(l.address()), k.formerParts), addressesOf(c.Plan.Parts))
	participants = without(participants, l.address())
	expires := shortened(r.expires, now, c.Plan.HoldTTLMS)
	longest := int64(latest - r.holdStart())
	switch {
	case c.ExpiresAt > max(latest, expires):
		return d, holdEndsBy(r, latest)
	case expires > now.Add(longest) && c.Plan.addsGoods(&k.Contents):
		// The deadline was granted for fewer units, for example by staff.
		return d, refuseWith(stock.HoldAboveMax, stock.Detail{Limit: longest, Reason: stock.ReasonMoreGoods})
	case len(participants) > stock.MaxParticipants:
		return d, refuseWith(stock.Overloaded, stock.Detail{Bound: stock.BoundParticipants})
	}
	return d, stock.Outcome{}
}

func (c *BeginChange) admit(a *Admission, l *Ledger, clock stock.Time, f *Flight) (Action, stock.Outcome) {
	if a.keyInFlight(f, &c.Meta) {
		return Reply, refuse(stock.Busy)
	}
	if out, until := l.outcomes.lookup(retryKey(c)); c.coveredBy(until, clock) {
		return Reply, out
	}
	r := l.order(c.Order)
	k := l.cartOf(&r)
	var d demand
	failure := c.answer(l, &r, k)
	switch {
	case failure.Code.Executed():
		return Reply, failure
	case l.overdue(&r, clock): // Only the log expires a hold (R3).
		return Propose, stock.Outcome{}
	case failure.Code == 0:
		d, failure = c.demand(l, &r, k, clock)
	}
	return a.admitPlan(l, clock, f, &c.Plan, &d, failure)
}

// claim lets a change that only lowers or removes lines pass under memory pressure.
func (c *BeginChange) claim(l *Ledger, _ stock.Time) claim {
	r := l.order(c.Order)
	k := l.cartOf(&r)
	return claim{settles: !slices.ContainsFunc(c.Plan.Parts, func(p stock.WantedPart) bool { return p.Rises(&k.Contents) })}
}

// latestDeadline returns the bound of an order's extensions.
func (l *Ledger) latestDeadline(r *row, k *cart) stock.Time {
	if k.latest != 0 {
		return k.latest
	}
	return r.holdStart().Add(l.spec.MaxHold())
}

func holdEndsBy(r *row, latest stock.Time) stock.Outcome {
	return refuseWith(stock.HoldAboveMax, stock.Detail{Limit: int64(latest - r.holdStart())})
}

// shortened returns a deadline that is at most ms after now, unless ms is 0.
func shortened(deadline, now stock.Time, ms int64) stock.Time {
	if ms == 0 {
		return deadline
	}
	return min(deadline, now.Add(ms))
}
