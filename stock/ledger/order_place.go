// Step 10 of an order: the order is committed, and the SKU's earlier commands are applied.
// Ledger.Apply calls Place.apply, which decides the order and takes the stock. Every replica
// computes the same outcome. The actor replies with it in step 11.

package ledger

import (
	"cmp"
	"math"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// Place claims Qty units of a SKU for a user.
type Place struct {
	Meta
	SKU       string
	User      string
	Qty       int64
	ClientRef string
	// Amount is what the buyer pays for all units.
	Amount stock.Amount
	// HoldTTLMS replaces Spec.HoldTTLMS for this order, unless it is 0.
	HoldTTLMS int64
	// Ticket is nil unless the entry node verified a ticket for this SKU and user.
	Ticket *stock.Ticket
	// Options is nil if all its fields are zero.
	Options *PlaceOptions
}

// Kind implements [Request].
func (*Place) Kind() Kind { return KindPlace }

// Target implements [Request].
func (c *Place) Target() Target { return skuTarget(c.SKU) }

func (c *Place) fields(codec *stock.Codec) {
	codeKeyed(codec, KindPlace, &c.Meta, 8)
	codec.SKUName(&c.SKU)
	codec.Text(&c.User, stock.MaxUserBytes)
	codec.Int(&c.Qty)
	codec.Text(&c.ClientRef, stock.MaxClientRefBytes)
	codec.Amount(&c.Amount)
	codec.Int(&c.HoldTTLMS)
	if stock.Present(codec, &c.Ticket) {
		codec.Ticket(c.Ticket)
	}
	if stock.Present(codec, &c.Options) {
		codePlaceOptions(codec, c.Options)
	}
}

// apply accepts or refuses an order. Stock cannot go negative: accept runs only after
// checkStockAndLimits has found enough available units, and one goroutine applies all commands of
// the SKU. The order of the checks is the API's precedence of refusals.
func (c *Place) apply(l *Ledger) stock.Outcome {
	if out, known := l.replayOrder(c); known {
		return out
	}
	if refusal := l.repeatRefusal(&c.Meta); refusal != nil {
		return *refusal
	}
	if c.late(l.now) {
		return refuse(stock.DeadlineExceeded)
	}
	d := c.demand()
	out := l.checkSale(&d, l.now)
	if out.Code == 0 {
		d.user, d.known = l.userAt(c.User)
		d.entry = l.entering(l.now)
		out = l.checkStockAndLimits(&d)
		if out.Code.ForStock() && l.usesWaitlist(&d) {
			d.entry = true
			out = l.checkStockAndLimits(&d)
		}
		if out.Code == 0 {
			if !d.known {
				d.user = l.newUser(c.User)
			}
			return l.accept(c, &d)
		}
		if l.waitsForPrepared(&d, l.now) {
			return refuse(stock.Busy)
		}
	}
	if c.Retry {
		l.outcomes.remember(refusalKey(&c.Meta), c.Deadline, l.now, out)
	}
	return out
}

// demand is what an order needs of one SKU. A Place and the steps of a cart share its checks.
type demand struct {
	// order is zero for a placement.
	order  stock.OrderID
	caller string
	// qty is the order's total, of which it lacks units.
	qty, units int64
	holdTTLMS  int64
	ticket     *stock.Ticket
	options    *PlaceOptions
	// user is valid only if known is set.
	user  uint32
	known bool
	// rise is set if the order has units of the SKU.
	rise bool
	// line is set in the steps of a cart. entry is set if the order takes no stock yet.
	line, entry bool
}

// demand omits the user, whose lookup is saved if the sale is not open.
func (c *Place) demand() demand {
	return demand{caller: c.Caller, qty: c.Qty, units: c.Qty, holdTTLMS: c.HoldTTLMS, ticket: c.Ticket, options: c.Options}
}

// repeatRefusal returns the remembered refusal of an earlier copy of a placement, or nil (R4).
func (l *Ledger) repeatRefusal(m *Meta) *stock.Outcome {
	r := l.outcomes.last(refusalKey(m))
	if r == nil || l.now >= r.Until {
		return nil
	}
	if m.Retry {
		l.outcomes.extend(refusalKey(m), m.Deadline)
	}
	return &r.Outcome
}

func refusalKey(m *Meta) outcomeKey {
	return outcomeKey{Space: spaceRefusals, Caller: m.Caller, Key: m.Key}
}

// replayOrder returns the outcome for a key that an order or a fence already uses.
func (l *Ledger) replayOrder(c *Place) (stock.Outcome, bool) {
	counter, ok := l.counterByKey(c.Caller, c.Key)
	if !ok {
		return stock.Outcome{}, false
	}
	r := l.find(counter)
	if r.state == stock.StateFence {
		return refuse(stock.Fenced), true
	}
	if len(r.cart) > 0 {
		return c.replayCart(l, counter, &r), true
	}
	first := l.viewAsPlaced(counter, &r)
	if d := c.differs(first); d != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: d}), true
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: r.state, Order: first}, true
}

