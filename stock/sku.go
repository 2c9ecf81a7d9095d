package stock

import (
	"slices"
	"strconv"
	"unicode/utf8"
)

// Spec is the configuration of a SKU. The 32-bit fields fill padding, which keeps a Ledger small.
type Spec struct {
	// SKU is the name, 1 to MaxNameBytes bytes.
	SKU string
	// Stock is the number of units, 0 to MaxStock.
	Stock int64
	Mode  Mode
	// MaxUnpaid bounds a user's open and held orders, counted from when it is set; 0 means no
	// limit.
	MaxUnpaid int32
	// HoldTTLMS is how long an order waits for its payment, 1 to MaxHoldTTLMS milliseconds.
	HoldTTLMS int64
	// LimitPerUser bounds the units in a user's open, held and confirmed orders; 0 means no limit.
	LimitPerUser int64
	// MaxQty bounds the units of one order, at least 1.
	MaxQty int64
	// OpensAt and ClosesAt bound the sale, opens_at <= t < closes_at; zero means unbounded.
	OpensAt, ClosesAt Time
	// Hot gives the SKU a dedicated actor.
	Hot bool
	// Queue requires an active ticket for each order.
	Queue bool
	// ThinkMS is the minimum time to join the queue, or 0. The entry node enforces it.
	ThinkMS int32
	// MaxHoldMS bounds the time from an order's creation to its deadline; 0 means HoldTTLMS.
	MaxHoldMS int64
	// LatePaymentMS is how long after its expiry a payment can still buy an order.
	LatePaymentMS int64
}

// MaxHold returns MaxHoldMS or its default.
func (s *Spec) MaxHold() int64 { return max(s.MaxHoldMS, s.HoldTTLMS) }

// DefaultHoldTTLMS is the default payment period: ten minutes.
const DefaultHoldTTLMS = 600_000

// Patch changes the fields that are set; a zero time clears it.
type Patch struct {
	HoldTTLMS    *int64
	LimitPerUser *int64
	MaxQty       *int64
	OpensAt      *Time
	ClosesAt     *Time
	Hot          *bool

	MaxHoldMS     *int64
	LatePaymentMS *int64

	MaxUnpaid *int32
	Queue     *bool
	ThinkMS   *int32
}

// Settings are shard-wide parameters. Outcomes depend on them, so they are replicated (R1).
type Settings struct {
	// RetentionMS is how long an order and its key stay in memory after their last change.
	RetentionMS int64
	// MaxOpenOrders bounds the open and held orders of one SKU, at least 1.
	MaxOpenOrders int64
	// ExpiryBatch is how many due holds one command releases, 1 to MaxBatch.
	ExpiryBatch int64
	// EvictBatch is how many orders, adjustments and refunds, each, one FlushSpan evicts per SKU.
	EvictBatch int64
	// SoldRetentionMS replaces RetentionMS for sold orders and refunds if it is longer. 0 means
	// DefaultSoldRetentionMS.
	SoldRetentionMS int64
}

// DefaultSoldRetentionMS is 30 days.
const DefaultSoldRetentionMS = 30 * 24 * 3600 * 1000

// DefaultSettings returns the settings of a new cluster.
func DefaultSettings() Settings {
	return Settings{RetentionMS: 24 * 3600 * 1000, MaxOpenOrders: 10_000_000, ExpiryBatch: 1024, EvictBatch: 4096}
}

// SKU is a SKU as operators and storage see it.
// Invariant: Stock == Available + Held + Sold.
type SKU struct {
	Spec
	Number    uint32
	Available int64
	Held      int64
	Sold      int64
	Frozen    bool
	// Broken means that an invariant was violated and every change is refused.
	Broken bool
	// Version is the log index of the last change.
	Version uint64
}

// Availability is the public state of a SKU. It is read without going through an actor.
type Availability struct {
	SKU                   string
	Frozen                bool
	Available, Held, Sold int64
	OpensAt, ClosesAt     Time
	// Index is the log index of the last change.
	Index uint64
}

// State returns the API name of the sale's state at now.
func (a Availability) State(now Time) string {
	switch {
	case a.Frozen:
		return "frozen"
	case a.ClosesAt != 0 && now >= a.ClosesAt:
		return "ended"
	case a.OpensAt != 0 && now < a.OpensAt:
		return "upcoming"
	case a.Available > 0:
		return "open"
	case a.Held > 0:
		return "sold_out_pending"
	}
	return "sold_out"
}

// Limits on client input. MaxNameBytes applies to SKUs, users, callers and payment IDs.
const (
	MaxNameBytes      = 128
	MaxKeyBytes       = 255
	MaxClientRefBytes = 128
	MaxReasonBytes    = 256
	// MaxStock is the largest integer that every JSON parser represents exactly.
	MaxStock = 1<<53 - 1
	// MaxOrders bounds a SKU's orders and fences, and its returns: positions have 32 bits.
	MaxOrders = 1<<32 - 1
	// MaxHoldTTLMS is 365 days.
	MaxHoldTTLMS = 31_536_000_000
	// MaxRetentionMS is ten years.
	MaxRetentionMS = 10 * MaxHoldTTLMS
	// MaxBatch bounds ExpiryBatch and EvictBatch, to keep every apply short.
	MaxBatch = 65536
	// MinThinkMS and MaxThinkMS bound Spec.ThinkMS, unless it is 0.
	MinThinkMS, MaxThinkMS = 1000, 3_600_000
	// MaxUnpaidLimit bounds Spec.MaxUnpaid.
	MaxUnpaidLimit = 1_000_000
)

