// This file encodes the events of the change feed while commands are applied, so every replica
// creates the same events (R30).

package ledger

import (
	"encoding/binary"
	"math/bits"
	"slices"
	"strings"

	"holdfast/stock"
)

// maxKeptEventBytes limits the buffer that is reused after a large entry. Otherwise one burst
// would pin its memory.
const maxKeptEventBytes = 1 << 20

// eventBuffer holds encoded events until TakeEvents. It is not replicated state. The bytes go to
// the feed's files unchanged. They consist of runs, each with events of one SKU:
//
//	run           size and SKU number (uint32, little-endian), epoch, issuer, name, events
//	event         length of the rest (uint32, little-endian), type, net, held, sold,
//	              [shortfall, number of variants, variants], payload
//	variant       name, group, available, held, sold, shortfall
//	rowPayload    issuer, counter, qty, restocked, deadline, refund reason,
//	              user, key, client ref, payment ID
//	orderPayload  rowPayload, [linesPayload, [entered, score, wavePayload]]
//	linesPayload  revision, total, paid amount, number of lines, lines
//	line          an empty text or another SKU and its number, variant, ref, kind, unit price,
//	              discounts, qty, amount, refund
//	wavePayload   name, incentive
//	drawPayload   seed and digest (32 bytes each), public value
//	refundPayload rowPayload, owner, amount, EvictedOrderMark or an empty text and linesPayload
//	stockPayload  issuer, partition, SKU number and counter of the order, restocked, user
//	skuPayload    delta, reason, changed fields, spec in msgpack, variant
//
// Net is the available units minus the shortfall. Only a SKU with variants can have both.
//
// The table eventTypes selects the payload. Because of the length, a payload can gain fields at its
// end: an event that lacks them, for example in a file from before an upgrade, just ends earlier.
//
// A number is a count of bytes and then these bytes, little-endian; unlike a varint, that takes no
// loop. A text is its length as a uvarint and its bytes. Type and refund reason are single bytes.
type eventBuffer struct {
	data []byte
	// The last run starts at data[run] and has this number and epoch. Without a run, number is 0.
	run    int
	number uint32
	epoch  uint16
	// event is the position in data of the length of the last event.
	event int
	// available is the balance before the next event of the current command.
	available int64
	// moved has the variants that the next event of the current command reports.
	moved []variant
}

// RecordEvents makes all ledgers create events. Call it while no ledger is detached.
func (b *Book) RecordEvents() { b.journal.events = new(eventBuffer) }

// TakeEvents returns the events of the attached ledgers since the last call; see ReadEvents. Call
// it at least once per log entry. The result is valid until the next command.
func (b *Book) TakeEvents() []byte { return b.journal.events.take() }

// TakeEvents is Book.TakeEvents for a detached ledger.
func (l *Ledger) TakeEvents() []byte { return l.journal.events.take() }

func (e *eventBuffer) take() []byte {
	if e == nil {
		return nil
	}
	data := e.data
	e.data = data[:0]
	e.number = 0
	if cap(data) > maxKeptEventBytes {
		e.data = nil
	}
	return data
}

// fork returns the buffer for a detached ledger.
func (e *eventBuffer) fork() *eventBuffer {
	if e == nil {
		return nil
	}
	return new(eventBuffer)
}

// begin must be called before a command changes the ledger.
func (e *eventBuffer) begin(l *Ledger) {
	if e != nil {
		e.available = l.balance.Available()
		e.moved = e.moved[:0]
	}
}

// reportVariant adds the counters of a named variant to the next event of the current command.
func (l *Ledger) reportVariant(v variant) {
	if e := l.events(); e != nil {
		e.moved = append(e.moved, v)
	}
}

// open appends the fields that all events have. The caller passes the result to close.
func (e *eventBuffer) open(l *Ledger, t stock.EventType) []byte {
	b := e.data
	if e.number != l.number || e.epoch != l.epoch {
		e.run = len(b)
		e.number = l.number
		e.epoch = l.epoch
		b = binary.LittleEndian.AppendUint32(append(b, 0, 0, 0, 0), l.number)
		b = appendText(appendNumber(appendNumber(b, l.epoch), l.issuer), l.spec.SKU)
	}
	e.event = len(b)
	if l.Deleted() {
		t |= stock.EventAfterDeletion
	}
	b = appendNumber(append(b, 0, 0, 0, 0, byte(t)), l.balance.Available()-l.balance.Shortfall())
	b = appendNumber(appendNumber(b, l.balance.Held()), l.balance.Sold())
	if !l.hasVariants() {
		return b
	}
	b[e.event+stock.EventLengthBytes] |= byte(stock.EventWithVariants)
	return e.appendVariants(appendNumber(b, l.balance.Shortfall()), l)
}

