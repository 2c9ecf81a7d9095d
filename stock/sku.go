package stock

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"
)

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
	// SoldRetentionMS replaces RetentionMS for sold orders and paid refunds if it is longer. 0
	// means DefaultSoldRetentionMS.
	SoldRetentionMS int64
}

// DefaultSoldRetentionMS is 30 days.
const DefaultSoldRetentionMS = 30 * 24 * 3600 * 1000

// DefaultSettings returns the settings of a new cluster.
func DefaultSettings() Settings {
	return Settings{RetentionMS: 24 * 3600 * 1000, MaxOpenOrders: 10_000_000, ExpiryBatch: 1024, EvictBatch: 4096}
}

// SKU is a SKU as operators and storage see it. With variants, its counters are their sums.
// Invariant: Stock == Available + Held + Sold.
type SKU struct {
	Spec
	Number    uint32
	Available int64
	Held      int64
	Sold      int64
	// SoldTotal is the units ever sold. Returns do not lower it.
	SoldTotal int64
	// ReturnedTotal is the sold units that were ever returned to the stock.
	ReturnedTotal int64
	// Shortfall is the held and sold units that the last count did not cover. While it is positive,
	// Available is 0, unless other variants have units.
	Shortfall int64
	// CountedAt is the latest time of the creation, an adjustment or a count. A new count must be
	// later. It can rise without a new Version.
	CountedAt Time
	Frozen    bool
	// Recovering is set from a restore until an operator reopens the SKU. It implies Frozen.
	Recovering bool
	// Broken means that an invariant was violated and every change is refused.
	Broken bool
	// Version is the log index of the last change.
	Version uint64
	// DeletedAt is zero unless the SKU was deleted.
	CreatedAt, DeletedAt Time
	// Entries is the number of orders in StateEntered.
	Entries int64
	// Commitment is the SHA-256 hash of the seed of a ranked SKU, and otherwise zero.
	Commitment Hash
	// DrawsAt is Spec.DrawAt, or the end of the window once the first entry has started it.
	DrawsAt Time
	// Variants is the number of variants, or 0 for a plain SKU.
	Variants int64
}

// SKUID distinguishes a SKU from all others, also from earlier and later ones with its name. It
// never changes, and is never zero.
type SKUID uint64

// ID returns the SKU's identity. It covers the time of the creation, because a restored cluster
// uses the numbers of lost SKUs again.
func (s *SKU) ID() SKUID {
	var buf [MaxNameBytes]byte
	b := strconv.AppendUint(buf[:0], uint64(s.Number), 10)
	b = strconv.AppendInt(append(b, ' '), int64(s.CreatedAt), 10)
	b = append(append(b, ' '), PublicName(s.SKU)...)
	return SKUID(max(1, xxhash.Sum64(b)))
}

// String starts with a letter, which keeps a spreadsheet from reading the ID as a number.
func (id SKUID) String() string { return fmt.Sprintf("s%016x", uint64(id)) }

// ParseSKUID accepts exactly the strings that String returns for the ID of a SKU.
func ParseSKUID(text string) (_ SKUID, ok bool) {
	n, err := strconv.ParseUint(strings.TrimPrefix(text, "s"), 16, 64)
	id := SKUID(n)
	return id, err == nil && id != 0 && id.String() == text
}

// Effective is Spec.Effective with the times that follow from the SKU's history.
func (s *SKU) Effective() Spec { return s.Spec.Effective().WithTimes(s.CreatedAt, s.DrawsAt) }

// WithTimes fills in draw_at and the start of each wave. The result may not pass Check.
func (s Spec) WithTimes(created, drawsAt Time) Spec {
	s.DrawAt = cmp.Or(drawsAt, s.DrawAt)
	s.Waves = WavesOf(s.Waves.From(created)...)
	return s
}

// Availability is the public state of a SKU. It is read without going through an actor.
type Availability struct {
	SKU            string
	Frozen, Public bool
	// AutoFrozen is set from a freeze by Spec.AutoFreeze until an operator freezes or unfreezes the
	// SKU, or removes the setting.
	AutoFrozen bool
	// Recovering is SKU.Recovering, except for a broken SKU, which cannot be reopened.
	Recovering bool
	// Allocating is set if all available units are kept for entries.
	Allocating bool
	// Draw is 0 unless the SKU is ranked.
	Draw                  DrawState
	Available, Held, Sold int64
	Shortfall             int64
	Entries               int64
	// Variants is the number of variants, or 0 for a plain SKU.
	Variants int64
	// OpensAt is the start of the first wave if that is later than the setting.
	OpensAt, ClosesAt Time
	DrawAt            Time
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
	case a.entering(now):
		return "entering"
	case a.Allocating:
		return "allocating"
	case a.Available > 0:
		return "open"
	case a.Held > 0:
		return "sold_out_pending"
	}
	return "sold_out"
}

func (a *Availability) entering(now Time) bool {
	return a.Draw == DrawEntering && (a.DrawAt == 0 || now < a.DrawAt)
}

// Limits on client input. MaxNameBytes applies to SKUs, variants, groups and callers.
const (
	MaxNameBytes   = 128
	MaxKeyBytes    = 255
	MaxReasonBytes = 256
	// A shop often cannot choose the next three values. Payment providers and OpenID Connect
	// reserve 255 characters for their IDs.
	MaxUserBytes      = 255
	MaxClientRefBytes = 255
	MaxPaymentIDBytes = 255
	// MaxStock is the largest integer that every JSON parser represents exactly.
	MaxStock = 1<<53 - 1
	// MaxOrders bounds a SKU's orders and fences, and its returns: positions have 32 bits.
	MaxOrders = 1<<32 - 1
	// MaxHoldTTLMS is 365 days.
	MaxHoldTTLMS = 31_536_000_000
	// StaffExtensionMS is seven days, by which staff may exceed an order's longest hold.
	StaffExtensionMS = 604_800_000
	// MaxRetentionMS is ten years.
	MaxRetentionMS = 10 * MaxHoldTTLMS
	// MaxBatch bounds ExpiryBatch and EvictBatch, to keep every apply short.
	MaxBatch = 65536
	// MinThinkMS and MaxThinkMS bound Spec.ThinkMS, unless it is 0.
	MinThinkMS = 1000
	MaxThinkMS = 3_600_000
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

// ModeNames returns the names of all modes. Do not change them.
func ModeNames() []string { return modeNames[ModeHold:] }

// ParseMode is the inverse of String.
func ParseMode(name string) (m Mode, ok bool) {
	i := slices.Index(modeNames[:], name)
	return Mode(max(i, 0)), i > 0
}