// CheckText returns why s is invalid, or "". Valid text is UTF-8 without control characters.
func CheckText(s string, minBytes, maxBytes int) string {
	switch {
	case len(s) < minBytes:
		return "must not be empty"
	case len(s) > maxBytes:
		return tooLong(maxBytes)
	case !utf8.ValidString(s):
		return "is not valid UTF-8"
	}
	for _, r := range s {
		if r < 0x20 || (r >= 0x7F && r <= 0x9F) {
			return "contains a control character"
		}
	}
	return ""
}

func tooLong(maxBytes int) string { return "is longer than " + strconv.Itoa(maxBytes) + " bytes" }

// CheckSKU returns why s is not a valid SKU name, or "".
func CheckSKU(s string) string {
	if s == "." || s == ".." {
		return "must not be . or .."
	}
	return CheckText(s, 1, MaxNameBytes)
}

// CheckKey returns why s is not a valid idempotency key, or "".
func CheckKey(s string) string {
	switch {
	case s == "":
		return "must not be empty"
	case len(s) > MaxKeyBytes:
		return tooLong(MaxKeyBytes)
	case s == "." || s == "..":
		return "must not be . or .."
	}
	for i := range len(s) {
		if s[i] < 0x21 || s[i] > 0x7E {
			return "contains a byte outside 0x21 to 0x7E"
		}
	}
	return ""
}

// Check returns the first invalid field and the reason, or two empty strings.
func (s *Spec) Check() (field, reason string) {
	switch {
	case CheckSKU(s.SKU) != "":
		return "sku", CheckSKU(s.SKU)
	case s.Stock < 0 || s.Stock > MaxStock:
		return "stock", "must be 0 to 9007199254740991"
	case s.Mode < ModeHold || s.Mode > ModeOnPayment:
		return "mode", "must be hold, on_order or on_payment"
	case s.HoldTTLMS < 1 || s.HoldTTLMS > MaxHoldTTLMS:
		return "hold_ttl_ms", "must be 1 to 31536000000"
	case s.LimitPerUser < 0 || s.LimitPerUser > MaxStock:
		return "limit_per_user", "must be 0 to 9007199254740991"
	case s.MaxQty < 1 || s.MaxQty > MaxStock:
		return "max_qty", "must be 1 to 9007199254740991"
	case s.OpensAt != 0 && s.ClosesAt != 0 && s.OpensAt >= s.ClosesAt:
		return "closes_at", "must be after opens_at"
	case s.MaxHoldMS != 0 && (s.MaxHoldMS < s.HoldTTLMS || s.MaxHoldMS > MaxHoldTTLMS):
		return "max_hold_ms", "must be 0, or hold_ttl_ms to 31536000000"
	case s.LatePaymentMS < 0 || s.LatePaymentMS > MaxRetentionMS:
		return "late_payment_ms", lateRange
	case s.Queue && s.LimitPerUser == 0:
		return "queue", "requires limit_per_user"
	case s.Queue && s.Mode == ModeOnPayment:
		return "queue", "is not allowed in mode on_payment"
	case s.ThinkMS != 0 && (s.ThinkMS < MinThinkMS || s.ThinkMS > MaxThinkMS):
		return "think_ms", ThinkMSRange
	case s.MaxUnpaid < 0 || s.MaxUnpaid > MaxUnpaidLimit:
		return "max_unpaid", MaxUnpaidRange
	}
	return "", ""
}

// Reasons for values that are out of range.
const (
	ThinkMSRange   = "must be 0, or 1000 to 3600000"
	MaxUnpaidRange = "must be 0 to 1000000"
)

const lateRange = "must be 0 to retention_ms"

// Check returns the first invalid setting and the reason, or two empty strings.
func (s *Settings) Check() (field, reason string) {
	switch {
	case s.RetentionMS < 1 || s.RetentionMS > MaxRetentionMS:
		return "retention_ms", "must be 1 to 315360000000"
	case s.MaxOpenOrders < 1 || s.MaxOpenOrders > MaxStock:
		return "max_open_orders_per_sku", "must be 1 to 9007199254740991"
	case s.ExpiryBatch < 1 || s.ExpiryBatch > MaxBatch:
		return "expiry_batch", "must be 1 to 65536"
	case s.EvictBatch < 1 || s.EvictBatch > MaxBatch:
		return "evict_batch", "must be 1 to 65536"
	case s.SoldRetentionMS < 0 || s.SoldRetentionMS > MaxRetentionMS:
		return "sold_retention_ms", "must be 1 to 315360000000"
	}
	return "", ""
}

func (s *Settings) refusal() Outcome {
	if field, reason := s.Check(); field != "" {
		return invalid(field, reason)
	}
	return Outcome{}
}

func orDefault(limit, fallback int) int {
	if limit > 0 {
		return limit
	}
	return fallback
}

// Mode determines when an order deducts stock.
type Mode uint8

const (
	// ModeHold deducts at once and waits for payment until the hold's deadline. The default.
	ModeHold Mode = iota + 1
	// ModeOnOrder deducts and confirms at once.
	ModeOnOrder
	// ModeOnPayment deducts only when the order is confirmed.
	ModeOnPayment
)

var modeNames = [...]string{ModeHold: "hold", ModeOnOrder: "on_order", ModeOnPayment: "on_payment"}

// String returns the mode's name in the API.
func (m Mode) String() string { return nameOf(modeNames[:], int(m), "Mode") }

// ParseMode is the inverse of String.
func ParseMode(name string) (m Mode, ok bool) {
	i := slices.Index(modeNames[:], name)
	return Mode(max(i, 0)), i > 0
}
