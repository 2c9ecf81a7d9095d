package ledger

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/packedtext"
)

// packedRow starts with the in-memory encoding of a row. It is never persisted, so it can change
// freely. Fields in brackets are present only if their bit in the head is set.
//
//	head             uint16, little-endian
//	size             uvarint: number of bytes that follow
//	key              packedText
//	[caller]         uvarint
//	user             delta (a wrapping varint) from rowBase.user
//	[ref] [payment]  packedText
//	[qty] [returned] varints; the defaults are 1 and 0
//	created          delta from rowBase.created
//	[expires]        delta from rowBase.deadline
//	[confirmed]      delta from created
//	[ended]          delta from expires
//	[updated]        delta from lastChange
//	first version    delta from rowBase.version
//	[version]        delta from the first version
//	[issuer]         uvarint; the default is rowBase.issuer
//	[placed]         the original qty, and the original deadline as a delta from created
//	[extension]      a byte of more bits, then [score] [wave] [won, a delta from created] [amount]
//	                 [paid, a delta from amount, and waived]
//	                 [twice the variant, plus 1 if anyOf follows as a delta from rowBase.anyOf]
//	cart             the remaining bytes
type packedRow []byte

// rowBase holds the reference values for the deltas in a page.
type rowBase struct {
	created stock.Time
	ttl     stock.Time
	version uint64
	issuer  stock.Issuer
	user    uint32
	anyOf   uint32
	// The prefixes are set by the first settled row that has such a text.
	key, ref, payment packedtext.Prefix
}

func baseOf(r *row) rowBase {
	base := rowBase{created: r.created, version: r.firstVersion, issuer: r.issuer, user: r.user, anyOf: r.anyOf}
	if r.expires != 0 {
		base.ttl = r.expires - r.created
	}
	return base
}

// deadline predicts the deadline of an order.
func (b *rowBase) deadline(created stock.Time) stock.Time {
	if b.ttl == 0 {
		return 0
	}
	return created + b.ttl
}

// The bits of the head: the state, then one presence bit per optional field.
const (
	packedState  = 1<<4 - 1
	packedCaller = 1 << (iota + 3)
	packedRef
	packedPayment
	packedQty
	packedReturned
	packedExpires
	packedConfirmed
	packedEnded
	packedUpdated
	packedVersion
	packedIssuer
	packedPlaced
)

// The head has no bit left, so further fields follow a byte with their own bits. That byte is
// below packedCart, and a cart starts with a msgpack boolean, which is above.
const (
	packedEntered = 1 << iota
	packedScore
	packedWave
	packedWon
	packedAmount
	packedVariant
	packedPaid

	packedCart = 1 << 7
)

// lastChange predicts r.updated.
func (r *row) lastChange() stock.Time { return max(r.created, r.confirmed, r.ended, r.entry.won) }

// bitIf compiles to a conditional move.
func bitIf(set bool, bit uint16) uint16 {
	if set {
		return bit
	}
	return 0
}

func (r *row) packedHead(base *rowBase) uint16 {
	return uint16(r.state) |
		bitIf(r.caller != 0, packedCaller) |
		bitIf(len(r.clientRef) > 0, packedRef) |
		bitIf(len(r.paymentID) > 0, packedPayment) |
		bitIf(r.qty != 1, packedQty) |
		bitIf(r.returned != 0, packedReturned) |
		bitIf(r.expires != base.deadline(r.created), packedExpires) |
		bitIf(r.confirmed != 0, packedConfirmed) |
		bitIf(r.ended != 0, packedEnded) |
		bitIf(r.updated != r.lastChange(), packedUpdated) |
		bitIf(r.version != r.firstVersion, packedVersion) |
		bitIf(r.issuer != base.issuer, packedIssuer) |
		bitIf(r.amended(), packedPlaced)
}

