// This file is the oracle's coordinator of a cart: steps 2, 4 and 6 (R31, R32, R34 and R36).

package stocktest

import (
	"cmp"
	"slices"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// cartState is what a row has besides its Order.
type cartState struct {
	// placing is set until the first commit, and again for the stub of an evicted order.
	placing, stub bool
	// participant marks a reservation for the order with the ID of.
	participant bool
	of          stock.OrderID
	seq         uint64
	until       stock.Time
	// derived is a reservation's units in gifts and coupons.
	derived int64

	// request has the lines of the placement. Of several SKUs, only their digest is known.
	request    []stock.Wanted
	digest     uint64
	lastChange string
	// latest bounds the extensions, unless it is zero.
	latest stock.Time
	open   *transaction
	// since is zero if the last decision is acknowledged. former has the SKUs that need the
	// decision although they are not in the order.
	since  stock.Time
	former []stock.Address
	// windows has each SKU's late_payment_ms at its last vote. closesAt is the latest of all votes.
	windows  map[stock.Address]int64
	closesAt stock.Time
}

type transaction struct {
	ledger.Plan
	// change is the key of a change, and expiresAt its extension.
	change    string
	expiresAt stock.Time
	// payment is set for a late payment.
	payment string
	paid    stock.Amount
	// own has the coordinator's lines after its pick.
	own []stock.Line
}

func (r *row) inProgress() bool { return r.open != nil || r.since != 0 }

func (r *row) address() stock.Address { return stock.Address{SKU: r.order.SKU, Number: r.order.ID.SKU} }

func (s *sku) address() stock.Address { return stock.Address{SKU: s.row.SKU, Number: s.row.Number} }

// partOf adds up the lines of a ledger by variant.
func partOf(lines []stock.Line, a stock.Address) stock.Part {
	own := linesOf(lines, a)
	p := stock.Part{Address: a, Derived: total(own) - goodsIn(own), Worth: stock.WorthOf(own...)}
	for i := range own {
		own[i].Kind = stock.KindGoods
		own[i].Ref = ""
	}
	for _, l := range merged(own) {
		p.Units = append(p.Units, stock.Units{Variant: l.Variant, Qty: l.Qty, Returned: l.Returned, Discarded: l.Discarded})
	}
	return p
}

func planned(p *ledger.Plan, a stock.Address) []stock.Wanted {
	for _, part := range p.Parts {
		if part.Address == a {
			return part.Lines
		}
	}
	return nil
}

// participants returns the other ledgers that have lines.
func (r *row) participants() (others []stock.Address) {
	for _, l := range r.lines() {
		if l.Address != r.address() && !slices.Contains(others, l.Address) {
			others = append(others, l.Address)
		}
	}
	return others
}

func (r *row) several() bool { return r.order.Cart != nil && r.participants() != nil }

func (o *Oracle) beginPlace(s *sku, at stock.Position, c *ledger.BeginPlace) stock.Outcome {
	if r := s.byKey(scopeOf(&c.Meta)); r != nil {
		return replayLines(r, c)
	}
	return o.unlessRefused(s, at, c, func() stock.Outcome {
		d := s.demandOf(c.Caller, ledger.Ask{User: c.User, Lines: planned(&c.Plan, s.address()), Ticket: c.Plan.Ticket})
		switch no := s.checkPlan(&c.Plan); {
		case late(&c.Meta, at.Now):
			return refuse(stock.DeadlineExceeded)
		case no.Code != 0:
			return no
		case d.qty() == 0:
			return refuse(stock.Outdated)
		case s.checkSeveral().Code != 0:
			return s.checkSeveral()
		}
		if no := o.checkOwn(s, at, &c.Plan, d); no.Code != 0 {
			return no
		}
		order := stock.Order{SKU: c.SKU, User: c.User, Caller: c.Caller, Key: c.Key, ClientRef: c.ClientRef, Mode: stock.ModeHold}
		r := s.add(o.issuer, order, false)
		r.placing = true
		r.digest = c.Lines
		d.order = r.order.ID
		return s.begin(r, at, &transaction{Plan: c.Plan}, d)
	})
}

func replayLines(r *row, c *ledger.BeginPlace) stock.Outcome {
	differs := differing(
		field{"user", c.User == r.order.User},
		field{"lines", c.Lines == r.digest},
		field{"client_ref", c.ClientRef == r.order.ClientRef})
	switch {
	case r.fence:
		return refuse(stock.Fenced)
	case differs != nil:
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: differs})
	case r.placing:
		return r.join()
	}
	return replayOriginal(r)
}

