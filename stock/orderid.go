// This file defines the ID of an order and its text form.

package stock

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/bits"
	"strings"
)

// OrderID identifies an order. It is derived from replicated state, so it is the same on every
// replica, and it locates the shard and SKU without an index (R6).
type OrderID struct {
	Issuer    Issuer
	Partition Partition
	// SKU is the SKU's number in its shard. That of a shadow SKU has ShadowBit.
	SKU uint32
	// Counter numbers the orders of the SKU from 1.
	Counter uint64
}

// Compare orders IDs by partition, SKU, counter and issuer, like cmp.Compare.
func (id OrderID) Compare(o OrderID) int {
	return cmp.Or(cmp.Compare(id.Partition, o.Partition), cmp.Compare(id.SKU, o.SKU),
		cmp.Compare(id.Counter, o.Counter), cmp.Compare(id.Issuer, o.Issuer))
}

// Issuer identifies the cluster that accepted an order. All other parts of an order's ID repeat in
// other clusters. A restore creates a new cluster, and the restored orders keep their issuer.
type Issuer uint32

const (
	issuerBits = 25
	// MaxIssuer is the highest issuer.
	MaxIssuer Issuer = 1<<issuerBits - 1
)

// IssuerOf returns the issuer of a cluster's orders: the first bits of the random cluster ID.
func IssuerOf(cluster [16]byte) Issuer {
	return Issuer(binary.BigEndian.Uint32(cluster[:]) >> (32 - issuerBits))
}

// String returns the issuer as it appears in the IDs of orders and events.
func (i Issuer) String() string { return string(i.Append(nil)) }

// Append appends the result of String to b.
func (i Issuer) Append(b []byte) []byte { return appendDigits(b, uint64(i), IssuerChars) }

// ParseIssuer accepts exactly the strings that String returns.
func ParseIssuer(s string) (_ Issuer, ok bool) {
	i := Issuer(parseDigits(s))
	return i, i.String() == s
}

// The text of an ID is the letter h, followed by numbers in base 32. For example, h3vk7m2q119 is:
//
//	h   3v          k7m2q    1                        1            9
//	    partition   issuer   digits of the SKU number SKU number   counter
//
// The letter keeps a spreadsheet from reading an ID as a number. It also encodes ShadowBit: the
// orders of a rehearsal start with r.
const (
	idLetter     = 'h'
	shadowLetter = 'r'
	lowerCase    = 'a' - 'A' // this bit is also set in 0 to 9
	// idDigits is Crockford's alphabet, which sorts like its values and has no i, l, o and u.
	idDigits        = "0123456789abcdefghjkmnpqrstvwxyz"
	digitBits       = 5
	partitionDigits = 2

	// IssuerChars is the length of Issuer.String.
	IssuerChars = issuerBits / digitBits
	// IDPrefixChars is the length of Partition.IDPrefix.
	IDPrefixChars = 1 + partitionDigits
	// skuAt is the position of the SKU number, after the digit with its length.
	skuAt = IDPrefixChars + IssuerChars + 1
	// MaxOrderIDChars is the length of the longest ID, with a SKU number of 31 bits and a counter
	// of 64 bits.
	MaxOrderIDChars = skuAt + 7 + 13
)

// IDPrefix returns the text with which all real order IDs of the partition start, and no others.
// Prefixes sort like their partitions.
func (p Partition) IDPrefix() string { return OrderID{Partition: p}.String()[:IDPrefixChars] }

// String returns the ID in lower case.
func (id OrderID) String() string { return string(id.Append(make([]byte, 0, MaxOrderIDChars))) }

// Append appends the result of String to b.
func (id OrderID) Append(b []byte) []byte {
	letter := byte(idLetter)
	number := uint64(id.SKU &^ ShadowBit)
	if id.Shadow() {
		letter = shadowLetter
	}
	skuDigits := countDigits(number)
	b = appendDigits(append(b, letter), uint64(id.Partition), partitionDigits)
	b = id.Issuer.Append(b)
	b = appendDigits(append(b, idDigits[skuDigits]), number, skuDigits)
	return appendDigits(b, id.Counter, countDigits(id.Counter))
}

func countDigits(n uint64) int { return (bits.Len64(n|1) + digitBits - 1) / digitBits }

func appendDigits(b []byte, n uint64, digits int) []byte {
	for shift := (digits - 1) * digitBits; shift >= 0; shift -= digitBits {
		b = append(b, idDigits[n>>shift%(1<<digitBits)])
	}
	return b
}

// ParseOrderID accepts exactly the strings that String returns, in either letter case. So an ID
// still finds its order after a shop or a bank has converted it to upper case.
func ParseOrderID(s string) (id OrderID, ok bool) {
	if len(s) <= skuAt || len(s) > MaxOrderIDChars {
		return OrderID{}, false
	}
	counterAt := skuAt + int(parseDigits(s[skuAt-1:skuAt]))
	if counterAt >= len(s) {
		return OrderID{}, false
	}
	id = OrderID{
		Partition: Partition(parseDigits(s[1:IDPrefixChars])),
		Issuer:    Issuer(parseDigits(s[IDPrefixChars : skuAt-1])),
		SKU:       uint32(parseDigits(s[skuAt:counterAt])),
		Counter:   parseDigits(s[counterAt:]),
	}
	if s[0]|lowerCase == shadowLetter {
		id.SKU |= ShadowBit
	}
	// This comparison finds all other errors: invalid characters, leading zeros and overflows.
	var buf [MaxOrderIDChars]byte
	if text := id.Append(buf[:0]); len(text) != len(s) || !strings.EqualFold(string(text), s) {
		return OrderID{}, false
	}
	return id, true
}

// parseDigits reads an invalid character as 0.
func parseDigits(s string) (n uint64) {
	for i := range len(s) {
		n = n<<digitBits | uint64(max(strings.IndexByte(idDigits, s[i]|lowerCase), 0))
	}
	return n
}

// OrderID encodes or decodes an ID as four numbers.
func (c *Codec) OrderID(id *OrderID) {
	c.Array(4)
	Uint(c, &id.Issuer, MaxIssuer)
	Uint(c, &id.Partition, Partitions-1)
	Uint(c, &id.SKU, math.MaxUint32)
	Uint(c, &id.Counter, math.MaxUint64)
}
