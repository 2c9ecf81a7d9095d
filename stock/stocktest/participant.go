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
	units         int64
	// unpaid is set if the record counts towards MaxUnpaid.
	unpaid bool
}

// demand is what an order lacks of one SKU.
type demand struct {
	order         stock.OrderID
	caller, buyer string
	qty, units    int64
	holdTTLMS     int64
	ticket        *stock.Ticket
	rise          bool
	// single is set for a Place, which alone has options and may become an entry.
	single bool
	ledger.PlaceOptions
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

// rowOf returns the order itself, or else the SKU's newest row for it, or else an empty row.
func (s *sku) rowOf(id stock.OrderID) *row {
	for _, r := range slices.Backward(s.rows) {
		if r.order.ID == id {
			return r
		}
		if r.participant && r.order.Cart.Cart == id {
			return r
		}
	}
	return new(row)
}

// units returns the units that the row has taken, including the returned ones.
func (r *row) units() int64 {
	if r.pending() || r.sold() {
		return r.order.Qty
	}
	return 0
}

func (s *sku) demandOf(caller string, a ledger.Ask) demand {
	r := s.rowOf(a.Order)
	v := s.recordOf(a.Order)
	has := r.units() + v.units
	d := demand{order: a.Order, caller: caller, buyer: a.User, qty: a.Qty, units: max(0, a.Qty-has), ticket: a.Ticket, rise: has > 0}
	if v.voted {
		d.buyer = v.buyer
	} else if d.rise {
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
	if no := s.checkSale(now, d); no.Code != 0 {
		return no
	}
	if d.units == 0 {
		return stock.Outcome{Code: stock.OK}
	}
	no = o.blocked(s, now, d)
	next := s.earliest()
	switch {
	case no.Code == 0:
		return stock.Outcome{Code: stock.OK}
	case next != nil && s.deadline(next) <= now, o.waits(s, now, d):
		return refuse(stock.Busy)
	default:
		return no
	}
}

// withoutPrepared returns a copy of the SKU in which the other orders have released the units that
// they prepared in the last second.
func (s *sku) withoutPrepared(now stock.Time, order stock.OrderID) *sku {
	other := *s
	other.records = slices.Clone(s.records)
	for i := range other.records {
		if v := &other.records[i]; v.order != order && now-v.at < 1000 {
			other.unhold(stock.Position{}, v.units)
			v.units = 0
			v.unpaid = false
		}
	}
	return &other
}

// waits reports whether a refused demand would pass without recently prepared units (R35).
func (o *Oracle) waits(s *sku, now stock.Time, d demand) bool {
	return s.checkSale(now, d).Code == 0 && o.blocked(s.withoutPrepared(now, d.order), now, d).Code == 0
}

func (o *Oracle) prepare(s *sku, at stock.Position, c *ledger.Prepare) stock.Outcome {
	d := s.demandOf(c.Caller, c.Ask)
	seq := max(s.rowOf(c.Order).seq, s.recordOf(c.Order).seq)
	switch {
	case s.deleted() || c.To != s.address():
		return refuse(stock.SKUNotFound)
	case s.row.Mode != stock.ModeHold:
		return notAllHeld()
	case s.row.Broken:
		return refuse(stock.Frozen)
	case c.Seq < seq, c.Until <= at.Now:
		return refuse(stock.Outdated)
	case c.Seq == seq && d.units == 0:
		return stock.Outcome{Code: stock.OK}
	case late(&c.Meta, at.Now):
		return refuse(stock.DeadlineExceeded)
	case d.units > 0:
		if no := o.refusal(s, at, d); no.Code != 0 {
			return no
		}
	}
	s.reserve(at, d, c.Seq, c.Until)
	return stock.Outcome{Code: stock.OK}
}

func (s *sku) reserve(at stock.Position, d demand, seq uint64, until stock.Time) {
	v := s.takeRecord(d.order)
	s.hadOrders = true
	s.users = append(s.users, d.buyer)
	s.records = append(s.records, record{
		order: d.order, seq: seq, until: until, at: at.Now, voted: true, caller: d.caller, buyer: d.buyer,
		units: v.units + d.units, unpaid: v.unpaid || (d.units > 0 && !d.rise),
	})
	if s.row.Mode == stock.ModeHold && d.units > 0 {
		s.row.Available -= d.units
		s.row.Held += d.units
		s.touch(at)
	}
}

// unhold releases prepared units.
func (s *sku) unhold(at stock.Position, units int64) {
	if units > 0 {
		s.row.Held -= units
		s.row.Available += units
		s.coverShortfall()
		s.touch(at)
	}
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
	case c.Part.Qty > r.units()+v.units:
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
	v := s.takeRecord(c.Order)
	s.unhold(at, v.units-max(0, c.Part.Qty-r.units()))
	if c.Part.Qty > 0 && r.units() == 0 {
		r = s.add(o.issuer, stock.Order{
			SKU: s.row.SKU, User: v.buyer, Caller: v.caller, ClientRef: c.ClientRef, State: stock.StateHeld, Mode: stock.ModeHold,
			CreatedAt: min(max(c.CreatedAt, s.row.CreatedAt), at.Now), Version: at.Index,
		}, false)
		r.participant = true
		r.keyless = true
		if strings.HasPrefix(v.buyer, erasedPrefix) {
			r.order.User = ""
		}
	}
	if r.participant {
		s.followOrder(r, at, c)
	} else {
		s.keepSeq(at.Now, c.Order, c.Seq, c.Until)
	}
}

// keepSeq keeps the sequence number of an order without a row, while a Prepare can arrive.
func (s *sku) keepSeq(now stock.Time, id stock.OrderID, seq uint64, until stock.Time) {
	if now < until && !s.deleted() && s.recordOf(id).seq == 0 {
		s.records = append(s.records, record{order: id, seq: seq, until: until})
	}
}

func (s *sku) followOrder(r *row, at stock.Position, c *ledger.Resolve) {
	r.seq = c.Seq
	r.until = c.Until
	r.touch(at)
	link := stock.Link{Cart: c.Order, Rows: c.Rows, Revision: c.Revision}
	switch {
	case !r.pending():
	case c.Part.Qty == 0:
		s.markCancelled(r, at, at.Now)
	default:
		r.order.Cart = &stock.Cart{Link: link}
		r.order.ExpiresAt = c.ExpiresAt
		s.setQty(r, at, c.Part.Qty)
		r.order.Amount = c.Part.Amount
	}
	switch {
	case !r.pending():
	case c.State == stock.StateCancelled:
		s.noteEnd(r, &s.history.abandoned)
		s.markCancelled(r, at, c.EndedAt)
	case c.State == stock.StateExpired:
		s.release(r, at)
	case c.State != stock.StateHeld:
		s.row.Held -= r.order.Qty
		s.sell(r, at, c.PaymentID)
		r.order.ConfirmedAt = c.ConfirmedAt
	}
	if r.sold() && c.Part.Returned > r.order.ReturnedQty {
		s.takeBack(r, at, c.Part.Returned-r.order.ReturnedQty, c.Part.Discarded-r.discarded, c.Part.Returned == c.Part.Qty)
		r.discarded = c.Part.Discarded
	}
}
