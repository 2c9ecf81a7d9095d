package stock

import (
	"fmt"
	"math"
	"time"

	"github.com/cespare/xxhash/v2"
)

// State is the state of an order. It only moves forward:
// open or held -> confirmed | cancelled | expired, confirmed -> returned, and by a late payment
// expired -> confirmed. An entry starts earlier: entered -> held | cancelled | lost. Only a restore
// can undo the sale of a cart (R37).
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
	// StateEntered is an entry: it has a rank, and holds no stock.
	StateEntered
	// StateLost is an entry that had not won when the sale closed.
	StateLost
	// StateFence marks a row that only blocks a fenced key.
	StateFence
	// StatePlacing marks the row of a cart that is not committed. It is invisible like a fence.
	StatePlacing
)

var stateNames = [...]string{
	StateOpen: "open", StateHeld: "held", StateConfirmed: "confirmed",
	StateCancelled: "cancelled", StateExpired: "expired", StateReturned: "returned",
	StateEntered: "entered", StateLost: "lost",
}

// String returns the state's name in the API.
func (s State) String() string { return nameOf(stateNames[:], int(s), "State") }

// Settled reports whether the order awaits neither a win nor a payment.
func (s State) Settled() bool { return s != 0 && s != StatePlacing && !s.Unpaid() }

func nameOf(names []string, i int, kind string) string {
	if i < 0 || i >= len(names) || names[i] == "" {
		return fmt.Sprintf("%s(%d)", kind, i)
	}
	return names[i]
}

// Partitions is the number of partitions of a cluster, fixed forever.
const Partitions = 1024

// Partition is a hash bucket of SKU names. It never moves to another shard.
type Partition uint16

// PartitionOf returns the partition of a SKU: xxhash64 of its name modulo Partitions. A shadow SKU
// has the partition of the real SKU with its name.
func PartitionOf(sku string) Partition {
	return Partition(xxhash.Sum64String(PublicName(sku)) % Partitions)
}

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
// To add a field, follow docs/design/recipes.md.
type Order struct {
	ID          OrderID
	SKU         string
	Variant     string
	User        string
	Caller      string
	Key         string
	ClientRef   string
	PaymentID   string
	Qty         int64
	ReturnedQty int64
	// Amount is what the buyer pays for the Qty units of SKU. Returns do not lower it. Lines has
	// the amounts of all lines.
	Amount Amount
	// PaidAmount is the amount of the payment that bought the order, if the shop has stated it.
	PaidAmount Amount
	// Waived is the value of the units that were returned before the payment, which only
	// ModeOnOrder allows. The payment sets it. It was neither charged nor refunded (R48).
	Waived int64
	State  State
	Mode   Mode

	CreatedAt, ConfirmedAt, CancelledAt, ExpiredAt, ReturnedAt Time
	// ExpiresAt is the payment deadline; zero in ModeOnOrder, and for an entry until it wins.
	ExpiresAt Time
	UpdatedAt Time
	// Version is the log index of the last change.
	Version uint64
	// Cart is nil for an unchanged order of one line without a ref. Otherwise SKU is the
	// coordinator, and Qty, ReturnedQty and Amount are the sums of that SKU's lines, which may have
	// been removed. Variant is then set only if that SKU has exactly one line.
	Cart *Cart
	// Entry is nil unless the order was an entry, or its SKU has scores or waves.
	Entry *Entry
}

// PaidLate reports whether the order was confirmed after it had expired.
func (o *Order) PaidLate() bool { return o.ExpiresAt != 0 && o.ConfirmedAt >= o.ExpiresAt }

// Order encodes or decodes the order in a forwarded outcome.
func (c *Codec) Order(o *Order) {
	c.Array(25)
	c.OrderID(&o.ID)
	c.SKUName(&o.SKU)
	c.Text(&o.Variant, MaxNameBytes)
	c.Text(&o.User, MaxUserBytes)
	c.Text(&o.Caller, MaxNameBytes)
	c.Text(&o.Key, MaxKeyBytes)
	c.Text(&o.ClientRef, MaxClientRefBytes)
	c.Text(&o.PaymentID, MaxPaymentIDBytes)
	c.Int(&o.Qty)
	c.Int(&o.ReturnedQty)
	c.Amount(&o.Amount)
	c.Amount(&o.PaidAmount)
	c.Int(&o.Waived)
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
	if Present(c, &o.Cart) {
		c.Array(2)
		c.Int(&o.Cart.Revision)
		c.Contents(&o.Cart.Contents)
	}
	if Present(c, &o.Entry) {
		c.entry(o.Entry)
	}
}

// Pending reports whether the order awaits its payment.
func (s State) Pending() bool { return s == StateOpen || s == StateHeld }

// Unpaid includes entries, which have no deadline and cannot be paid yet.
func (s State) Unpaid() bool { return s.Pending() || s == StateEntered }

// Sold reports whether the order was bought, even if it was returned later.
func (s State) Sold() bool { return s == StateConfirmed || s == StateReturned }
