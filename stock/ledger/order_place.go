// Step 10 of an order: the order is committed, and the SKU's earlier commands are applied.
// Ledger.Apply calls Place.apply, which decides the order and takes the stock. Every replica
// computes the same outcome. The actor replies with it in step 11.

package ledger

import (
	"cmp"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// Place claims Qty units of a SKU for a user.
type Place struct {
	Meta
	SKU string
	// Variant is empty for a SKU without variants, and if Options has lines.
	Variant   string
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
	codeKeyed(codec, KindPlace, &c.Meta, 9)
	codec.SKUName(&c.SKU)
	codec.Text(&c.Variant, stock.MaxNameBytes)
	codec.Text(&c.User, stock.MaxUserBytes)
	codec.Int(&c.Qty)
	codec.Text(&c.ClientRef, stock.MaxClientRefBytes)
	codec.Amount(&c.Amount)
	codec.Int(&c.HoldTTLMS)
	if stock.Present(codec, &c.Ticket) {
		codec.Ticket(c.Ticket)
	}
	if !codec.Nil(c.Options == nil) {
		stock.Shared(codec, &c.Options, codePlaceOptions)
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
	var d demand
	c.demand(&d)
	out := l.checkSale(&d, l.now)
	if out.Code == 0 {
		userHash := xxhash.Sum64String(c.User)
		d.user, d.known = l.findUser(nameHash(userHash), []byte(c.User))
		d.entry = l.entering(l.now)
		out = l.checkStockAndLimits(&d)
		if out.Code.ForStock() && l.usesWaitlist(&d) {
			d.entry = true
			d.released = 0
			out = l.checkStockAndLimits(&d)
		}
		if out.Code == 0 && d.optional {
			out = l.addOptional(&d)
		}
		if out.Code == 0 {
			if !d.known {
				d.user = l.addUser(c.User, userHash)
			}
			return l.accept(c, &d)
		}
		if out.Code == stock.Busy || (out.Code != stock.InvalidValue && l.waitsForPrepared(&d, l.now)) {
			return refuse(stock.Busy)
		}
	}
	if c.Retry {
		l.outcomes.remember(refusalKey(&c.Meta), c.Deadline, l.now, out)
	}
	return out
}

// demand fills a zero demand with the required lines, which alone decide whether the order is
// refused. It omits the user, whose lookup is saved if the sale is not open.
func (c *Place) demand(d *demand) {
	d.caller = c.Caller
	d.name = c.Variant
	d.qty = c.Qty
	d.units = c.Qty
	d.holdTTLMS = c.HoldTTLMS
	d.ticket = c.Ticket
	d.options = c.Options
	if c.Options == nil || len(c.Options.Lines) == 0 {
		return
	}
	if lines := c.Options.Lines; isNamed(lines) {
		d.name = lines[0].Variant
		d.qty = lines[0].Qty
		d.units = max(0, d.qty)
		return
	}
	d.want(c.Options.Lines)
	d.optional = d.hasOptional()
	if d.optional {
		d.want(withOptional(d.lines, new([stock.MaxLines]bool)))
	}
}

// addOptional adds the optional lines that fit to the demand of a Place.
func (l *Ledger) addOptional(d *demand) stock.Outcome {
	d.want(d.options.Lines)
	return l.checkDemand(d)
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
	first := l.viewAsPlaced(counter, &r)
	if d := c.differs(r.keyed(first)); d != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: d}), true
	}
	if r.state == stock.StatePlacing {
		return l.joinTransaction(counter, &r, r.loadCart()), true
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: r.state, Order: first}, true
}

// accept stores the order, and deducts the stock unless the order is an entry.
func (l *Ledger) accept(c *Place, d *demand) stock.Outcome {
	r := row{
		key: l.scratch(c.Key), clientRef: l.scratch(c.ClientRef), qty: d.qty, created: l.now, firstVersion: l.index,
		user: d.user, caller: l.internCaller(c.Caller), issuer: l.issuer, state: l.initialState(), amount: c.Amount, variant: d.variant,
	}
	if l.allocation != nil || d.entry {
		r.entry = l.entryOf(d)
	}
	if d.entry {
		r.state = stock.StateEntered
	}
	if r.state == stock.StateConfirmed {
		r.confirmed = l.now
	}
	if r.pending() {
		r.expires = l.now.Add(cmp.Or(c.HoldTTLMS, l.spec.HoldTTLMS))
	}
	if len(c.Options.orZero().Lines) > 0 {
		l.storeLines(c, d, &r)
	}
	l.moveRow(&r, stageFree, stageOf(r.state))
	l.queue.countOrder(r.qty)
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
	o.User = c.User
	o.Key = c.Key
	o.ClientRef = c.ClientRef
	if len(r.cart) > 0 {
		l.showCart(o, l.viewCart(&r))
	}
	return stock.Outcome{Code: stock.OK, Order: o}
}

// storeLines puts the lines of a Place into its new row. It adds a cart only if necessary, so an
// order that picks one variant costs about as much as an order that names it.
func (l *Ledger) storeLines(c *Place, d *demand, r *row) {
	simple := isSimple(c.Options.Lines)
	if simple {
		r.anyOf = d.anyOfDigest
	}
	r.amount = c.Options.Lines[0].Amount
	if len(d.picks) > 0 {
		r.variant = d.picks[0].Variant
	}
	if simple && len(d.picks) <= 1 {
		return
	}
	r.placedQty, r.placedExpires = r.asPlaced()
	request := c.keyed().linesDigest(c.SKU)
	if lines := c.Options.Lines; isNamed(lines) {
		l.buf, r.cart = appendCopy(l.buf, l.journal.lastCart.newOrder(lines[0].At(l.address()), request))
		return
	}
	k := newCart(l.contentsOf(d), request)
	r.amount = k.SumOf(l.address()).Amount
	l.setCart(l.rows.len()+1, r, k)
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
