package stock

import (
	"fmt"
	"math"
	"slices"
)

// This file lists the fields of commands in the log, and of requests and outcomes between nodes.
// The lists of an order are beside their types, in order.go and row.go. Each list both encodes and
// decodes (see Codec), so changing a list changes stored bytes.

// message encodes or decodes a command or query as [kind, fields...]. Administrative commands are
// rare, so they use reflection instead of a list: [kind, [struct fields...]].
func (c *Codec) message(m any) {
	switch m := m.(type) {
	case *Place:
		c.place(m)
	case *Pay:
		c.keyed(KindPay, &m.Meta, 2)
		c.orderID(&m.Order)
		c.Text(&m.PaymentID, MaxNameBytes)
	case *MarkRefunded:
		c.keyed(KindMarkRefunded, &m.Meta, 2)
		c.orderID(&m.Order)
		c.Text(&m.PaymentID, MaxNameBytes)
	case *Amend:
		c.keyed(KindAmend, &m.Meta, 3)
		c.orderID(&m.Order)
		c.Time(&m.ExpiresAt)
		c.Int(&m.Qty)
	case *Confirm:
		c.keyed(KindConfirm, &m.Meta, 2)
		c.orderID(&m.Order)
		c.Text(&m.PaymentID, MaxNameBytes)
	case *Cancel:
		c.keyed(KindCancel, &m.Meta, 2)
		c.orderID(&m.Order)
		c.Text(&m.Reason, MaxReasonBytes)
	case *Return:
		c.keyed(KindReturn, &m.Meta, 3)
		c.orderID(&m.Order)
		c.Int(&m.Qty)
		c.Bool(&m.Restock)
	case *Fence:
		c.keyed(KindFence, &m.Meta, 1)
		c.Text(&m.SKU, MaxNameBytes)
	case *Expire:
		c.kind(KindExpire, 1)
		c.Text(&m.SKU, MaxNameBytes)
	case *GetOrder:
		c.kind(kindGetOrder, 1)
		c.orderID(&m.Order)
	case *GetOutcome:
		c.kind(kindGetOutcome, 3)
		c.Text(&m.SKU, MaxNameBytes)
		c.Text(&m.Caller, MaxNameBytes)
		c.Text(&m.Key, MaxKeyBytes)
	case *GetSKU:
		c.kind(kindGetSKU, 1)
		c.Text(&m.SKU, MaxNameBytes)
	case *SyncQueue:
		c.syncQueue(m)
	case *Init, *OpenTerm, *Create, *Update, *Adjust, *Freeze, *SetSettings,
		*FlushSpan, *RaiseLevel, *HashMark, *RaiseEpoch, *AdvanceQueue:
		c.admin(m.(Command))
	default:
		c.stop(fmt.Errorf("%w: %T", ErrUnknownCommand, m))
	}
}

func (c *Codec) place(m *Place) {
	c.keyed(KindPlace, &m.Meta, 6)
	c.Text(&m.SKU, MaxNameBytes)
	c.Text(&m.User, MaxNameBytes)
	c.Int(&m.Qty)
	c.Text(&m.ClientRef, MaxClientRefBytes)
	c.Int(&m.HoldTTLMS)
	if present(c, &m.Ticket) {
		c.ticket(m.Ticket)
	}
}

// kind encodes or decodes the start of a message with the given number of fields, at most 14.
func (c *Codec) kind(k Kind, fields byte) {
	header := mpFixArray | (1 + fields)
	if c.decoding {
		c.Check(c.next() == header && c.next() == byte(k), "wrong number of fields")
	} else {
		c.out = append(c.out, header, byte(k))
	}
}

// keyed is like kind, and also encodes or decodes the Meta that precedes the fields.
func (c *Codec) keyed(k Kind, m *Meta, fields byte) {
	c.kind(k, 4+fields)
	c.Text(&m.Caller, MaxNameBytes)
	c.Text(&m.Key, MaxKeyBytes)
	c.Time(&m.Deadline)
	c.Bool(&m.Retry)
}

func (c *Codec) orderID(id *OrderID) {
	c.Array(4)
	Uint(c, &id.Epoch, math.MaxUint16)
	Uint(c, &id.Partition, Partitions-1)
	Uint(c, &id.SKU, math.MaxUint32)
	Uint(c, &id.Counter, math.MaxUint64)
}

func (c *Codec) admin(m Command) {
	c.kind(m.Kind(), 1)
	c.reflected(m)
	c.Check(withinLimits(m), "command field out of range")
	if m, ok := m.(*RaiseLevel); ok && m.Level > Level {
		c.stop(fmt.Errorf("%w: level %d", ErrUnknownCommand, m.Level))
	}
}