// differs lists the fields in which c differs from the first order with its key.
func (c *Place) differs(first *stock.Order) []string {
	return append(differing(
		comparison{"user", c.User == first.User},
		comparison{"qty", c.Qty == first.Qty},
		comparison{"amount", c.Amount == first.Amount},
		comparison{"client_ref", c.ClientRef == first.ClientRef}),
		c.optionsDiffer(first.Entry)...)
}

// optionsDiffer does not compare Waitlist, which an order does not store.
func (c *Place) optionsDiffer(first *stock.Entry) []string {
	o := c.Options.orZero()
	e := cmp.Or(first, &stock.Entry{})
	return differing(comparison{"score", o.Score == e.Score}, comparison{"wave", o.Wave == e.Wave})
}

// copyTo sets the fields of o that the client chooses.
func (c *Place) copyTo(o *stock.Order) {
	o.User = c.User
	o.Key = c.Key
	o.Qty = c.Qty
	o.Amount = c.Amount
	o.ClientRef = c.ClientRef
}

// checkSale checks the rules that depend on neither stock nor the user's other orders.
func (l *Ledger) checkSale(d *demand, now stock.Time) stock.Outcome {
	switch {
	case d.qty < 1:
		return invalid("qty", "must be at least 1")
	case l.broken:
		return refuse(stock.Frozen)
	case l.recovers(d):
	case l.frozen:
		return l.refuseFrozen()
	case l.spec.OpensAt != 0 && now < l.spec.OpensAt:
		return refuseWith(stock.NotStarted, stock.Detail{OpensAt: max(l.spec.OpensAt, l.waveOf(d).OpensAt)})
	case l.closed(now):
		return refuseWith(stock.Ended, stock.Detail{ClosesAt: l.spec.ClosesAt})
	}
	if d.options != nil || l.allocation != nil || d.line {
		if out := l.checkOptions(d, now); out.Code != 0 {
			return out
		}
	}
	switch {
	case l.needsTicket(d) && !admitsTicket(&l.queue.Queue, d.ticket):
		return refuseTicket(&l.queue.Queue, d.ticket)
	case d.qty > l.spec.MaxQty:
		return refuseWith(stock.QtyAboveMax, stock.Detail{MaxQty: l.spec.MaxQty})
	case d.holdTTLMS == 0:
	case d.holdTTLMS < 0:
		return invalid("hold_ttl_ms", "must be at least 1")
	case l.conflict(stock.FeatureOwnHold) != nil:
		return l.conflict(stock.FeatureOwnHold).Refusal()
	case d.holdTTLMS > l.spec.MaxHold():
		return refuseWith(stock.HoldAboveMax, stock.Detail{Limit: l.spec.MaxHold()})
	}
	return stock.Outcome{}
}

func (l *Ledger) needsTicket(d *demand) bool { return l.spec.Queue && !d.rise && !l.recovers(d) }

// inFlight is the capacity reserved by proposed commands that are not yet applied. Negative values
// are capacity that may be released; see fitsWithoutPrepared.
type inFlight struct {
	units   int64
	waiting int64
	// used and unpaid belong to the demand's user.
	used   int64
	unpaid int32
}

// checkCapacity checks what the release of a due hold can change: whether the ticket is used up,
// the open-order limit, the user's limits and the stock. checkSale must have passed.
func (l *Ledger) checkCapacity(d *demand, f inFlight) stock.Code {
	used := l.usedBy(d.user, d.known)
	switch {
	case l.needsTicket(d) && l.ticketUsed(d):
		return stock.TicketUsed
	case l.spec.Mode != stock.ModeOnOrder && !d.rise && l.waiting+int64(len(l.records.voted))+f.waiting >= l.settings.MaxOpenOrders:
		return stock.Overloaded
	case l.spec.LimitPerUser > 0 && d.units > l.spec.LimitPerUser-used-f.used:
		return stock.LimitExceeded
	case l.spec.MaxUnpaid > 0 && !d.rise && l.unpaidOrders(d)+f.unpaid >= l.spec.MaxUnpaid:
		return stock.TooManyUnpaid
	}
	if code := l.checkUnits(d, f.units); code != 0 && !d.entry {
		return code
	}
	if d.units > math.MaxInt64-used || d.qty > stock.MaxStock || l.full() {
		return stock.InvalidValue
	}
	return 0
}

// full reports whether the SKU has run out of order counters. Apply refuses an order instead of
// overflowing (R8). Each vote may still need a row.
func (l *Ledger) full() bool { return l.rows.len()+uint64(len(l.records.voted)) >= stock.MaxOrders }

