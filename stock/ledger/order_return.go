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
// become available again, otherwise they leave the stock. Coupons and budgets follow the goods;
// see returnCoupons.
type Return struct {
	Meta
	Order stock.OrderID
	// SKU, Variant and Ref select one line, and each may be omitted if the others suffice. Without
	// all three, all lines are returned, and Qty needs an order with one line of goods.
	SKU, Variant string
	// Ref is nil if it is omitted. An empty Ref selects the line without a label.
	Ref     *string
	Qty     int64
	Restock bool
}

// Kind implements [Request].
func (*Return) Kind() Kind { return KindReturn }

// Target implements [Request].
func (c *Return) Target() Target { return orderTarget(c.Order) }

func (c *Return) fields(codec *stock.Codec) {
	codeKeyed(codec, KindReturn, &c.Meta, 6)
	codec.OrderID(&c.Order)
	codec.SKUName(&c.SKU)
	codec.Text(&c.Variant, stock.MaxNameBytes)
	if stock.Present(codec, &c.Ref) {
		codec.Text(c.Ref, stock.MaxRefBytes)
	}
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
	selected := c.selectFrom(k.Lines)
	if out := c.check(l, &r, k.Lines, selected); out.Code != 0 {
		return out
	}
	before := slices.Clone(k.Lines)
	l.edit(counter, &r)
	for i := range k.Lines {
		if line := &k.Lines[i]; slices.Contains(selected, *line) {
			l.returnLine(&r, line, cmp.Or(c.Qty, line.Qty-line.Returned), c.Restock)
		}
	}
	l.returnCoupons(&r, k.Lines)
	if r.coordinator() {
		l.addDecision(counter, &r, k)
	}
	if returnableOf(k.Lines) == 0 {
		r.state = stock.StateReturned
		r.ended = l.now
	}
	if l.queue.covers(r.holder()) {
		l.queue.countEnd(&r)
	}
	l.save(counter, &r)
	l.transitions().Returned++
	returned, refund := returnedBetween(before, k.Lines, len(r.paymentID) > 0)
	l.recordReturned(counter, &r, returned)
	l.addReturn(c, &r, k.Lines)
	out := l.reply(counter, &r)
	out.RefundAmount = refund
	return out
}

// returnCoupons restocks the coupons and budgets once all goods are returned. The coupon of a gift
// also waits for that gift, or a buyer could keep one gift after another with a single coupon.
func (l *Ledger) returnCoupons(r *row, lines []stock.Line) {
	for i := range lines {
		coupon := &lines[i]
		keepsCoupon := func(line stock.Line) bool {
			isItsGift := line.Kind == stock.KindGift && line.Ref == coupon.Ref
			return line.Returned < line.Qty && (line.Kind == stock.KindGoods || isItsGift)
		}
		if coupon.Kind == stock.KindCoupon && !slices.ContainsFunc(lines, keepsCoupon) {
			l.returnLine(r, coupon, coupon.Qty-coupon.Returned, true)
		}
	}
}

// returnableOf counts the units of goods and gifts that the buyer still has.
func returnableOf(lines []stock.Line) (units int64) {
	for i := range lines {
		if lines[i].Kind != stock.KindCoupon {
			units += lines[i].Qty - lines[i].Returned
		}
	}
	return units
}

func (c *Return) ref() string {
	if c.Ref == nil {
		return ""
	}
	return *c.Ref
}

func (c *Return) wholeOrder() bool {
	return c.SKU == "" && c.Variant == "" && c.Ref == nil && c.Qty == 0
}

// selectFrom returns the lines that the return names. If lines of several kinds match, it means
// goods rather than a gift, and a gift rather than a coupon.
func (c *Return) selectFrom(lines []stock.Line) (selected []stock.Line) {
	if c.wholeOrder() {
		return slices.DeleteFunc(slices.Clone(lines), func(line stock.Line) bool { return line.Kind == stock.KindCoupon })
	}
	for _, kind := range [...]stock.LineKind{stock.KindGoods, stock.KindGift, stock.KindCoupon} {
		for i := range lines {
			if lines[i].Kind == kind && c.matches(&lines[i]) == len(selectors) {
				selected = append(selected, lines[i])
			}
		}
		if len(selected) > 0 {
			break
		}
	}
	return selected
}

// selectors are the fields that select a line.
var selectors = [...]string{"sku", "variant", "ref"}

// matches returns how many of the first selectors are omitted or agree with the line.
func (c *Return) matches(line *stock.Line) int {
	switch {
	case c.SKU != "" && c.SKU != line.SKU:
		return 0
	case c.Variant != "" && c.Variant != line.Variant:
		return 1
	case c.Ref != nil && *c.Ref != line.Ref:
		return 2
	}
	return len(selectors)
}

// missingSelector returns the first field in which sorted lines differ.
func missingSelector(lines []stock.Line) string {
	switch last := &lines[len(lines)-1]; {
	case last.SKU != lines[0].SKU:
		return "sku"
	case last.Variant != lines[0].Variant:
		return "variant"
	}
	return "ref"
}