// withinLimits checks the fields of an administrative command.
func withinLimits(c Command) bool {
	if m := c.Head(); m != nil && (len(m.Caller) > MaxNameBytes || len(m.Key) > MaxKeyBytes) {
		return false
	}
	switch c := c.(type) {
	case *Init:
		return validPartitions(c.Partitions)
	case *Create:
		return len(c.Spec.SKU) <= MaxNameBytes
	case *Update:
		return len(c.SKU) <= MaxNameBytes
	case *Adjust:
		return len(c.SKU) <= MaxNameBytes && len(c.Reason) <= MaxReasonBytes
	case *Freeze:
		return len(c.SKU) <= MaxNameBytes
	case *AdvanceQueue:
		return len(c.SKU) <= MaxNameBytes
	case *HashMark:
		return c.valid()
	case *RaiseEpoch:
		return c.Epoch <= MaxEpoch
	}
	return true
}

func validPartitions(ps []Partition) bool {
	return len(ps) == 0 || len(ps) <= Partitions && slices.Max(ps) < Partitions
}

// commandSlabs allocates decoded order commands in groups, because they share a lifetime.
type commandSlabs struct {
	places   []Place
	confirms []Confirm
	cancels  []Cancel
	returns  []Return
	fences   []Fence
	expires  []Expire
}

func fromSlab[T any](slab *[]T, left int) *T {
	if len(*slab) == 0 {
		*slab = make([]T, min(left, 32))
	}
	c := &(*slab)[0]
	*slab = (*slab)[1:]
	return c
}

// newMessage returns an empty message, or nil for an unknown kind. left counts the messages still
// to be decoded, including this one.
func (s *commandSlabs) newMessage(k Kind, left int) any {
	switch k {
	case KindPlace:
		return fromSlab(&s.places, left)
	case KindConfirm:
		return fromSlab(&s.confirms, left)
	case KindCancel:
		return fromSlab(&s.cancels, left)
	case KindReturn:
		return fromSlab(&s.returns, left)
	case KindFence:
		return fromSlab(&s.fences, left)
	case KindExpire:
		return fromSlab(&s.expires, left)
	}
	if constructor := constructors[k]; constructor != nil {
		return constructor()
	}
	return nil
}

func construct[T any]() any { return new(T) }

var constructors = [math.MaxUint8 + 1]func() any{
	KindPay:          construct[Pay],
	KindMarkRefunded: construct[MarkRefunded],
	KindAmend:        construct[Amend],
	KindInit:         construct[Init],
	KindOpenTerm:     construct[OpenTerm],
	KindCreate:       construct[Create],
	KindUpdate:       construct[Update],
	KindAdjust:       construct[Adjust],
	KindFreeze:       construct[Freeze],
	KindSettings:     construct[SetSettings],
	KindFlushSpan:    construct[FlushSpan],
	KindRaiseLevel:   construct[RaiseLevel],
	KindHashMark:     construct[HashMark],
	KindRaiseEpoch:   construct[RaiseEpoch],
	KindAdvanceQueue: construct[AdvanceQueue],
	kindSyncQueue:    construct[SyncQueue],
	kindGetOrder:     construct[GetOrder],
	kindGetOutcome:   construct[GetOutcome],
	kindGetSKU:       construct[GetSKU],
}

// peekMessage returns an empty message of the kind that comes next, or nil after an error.
func (c *Codec) peekMessage(left int) any {
	start := c.off
	c.Len(0, math.MaxInt)
	kind := c.readUint(c.next(), math.MaxUint64)
	m := c.slabs.newMessage(Kind(min(kind, math.MaxUint8)), left)
	if m == nil {
		c.stop(fmt.Errorf("%w: kind %d", ErrUnknownCommand, kind))
		return nil
	}
	c.off = start
	return m
}

// Requests encodes or decodes the elements of a list of commands and queries.
func (c *Codec) Requests(list []Request) {
	for i := 0; i < len(list) && c.err == nil; i++ {
		if c.decoding {
			list[i], _ = c.peekMessage(len(list) - i).(Request) // message rejects nil
		}
		c.message(list[i])
	}
}

// AppendRequest appends one element of a list of requests. On error it returns b unchanged.
func AppendRequest(b []byte, r Request) ([]byte, error) {
	c := NewEncoder(b)
	c.message(r)
	if c.err != nil {
		return b, c.err
	}
	return c.out, nil
}

