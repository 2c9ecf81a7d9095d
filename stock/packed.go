package stock

import (
	"encoding/binary"
	"math/bits"
	"slices"
)

// packedRow starts with the in-memory encoding of a row. It is never persisted, so it can change
// freely. Fields in brackets are present only if their bit in the head is set.
//
//	head             uint16, little-endian
//	size             uvarint: number of bytes that follow
//	key              text: uvarint length, then bytes
//	[caller] user    uvarints
//	[ref] [payment]  texts
//	[qty] [returned] varints; the defaults are 1 and 0
//	created          delta (a wrapping varint) from rowBase.created
//	[expires]        delta from created + rowBase.ttl
//	[confirmed]      delta from created
//	[ended]          delta from expires
//	[updated]        delta from lastChange
//	first version    delta from rowBase.version
//	[version]        delta from the first version
//	[issuer]         uvarint; the default is rowBase.issuer
//	[placed]         the original qty, and the original deadline as a delta from created
//	cart             the remaining bytes
type packedRow []byte

// rowBase holds the reference values for the deltas in a page.
type rowBase struct {
	created Time
	ttl     Time
	version uint64
	issuer  Issuer
}

func baseOf(r *row) rowBase {
	base := rowBase{created: r.created, version: r.firstVersion, issuer: r.issuer}
	if r.expires != 0 {
		base.ttl = r.expires - r.created
	}
	return base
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

// lastChange predicts r.updated.
func (r *row) lastChange() Time { return max(r.created, r.confirmed, r.ended) }

func (r *row) packedHead(base *rowBase) (head uint16) {
	head = uint16(r.state)
	for _, m := range [...]struct {
		there bool
		bit   uint16
	}{
		{r.caller != 0, packedCaller}, {len(r.clientRef) > 0, packedRef}, {len(r.paymentID) > 0, packedPayment},
		{r.qty != 1, packedQty}, {r.returned != 0, packedReturned}, {r.expires != 0, packedExpires},
		{r.confirmed != 0, packedConfirmed}, {r.ended != 0, packedEnded}, {r.updated != r.lastChange(), packedUpdated},
		{r.version != r.firstVersion, packedVersion}, {r.issuer != base.issuer, packedIssuer},
	} {
		if m.there {
			head |= m.bit
		}
	}
	if r.amended() {
		head |= packedPlaced
	}
	return head
}

func appendPacked(b []byte, base *rowBase, r *row) []byte {
	from := len(b)
	head := r.packedHead(base)
	b = append(b, byte(head), byte(head>>8), 0)
	b = appendPackedText(b, r.key)
	if head&packedCaller != 0 {
		b = binary.AppendUvarint(b, uint64(r.caller))
	}
	b = binary.AppendUvarint(b, uint64(r.user))
	if head&packedRef != 0 {
		b = appendPackedText(b, r.clientRef)
	}
	if head&packedPayment != 0 {
		b = appendPackedText(b, r.paymentID)
	}
	for _, n := range [...]struct {
		bit uint16
		v   int64
	}{
		{packedQty, r.qty}, {packedReturned, r.returned}, {0, int64(r.created - base.created)},
		{packedExpires, int64(r.expires - r.created - base.ttl)},
		{packedConfirmed, int64(r.confirmed - r.created)}, {packedEnded, int64(r.ended - r.expires)},
		{packedUpdated, int64(r.updated - r.lastChange())}, {0, int64(r.firstVersion - base.version)},
		{packedVersion, int64(r.version - r.firstVersion)},
	} {
		if n.bit == 0 || head&n.bit != 0 {
			b = binary.AppendVarint(b, n.v)
		}
	}
	if head&packedIssuer != 0 {
		b = binary.AppendUvarint(b, uint64(r.issuer))
	}
	if head&packedPlaced != 0 {
		b = binary.AppendVarint(binary.AppendVarint(b, r.placedQty), int64(r.placedExpires-r.created))
	}
	return patchSize(append(b, r.cart...), from)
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

func appendPackedText(b []byte, s []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func (b packedRow) state() State { return State(b[0] & packedState) }

func (b packedRow) amended() bool { return b[1]&(packedPlaced>>8) != 0 }

// plain reports whether the row is not amended and has the issuer of its page.
func (b packedRow) plain() bool { return b[1]&((packedPlaced|packedIssuer)>>8) == 0 }

func (b packedRow) size() int {
	n, at := uvarintAt(b, 2)
	return at + int(n)
}

func (b packedRow) key() []byte {
	_, at := uvarintAt(b, 2)
	n, at := uvarintAt(b, at)
	return b[at : at+int(n)]
}

func (b packedRow) caller() uint32 {
	if b[0]&packedCaller == 0 {
		return 0
	}
	_, at := uvarintAt(b, 2)
	n, at := uvarintAt(b, at)
	v, _ := uvarintAt(b, at+int(n))
	return uint32(v)
}

// uvarintAt returns the value at b[at:] and the offset after it.
func uvarintAt(b []byte, at int) (uint64, int) {
	if v := b[at]; v < 1<<7 {
		return uint64(v), at + 1
	}
	v, n := binary.Uvarint(b[at:])
	return v, at + n
}

type unpacker struct {
	b    []byte
	at   int
	head uint16
}

func (u *unpacker) uvarint() (v uint64) {
	v, u.at = uvarintAt(u.b, u.at)
	return v
}

func (u *unpacker) text() []byte {
	n := int(u.uvarint())
	u.at += n
	return u.b[u.at-n : u.at : u.at]
}

// varint reads an optional field, or a mandatory field if bit is 0.
func (u *unpacker) varint(bit uint16) int64 {
	if bit != 0 && u.head&bit == 0 {
		return 0
	}
	v := u.uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

// unpack decodes into r, which must be zero.
func (b packedRow) unpack(base *rowBase, r *row) {
	u := unpacker{b: b, at: 2, head: uint16(b[0]) | uint16(b[1])<<8}
	end := int(u.uvarint())
	end += u.at
	r.state = b.state()
	r.key = u.text()
	if u.head&packedCaller != 0 {
		r.caller = uint32(u.uvarint())
	}
	r.user = uint32(u.uvarint())
	if u.head&packedRef != 0 {
		r.clientRef = u.text()
	}
	if u.head&packedPayment != 0 {
		r.paymentID = u.text()
	}
	r.qty = 1
	if u.head&packedQty != 0 {
		r.qty = u.varint(0)
	}
	r.returned = u.varint(packedReturned)
	r.created = base.created + Time(u.varint(0))
	r.expires = u.time(packedExpires, r.created+base.ttl)
	r.confirmed = u.time(packedConfirmed, r.created)
	r.ended = u.time(packedEnded, r.expires)
	r.updated = r.lastChange() + Time(u.varint(packedUpdated))
	r.firstVersion = base.version + uint64(u.varint(0))
	r.version = r.firstVersion + uint64(u.varint(packedVersion))
	r.issuer = base.issuer
	if u.head&packedIssuer != 0 {
		r.issuer = Issuer(u.uvarint())
	}
	if u.head&packedPlaced != 0 {
		r.placedQty = u.varint(0)
		r.placedExpires = r.created + Time(u.varint(0))
	}
	if u.at < end {
		r.cart = b[u.at:end:end]
	}
}

// time reads an optional time that is stored as an offset from another time.
func (u *unpacker) time(bit uint16, from Time) Time {
	if u.head&bit == 0 {
		return 0
	}
	return from + Time(u.varint(0))
}