// appendPacked may set the prefixes of base.
func appendPacked(b []byte, base *rowBase, r *row) []byte {
	from := len(b)
	head := r.packedHead(base)
	b = append(b, byte(head), byte(head>>8), 0)
	b = r.appendText(b, &base.key, r.key)
	if head&packedCaller != 0 {
		b = binary.AppendUvarint(b, uint64(r.caller))
	}
	b = binary.AppendVarint(b, int64(int32(r.user-base.user)))
	if head&packedRef != 0 {
		b = r.appendText(b, &base.ref, r.clientRef)
	}
	if head&packedPayment != 0 {
		b = r.appendText(b, &base.payment, r.paymentID)
	}
	b = appendIf(b, head&packedQty, r.qty)
	b = appendIf(b, head&packedReturned, r.returned)
	b = binary.AppendVarint(b, int64(r.created-base.created))
	b = appendIf(b, head&packedExpires, int64(r.expires-base.deadline(r.created)))
	b = appendIf(b, head&packedConfirmed, int64(r.confirmed-r.created))
	b = appendIf(b, head&packedEnded, int64(r.ended-r.expires))
	b = appendIf(b, head&packedUpdated, int64(r.updated-r.lastChange()))
	b = binary.AppendVarint(b, int64(r.firstVersion-base.version))
	b = appendIf(b, head&packedVersion, int64(r.version-r.firstVersion))
	if head&packedIssuer != 0 {
		b = binary.AppendUvarint(b, uint64(r.issuer))
	}
	if head&packedPlaced != 0 {
		b = binary.AppendVarint(binary.AppendVarint(b, r.placedQty), int64(r.placedExpires-r.created))
	}
	if r.entry != (rowEntry{}) || r.amount.Present() || r.hasPaymentAmounts() || r.variant != 0 || r.anyOf != 0 {
		b = r.appendExtension(b, base)
	}
	return patchSize(append(b, r.cart...), from)
}

func (r *row) appendExtension(b []byte, base *rowBase) []byte {
	e := &r.entry
	head := bitIf(e.entered, packedEntered) | bitIf(e.score != 0, packedScore) |
		bitIf(e.wave != 0, packedWave) | bitIf(e.won != 0, packedWon) | bitIf(r.amount.Present(), packedAmount) |
		bitIf(r.variant != 0 || r.anyOf != 0, packedVariant) | bitIf(r.hasPaymentAmounts(), packedPaid)
	b = appendIf(append(b, byte(head)), head&packedScore, int64(e.score))
	b = appendIf(b, head&packedWave, int64(e.wave))
	b = appendIf(b, head&packedWon, int64(e.won-r.created))
	b = appendIf(b, head&packedAmount, int64(r.amount))
	b = appendIf(b, head&packedPaid, int64(r.paid-r.amount))
	b = appendIf(b, head&packedPaid, r.waived)
	picked := bitIf(r.anyOf != 0, 1)
	b = appendIf(b, head&packedVariant, int64(r.variant)<<1|int64(picked))
	return appendIf(b, picked, int64(int32(r.anyOf-base.anyOf)))
}

func appendIf(b []byte, bit uint16, v int64) []byte {
	if bit == 0 {
		return b
	}
	return binary.AppendVarint(b, v)
}

// appendText shortens only the texts of a settled row. Any other row is read and written again
// soon, and a verbatim text is read without a copy.
func (r *row) appendText(b []byte, p *packedtext.Prefix, s []byte) []byte {
	if r.settled() {
		return packedtext.Append(b, p, s)
	}
	return packedtext.AppendRest(b, 0, s)
}

// patchSize fills in the size of the row at b[from:], widening the one-byte field if necessary.
func patchSize(b []byte, from int) []byte {
	size := uint64(len(b) - from - 3)
	if size >= 1<<7 {
		var padding [binary.MaxVarintLen64]byte
		b = slices.Insert(b, from+3, padding[:(bits.Len64(size)-1)/7]...)
	}
	binary.PutUvarint(b[from+2:], size)
	return b
}

func (b packedRow) state() stock.State { return stock.State(b[0] & packedState) }

func (b packedRow) amended() bool { return b[1]&(packedPlaced>>8) != 0 }

// plain reports whether the row is not amended and has the issuer of its page.
func (b packedRow) plain() bool { return b[1]&((packedPlaced|packedIssuer)>>8) == 0 }

func (b packedRow) size() int {
	n, at := packedtext.UvarintAt(b, 2)
	return at + int(n)
}

func (b packedRow) key() packedtext.Text {
	_, at := packedtext.UvarintAt(b, 2)
	return packedtext.Text(b[at:])
}

func (b packedRow) caller() uint32 {
	if b[0]&packedCaller == 0 {
		return 0
	}
	key := b.key()
	_, end := key.Span()
	v, _ := packedtext.UvarintAt(key, end)
	return uint32(v)
}