// appendVariants appends the moved variants in the order of their creation, and forgets them.
func (e *eventBuffer) appendVariants(b []byte, l *Ledger) []byte {
	if len(e.moved) > 1 {
		slices.Sort(e.moved)
		e.moved = slices.Compact(e.moved)
	}
	b = appendNumber(b, int64(len(e.moved)))
	for _, number := range e.moved {
		label := &l.variants.labels[number-1]
		units := l.balanceOf(number)
		b = appendText(appendText(b, label.name), label.groupName)
		b = appendNumber(appendNumber(b, units.Available()), units.Held())
		b = appendNumber(appendNumber(b, units.Sold()), units.Shortfall())
	}
	e.moved = e.moved[:0]
	return b
}

// finish keeps the event that open began, and fills in its length.
func (e *eventBuffer) finish(b []byte) {
	binary.LittleEndian.PutUint32(b[e.event:], uint32(len(b)-e.event-stock.EventLengthBytes))
	e.data = b
}

// close completes an event. It adds a second event if the SKU ran out or became available again.
func (e *eventBuffer) close(l *Ledger, b []byte) {
	e.finish(b)
	e.addLevel(l)
}

// recordLevel creates only the second event of close, for prepared units, which have no event.
// The event that ends their transaction reports their variants.
func (l *Ledger) recordLevel() {
	e := l.events()
	if e == nil {
		return
	}
	e.moved = e.moved[:0]
	if e.available > 0 && l.balance.Available() <= 0 {
		e.addLevel(l)
	}
}

// recordStockChanged reports units that an order has moved without an order event of this SKU.
func (l *Ledger) recordStockChanged(order stock.OrderID, user uint32) {
	e := l.events()
	if e == nil {
		return
	}
	b := appendNumber(appendNumber(e.open(l, stock.EventStockChanged), order.Issuer), order.Partition)
	b = appendNumber(appendNumber(appendNumber(b, order.SKU), order.Counter), e.restocked(l))
	e.close(l, appendText(b, l.users.name(user, new(nameBuffer))))
}

// restocked returns the units that have become available since the previous event.
func (e *eventBuffer) restocked(l *Ledger) int64 { return max(0, l.balance.Available()-e.available) }

func (e *eventBuffer) addLevel(l *Ledger) {
	switch {
	case e.available > 0 && l.balance.Available() <= 0:
		e.finish(e.open(l, stock.EventDepleted))
	case e.available <= 0 && l.balance.Available() > 0:
		e.finish(e.open(l, stock.EventReplenished))
	}
	e.available = l.balance.Available()
	binary.LittleEndian.PutUint32(e.data[e.run:], uint32(len(e.data)-e.run))
}

func appendNumber[T ~int64 | ~uint64 | ~uint32 | ~uint16](b []byte, v T) []byte {
	n := (bits.Len64(uint64(v)) + 7) / 8
	return binary.LittleEndian.AppendUint64(append(b, byte(n)), uint64(v))[:len(b)+1+n]
}

