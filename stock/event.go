// This file defines the events of the change feed and decodes them. eventtype.go has the table of
// their types, and ledger/changes_event.go creates them.

package stock

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
)

// Event is one change of a SKU or of one of its orders. Every replica creates the same events.
type Event struct {
	Type EventType
	// Issuer, the shard, Index, Number and Seq identify the event. Issuer is that of the cluster
	// that created the event. Number is the SKU's number. Seq counts the SKU's events in the log
	// entry, from 0.
	Issuer      Issuer
	Index       uint64
	Number, Seq uint32
	Epoch       uint16
	Time        Time
	SKU         string
	// SKUDeleted marks the events that follow EventDeleted. The name may belong to another SKU.
	SKUDeleted bool
	// The balances are those directly after the event.
	Stock, Available, Held, Sold, Shortfall int64
	// Variants has the new counters of the SKU's variants that the event has moved or created.
	// For EventEntered, it has those of the entry's variant.
	Variants []EventVariant

	Order OrderID
	// User and ClientRef are empty for a refund whose order has left memory.
	User, ClientRef string
	// Key is the idempotency key. Only the first event of an order has it.
	Key string
	// PaymentID is the order's payment, or the payment of a refund.
	PaymentID string
	// Owner is the key name that a refund belongs to.
	Owner string
	// Lines are the order's lines, or the returned lines in an EventReturned. An EventStockChanged
	// has none, and neither has a refund whose order has left memory.
	Lines    []EventLine
	Revision int64
	// Qty, Amount and RefundAmount are the sums over Lines. In the events of a refund, Amount is
	// that of the payment instead.
	Qty                  int64
	Amount, RefundAmount Amount
	// Total and PaidAmount are those of the whole order, also in an EventReturned.
	Total, PaidAmount Amount
	// Restocked units of SKU became available.
	Restocked int64
	ExpiresAt Time
	// Late marks the confirmation of an expired order.
	Late bool
	// Reason is that of a refund or an adjustment. For a freeze that no operator requested, it is
	// "broken" or "auto_freeze".
	Reason string

	// Score, Wave and Incentive are those of the order, or of the wave that has opened.
	Score     int32
	Wave      string
	Incentive int64
	// Won marks the EventHeld of an entry, which is not the first event of its order.
	Won bool
	// Seed, Digest and PublicValue are those of a draw.
	Seed, Digest Hash
	PublicValue  string

	// Delta is the change of the stock by a count, or the units of an adjustment.
	Delta int64
	// Variant is the variant of a count or an adjustment.
	Variant string
	// Spec is the spec after a creation or an update. Changed lists the updated fields by API name.
	Spec    *Spec
	Changed []string
}

// EventLine is a line of an order in an event.
type EventLine struct {
	Address
	Variant, Ref string
	Kind         LineKind
	// Qty is the line's quantity, or the units of a return.
	Qty int64
	// Amount is for all units of the line. An EventReturned has RefundAmount if it has Amount.
	Amount, RefundAmount Amount
	// UnitPrice and Discounts are set for priced goods. Discounts are for all units of the line.
	UnitPrice Amount
	Discounts Discounts
}

// EventVariant has the counters of a variant directly after an event.
type EventVariant struct {
	Name, Group                             string
	Stock, Available, Held, Sold, Shortfall int64
}

// Concerns reports whether the event belongs to a SKU, or has a line of it.
func (e *Event) Concerns(sku string) bool {
	return e.SKU == sku || slices.ContainsFunc(e.Lines, func(line EventLine) bool { return line.SKU == sku })
}

// ErrBadEvents means that ReadEvents got bytes that TakeEvents did not return.
var ErrBadEvents = errors.New("stock: malformed events")

// eventRun is a sequence of events of one SKU.
type eventRun struct {
	number uint32
	data   []byte
}

