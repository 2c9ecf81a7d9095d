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
	// placing is set until the first commit, and participant for the row of another SKU's order.
	placing, participant bool
	seq                  uint64
	until                stock.Time
	// restocked counts the row's units in the SKU's ReturnedTotal.
	restocked int64
	// discarded counts a participant's units that were returned without restocking.
	discarded int64

	lines      uint64
	lastChange string
	// latest bounds the extensions, unless it is zero.
	latest stock.Time
	open   *transaction
	// since is zero if the last decision is acknowledged. former has the SKUs that need the
	// decision although they are not in the order.
	since  stock.Time
	former []stock.Address
}

type transaction struct {
	ledger.Plan
	// change is the key of a change, and expiresAt its extension.
	change    string
	expiresAt stock.Time
}

func (r *row) inProgress() bool { return r.open != nil || r.since != 0 }

func (r *row) address() stock.Address { return stock.Address{SKU: r.order.SKU, Number: r.order.ID.SKU} }

func (s *sku) address() stock.Address { return stock.Address{SKU: s.row.SKU, Number: s.row.Number} }

func partOf(parts []stock.Part, a stock.Address) stock.Part {
	for _, p := range parts {
		if p.Address == a {
			return p
		}
	}
	return stock.Part{}
}

// parts returns the committed lines.
func (r *row) parts() []stock.Part {
	if r.placing {
		return nil
	}
	return r.order.Parts()
}

// participants returns the parts on other ledgers.
func (r *row) participants(parts []stock.Part) (others []stock.Part) {
	for _, p := range parts {
		if p.Address != r.address() {
			others = append(others, p)
		}
	}
	return others
}

func singleLine(sku string, qty int64, amount stock.Amount) uint64 {
	return ledger.DigestLines([]ledger.Line{{SKU: sku, Qty: qty, Amount: amount}})
}

func (o *Oracle) beginPlace(s *sku, at stock.Position, c *ledger.BeginPlace) stock.Outcome {
	if r := s.byKey(scopeOf(&c.Meta)); r != nil {
		return replayLines(r, c)
	}
	return o.unlessRefused(s, at, c, func() stock.Outcome {
		own := partOf(c.Plan.Parts, s.address())
		d := s.demandOf(c.Caller, ledger.Ask{User: c.User, Qty: own.Qty, Ticket: c.Plan.Ticket})
		switch no := s.checkPlan(&c.Plan); {
		case late(&c.Meta, at.Now):
			return refuse(stock.DeadlineExceeded)
		case no.Code != 0:
			return no
		case own.Qty == 0:
			return refuse(stock.Outdated)
		case s.row.Mode != stock.ModeHold:
			return notAllHeld()
		}
		if no := o.checkOwn(s, at, &c.Plan, d); no.Code != 0 {
			return no
		}
		order := stock.Order{SKU: c.SKU, User: c.User, Caller: c.Caller, Key: c.Key, ClientRef: c.ClientRef, Mode: stock.ModeHold}
		r := s.add(o.issuer, order, false)
		r.placing = true
		r.lines = c.Lines
		d.order = r.order.ID
		return s.begin(r, at, &transaction{Plan: c.Plan}, d)
	})
}