func appendText[T string | []byte](b []byte, s T) []byte {
	if len(s) == 0 {
		return append(b, 0)
	}
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// orderChange is the part of an order's event that its row does not determine.
type orderChange struct {
	// placed is set for the first event of a Place, and first for that of a transaction.
	placed *Place
	first  bool
	// returned is set for a return; see recordReturned.
	returned []stock.Line
	// refund is set for the events of a refund.
	refund *refundRecord
}

var firstEvents = [...]stock.EventType{stock.StateOpen: stock.EventOpened, stock.StateHeld: stock.EventHeld, stock.StateConfirmed: stock.EventConfirmed, stock.StateEntered: stock.EventEntered}

// recordAccepted creates the first event of an order that one command has placed.
func (l *Ledger) recordAccepted(c *Place, counter uint64, r *row) {
	l.recordChange(firstEvents[r.state], counter, r, &orderChange{placed: c})
}

// recordPlaced creates the first event of an order that a transaction has placed.
func (l *Ledger) recordPlaced(counter uint64, r *row) {
	l.recordChange(firstEvents[r.state], counter, r, &orderChange{first: true})
}

// recordOrder creates a later event, after the order and the balances have changed.
func (l *Ledger) recordOrder(t stock.EventType, counter uint64, r *row) {
	l.recordChange(t, counter, r, &orderChange{})
}

// recordReturned creates the event of a return. Each of the lines has the units of this return as
// its Qty, and their refund as its Amount.
func (l *Ledger) recordReturned(counter uint64, r *row, returned []stock.Line) {
	l.recordChange(stock.EventReturned, counter, r, &orderChange{returned: returned})
}

func (l *Ledger) recordRefund(t stock.EventType, f *refundRecord) {
	if l.events() == nil {
		return
	}
	r := l.order(l.orderOfRefund(f))
	r.issuer = f.issuer
	r.paymentID = l.scratch(f.paymentID)
	l.recordChange(t, f.counter, &r, &orderChange{refund: f})
}

func (l *Ledger) recordChange(t stock.EventType, counter uint64, r *row, c *orderChange) {
	e := l.events()
	if e == nil {
		return
	}
	var reason stock.RefundReason
	if c.refund != nil {
		reason = c.refund.reason
	}
	b := appendNumber(appendNumber(e.open(l, t), r.issuer), counter)
	b = append(appendNumber(appendNumber(appendNumber(b, r.qty), e.restocked(l)), r.expires), byte(reason))
	switch {
	case c.placed != nil:
		b = appendText(appendText(b, c.placed.User), c.placed.Key)
	case c.first:
		b = appendText(appendText(b, l.users.name(r.user, new(nameBuffer))), r.key)
	case r.state != 0:
		b = appendText(appendText(b, l.users.name(r.user, new(nameBuffer))), "")
	default:
		b = appendText(appendText(b, ""), "")
	}
	b = appendText(appendText(b, r.clientRef), r.paymentID)
	if c.refund != nil {
		b = appendNumber(appendText(b, l.callers[c.refund.caller]), c.refund.amount)
	}
	switch {
	case c.refund != nil && r.state == 0:
		b = appendText(b, stock.EvictedOrderMark)
	case c.refund != nil:
		b = l.appendLines(appendText(b, ""), r, nil)
	case r.entry != rowEntry{}:
		b = append(l.appendLines(b, r, c.returned), byte(bit(r.entry.entered)))
		b = appendWave(appendNumber(b, uint32(r.entry.score)), l.allocation.wave(r.entry.wave))
	case len(r.cart) > 0, r.variant != 0, r.amount.Present(), r.paid.Present(), c.returned != nil:
		b = l.appendLines(b, r, c.returned)
	}
	e.close(l, b)
}

// appendLines appends the order's lines, or only the returned ones if there are any.
func (l *Ledger) appendLines(b []byte, r *row, returned []stock.Line) []byte {
	var lines []stock.Line
	if len(r.cart) == 0 {
		lines = []stock.Line{l.onlyLine(r)} // stays on the stack
	} else {
		lines = l.readCart(r).Lines
	}
	contents := stock.Contents{Lines: lines}
	b = appendNumber(appendNumber(appendNumber(b, r.revision()), contents.Total()), r.paid)
	if returned == nil {
		b = appendNumber(b, int64(len(lines)))
		for i := range lines {
			b = l.appendLine(b, &lines[i], lines[i].Qty, stock.NoAmount)
		}
		return b
	}
	b = appendNumber(b, int64(len(returned)))
	for _, back := range returned {
		i := slices.IndexFunc(lines, func(line stock.Line) bool { return line.Compare(&back) == 0 })
		b = l.appendLine(b, &lines[i], back.Qty, back.Amount)
	}
	return b
}

func (l *Ledger) appendLine(b []byte, line *stock.Line, qty int64, refund stock.Amount) []byte {
	if line.Address == l.address() {
		b = appendText(b, "")
	} else {
		b = appendNumber(appendText(b, line.SKU), line.Number)
	}
	b = appendText(appendText(b, line.Variant), line.Ref)
	b = appendText(appendNumber(append(b, byte(line.Kind)), line.UnitPrice), string(line.Discounts))
	return appendNumber(appendNumber(appendNumber(b, qty), line.Amount), refund)
}

func appendWave(b []byte, w *stock.Wave) []byte {
	return appendNumber(appendText(b, w.Name), w.Incentive)
}

func (l *Ledger) recordWaveOpened(w *stock.Wave) {
	if e := l.events(); e != nil {
		e.close(l, appendWave(e.open(l, stock.EventWaveOpened), w))
	}
}

func (l *Ledger) recordDrawn(a *allocation) {
	if e := l.events(); e != nil {
		b := append(append(e.open(l, stock.EventDrawn), a.Seed[:]...), a.Digest[:]...)
		e.close(l, appendText(b, a.PublicValue))
	}
}

// skuChange describes an event of the SKU itself.
type skuChange struct {
	delta   int64
	reason  string
	changed []string
	variant string
}

func (l *Ledger) recordSKU(t stock.EventType, c skuChange) {
	e := l.events()
	if e == nil {
		return
	}
	var spec []byte
	if t.Has(stock.FieldSettings) {
		spec = stock.Encode((*stock.Codec).Spec, new(l.currentSpec().WithTimes(l.createdAt, l.View().DrawsAt)))
	}
	if t == stock.EventCreated {
		for v := range variant(l.variantCount()) {
			l.reportVariant(v + 1)
		}
	}
	b := appendText(appendNumber(e.open(l, t), c.delta), c.reason)
	b = appendText(appendText(b, strings.Join(c.changed, ",")), spec)
	e.close(l, appendText(b, c.variant))
}