// ReadEvents decodes the events of the log entry at a position. data is the concatenation of the
// results of TakeEvents. The order of the calls of visit does not depend on which ledgers were
// detached: it is by SKU number, and within a SKU as applied. ReadEvents skips SKU numbers below
// from, reuses the Event, and stops when visit returns false.
func ReadEvents(data []byte, at Position, from uint32, visit func(*Event) bool) error {
	var runs []eventRun
	for len(data) > 0 {
		if len(data) < EventRunHeaderBytes {
			return ErrBadEvents
		}
		size := binary.LittleEndian.Uint32(data)
		number := binary.LittleEndian.Uint32(data[4:])
		if size < EventRunHeaderBytes || uint64(size) > uint64(len(data)) {
			return ErrBadEvents
		}
		if number >= from {
			runs = append(runs, eventRun{number, data[EventRunHeaderBytes:size]})
		}
		data = data[size:]
	}
	slices.SortStableFunc(runs, func(a, b eventRun) int { return cmp.Compare(a.number, b.number) })
	var e, next Event
	var body eventReader
	for _, run := range runs {
		if run.number != next.Number {
			next = Event{Index: at.Index, Time: at.Now, Number: run.number}
		}
		r := eventReader{rest: string(run.data)}
		next.Epoch = uint16(r.number())
		next.Issuer = Issuer(r.number())
		next.SKU = r.text()
		for ; r.rest != "" && !r.failed; next.Seq++ {
			e = next
			body = eventReader{rest: r.take(r.length())}
			if r.failed || !body.event(&e) {
				return ErrBadEvents
			}
			if !visit(&e) {
				return nil
			}
		}
		if r.failed {
			return ErrBadEvents
		}
	}
	return nil
}

// eventReader reads the format that eventBuffer describes. After the first failure, its results
// are meaningless.
type eventReader struct {
	rest   string
	failed bool
}

// event reads one event, and reports whether the input was exactly that. An unknown type is an
// error, because skipping it would leave a gap in the feed that no consumer could notice.
func (r *eventReader) event(e *Event) bool {
	stored := EventType(r.byte())
	e.Type = stored &^ (EventAfterDeletion | EventWithVariants)
	e.SKUDeleted = stored&EventAfterDeletion != 0
	net := r.number()
	e.Available = max(0, net)
	e.Shortfall = max(0, -net)
	e.Held = r.number()
	e.Sold = r.number()
	if stored&EventWithVariants != 0 {
		e.Shortfall = r.number()
		e.Available = net + e.Shortfall
		e.Variants = r.variants()
	}
	e.Stock = e.Available + e.Held + e.Sold
	readPayload := e.Type.Info().payload
	if readPayload == nil {
		return false
	}
	readPayload(r, e)
	return !r.failed && r.rest == ""
}

// variants reads what eventBuffer.appendVariants writes.
func (r *eventReader) variants() (list []EventVariant) {
	for n := r.number(); n > 0 && !r.failed; n-- {
		v := EventVariant{Name: r.text(), Group: r.text()}
		v.Available = r.number()
		v.Held = r.number()
		v.Sold = r.number()
		v.Shortfall = r.number()
		v.Stock = v.Available + v.Held + v.Sold
		list = append(list, v)
	}
	return list
}

// noPayload reads the payload of an event that has only its balances.
func noPayload(*eventReader, *Event) {}

// skuPayload reads what Ledger.recordSKU writes.
func skuPayload(r *eventReader, e *Event) {
	e.Delta = r.number()
	e.Reason = r.text()
	if changed := r.text(); changed != "" {
		e.Changed = strings.Split(changed, ",")
	}
	if spec := r.text(); spec != "" {
		e.Spec = new(Spec)
		r.failed = r.failed || Decode((*Codec).Spec, []byte(spec), e.Spec) != nil
	}
	e.Variant = r.text()
}

// orderPayload reads what Ledger.recordChange writes.
func orderPayload(r *eventReader, e *Event) {
	rowPayload(r, e)
	linesPayload(r, e)
	if r.rest != "" {
		e.Won = r.byte() != 0 && e.Type == EventHeld
		e.Score = int32(r.number())
		wavePayload(r, e)
	}
}

// linesPayload reads what Ledger.appendLines writes. Without that, the order has one plain line.
func linesPayload(r *eventReader, e *Event) {
	own := Address{e.SKU, e.Number}
	if r.rest == "" {
		e.Revision = 1
		e.Lines = []EventLine{{Address: own, Qty: e.Qty}}
		return
	}
	e.Revision = r.number()
	e.Total = Amount(r.number())
	e.PaidAmount = Amount(r.number())
	e.Qty = 0
	for n := r.number(); n > 0 && !r.failed; n-- {
		line := EventLine{Address: own}
		if sku := r.text(); sku != "" {
			line.Address = Address{sku, uint32(r.number())}
		}
		line.Variant = r.text()
		line.Ref = r.text()
		line.Kind = LineKind(r.byte())
		line.UnitPrice = Amount(r.number())
		line.Discounts = Discounts(r.text())
		line.Qty = r.number()
		line.Amount = Amount(r.number())
		line.RefundAmount = Amount(r.number())
		e.Lines = append(e.Lines, line)
		e.Qty += line.Qty
		e.Amount = e.Amount.Add(line.Amount)
		e.RefundAmount = e.RefundAmount.Add(line.RefundAmount)
	}
}

