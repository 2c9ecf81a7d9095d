package ledger

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

// Return refunds units of a sold order; Qty 0 means all remaining units. With Restock the units
// become available again, otherwise they leave the stock.
type Return struct {
	Meta
	Order stock.OrderID
	// SKU selects a line. Without it, all lines are returned, and Qty needs an order with one line.
	SKU     string
	Qty     int64
	Restock bool
}

// Kind implements [Request].
func (*Return) Kind() Kind { return KindReturn }

// Target implements [Request].
func (c *Return) Target() Target { return orderTarget(c.Order) }

func (c *Return) fields(codec *stock.Codec) {
	codeKeyed(codec, KindReturn, &c.Meta, 4)
	codec.OrderID(&c.Order)
	codec.SKUName(&c.SKU)
	codec.Int(&c.Qty)
	codec.Bool(&c.Restock)
}

func (c *Return) apply(l *Ledger) stock.Outcome {
	counter := c.Order.Counter
	r := l.order(c.Order)
	if r.state == 0 {
		return refuse(stock.OrderNotFound)
	}
	if out, known := c.preview(l); known {
		return out
	}
	k := l.cartOf(&r)
	if out := c.check(l, &r, k.Parts); out.Code != 0 {
		return out
	}
	before := k.PartOf(l.address())
	refund := c.addTo(k.Parts)
	after := k.PartOf(l.address())
	l.edit(counter, &r)
	if r.coordinator() {
		l.addDecision(counter, &r, k)
	}
	whole := !slices.ContainsFunc(k.Parts, func(p stock.Part) bool { return p.Returned < p.Qty })
	l.takeBack(counter, &r, after.Returned-before.Returned, after.Discarded-before.Discarded, whole)
	l.addReturn(c, &r, k.Parts)
	return stock.Outcome{Code: stock.OK, Order: l.view(counter, &r), RefundAmount: refund}
}

func (c *Return) selects(p *stock.Part) bool { return c.SKU == "" || c.SKU == p.SKU }

func (c *Return) check(l *Ledger, r *row, parts []stock.Part) stock.Outcome {
	lines := 0
	returnable := int64(0)
	for _, p := range parts {
		if c.selects(&p) {
			lines++
			returnable += p.Qty - p.Returned
		}
	}
	switch {
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case c.Qty < 0:
		return invalid("qty", "must not be negative")
	case lines == 0:
		return invalid("sku", "is not a line of the order")
	case lines > 1 && c.Qty > 0:
		return invalid("sku", stock.ReasonMissing)
	case r.state != stock.StateConfirmed:
		return refuseWith(stock.InvalidState, stock.Detail{State: r.state})
	case c.Qty > returnable, returnable == 0:
		return refuseWith(stock.InvalidState, stock.Detail{State: r.state, Returnable: returnable})
	case l.returns.Len() >= stock.MaxOrders:
		return invalid("sku", "has had as many returns as one can have")
	}
	return stock.Outcome{}
}

// addTo adds the returned units to the selected lines. It returns the refund.
func (c *Return) addTo(parts []stock.Part) (refund stock.Amount) {
	for i := range parts {
		if line := &parts[i]; c.selects(line) {
			units := cmp.Or(c.Qty, line.Qty-line.Returned)
			if units > 0 {
				refund = refund.Add(line.Amount.Refund(line.Returned, line.Returned+units, line.Qty))
			}
			line.Returned += units
			if !c.Restock {
				line.Discarded += units
			}
		}
	}
	return refund
}

// takeBack returns units of a sold row and saves it; edit must precede. The discarded units leave
// the stock. A coordinator has no units in the return of another line.
func (l *Ledger) takeBack(counter uint64, r *row, units, discarded int64, whole bool) {
	l.move(r.holder(), units-discarded, stageSold, stageFree)
	l.move(r.holder(), discarded, stageSold, stageDiscarded)
	l.balance.AddReturn(units-discarded, l.now)
	r.returned += units
	if whole {
		r.state = stock.StateReturned
		r.ended = l.now
	}
	if l.queue.covers(r.holder()) {
		l.queue.countEnd(r)
	}
	l.save(counter, r)
	if units > 0 || whole {
		l.transitions().Returned++
		l.recordFreed(stock.EventReturned, counter, r, units)
	}
}

// preview returns the outcome for a key that a return already uses.
func (c *Return) preview(l *Ledger) (stock.Outcome, bool) {
	caller, ok := l.findCaller(c.Caller)
	if !ok {
		return stock.Outcome{}, false
	}
	i, ok := l.returnKeys[scopedKey{caller, c.Key}]
	if !ok {
		return stock.Outcome{}, false
	}
	rt := l.returns.At(i)
	d := differing(
		comparison{"order", c.Order.Counter == rt.counter},
		comparison{"sku", c.SKU == rt.sku},
		comparison{"qty", c.Qty == rt.qty},
		comparison{"restock", c.Restock == rt.restock})
	if d != nil {
		return refuseWith(stock.IdempotencyKeyReused, stock.Detail{Differs: d}), true
	}
	r := l.find(rt.counter)
	o := l.view(rt.counter, &r)
	o.State = rt.state
	o.ReturnedQty = rt.total
	o.UpdatedAt = rt.at
	o.Version = rt.version
	o.ReturnedAt = 0
	if rt.state == stock.StateReturned {
		o.ReturnedAt = rt.at
	}
	if o.Cart != nil {
		rt.showTotals(o.Cart.Parts)
	}
	if !rt.paid {
		o.PaymentID = ""
	}
	return stock.Outcome{Code: stock.OK, Replayed: true, Current: r.state, Order: o, RefundAmount: l.refundOfReturn(rt, o)}, true
}