// checkSeveral returns zero if the SKU can share an order with others.
func (s *sku) checkSeveral() stock.Outcome {
	switch {
	case s.row.Mode != stock.ModeHold:
		return invalidValue("lines", "can have several SKUs only if all are in mode hold")
	case hasRanksOrWaves(&s.row.Spec):
		return invalidValue("lines", "cannot have a SKU with ranks or waves beside other SKUs; order that SKU by itself")
	}
	return stock.Outcome{}
}

func refusedBy(sku string, no stock.Outcome) stock.Outcome {
	d := *cmp.Or(no.Detail, new(stock.Detail))
	d.SKU = sku
	return refuseWith(no.Code, d)
}

// checkPlan returns the outcome of a plan that cannot begin, or zero.
func (s *sku) checkPlan(p *ledger.Plan) stock.Outcome {
	switch {
	case p.Refusal != nil:
		return refusedBy(p.Refusal.SKU, stock.Outcome{Code: p.Refusal.Code, Detail: p.Refusal.Detail})
	case len(p.Parts) == 0:
		return refuse(stock.Outdated)
	case s.checkSeveral().Code != 0 && (len(p.Parts) > 1 || p.Parts[0].Address != s.address() || slices.ContainsFunc(p.Parts[0].Lines, isDerived)):
		return refusedBy(s.row.SKU, s.checkSeveral())
	}
	return stock.Outcome{}
}

// checkOwn decides the units that a plan needs of the coordinator.
func (o *Oracle) checkOwn(s *sku, at stock.Position, p *ledger.Plan, d demand) stock.Outcome {
	switch _, no := o.decideDemand(s, at, d); {
	case !no.Code.Refused():
		return no
	case p.Optional:
		return refuse(stock.Outdated)
	default:
		return refusedBy(s.row.SKU, no)
	}
}

func (o *Oracle) beginChange(s *sku, r *row, at stock.Position, c *ledger.BeginChange) stock.Outcome {
	if r.lastChange == c.Key {
		return r.outcome()
	}
	if s.due(r, at.Now) && !s.row.Broken && !late(&c.Meta, at.Now) {
		s.release(r, at)
	}
	latest := s.latestDeadline(r)
	if c.Plan.MaxHoldMS > 0 {
		latest = min(latest, at.Now.Add(c.Plan.MaxHoldMS))
	}
	switch no := s.checkPlan(&c.Plan); {
	case !r.pending() || r.order.User == "":
		return invalidState(r, 0)
	case c.Revision != r.order.Revision():
		return revisionMismatch(r)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case r.open != nil && r.open.change == c.Key:
		return r.join()
	case r.open != nil:
		return refuse(stock.Busy)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case no.Code != 0:
		return no
	case c.ExpiresAt > latest && c.ExpiresAt > r.shortenedBy(&c.Plan, at.Now):
		return holdEndsBy(r, latest)
	}
	for _, p := range c.Plan.Parts {
		more := wantedGoods(p.Lines) > goodsIn(linesOf(r.lines(), p.Address))
		if more && r.shortenedBy(&c.Plan, at.Now)-at.Now > latest-r.holdStart() {
			return refuseWith(stock.HoldAboveMax, stock.Detail{Limit: int64(latest - r.holdStart()), Reason: stock.ReasonMoreGoods})
		}
	}
	d := s.demandOf(r.order.Caller, ledger.Ask{Order: c.Order, User: r.buyer, Lines: planned(&c.Plan, s.address()), Ticket: c.Plan.Ticket})
	if no := o.checkOwn(s, at, &c.Plan, d); no.Code != 0 {
		return no
	}
	for _, order := range []*stock.Order{&r.first, &r.order} {
		order.Cart = cmp.Or(order.Cart, &stock.Cart{Revision: 1, Contents: stock.Contents{Lines: order.Lines()}})
	}
	return s.begin(r, at, &transaction{Plan: c.Plan, change: c.Key, expiresAt: c.ExpiresAt}, d)
}