func (c *Return) check(l *Ledger, r *row, lines, selected []stock.Line) stock.Outcome {
	matches := 0
	for i := range lines {
		matches = max(matches, c.matches(&lines[i]))
	}
	returnable := returnableOf(selected)
	switch {
	case l.broken:
		return refuse(stock.Frozen)
	case c.late(l.now):
		return refuse(stock.DeadlineExceeded)
	case c.Qty < 0:
		return invalid("qty", "must not be negative")
	case matches < len(selectors):
		return invalid(selectors[matches], "matches no line of the order; GET /v1/orders/{id} lists them")
	case len(selected) > 0 && selected[0].Kind == stock.KindCoupon:
		return invalid("sku", "is a coupon or a budget, which comes back with the last goods; return those instead")
	case len(selected) > 1 && !c.wholeOrder():
		return invalid(missingSelector(selected), stock.ReasonMissing)
	case r.state != stock.StateConfirmed:
		return refuseWith(stock.InvalidState, stock.Detail{State: r.state})
	case c.Qty > returnable, returnable == 0:
		return refuseWith(stock.InvalidState, stock.Detail{State: r.state, Returnable: returnable})
	case l.returns.Len() >= stock.MaxOrders:
		return invalid("sku", "has had as many returns as one can have")
	}
	return stock.Outcome{}
}

// returnLine adds the returned units to a line. Another SKU moves its units when it receives the
// decision.
func (l *Ledger) returnLine(r *row, line *stock.Line, units int64, restock bool) {
	discarded := units
	if restock {
		discarded = 0
	}
	line.Returned += units
	line.Discarded += discarded
	if line.Address == l.address() && units > 0 {
		v, _ := l.findVariant(line.Variant)
		l.takeBack(r, v, units, discarded)
	}
}

// takeBack returns sold units of one variant, of which the discarded ones leave the stock. Call it
// between edit and save.
func (l *Ledger) takeBack(r *row, v variant, units, discarded int64) {
	h := r.holder()
	h.variant = v
	l.move(h, units-discarded, stageSold, stageFree)
	l.move(h, discarded, stageSold, stageDiscarded)
	l.editBalance(v).AddReturn(units-discarded, l.now)
	l.saveBalance(v)
	r.returned += units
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
		comparison{"variant", c.Variant == rt.variant},
		comparison{"ref", c.ref() == rt.ref && (c.Ref != nil) == rt.hasRef},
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
		rt.showTotals(o.Cart.Lines)
	}
	if !rt.paid {
		o.PaymentID = ""
		o.PaidAmount = stock.NoAmount
		o.Waived = 0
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
	before := slices.Clone(o.Lines())
	if o.Cart == nil {
		before[0].Returned = previous.total
	} else {
		previous.showTotals(before)
	}
	_, refund := returnedBetween(before, o.Lines(), rt.paid)
	return refund
}

// showTotals resets the lines of a cart to the units that this return left.
func (rt *returnRecord) showTotals(lines []stock.Line) {
	totals := []byte(rt.totals)
	next := func() int64 {
		v, n := binary.Varint(totals)
		totals = totals[max(n, 0):]
		return v
	}
	for i := range lines {
		lines[i].Returned = next()
		lines[i].Discarded = next()
	}
}

func (l *Ledger) addReturn(c *Return, r *row, lines []stock.Line) {
	var totals []byte
	if r.coordinator() {
		for _, p := range lines {
			totals = binary.AppendVarint(binary.AppendVarint(totals, p.Returned), p.Discarded)
		}
	}
	rt := returnRecord{
		key: strings.Clone(c.Key), sku: strings.Clone(c.SKU), totals: string(totals),
		variant: strings.Clone(c.Variant), ref: strings.Clone(c.ref()), hasRef: c.Ref != nil,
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

// returnedBetween describes the return that turns before into after. Each of its lines has the
// returned units as its Qty, and their refund as its Amount. An unpaid order refunds 0 (R48).
func returnedBetween(before, after []stock.Line, paid bool) (lines []stock.Line, refund stock.Amount) {
	for i, line := range after {
		if line.Returned > before[i].Returned {
			line.Amount = line.Amount.Refund(before[i].Returned, line.Returned, line.Qty)
			if !paid && line.Amount.Present() {
				line.Amount = stock.AmountOf(0)
			}
			line.Qty = line.Returned - before[i].Returned
			lines = append(lines, line)
			refund = refund.Add(line.Amount)
		}
	}
	return lines, refund
}

func codeReturnRecord(c *stock.Codec, r *returnRecord) {
	c.Array(16)
	c.Text(&r.key, stock.MaxKeyBytes)
	c.SKUName(&r.sku)
	c.Text(&r.variant, stock.MaxNameBytes)
	c.Text(&r.ref, stock.MaxRefBytes)
	c.Bool(&r.hasRef)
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
	// sku, variant, ref and hasRef are as requested.
	sku, variant, ref string
	// totals has the returned units of a cart's lines afterwards, as varints.
	totals string

	caller   uint32
	hasRef   bool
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
	d.Words(uint64(r.state) | bit(r.restock)<<8 | bit(r.paid)<<9 | bit(r.hasRef)<<10 | uint64(r.caller)<<32)
	d.Texts(r.key, r.sku, r.variant, r.ref, r.totals)
	d.Words(uint64(r.qty), r.counter, r.previous, uint64(r.total), uint64(r.at), r.version)
	return uint64(d)
}