// refundOfReturn computes the refund of a stored return again, so that no record needs memory for
// it. o is the order as that return left it. The amounts of a sold order never change.
func (l *Ledger) refundOfReturn(rt *returnRecord, o *stock.Order) stock.Amount {
	previous := new(returnRecord)
	if rt.previous != 0 {
		previous = l.returns.At(rt.previous - 1)
	}
	if o.Cart == nil {
		return o.Amount.Refund(previous.total, rt.total, o.Qty)
	}
	before := slices.Clone(o.Cart.Parts)
	previous.showTotals(before)
	return refundBetween(before, o.Cart.Parts)
}

// showTotals resets the parts of a cart to the units that this return left.
func (rt *returnRecord) showTotals(parts []stock.Part) {
	totals := []byte(rt.totals)
	next := func() int64 {
		v, n := binary.Varint(totals)
		totals = totals[max(n, 0):]
		return v
	}
	for i := range parts {
		parts[i].Returned = next()
		parts[i].Discarded = next()
	}
}

func (l *Ledger) addReturn(c *Return, r *row, parts []stock.Part) {
	var totals []byte
	if r.coordinator() {
		for _, p := range parts {
			totals = binary.AppendVarint(binary.AppendVarint(totals, p.Returned), p.Discarded)
		}
	}
	rt := returnRecord{
		key: strings.Clone(c.Key), sku: strings.Clone(c.SKU), totals: string(totals),
		caller: l.internCaller(c.Caller), restock: c.Restock,
		paid: len(r.paymentID) > 0, state: r.state, qty: c.Qty,
		counter: c.Order.Counter, previous: l.lastReturn[c.Order.Counter], total: r.returned, at: l.now, version: l.index,
	}
	i := l.returns.Push(rt)
	l.hash += rt.hash(i)
	l.indexReturn(i, &rt)
}

func (l *Ledger) indexReturn(i uint64, rt *returnRecord) {
	if l.returnKeys == nil {
		l.returnKeys = make(map[scopedKey]uint64)
		l.lastReturn = make(map[uint64]uint64)
	}
	l.uses[rt.caller].records++
	l.returnKeys[scopedKey{rt.caller, rt.key}] = i
	l.lastReturn[rt.counter] = i + 1
}

// refundBetween returns the refund of all lines for a return that turns before into after.
func refundBetween(before, after []stock.Part) (sum stock.Amount) {
	for i, p := range after {
		if p.Returned > before[i].Returned {
			sum = sum.Add(p.Amount.Refund(before[i].Returned, p.Returned, p.Qty))
		}
	}
	return sum
}

func codeReturnRecord(c *stock.Codec, r *returnRecord) {
	c.Array(13)
	c.Text(&r.key, stock.MaxKeyBytes)
	c.SKUName(&r.sku)
	c.Text(&r.totals, maxCartBytes)
	stock.Uint(c, &r.caller, math.MaxUint32)
	c.Bool(&r.restock)
	c.Bool(&r.paid)
	stock.Uint(c, &r.state, stock.StateReturned)
	c.Int(&r.qty)
	stock.Uint(c, &r.counter, math.MaxUint64)
	stock.Uint(c, &r.previous, math.MaxUint64)
	c.Int(&r.total)
	c.Time(&r.at)
	stock.Uint(c, &r.version, math.MaxUint64)
}

// returnRecord is an accepted Return, kept so that a retry gets the same outcome.
type returnRecord struct {
	key string
	// sku is as requested. totals has the returned units of a cart's parts afterwards, as varints.
	sku, totals string

	caller   uint32
	restock  bool
	paid     bool
	state    stock.State
	qty      int64 // as requested; 0 means all remaining units
	counter  uint64
	previous uint64 // position + 1 of the order's previous return
	total    int64  // the order's returned units, including this return
	at       stock.Time
	version  uint64
}

func (r *returnRecord) hash(i uint64) uint64 {
	if r.counter == 0 {
		return 0
	}
	d := statehash.Digest(i)
	d.Words(uint64(r.state) | bit(r.restock)<<8 | bit(r.paid)<<9 | uint64(r.caller)<<32)
	d.Texts(r.key, r.sku, r.totals)
	d.Words(uint64(r.qty), r.counter, r.previous, uint64(r.total), uint64(r.at), r.version)
	return uint64(d)
}