func revisionMismatch(r *row) stock.Outcome {
	return refuseWith(stock.RevisionMismatch, stock.Detail{Revision: r.order.Revision()})
}

// changedFrom reports whether a payment was made for another revision.
func (r *row) changedFrom(revision int64) bool {
	return revision != 0 && revision != r.order.Revision()
}

func (s *sku) latestDeadline(r *row) stock.Time {
	return cmp.Or(r.latest, r.holdStart().Add(s.maxHold()))
}

func holdEndsBy(r *row, latest stock.Time) stock.Outcome {
	return refuseWith(stock.HoldAboveMax, stock.Detail{Limit: int64(latest - r.holdStart())})
}

// shortenedBy returns the order's deadline after the plan's new lines have shortened it.
func (r *row) shortenedBy(p *ledger.Plan, now stock.Time) stock.Time {
	if p.HoldTTLMS == 0 {
		return r.order.ExpiresAt
	}
	return min(r.order.ExpiresAt, now.Add(p.HoldTTLMS))
}

func (s *sku) begin(r *row, at stock.Position, t *transaction, d demand) stock.Outcome {
	r.seq++
	r.open = t
	r.until = at.Now + 5000
	t.own = s.contents(d).Lines
	s.reserve(at, d, record{seq: r.seq, until: r.until, late: t.payment != ""})
	if out := r.join(); out.Transaction.Voters != nil {
		return out
	}
	if t.payment != "" {
		return s.commitLate(r, at, nil)
	}
	return s.commit(r, at, nil)
}

// rises reports whether a part needs units that an order lacks.
func rises(p stock.WantedPart, order []stock.Line) bool {
	lines := named(p.Address, p.Lines)
	had := linesOf(order, p.Address)
	return len(lines) < len(p.Lines) || beyond(lines, had) != nil || goodsIn(lines) > goodsIn(had)
}

// voters follow from the stored lines (R32).
func (r *row) voters() (voters []stock.WantedPart) {
	for _, p := range r.open.Parts {
		if p.Address != r.address() && (r.open.payment != "" || rises(p, r.lines())) {
			voters = append(voters, p)
		}
	}
	return voters
}

// join returns the open transaction.
func (r *row) join() stock.Outcome {
	return stock.Outcome{Code: stock.OK, Transaction: &stock.Transaction{
		Order: r.order.ID, Seq: r.seq, Until: r.until, Owner: r.order.Caller, User: r.order.User,
		Late: r.open.payment != "", Voters: r.voters(),
	}}
}

func (s *sku) byID(id stock.OrderID) *row {
	for _, r := range s.rows {
		if r.order.ID == id {
			return r
		}
	}
	return nil
}

func (s *sku) decide(at stock.Position, c *ledger.Decide) stock.Outcome {
	r := s.byID(c.Order)
	switch {
	case r == nil || r.open == nil || r.seq != c.Seq:
		return refuse(stock.Outdated)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case r.open.payment != "":
		return s.decideLate(r, at, c)
	case s.due(r, at.Now):
		s.release(r, at)
	case c.Commit && at.Now < r.until:
		return s.commit(r, at, c.Votes)
	default:
		s.abort(r, at)
	}
	return stock.Outcome{Code: stock.Aborted, Decision: r.decision()}
}

func (s *sku) commit(r *row, at stock.Position, votes []stock.Vote) stock.Outcome {
	t := r.open
	order := &r.order
	lines := slices.Clone(t.own)
	for _, vote := range votes {
		lines = append(lines, vote.Lines...)
	}
	for _, p := range t.Parts {
		if linesOf(lines, p.Address) == nil {
			lines = append(lines, named(p.Address, p.Lines)...)
		}
	}
	revision := max(order.Revision(), r.lostRevisions) + 1
	before := r.participants()
	s.keepTerms(r, votes)
	if r.placing {
		revision = 1
		order.State = stock.StateHeld
		order.CreatedAt = at.Now
		order.ExpiresAt = at.Now.Add(t.HoldTTLMS)
		r.latest = at.Now.Add(t.MaxHoldMS)
	} else {
		order.ExpiresAt = max(r.shortenedBy(&t.Plan, at.Now), t.expiresAt)
		if t.MaxHoldMS > 0 {
			r.latest = min(s.latestDeadline(r), at.Now.Add(t.MaxHoldMS))
		}
	}
	s.replaceUnits(r, at, s.takeRecord(order.ID), t.own)
	setContents(order, revision, stock.Contents{Lines: merged(lines), Dropped: t.Dropped})
	r.touch(at)
	if r.placing {
		r.first = r.order
	}
	r.placing = false
	r.open = nil
	r.lastChange = t.change
	if !r.several() {
		r.closesAt = 0
	}
	r.noteFormer(before...)
	s.addDecision(r, at)
	return r.outcome()
}

