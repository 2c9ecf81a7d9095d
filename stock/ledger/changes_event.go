// This file encodes the events of the change feed while commands are applied, so every replica
// creates the same events (R30).

package ledger

import (
	"encoding/binary"
	"math"
	"math/bits"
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
//	event         length of the rest (uint16, little-endian), type, net, held, sold, payload
//	orderPayload  issuer, counter, qty, restocked, deadline, refund reason,
//	              user, key, client ref, payment ID, [Link in msgpack or an empty text,
//	              [entered, score, wavePayload, [amount, refund amount]]]
//	wavePayload   name, incentive
//	drawPayload   seed and digest (32 bytes each), public value
//	refundPayload orderPayload, owner, EvictedOrderMark or an empty text
//	skuPayload    delta, reason, changed fields, spec in msgpack
//
// Net is the available units or, if it is negative, the shortfall.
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
	b = append(b, 0, 0, byte(t))
	return appendNumber(appendNumber(appendNumber(b, l.balance.Net()), l.balance.Held()), l.balance.Sold())
}

// finish keeps the event that open began, and fills in its length.
func (e *eventBuffer) finish(b []byte) {
	length := len(b) - e.event - stock.EventLengthBytes
	if length > math.MaxUint16 {
		panic("stock: an event is too long for its length field")
	}
	binary.LittleEndian.PutUint16(b[e.event:], uint16(length))
	e.data = b
}

// close completes an event. It adds a second event if the SKU ran out or became available again.
func (e *eventBuffer) close(l *Ledger, b []byte) {
	e.finish(b)
	e.addLevel(l)
}

// recordLevel creates only the second event of close, for prepared units, which have no event.
func (l *Ledger) recordLevel() {
	if e := l.events(); e != nil && e.available > 0 && l.balance.Available() <= 0 {
		e.addLevel(l)
	}
}

func (l *Ledger) recordReleased(units int64) {
	if e := l.events(); e != nil {
		e.close(l, appendNumber(e.open(l, stock.EventReleased), units))
	}
}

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
	qty, restocked int64
	// placed is set for the first event of a single order, and first for that of a cart's row.
	placed *Place
	first  bool
	// reason and owner are set for a refund.
	reason stock.RefundReason
	owner  string
}

// recordOrder creates an event after an order and the balances have changed.
func (l *Ledger) recordOrder(t stock.EventType, counter uint64, r *row, c orderChange) {
	e := l.events()
	if e == nil {
		return
	}
	b := appendNumber(appendNumber(e.open(l, t), r.issuer), counter)
	b = append(appendNumber(appendNumber(appendNumber(b, c.qty), c.restocked), r.expires), byte(c.reason))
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
	extended := r.entry != rowEntry{} || r.amount.Present()
	switch {
	case c.reason != 0 && r.state == 0:
		b = appendText(appendText(b, c.owner), stock.EvictedOrderMark)
	case c.reason != 0:
		b = appendText(appendText(b, c.owner), "")
	case len(r.cart) > 0:
		b = appendText(b, stock.Encode((*stock.Codec).Link, new(r.link())))
	case extended:
		b = appendText(b, "")
	}
	if c.reason == 0 && extended {
		b = appendNumber(append(b, byte(bit(r.entry.entered))), uint32(r.entry.score))
		b = appendWave(b, l.allocation.wave(r.entry.wave))
		b = appendAmounts(b, t, r, c.qty)
	}
	e.close(l, b)
}

// appendAmounts appends nothing for a row without an amount. qty is that of the event.
func appendAmounts(b []byte, t stock.EventType, r *row, qty int64) []byte {
	if !r.amount.Present() {
		return b
	}
	refund := stock.NoAmount
	if t == stock.EventReturned {
		refund = r.amount.Refund(r.returned-qty, r.returned, r.qty)
	}
	return appendNumber(appendNumber(b, r.amount), refund)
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

var firstEvents = [...]stock.EventType{stock.StateOpen: stock.EventOpened, stock.StateHeld: stock.EventHeld, stock.StateConfirmed: stock.EventConfirmed, stock.StateEntered: stock.EventEntered}

func (l *Ledger) recordAccepted(c *Place, counter uint64, r *row) {
	l.recordOrder(firstEvents[r.state], counter, r, orderChange{qty: r.qty, placed: c})
}

// recordFreed creates the event of an order that gave up units.
func (l *Ledger) recordFreed(t stock.EventType, counter uint64, r *row, qty int64) {
	if e := l.events(); e != nil {
		l.recordOrder(t, counter, r, orderChange{qty: qty, restocked: max(0, l.balance.Available()-e.available)})
	}
}

func (l *Ledger) recordRefund(t stock.EventType, f *refundRecord) {
	if l.events() == nil {
		return
	}
	r := l.order(l.orderOfRefund(f))
	r.issuer = f.issuer
	r.paymentID = l.scratch(f.paymentID)
	l.recordOrder(t, f.counter, &r, orderChange{qty: r.qty, reason: f.reason, owner: l.callers[f.caller]})
}

// skuChange describes an event of the SKU itself.
type skuChange struct {
	delta   int64
	reason  string
	changed []string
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
	b := appendText(appendNumber(e.open(l, t), c.delta), c.reason)
	e.close(l, appendText(appendText(b, strings.Join(c.changed, ",")), spec))
}