func replayLines(r *row, c *ledger.BeginPlace) stock.Outcome {
	differs := differing(
		field{"user", c.User == r.order.User},
		field{"lines", c.Lines == r.lines},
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

func notAllHeld() stock.Outcome {
	return invalidValue("lines", "can have several SKUs only if all are in mode hold")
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
	case s.row.Mode != stock.ModeHold && (len(p.Parts) > 1 || p.Parts[0].Address != s.address()):
		return notAllHeld()
	case hasRanksOrWaves(&s.row.Spec) && (len(p.Parts) > 1 || p.Parts[0].Address != s.address()):
		return refusedBy(s.row.SKU, notInCart())
	}
	return stock.Outcome{}
}

// checkOwn decides the units that a plan needs of the coordinator.
func (o *Oracle) checkOwn(s *sku, at stock.Position, p *ledger.Plan, d demand) stock.Outcome {
	if d.units == 0 {
		return stock.Outcome{}
	}
	switch no := o.refusal(s, at, d); {
	case !no.Code.Refused():
		return no
	case o.waits(s, at.Now, d):
		return refuse(stock.Busy)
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
	case c.Revision != r.order.Link().Revision:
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
	own := partOf(c.Plan.Parts, s.address())
	d := s.demandOf(r.order.Caller, ledger.Ask{Order: c.Order, User: r.buyer, Qty: own.Qty, Ticket: c.Plan.Ticket})
	if no := o.checkOwn(s, at, &c.Plan, d); no.Code != 0 {
		return no
	}
	for _, order := range []*stock.Order{&r.first, &r.order} {
		order.Cart = cmp.Or(order.Cart, &stock.Cart{Link: order.Link(), Contents: stock.Contents{Parts: order.Parts()}})
	}
	return s.begin(r, at, &transaction{Plan: c.Plan, change: c.Key, expiresAt: c.ExpiresAt}, d)
}

func revisionMismatch(r *row) stock.Outcome {
	return refuseWith(stock.RevisionMismatch, stock.Detail{Revision: r.order.Link().Revision})
}

// changedFrom reports whether a payment was made for another revision.
func (r *row) changedFrom(revision int64) bool {
	return revision != 0 && revision != r.order.Link().Revision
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
	s.reserve(at, d, r.seq, r.until)
	if out := r.join(); out.Transaction.Voters != nil {
		return out
	}
	return s.commit(r, at)
}

// join returns the open transaction, whose voters follow from the stored lines (R32).
func (r *row) join() stock.Outcome {
	t := &stock.Transaction{Order: r.order.ID, Seq: r.seq, Until: r.until, Owner: r.order.Caller}
	for _, p := range r.participants(r.open.Parts) {
		if p.Qty > partOf(r.parts(), p.Address).Qty {
			p.Amount = stock.NoAmount
			t.Voters = append(t.Voters, p)
		}
	}
	return stock.Outcome{Code: stock.OK, Transaction: t}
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
	case s.due(r, at.Now):
		s.release(r, at)
	case c.Commit && at.Now < r.until:
		return s.commit(r, at)
	default:
		s.abort(r, at)
	}
	return stock.Outcome{Code: stock.Aborted, Decision: r.decision()}
}

func (s *sku) commit(r *row, at stock.Position) stock.Outcome {
	t := r.open
	order := &r.order
	own := partOf(t.Parts, s.address())
	link := stock.Link{Cart: order.Link().Cart, Rows: 1 + len(r.participants(t.Parts)), Revision: max(order.Link().Revision, r.lostRevisions) + 1}
	if link.Rows > 1 {
		link.Cart = order.ID
	}
	s.takeRecord(order.ID)
	r.noteFormer(r.parts(), t.Parts)
	if r.placing {
		link.Revision = 1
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
	s.setQty(r, at, own.Qty)
	order.Amount = own.Amount
	order.Cart = &stock.Cart{Link: link, Contents: t.Contents}
	r.touch(at)
	if r.placing {
		r.first = r.order
	}
	r.placing = false
	r.open = nil
	r.lastChange = t.change
	s.addDecision(r, at)
	return r.outcome()
}

// setQty changes the quantity of an unpaid row. Additional units must have been prepared.
func (s *sku) setQty(r *row, at stock.Position, qty int64) {
	if qty < r.order.Qty {
		s.freeUnits(r, at, r.order.Qty-qty)
	}
	if qty > r.order.Qty && r.order.State == stock.StateHeld {
		s.noteTaken(at, qty-r.order.Qty)
	}
	r.order.Qty = qty
}

// noteFormer records the participants in old that are not in next.
func (r *row) noteFormer(old, next []stock.Part) {
	for _, p := range r.participants(old) {
		if !slices.Contains(r.former, p.Address) {
			r.former = append(r.former, p.Address)
		}
	}
	r.former = slices.DeleteFunc(r.former, func(a stock.Address) bool { return partOf(next, a).Qty > 0 })
}

// abort frees the key of a placement.
func (s *sku) abort(r *row, at stock.Position) {
	r.keyless = r.placing
	s.addDecision(r, at)
}

// addDecision must accompany every change of an order. It aborts an open transaction (R31).
func (s *sku) addDecision(r *row, at stock.Position) {
	if r.participant || r.seq == 0 {
		return
	}
	if r.open != nil {
		s.unhold(at, s.takeRecord(r.order.ID).units)
		r.noteFormer(r.open.Parts, r.parts())
		r.open = nil
	}
	r.seq++
	if r.since == 0 && len(r.former)+len(r.participants(r.parts())) > 0 {
		r.since = at.Now
	}
}

// decision returns what the participants must still apply, or nil.
func (r *row) decision() *stock.Decision {
	if r == nil || r.open != nil || r.since == 0 {
		return nil
	}
	d := &stock.Decision{Status: r.status(), Owner: r.order.Caller, Since: r.since, To: r.participants(r.parts())}
	for _, a := range r.former {
		d.To = append(d.To, stock.Part{Address: a})
	}
	return d
}

func (r *row) status() (s stock.Status) {
	if o := &r.order; !r.placing {
		s = stock.Status{
			State: o.State, Revision: o.Link().Revision, Rows: o.Link().Rows, ClientRef: o.ClientRef, PaymentID: o.PaymentID,
			CreatedAt: o.CreatedAt, ExpiresAt: o.ExpiresAt, ConfirmedAt: o.ConfirmedAt, EndedAt: max(o.CancelledAt, o.ExpiredAt, o.ReturnedAt),
		}
	}
	s.Order = r.order.ID
	s.Seq = r.seq
	s.Until = r.until
	return s
}

func (s *sku) finish(at stock.Position, c *ledger.Done) stock.Outcome {
	switch r := s.byID(c.Order); {
	case r.decision() == nil || r.seq != c.Seq:
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case r.placing:
		s.evict(r)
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