// keepTerms records the settings of the coordinator and the voters at a commit.
func (s *sku) keepTerms(r *row, votes []stock.Vote) {
	if r.windows == nil {
		r.windows = map[stock.Address]int64{}
	}
	r.windows[s.address()] = s.row.LatePaymentMS
	r.closesAt = max(r.closesAt, s.row.ClosesAt)
	for i, voter := range r.voters() {
		r.windows[voter.Address] = votes[i].LatePaymentMS
		r.closesAt = max(r.closesAt, votes[i].ClosesAt)
	}
}

// replaceUnits releases what an unpaid row and its vote have beyond the next lines. Tickets and
// auto_freeze see only the change of the sum.
func (s *sku) replaceUnits(r *row, at stock.Position, vote record, next []stock.Line) {
	rise := total(next) - r.order.Qty
	s.giveBack(r, -rise)
	if r.order.State == stock.StateHeld {
		s.unhold(at, beyond(append(r.own(), vote.takes...), next))
		s.noteTaken(at, r, r.order.Qty, total(next))
	}
}

// noteFormer records participants that need the next decision, unless they have lines.
func (r *row) noteFormer(old ...stock.Address) {
	for _, a := range old {
		if !slices.Contains(r.former, a) {
			r.former = append(r.former, a)
		}
	}
	r.former = slices.DeleteFunc(r.former, func(a stock.Address) bool { return linesOf(r.lines(), a) != nil })
}

// abort frees the key of a placement.
func (s *sku) abort(r *row, at stock.Position) {
	r.keyless = r.keyless || r.placing
	s.addDecision(r, at)
}

// addDecision must accompany every change of an order. It aborts an open transaction (R31).
func (s *sku) addDecision(r *row, at stock.Position) {
	if r.participant || (r.order.Cart == nil && !r.placing) {
		return
	}
	if r.open != nil {
		s.unhold(at, s.takeRecord(r.order.ID).takes)
		for _, voter := range r.voters() {
			r.noteFormer(voter.Address)
		}
		r.open = nil
	}
	r.seq++
	if r.since == 0 && len(r.former)+len(r.participants()) > 0 {
		r.since = at.Now
	}
}

// decision returns what the participants must still apply, or nil.
func (r *row) decision() *stock.Decision {
	if r == nil || r.open != nil || r.since == 0 {
		return nil
	}
	d := &stock.Decision{Status: r.status(), Owner: r.order.Caller, Since: r.since, Forget: r.stub}
	for _, a := range append(r.participants(), r.former...) {
		d.To = append(d.To, partOf(r.lines(), a))
	}
	return d
}

func (r *row) status() (s stock.Status) {
	if o := &r.order; !r.placing {
		s = stock.Status{
			State: o.State, Lines: o.Cart.Size(),
			CreatedAt: o.CreatedAt, ConfirmedAt: o.ConfirmedAt, EndedAt: max(o.CancelledAt, o.ExpiredAt, o.ReturnedAt),
		}
	}
	s.Order = r.order.ID
	s.Seq = r.seq
	if !r.stub {
		s.Until = r.until
	}
	return s
}

func (s *sku) finish(at stock.Position, c *ledger.Done) stock.Outcome {
	switch r := s.byID(c.Order); {
	case r.decision() == nil || r.seq != c.Seq:
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case r.placing:
		s.evict(r, at.Now)
	default:
		r.since = 0
		r.former = nil
	}
	return stock.Outcome{Code: stock.OK}
}

func (o *Oracle) skipLostRevisions(c *ledger.RaiseEpoch) {
	for _, s := range o.skus {
		for _, r := range s.rows {
			r.lostRevisions = 0
			if r.order.ID.Issuer != c.Issuer {
				r.lostRevisions = 1_000_000 * int64(c.Epoch)
			}
		}
	}
}