// refuseFull reports that the SKU has reached MaxOrders.
func refuseFull() stock.Outcome {
	return invalid("sku", "has had as many orders as one can have")
}

// checkUnits returns 0 if a demand may take its units now, besides those in flight.
func (l *Ledger) checkUnits(d *demand, inFlight int64) stock.Code {
	switch code := l.checkStock(d.units, inFlight); {
	case code != 0 || l.allocation == nil:
		return code
	case !l.allocation.fitsWave(l.entryOf(d).wave, d.units+inFlight):
		return stock.WaveSoldOut
	case l.recovers(d) && !l.usesWaitlist(d): // The lost order has had these units.
	case l.entriesGoFirst():
		return stock.EntriesWaiting
	}
	return 0
}

// checkDemand runs all checks of a demand whose user has been looked up.
func (l *Ledger) checkDemand(d *demand) stock.Outcome {
	if out := l.checkSale(d, l.now); out.Code != 0 {
		return out
	}
	return l.checkStockAndLimits(d)
}

// checkStockAndLimits refuses an order that exceeds the stock or a limit. Before it refuses, it
// releases due holds until the order fits (R3).
func (l *Ledger) checkStockAndLimits(d *demand) stock.Outcome {
	for released := int64(0); ; released++ {
		code := l.checkCapacity(d, inFlight{})
		if code == 0 {
			return stock.Outcome{}
		}
		if code == stock.InvalidValue || released >= l.settings.ExpiryBatch || !l.releaseOne() {
			return l.explain(code, d)
		}
	}
}

// releaseMayHelp reports whether apply would release a due hold before it refuses with the code.
func (l *Ledger) releaseMayHelp(code stock.Code, clock stock.Time) bool {
	due, ok := l.NextDue()
	return ok && due <= clock && code != stock.InvalidValue
}

// explain adds the details to a result of checkCapacity.
func (l *Ledger) explain(code stock.Code, d *demand) stock.Outcome {
	switch code {
	case stock.Overloaded:
		return tooManyOpen()
	case stock.InvalidValue:
		if l.full() {
			return refuseFull()
		}
		return refuseWith(code, stock.Detail{Field: "qty", Reason: "overflows a counter"})
	case stock.LimitExceeded:
		detail := &stock.Detail{Limit: l.spec.LimitPerUser}
		if d.known {
			detail.Used = l.usedBy(d.user, true)
			detail.Order = l.newestUnpaid(d.user, d.caller)
		}
		return stock.Outcome{Code: code, Detail: detail}
	case stock.TooManyUnpaid:
		return refuseWith(code, stock.Detail{
			Limit: int64(l.spec.MaxUnpaid), Used: int64(l.unpaidOrders(d)), Order: l.newestUnpaid(d.user, d.caller),
		})
	}
	return l.explainStock(code)
}

func tooManyOpen() stock.Outcome {
	return refuseWith(stock.Overloaded, stock.Detail{Bound: "max_open_orders_per_sku"})
}

// accept stores the order, and deducts the stock unless the order is an entry.
func (l *Ledger) accept(c *Place, d *demand) stock.Outcome {
	r := row{
		key: l.scratch(c.Key), clientRef: l.scratch(c.ClientRef), qty: c.Qty, created: l.now, firstVersion: l.index,
		user: d.user, caller: l.internCaller(c.Caller), issuer: l.issuer, state: l.initialState(), amount: c.Amount,
	}
	if l.allocation != nil || d.entry {
		r.entry = l.entryOf(d)
	}
	if d.entry {
		r.state = stock.StateEntered
	}
	l.move(r.holder(), c.Qty, stageFree, stageOf(r.state))
	if r.state == stock.StateConfirmed {
		r.confirmed = l.now
	}
	if r.pending() {
		r.expires = l.now.Add(cmp.Or(c.HoldTTLMS, l.spec.HoldTTLMS))
	}
	l.queue.countOrder(c.Qty)
	l.transitions().Accepted++
	counter := l.add(&r)
	l.linkOrder(r.user, uint32(counter))
	if d.entry {
		l.enter(counter, &r)
	}
	l.recordAccepted(c, counter, &r)
	if r.pending() {
		l.due.Push(deadline.Item{At: r.expires, Counter: counter})
	}
	if l.journal.noReply {
		return stock.Outcome{Code: stock.OK}
	}
	o := l.newOrder()
	l.baseView(o, counter, &r)
	c.copyTo(o)
	return stock.Outcome{Code: stock.OK, Order: o}
}

func (l *Ledger) initialState() stock.State {
	switch l.spec.Mode {
	case stock.ModeOnOrder:
		return stock.StateConfirmed
	case stock.ModeOnPayment:
		return stock.StateOpen
	}
	return stock.StateHeld
}