// searchFields reads only what a search compares. It skips fields in the order of unpack.
func (b packedRow) searchFields(base *rowBase) (clientRef, paymentID packedtext.Text, created stock.Time) {
	u := unpacker{b: b.key(), head: uint16(b[0]) | uint16(b[1])<<8}
	_, u.at = packedtext.Text(u.b).Span()
	u.optional(packedCaller)
	u.uvarint() // the user
	clientRef = u.packedText(packedRef)
	paymentID = u.packedText(packedPayment)
	u.optional(packedQty)
	u.optional(packedReturned)
	return clientRef, paymentID, base.created + stock.Time(u.varint())
}

type unpacker struct {
	b    []byte
	at   int
	head uint16
}

func (u *unpacker) uvarint() (v uint64) {
	v, u.at = packedtext.UvarintAt(u.b, u.at)
	return v
}

func (u *unpacker) text(p *packedtext.Prefix, texts *packedtext.Buffer) []byte {
	return texts.Next(u.b, &u.at, p)
}

var emptyText = packedtext.Text{0}

// packedText returns an optional text without unpacking it.
func (u *unpacker) packedText(bit uint16) packedtext.Text {
	if u.head&bit == 0 {
		return emptyText
	}
	text := packedtext.Text(u.b[u.at:])
	_, size := text.Span()
	u.at += size
	return text
}

// optional returns 0 if the field is absent.
func (u *unpacker) optional(bit uint16) int64 {
	if u.head&bit == 0 {
		return 0
	}
	return u.varint()
}

func (u *unpacker) varint() int64 {
	v := u.uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

// unpack decodes into r, which must be zero. If texts is nil, it omits the texts.
func (b packedRow) unpack(base *rowBase, r *row, texts *packedtext.Buffer) {
	u := unpacker{b: b, at: 2, head: uint16(b[0]) | uint16(b[1])<<8}
	end := int(u.uvarint())
	end += u.at
	r.state = b.state()
	r.key = u.text(&base.key, texts)
	if u.head&packedCaller != 0 {
		r.caller = uint32(u.uvarint())
	}
	r.user = base.user + uint32(u.varint())
	if u.head&packedRef != 0 {
		r.clientRef = u.text(&base.ref, texts)
	}
	if u.head&packedPayment != 0 {
		r.paymentID = u.text(&base.payment, texts)
	}
	r.qty = 1
	if u.head&packedQty != 0 {
		r.qty = u.varint()
	}
	r.returned = u.optional(packedReturned)
	r.created = base.created + stock.Time(u.varint())
	r.expires = base.deadline(r.created) + stock.Time(u.optional(packedExpires))
	r.confirmed = u.time(packedConfirmed, r.created)
	r.ended = u.time(packedEnded, r.expires)
	updated := stock.Time(u.optional(packedUpdated))
	r.firstVersion = base.version + uint64(u.varint())
	r.version = r.firstVersion + uint64(u.optional(packedVersion))
	r.issuer = base.issuer
	if u.head&packedIssuer != 0 {
		r.issuer = stock.Issuer(u.uvarint())
	}
	if u.head&packedPlaced != 0 {
		r.placedQty = u.varint()
		r.placedExpires = r.created + stock.Time(u.varint())
	}
	if u.at < end && b[u.at] < packedCart {
		u.extension(r, base)
	}
	r.updated = r.lastChange() + updated
	if u.at < end {
		r.cart = b[u.at:end:end]
	}
}

// extension reads what appendExtension writes. It replaces the head, so it must come last.
func (u *unpacker) extension(r *row, base *rowBase) {
	u.head = uint16(u.b[u.at])
	u.at++
	r.entry.entered = u.head&packedEntered != 0
	r.entry.score = int32(u.optional(packedScore))
	r.entry.wave = uint8(u.optional(packedWave))
	r.entry.won = u.time(packedWon, r.created)
	r.amount = stock.Amount(u.optional(packedAmount))
	if u.head&packedPaid != 0 {
		r.paid = r.amount + stock.Amount(u.varint())
		r.waived = u.varint()
	}
	chosen := u.optional(packedVariant)
	r.variant = variant(chosen >> 1)
	if chosen&1 != 0 {
		r.anyOf = base.anyOf + uint32(u.varint())
	}
}

// time reads an optional time that is stored as an offset from another time.
func (u *unpacker) time(bit uint16, from stock.Time) stock.Time {
	if u.head&bit == 0 {
		return 0
	}
	return from + stock.Time(u.varint())
}