// wavePayload reads what appendWave writes.
func wavePayload(r *eventReader, e *Event) {
	e.Wave = r.text()
	e.Incentive = r.number()
}

// drawPayload reads what Ledger.recordDrawn writes.
func drawPayload(r *eventReader, e *Event) {
	copy(e.Seed[:], r.take(uint64(len(e.Seed))))
	copy(e.Digest[:], r.take(uint64(len(e.Digest))))
	e.PublicValue = r.text()
}

// stockPayload reads what Ledger.recordStockChanged writes.
func stockPayload(r *eventReader, e *Event) {
	e.Order.Issuer = Issuer(r.number())
	e.Order.Partition = Partition(r.number())
	e.Order.SKU = uint32(r.number())
	e.Order.Counter = uint64(r.number())
	e.Restocked = r.number()
	e.User = r.text()
}

// rowPayload reads the fields that the events of orders and refunds have in common.
func rowPayload(r *eventReader, e *Event) {
	e.Order = OrderID{Issuer: Issuer(r.number()), Partition: PartitionOf(e.SKU), SKU: e.Number, Counter: uint64(r.number())}
	e.Qty = r.number()
	e.Restocked = r.number()
	e.ExpiresAt = Time(r.number())
	e.Late = e.Type == EventConfirmed && e.ExpiresAt != 0 && e.Time >= e.ExpiresAt
	if reason := RefundReason(r.byte()); reason != 0 {
		e.Reason = reason.String()
	}
	e.User = r.text()
	e.Key = r.text()
	e.ClientRef = r.text()
	e.PaymentID = r.text()
}

// refundPayload reads what Ledger.recordRefund writes.
func refundPayload(r *eventReader, e *Event) {
	rowPayload(r, e)
	e.Owner = r.text()
	amount := Amount(r.number())
	if r.text() != EvictedOrderMark {
		linesPayload(r, e)
	}
	e.Amount = amount
}

func (r *eventReader) take(n uint64) (s string) {
	if n > uint64(len(r.rest)) {
		r.failed = true
		return ""
	}
	s = r.rest[:n]
	r.rest = r.rest[n:]
	return s
}

func (r *eventReader) byte() (b byte) {
	if s := r.take(1); s != "" {
		b = s[0]
	}
	return b
}

func (r *eventReader) length() uint64 {
	var b [EventLengthBytes]byte
	copy(b[:], r.take(EventLengthBytes))
	return uint64(binary.LittleEndian.Uint32(b[:]))
}

func (r *eventReader) number() int64 {
	var b [8]byte
	copy(b[:], r.take(uint64(r.byte())))
	return int64(binary.LittleEndian.Uint64(b[:]))
}

func (r *eventReader) text() string {
	size, n := binary.Uvarint([]byte(r.rest[:min(len(r.rest), binary.MaxVarintLen16)]))
	r.take(uint64(max(n, 1)))
	r.failed = r.failed || n <= 0
	return r.take(size)
}

// Position is where in the log a command is applied.
type Position struct {
	Index uint64
	// Now is log time: max(the proposal's clock, the previous log time).
	Now Time
}

const (
	// EventRunHeaderBytes covers the size and the SKU number that precede the events of one SKU.
	EventRunHeaderBytes = 8
	// EventAfterDeletion is the bit of an event's type byte that stores Event.SKUDeleted.
	EventAfterDeletion EventType = 1 << 7
	// EventWithVariants is the bit of that byte for a SKU that has variants.
	EventWithVariants EventType = 1 << 6
	// EventLengthBytes covers an event with MaxNewVariants of the longest names.
	EventLengthBytes = 4
)

// EvictedOrderMark is in the bytes of each event whose order has left memory. Such an event has no
// user, so a search for a user's name must look for the mark too.
const EvictedOrderMark = "\xffevicted"
