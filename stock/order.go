package stock

import (
	"fmt"
	"math"
	"math/bits"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
)

// State is the state of an order. It only moves forward:
// open or held -> confirmed | cancelled | expired, confirmed -> returned, and by a late payment
// expired -> confirmed.
type State uint8

const (
	// StateOpen is an unpaid order in ModeOnPayment. It holds no stock.
	StateOpen State = iota + 1
	// StateHeld is an unpaid order in ModeHold. It holds stock until its deadline.
	StateHeld
	// StateConfirmed is a sold order.
	StateConfirmed
	// StateCancelled is an order cancelled before payment.
	StateCancelled
	// StateExpired is an order whose deadline passed before its payment.
	StateExpired
	// StateReturned is a sold order whose units were all returned.
	StateReturned
)

var stateNames = [...]string{
	StateOpen: "open", StateHeld: "held", StateConfirmed: "confirmed",
	StateCancelled: "cancelled", StateExpired: "expired", StateReturned: "returned",
}

// String returns the state's name in the API.
func (s State) String() string { return nameOf(stateNames[:], int(s), "State") }

// Settled reports whether the order no longer awaits payment.
func (s State) Settled() bool { return s != 0 && !s.pending() }

func nameOf(names []string, i int, kind string) string {
	if i < 0 || i >= len(names) || names[i] == "" {
		return fmt.Sprintf("%s(%d)", kind, i)
	}
	return names[i]
}

// OrderID identifies an order. It is derived from replicated state, so it is the same on every
// replica, and it locates the shard and SKU without an index (R6).
type OrderID struct {
	// Epoch is raised by every restore, so IDs never repeat.
	Epoch     uint16
	Partition Partition
	// SKU is the SKU's number in its shard.
	SKU uint32
	// Counter numbers the orders of the SKU from 1.
	Counter uint64
}

const (
	base62      = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
	prefixChars = 10 // epoch, partition and SKU number: 58 bits in 10 digits
	// MaxOrderIDChars is the length of the longest id.
	MaxOrderIDChars = prefixChars + 11
)

// String returns the ID in base 62: a prefix of 10 characters, then 1 to 11 for the counter.
func (id OrderID) String() string {
	var buf [MaxOrderIDChars]byte
	i := len(buf)
	for c := id.Counter; ; {
		i--
		buf[i] = base62[c%62]
		c /= 62
		if c == 0 {
			break
		}
	}
	prefix := uint64(id.Epoch)<<42 | uint64(id.Partition)<<32 | uint64(id.SKU)
	for range prefixChars {
		i--
		buf[i] = base62[prefix%62]
		prefix /= 62
	}
	return string(buf[i:])
}

// ParseOrderID accepts exactly the strings that String returns.
func ParseOrderID(s string) (id OrderID, ok bool) {
	if len(s) <= prefixChars || len(s) > MaxOrderIDChars || (s[prefixChars] == '0' && len(s) > prefixChars+1) {
		return OrderID{}, false
	}
	prefix, ok1 := parse62(s[:prefixChars])
	counter, ok2 := parse62(s[prefixChars:])
	if !ok1 || !ok2 || prefix>>58 != 0 {
		return OrderID{}, false
	}
	return OrderID{
		Epoch: uint16(prefix >> 42), Partition: Partition(prefix >> 32 & (1<<10 - 1)),
		SKU: uint32(prefix), Counter: counter,
	}, true
}

func parse62(s string) (n uint64, ok bool) {
	for i := range len(s) {
		d := strings.IndexByte(base62, s[i])
		hi, lo := bits.Mul64(n, 62)
		sum, carry := bits.Add64(lo, uint64(d), 0)
		if d < 0 || hi != 0 || carry != 0 {
			return 0, false
		}
		n = sum
	}
	return n, true
}

// Partitions is the number of partitions of a cluster, fixed forever.
const Partitions = 1024

// Partition is a hash bucket of SKU names. It never moves to another shard.
type Partition uint16

// PartitionOf returns the partition of a SKU: xxhash64 of its name modulo Partitions.
func PartitionOf(sku string) Partition { return Partition(xxhash.Sum64String(sku) % Partitions) }

// Time is log time: Unix milliseconds from the leader's clock. It never goes back within a shard.
// In an optional field, zero means unset.
type Time int64

// TimeOf returns t in log time, truncated to milliseconds.
func TimeOf(t time.Time) Time { return Time(t.UnixMilli()) }

// The range of RFC 3339: the years 0 to 9999.
const (
	MaxTime Time = 253_402_300_799_999
	minTime Time = -62_167_219_200_000
)

// Std returns t in UTC, clamped to the range of RFC 3339.
func (t Time) Std() time.Time { return time.UnixMilli(int64(min(max(t, minTime), MaxTime))).UTC() }

// Add returns t plus d milliseconds; it saturates rather than overflow.
func (t Time) Add(dMS int64) Time {
	if s := int64(t) + dMS; (s > int64(t)) == (dMS > 0) {
		return Time(s)
	}
	if dMS > 0 {
		return Time(math.MaxInt64)
	}
	return Time(-math.MaxInt64)
}

// Order is an order as clients and storage see it. The time of an event is zero until it happens.
// To add a field, follow docs/recipes/order-field.md.
type Order struct {
	ID          OrderID
	SKU         string
	User        string
	Caller      string
	Key         string
	ClientRef   string
	PaymentID   string
	Qty         int64
	ReturnedQty int64
	State       State
	Mode        Mode

	CreatedAt, ConfirmedAt, CancelledAt, ExpiredAt, ReturnedAt Time
	// ExpiresAt is the payment deadline; zero in ModeOnOrder.
	ExpiresAt Time
	UpdatedAt Time
	// Version is the log index of the last change.
	Version uint64
}

// PaidLate reports whether the order was confirmed after it had expired.
func (o *Order) PaidLate() bool { return o.ExpiresAt != 0 && o.ConfirmedAt >= o.ExpiresAt }

// order encodes or decodes the order in a forwarded outcome.
func (c *Codec) order(o *Order) {
	c.Array(19)
	c.orderID(&o.ID)
	c.Text(&o.SKU, MaxNameBytes)
	c.Text(&o.User, MaxUserBytes)
	c.Text(&o.Caller, MaxNameBytes)
	c.Text(&o.Key, MaxKeyBytes)
	c.Text(&o.ClientRef, MaxClientRefBytes)
	c.Text(&o.PaymentID, MaxPaymentIDBytes)
	c.Int(&o.Qty)
	c.Int(&o.ReturnedQty)
	Uint(c, &o.State, math.MaxUint8)
	Uint(c, &o.Mode, math.MaxUint8)
	c.Time(&o.CreatedAt)
	c.Time(&o.ConfirmedAt)
	c.Time(&o.CancelledAt)
	c.Time(&o.ExpiredAt)
	c.Time(&o.ReturnedAt)
	c.Time(&o.ExpiresAt)
	c.Time(&o.UpdatedAt)
	Uint(c, &o.Version, math.MaxUint64)
}
