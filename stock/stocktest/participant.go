// This file is the oracle's participant of a cart: steps 1, 3 and 5 (R33 and R35).

package stocktest

import (
	"slices"
	"strings"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// record is a vote that no Resolve has followed. Without voted, it only keeps a sequence number.
type record struct {
	order         stock.OrderID
	seq           uint64
	until, at     stock.Time
	voted         bool
	caller, buyer string
	// takes are held. Only units, the rise of the order's sum, count for the user.
	takes []stock.Line
	units int64
	goods int64
	// pick has the lines of the last vote, if that had any_of, or the gifts that it dropped.
	pick stock.Contents
	late bool
	// unpaid is set if the record counts towards MaxUnpaid.
	unpaid bool
}

func (s *sku) recordOf(id stock.OrderID) record {
	for _, v := range s.records {
		if v.order == id {
			return v
		}
	}
	return record{}
}

func (s *sku) takeRecord(id stock.OrderID) record {
	v := s.recordOf(id)
	s.records = slices.DeleteFunc(s.records, func(v record) bool { return v.order == id })
	return v
}

func (s *sku) votes() (n int64) {
	for _, v := range s.records {
		if v.voted {
			n++
		}
	}
	return n
}

// rowOf returns the order itself, or else its reservation, or else an empty row.
func (s *sku) rowOf(id stock.OrderID) *row {
	for _, r := range slices.Backward(s.rows) {
		if r.order.ID == id {
			return r
		}
		if r.participant && r.of == id {
			return r
		}
	}
	return new(row)
}

// units returns the units that the row has taken, including the returned ones.
func (r *row) units() []stock.Line {
	if r.pending() || r.sold() {
		return r.own()
	}
	return nil
}

// covers reports whether the reserved and prepared units of an order include those of a part.
func (s *sku) covers(order stock.OrderID, p stock.Part) bool {
	return beyond(unitsIn(p), append(s.rowOf(order).units(), s.recordOf(order).takes...)) == nil
}

// unitsIn returns a line for each variant of a part, without its returns.
func unitsIn(p stock.Part) (lines []stock.Line) {
	for _, u := range p.Units {
		lines = append(lines, stock.Line{Address: p.Address, Variant: u.Variant, Qty: u.Qty})
	}
	return lines
}

func (s *sku) demandOf(caller string, a ledger.Ask) demand {
	r := s.rowOf(a.Order)
	v := s.recordOf(a.Order)
	d := demand{
		PlaceOptions: ledger.PlaceOptions{Lines: a.Lines, Wave: r.entry().Wave},
		order:        a.Order, caller: caller, buyer: a.User, ticket: a.Ticket,
		has: append(r.units(), v.takes...), counted: total(r.units()) + v.units,
		hadGoods: max(goodsIn(r.units())-r.derived, v.goods),
	}
	if v.voted {
		d.buyer = v.buyer
	} else if d.rise() {
		d.buyer = r.buyer
	}
	return d
}

// Check answers step 1 on an idle leader. It returns OK without the SKU.
func (o *Oracle) Check(now stock.Time, q *ledger.Check) stock.Outcome {
	s, no := o.find(q.SKU)
	if s == nil {
		return no
	}
	d := s.demandOf(q.Caller, q.Ask)
	d.holdTTLMS = q.HoldTTLMS
	d.several = q.Several
	d, no = s.fit(d, func(d demand) stock.Outcome {
		if no := s.checkSale(now, d); no.Code != 0 {
			return no
		}
		no := o.blocked(s, now, d)
		switch next := s.earliest(); {
		case no.Code == 0:
		case s.awaitsRelease(now, d, no), o.waits(s, now, d):
			return refuse(stock.Busy)
		case no.Code == stock.InvalidValue, s.aboutVariants(no) && (len(d.Lines) == 1 || s.votes() == 0):
		case next != nil && s.deadline(next) <= now:
			return refuse(stock.Busy)
		}
		return no
	})
	if no.Code != 0 {
		return no
	}
	out := s.yes(stock.Contents{})
	if slices.ContainsFunc(q.Lines, func(l stock.Wanted) bool { return l.Optional || len(l.AnyOf) > 0 }) {
		out.Vote.Contents = s.contents(d)
	}
	return out
}

func (s *sku) yes(pick stock.Contents) stock.Outcome {
	vote := stock.Vote{Contents: pick, ClosesAt: s.row.ClosesAt, LatePaymentMS: s.row.LatePaymentMS}
	return stock.Outcome{Code: stock.OK, Vote: &vote}
}

// withoutPrepared returns a copy of the SKU in which the other orders have released the units that
// they prepared after a time.
func (s *sku) withoutPrepared(since stock.Time, order stock.OrderID) *sku {
	other := s.trial()
	for i := range other.records {
		if v := &other.records[i]; v.order != order && v.at > since {
			other.unhold(stock.Position{}, v.takes)
			v.units = 0
			v.unpaid = false
		}
	}
	return other
}

// waits reports whether a refused demand would find its units without recently prepared ones (R35).
func (o *Oracle) waits(s *sku, now stock.Time, d demand) bool {
	finds := func(s *sku) bool {
		code := o.blocked(s, now, d).Code
		return code == 0 || (code == stock.InvalidValue && d.anyOf().Qty > 0)
	}
	return s.votes() > 0 && !finds(s) && finds(s.withoutPrepared(now-1000, d.order))
}

func (o *Oracle) prepare(s *sku, at stock.Position, c *ledger.Prepare) stock.Outcome {
	d := s.demandOf(c.Caller, c.Ask)
	seq := max(s.rowOf(c.Order).seq, s.recordOf(c.Order).seq)
	switch {
	case s.deleted() || c.To != s.address():
		return refuse(stock.SKUNotFound)
	case s.checkSeveral().Code != 0:
		return s.checkSeveral()
	case s.row.Broken:
		return refuse(stock.Frozen)
	case c.Seq < seq, c.Until <= at.Now:
		return refuse(stock.Outdated)
	case c.Seq == seq && s.recordOf(c.Order).voted:
		return s.yes(s.recordOf(c.Order).pick)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case c.Late:
		return o.voteLate(s, at, c)
	}
	d.several = true
	d.votes = true
	switch _, no := o.decideDemand(s, at, d); {
	case no.Code == stock.Busy:
		return refuse(stock.Aborted)
	case no.Code != 0:
		return no
	}
	vote := record{seq: c.Seq, until: c.Until}
	if d.anyOf().Qty > 0 {
		vote.pick = s.contents(d)
	}
	s.reserve(at, d, vote)
	return s.yes(vote.pick)
}

// reserve takes the units of a demand that fits, and completes its vote.
func (s *sku) reserve(at stock.Position, d demand, vote record) {
	takes := beyond(s.contents(d).Lines, d.has)
	earlier := s.takeRecord(d.order)
	vote.order = d.order
	vote.at = at.Now
	vote.voted = true
	vote.caller = d.caller
	vote.buyer = d.buyer
	vote.takes = slices.Concat(earlier.takes, takes)
	vote.units = earlier.units + d.units()
	vote.goods = max(earlier.goods, wantedGoods(d.Lines))
	vote.unpaid = earlier.unpaid || (d.units() > 0 && !d.rise() && !vote.late)
	s.records = append(s.records, vote)
	s.hadOrders = true
	s.users = append(s.users, d.buyer)
	if s.row.Mode == stock.ModeHold {
		s.hold(at, takes)
	}
}

func needsUnits(state stock.State) bool {
	return state == stock.StateHeld || state == stock.StateConfirmed || state == stock.StateReturned
}

// follow applies a Resolve.
func (o *Oracle) follow(s *sku, at stock.Position, c *ledger.Resolve) stock.Outcome {
	r := s.rowOf(c.Order)
	v := s.recordOf(c.Order)
	switch {
	case c.Part.Address != s.address():
		return refuse(stock.OrderNotFound)
	case c.Seq <= max(r.seq, v.seq):
		return stock.Outcome{Code: stock.OK}
	case needsUnits(c.State) && !s.covers(c.Order, c.Part):
		return refuse(stock.OrderNotFound)
	case s.row.Broken:
		return refuse(stock.Frozen)
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	}
	o.applyStatus(s, at, c)
	return stock.Outcome{Code: stock.OK}
}

func (o *Oracle) applyStatus(s *sku, at stock.Position, c *ledger.Resolve) {
	r := s.rowOf(c.Order)
	lines := unitsIn(c.Part)
	covered := lines != nil && s.covers(c.Order, c.Part)
	v := s.takeRecord(c.Order)
	if len(v.takes) > 0 { // The feed reports the units now, even if they stay held.
		s.touch(at)
	}
	committed := covered && (needsUnits(c.State) || !v.late)
	if committed && r.units() == nil {
		r = o.addReservation(s, at, v)
	}
	if committed && r.pending() {
		s.replaceUnits(r, at, v, lines)
		r.derived = c.Part.Derived
		setContents(&r.order, 0, stock.Contents{Lines: lines})
	} else {
		s.unhold(at, v.takes)
	}
	if !r.participant {
		s.keepSeq(at.Now, c.Order, c.Seq, c.Until)
		return
	}
	r.seq = c.Seq
	r.until = c.Until
	r.touch(at)
	s.followOrder(r, at, c, v.late)
	if lines == nil && !r.sold() {
		s.evict(r, at.Now)
	}
}

// addReservation adds a held row without units, which replaces an ended row.
func (o *Oracle) addReservation(s *sku, at stock.Position, vote record) *row {
	s.rows = slices.DeleteFunc(s.rows, func(r *row) bool { return r.of == vote.order })
	r := s.add(o.issuer, stock.Order{SKU: s.row.SKU, User: vote.buyer, Caller: vote.caller, State: stock.StateHeld, Version: at.Index}, false)
	r.participant = true
	r.of = vote.order
	r.keyless = true
	if strings.HasPrefix(vote.buyer, erasedPrefix) {
		r.order.User = ""
	}
	return r
}

// keepSeq keeps the sequence number of an order without a row, while a Prepare can arrive.
func (s *sku) keepSeq(now stock.Time, id stock.OrderID, seq uint64, until stock.Time) {
	if now < until && !s.deleted() && s.recordOf(id).seq == 0 {
		s.records = append(s.records, record{order: id, seq: seq, until: until})
	}
}

func (s *sku) followOrder(r *row, at stock.Position, c *ledger.Resolve, paidLate bool) {
	switch {
	case !r.pending():
	case len(c.Part.Units) == 0:
		s.markCancelled(r, at, at.Now)
	case c.State == stock.StateCancelled:
		s.noteEnd(r, stock.StateCancelled)
		s.markCancelled(r, at, c.EndedAt)
	case c.State == stock.StateExpired:
		s.release(r, at)
	case c.State != stock.StateHeld:
		if !paidLate { // Otherwise the order has counted as abandoned.
			s.noteEnd(r, stock.StateConfirmed)
		}
		s.sellHeld(at, r.own())
		r.order.State = stock.StateConfirmed
	}
	if !r.sold() {
		return
	}
	after := r.own()
	for i, l := range after {
		if u := c.Part.Of(l.Variant); u.Returned > l.Returned {
			after[i].Returned = u.Returned
			after[i].Discarded = u.Discarded
		}
	}
	s.takeBack(r, at, after)
}

// Reservations returns the reservations in memory, by the number of their SKU and by order.
func (o *Oracle) Reservations() (all []ledger.Reservation) {
	for _, s := range o.skus {
		start := len(all)
		for _, r := range s.rows {
			if r.participant {
				all = append(all, ledger.Reservation{
					Order: r.of, Owner: r.order.Caller, User: r.order.User, Seq: r.seq, State: r.order.State,
					Units: partOf(r.lines(), s.address()).Units,
				})
			}
		}
		slices.SortFunc(all[start:], func(a, b ledger.Reservation) int { return a.Order.Compare(b.Order) })
	}
	return all
}

// Listed returns what a SKU lists for a user, the newest first. A reservation shows only the ID.
func (o *Oracle) Listed(number uint32, reader ledger.Reader, user string) (all []stock.Order) {
	s := o.skus[slices.IndexFunc(o.skus, func(s *sku) bool { return s.row.Number == number })]
	for _, r := range slices.Backward(s.rows) {
		switch {
		case r.order.User != user, !reader.Admin && r.order.Caller != reader.Caller:
		case r.participant:
			all = append(all, stock.Order{ID: r.of})
		case r.isOrder() && r.order.Qty > 0:
			all = append(all, r.order)
		}
	}
	return all
}