// Outcome encodes or decodes an outcome.
func (c *Codec) Outcome(o *Outcome) {
	c.Array(7)
	Uint(c, &o.Code, MaxCode)
	c.Check(o.Code != 0, "missing outcome code")
	flags := bit(o.Replayed) | bit(o.Unconfirmed)<<1
	Uint(c, &flags, 3)
	if c.decoding {
		o.Replayed, o.Unconfirmed = flags&1 != 0, flags&2 != 0
	}
	if present(c, &o.Order) {
		c.order(o.Order)
	}
	if present(c, &o.SKU) {
		c.sku(o.SKU)
	}
	if present(c, &o.Detail) {
		c.detail(o.Detail)
	}
	if present(c, &o.Refund) {
		c.refund(o.Refund)
	}
	if present(c, &o.Queue) {
		c.queueState(o.Queue)
	}
}

func (c *Codec) refund(f *Refund) {
	c.Array(6)
	c.orderID(&f.Order)
	c.Text(&f.PaymentID, MaxNameBytes)
	Uint(c, &f.Reason, math.MaxUint8)
	c.Time(&f.DueAt)
	c.Time(&f.RefundedAt)
	Uint(c, &f.Version, math.MaxUint64)
}

func bit(v bool) uint64 {
	if v {
		return 1
	}
	return 0
}

func (c *Codec) sku(s *SKU) {
	c.Array(21)
	c.Text(&s.SKU, MaxNameBytes)
	c.Int(&s.Stock)
	Uint(c, &s.Mode, math.MaxUint8)
	c.Int(&s.HoldTTLMS)
	c.Int(&s.LimitPerUser)
	c.Int(&s.MaxQty)
	c.Time(&s.OpensAt)
	c.Time(&s.ClosesAt)
	c.Bool(&s.Hot)
	Uint(c, &s.Number, math.MaxUint32)
	c.Int(&s.Available)
	c.Int(&s.Held)
	c.Int(&s.Sold)
	c.Bool(&s.Frozen)
	c.Bool(&s.Broken)
	Uint(c, &s.Version, math.MaxUint64)
	c.Int(&s.MaxHoldMS)
	c.Int(&s.LatePaymentMS)
	c.int32(&s.MaxUnpaid)
	c.Bool(&s.Queue)
	c.int32(&s.ThinkMS)
}

const maxDiffers = 32

func (c *Codec) detail(d *Detail) {
	c.Array(17)
	c.Time(&d.OpensAt)
	c.Time(&d.ClosesAt)
	c.Int(&d.MaxQty)
	c.Int(&d.Limit)
	c.Int(&d.Used)
	c.Int(&d.Available)
	c.Int(&d.Held)
	c.Time(&d.NextReleaseAt)
	c.Time(&d.ExpiredAt)
	Uint(c, &d.State, math.MaxUint8)
	c.Int(&d.Returnable)
	c.Text(&d.FirstPaymentID, MaxNameBytes)
	for i := range Slice(c, &d.Differs, maxDiffers) {
		c.Text(&d.Differs[i], MaxNameBytes)
	}
	c.Text(&d.Field, MaxNameBytes)
	c.Text(&d.Reason, MaxReasonBytes)
	c.Text(&d.Bound, MaxNameBytes)
	c.Int(&d.Ahead)
}

func (c *Codec) user(u *userRow) {
	c.Array(2)
	c.textBytes(&u.name, MaxNameBytes)
	c.Int(&u.used)
}

func (c *Codec) returnRecord(r *returnRecord) {
	c.Array(11)
	c.Text(&r.key, MaxKeyBytes)
	Uint(c, &r.caller, math.MaxUint32)
	c.Bool(&r.restock)
	c.Bool(&r.paid)
	Uint(c, &r.state, StateReturned)
	c.Int(&r.qty)
	Uint(c, &r.counter, math.MaxUint64)
	Uint(c, &r.previous, math.MaxUint64)
	c.Int(&r.total)
	c.Time(&r.at)
	Uint(c, &r.version, math.MaxUint64)
}

func (c *Codec) refundRecord(f *refundRecord) {
	c.Array(8)
	Uint(c, &f.epoch, math.MaxUint16)
	Uint(c, &f.counter, MaxOrders)
	c.Text(&f.paymentID, MaxNameBytes)
	Uint(c, &f.caller, math.MaxUint32)
	Uint(c, &f.reason, RefundTooLate)
	c.Time(&f.due)
	c.Time(&f.refunded)
	Uint(c, &f.version, math.MaxUint64)
}
