// This file has the settings of a SKU and their table. To add a setting, follow
// docs/design/recipes.md. setting.go has the code that the table drives, and
// exclusion.go lists the settings that exclude or require each other.

package stock

// Spec is the configuration of a SKU: its name, its stock, and one field for each row of
// skuSettings. Rules read the fields directly. Every SKU keeps a Spec in memory, so the fields are
// arranged to leave little padding.
type Spec struct {
	// SKU is the name, 1 to MaxNameBytes bytes, or the ShadowName of such a name.
	SKU string
	// Stock is the number of units, 0 to MaxStock.
	Stock int64
	Mode  Mode
	// Allocation decides which orders get the stock.
	Allocation Allocation
	// MaxUnpaid bounds a user's open and held orders, counted from when it is set; 0 means no
	// limit.
	MaxUnpaid int32
	// HoldTTLMS is how long an order waits for its payment.
	HoldTTLMS int64
	// LimitPerUser bounds the units in a user's open, held and confirmed orders; 0 means no limit.
	LimitPerUser int64
	// MaxQty bounds the units of one order.
	MaxQty int64
	// OpensAt and ClosesAt bound the sale, opens_at <= t < closes_at; zero means unbounded.
	OpensAt, ClosesAt Time
	// Hot gives the SKU a dedicated actor.
	Hot bool
	// Queue requires an active ticket for each order.
	Queue bool
	// Public lets callers without an API key read the availability.
	Public bool
	// Codes makes the variants single-use codes, which only the coupon of a promotion can take.
	Codes bool
	// ThinkMS is the minimum time to join the queue, or 0. The entry node enforces it.
	ThinkMS int32
	// MaxHoldMS bounds the time from an order's creation to its deadline; 0 means HoldTTLMS.
	MaxHoldMS int64
	// LatePaymentMS is how long after its expiry a payment can still buy an order.
	LatePaymentMS int64
	// DrawAt ends the entry period of a ranked SKU. Without it, the period ends WindowMS after the
	// first entry.
	DrawAt Time
	// PublicSource names a value that the draw waits for, or is empty.
	PublicSource string
	Waves        Waves
	// DeleteAfterMS is the time from ClosesAt to the SKU's deletion; 0 means never.
	DeleteAfterMS int64
	WindowMS      int32
	// Captcha requires a solved CAPTCHA to join the queue. The entry node enforces it.
	Captcha    bool
	AutoFreeze AutoFreeze
	// ShadowTTLMS is the time from a shadow SKU's creation to its deletion; 0 means
	// DefaultShadowTTLMS. It is 0 for a real SKU.
	ShadowTTLMS int64
}

// Patch changes the settings whose fields are not nil. A zero time clears its setting. A setting
// that is not mutable applies to a new SKU, and must match that of an existing SKU.
type Patch struct {
	Mode          *Mode
	HoldTTLMS     *int64
	LimitPerUser  *int64
	MaxQty        *int64
	OpensAt       *Time
	ClosesAt      *Time
	Hot           *bool
	MaxHoldMS     *int64
	LatePaymentMS *int64
	Queue         *bool
	ThinkMS       *int32
	MaxUnpaid     *int32
	Public        *bool
	Allocation    *Allocation
	DrawAt        *Time
	WindowMS      *int32
	PublicSource  *string
	Waves         *Waves
	DeleteAfterMS *int64
	AutoFreeze    *AutoFreeze
	ShadowTTLMS   *int64
	Codes         *bool
	Captcha       *bool
}

// DefaultHoldTTLMS is the default payment period: ten minutes.
const DefaultHoldTTLMS = 600_000

// The values of SKUSetting.Group.
const (
	groupHolds      = "Holds and payments"
	groupLimits     = "Limits"
	groupSchedule   = "Schedule"
	groupDemand     = "High demand and waiting room"
	groupAllocation = "Raffles, rankings and waves"
)

// skuSettings is the table of settings. A row's position is part of the stored formats and of the
// state hash, so new rows go at the end.
var skuSettings = []*SKUSetting{
	{
		Name: "mode", Default: ModeHold, Column: true,
		Group: groupHolds, Label: "Stock mode",
		Help:  "when an order takes stock: hold, on_order or on_payment",
		field: immutable(func(s *Spec) *Mode { return &s.Mode }, func(p *Patch) **Mode { return &p.Mode }),
		check: checkMode,
	},
	{
		Name: "hold_ttl_ms", Min: 1, Max: MaxHoldTTLMS, Default: int64(DefaultHoldTTLMS), Column: true,
		Group: groupHolds, Label: "Time to pay",
		Help:  "time until an unpaid order expires",
		field: mutable(func(s *Spec) *int64 { return &s.HoldTTLMS }, func(p *Patch) **int64 { return &p.HoldTTLMS }),
	},
	{
		Name: "limit_per_user", Max: MaxStock, Column: true,
		Group: groupLimits,
		Help:  "maximum units in a user's open, held and confirmed orders (0: no limit)",
		field: mutable(func(s *Spec) *int64 { return &s.LimitPerUser }, func(p *Patch) **int64 { return &p.LimitPerUser }),
	},
	{
		Name: "max_qty", Min: 1, Max: MaxStock, Default: int64(1), Column: true,
		Group: groupLimits, Label: "Limit per order",
		Help:  "maximum units per order",
		field: mutable(func(s *Spec) *int64 { return &s.MaxQty }, func(p *Patch) **int64 { return &p.MaxQty }),
	},
	{
		Name: "opens_at", Column: true,
		Group: groupSchedule,
		Help:  "start of the sale, RFC 3339",
		field: mutable(func(s *Spec) *Time { return &s.OpensAt }, func(p *Patch) **Time { return &p.OpensAt }),
	},
	{
		Name: "closes_at", Column: true,
		Group: groupSchedule,
		Help:  "time from which orders are refused, RFC 3339",
		field: mutable(func(s *Spec) *Time { return &s.ClosesAt }, func(p *Patch) **Time { return &p.ClosesAt }),
		check: checkClosesAt, checksPatch: true,
	},
	{
		Name: "hot", Column: true,
		Group: groupDemand, Label: "High demand",
		Help:  "run the SKU in a dedicated actor, for high demand",
		field: mutable(func(s *Spec) *bool { return &s.Hot }, func(p *Patch) **bool { return &p.Hot }),
	},
	{
		Name: "max_hold_ms", Max: MaxHoldTTLMS,
		Group: groupHolds, Label: "Longest hold",
		Help:  "longest hold that an order may request, at least the hold TTL (0: the hold TTL)",
		field: mutable(func(s *Spec) *int64 { return &s.MaxHoldMS }, func(p *Patch) **int64 { return &p.MaxHoldMS }),
		check: checkMaxHold,
	},
	{
		Name: "late_payment_ms", Max: MaxRetentionMS,
		Group: groupHolds, Label: "Late payments",
		Help:  "time in which a payment can still buy an expired order, at most the retention",
		field: mutable(func(s *Spec) *int64 { return &s.LatePaymentMS }, func(p *Patch) **int64 { return &p.LatePaymentMS }),
	},
	{
		Name:  "queue",
		Group: groupDemand, Label: "Waiting room",
		Help:  "require an active queue ticket for orders; needs a limit per user",
		field: mutable(func(s *Spec) *bool { return &s.Queue }, func(p *Patch) **bool { return &p.Queue }),
	},
	{
		Name: "think_ms", Max: MaxThinkMS,
		Group: groupDemand, Label: "Time to join",
		Help:  "minimum time to join the queue from a browser, at least 1s (0: none)",
		field: mutable(func(s *Spec) *int32 { return &s.ThinkMS }, func(p *Patch) **int32 { return &p.ThinkMS }),
		check: checkThink, checksPatch: true,
	},
	{
		Name: "max_unpaid", Max: MaxUnpaidLimit,
		Group: groupLimits, Label: "Unpaid orders per user",
		Help:  "maximum open and held orders per user (0: no limit)",
		field: mutable(func(s *Spec) *int32 { return &s.MaxUnpaid }, func(p *Patch) **int32 { return &p.MaxUnpaid }),
	},
	{
		Name:  "public",
		Group: groupDemand, Label: "Public availability",
		Help:  "show the availability to browsers, without an API key, on the waiting-room listener",
		field: mutable(func(s *Spec) *bool { return &s.Public }, func(p *Patch) **bool { return &p.Public }),
	},
	{
		Name: "allocation", Column: true,
		Group: groupAllocation,
		Help:  "who gets the stock: first_come, raffle, or score (the highest first)",
		field: immutable(func(s *Spec) *Allocation { return &s.Allocation }, func(p *Patch) **Allocation { return &p.Allocation }),
		check: checkAllocation,
	},
	{
		Name: "draw_at", Column: true,
		Group: groupAllocation,
		Help:  "end of the entry period of a raffle or a ranking by score, RFC 3339",
		field: immutable(func(s *Spec) *Time { return &s.DrawAt }, func(p *Patch) **Time { return &p.DrawAt }),
		check: checkDrawAt,
	},
	{
		Name: "window_ms", Max: MaxWindowMS,
		Group: groupAllocation, Label: "Entry period",
		Help:  "length of an entry period that starts with the first entry (0: none)",
		field: immutable(func(s *Spec) *int32 { return &s.WindowMS }, func(p *Patch) **int32 { return &p.WindowMS }),
	},
	{
		Name:  "public_source",
		Group: groupAllocation,
		Help:  "description of a future public value that the draw waits for",
		field: immutable(func(s *Spec) *string { return &s.PublicSource }, func(p *Patch) **string { return &p.PublicSource }),
		check: checkPublicSource,
	},
	{
		Name:  "waves",
		Group: groupAllocation,
		Help:  "up to 8 groups of buyers, each with a name, a start, and optionally a cap and an incentive",
		field: immutable(func(s *Spec) *Waves { return &s.Waves }, func(p *Patch) **Waves { return &p.Waves }),
		check: checkWaves,
	},
	{
		Name: "delete_after_ms", Max: MaxRetentionMS,
		Group: groupSchedule,
		Help:  "time from the end of the sale until the SKU is deleted and purged, at least 1s (0: never)",
		field: mutable(func(s *Spec) *int64 { return &s.DeleteAfterMS }, func(p *Patch) **int64 { return &p.DeleteAfterMS }),
		check: checkDeleteAfter,
	},
	{
		Name:  "auto_freeze",
		Group: groupLimits, Label: "Automatic freeze",
		Help:  "limits on abandoned orders and on units per minute, beyond which the SKU freezes itself",
		field: mutable(func(s *Spec) *AutoFreeze { return &s.AutoFreeze }, func(p *Patch) **AutoFreeze { return &p.AutoFreeze }),
		check: checkAutoFreeze,
	},
	{
		Name: "shadow_ttl_ms", Min: MinShadowTTLMS, Max: MaxShadowTTLMS, ShadowOnly: true,
		Group: groupSchedule,
		Help:  "time from the creation of a shadow SKU until it is deleted (1h if omitted); needs a shadow key",
		field: immutable(func(s *Spec) *int64 { return &s.ShadowTTLMS }, func(p *Patch) **int64 { return &p.ShadowTTLMS }),
	},
	{
		Name:  "codes",
		Group: groupLimits, Label: "Single-use codes",
		Help:  "the variants are the single-use codes of a coupon, and cannot be ordered as goods",
		field: immutable(func(s *Spec) *bool { return &s.Codes }, func(p *Patch) **bool { return &p.Codes }),
	},
	{
		Name:  "captcha",
		Group: groupDemand,
		Help:  "require the digits of a generated picture or recording to join the queue from a browser",
		field: mutable(func(s *Spec) *bool { return &s.Captcha }, func(p *Patch) **bool { return &p.Captcha }),
	},
}

func checkMode(s *Spec) string {
	switch s.Mode {
	case ModeHold, ModeOnOrder, ModeOnPayment:
		return ""
	}
	return "must be hold, on_order or on_payment"
}

func checkClosesAt(s *Spec) string {
	if s.OpensAt != 0 && s.ClosesAt != 0 && s.OpensAt >= s.ClosesAt {
		return "must be after opens_at"
	}
	return ""
}

func checkMaxHold(s *Spec) string {
	if s.MaxHoldMS != 0 && (s.MaxHoldMS < s.HoldTTLMS || s.MaxHoldMS > MaxHoldTTLMS) {
		return "must be 0, or hold_ttl_ms to 31536000000"
	}
	return ""
}

func checkThink(s *Spec) string {
	if s.ThinkMS != 0 && (s.ThinkMS < MinThinkMS || s.ThinkMS > MaxThinkMS) {
		return "must be 0, or 1000 to 3600000"
	}
	return ""
}

// MaxHold returns MaxHoldMS or its default.
func (s *Spec) MaxHold() int64 { return max(s.MaxHoldMS, s.HoldTTLMS) }

// Effective returns the spec as clients see it: a setting whose zero means "follow another setting"
// has that setting's value.
func (s *Spec) Effective() Spec {
	effective := *s
	effective.MaxHoldMS = s.MaxHold()
	effective.ShadowTTLMS = s.ShadowTTL()
	return effective
}

// MinDeleteAfterMS bounds Spec.DeleteAfterMS, unless it is 0.
const MinDeleteAfterMS = 1000

func checkDeleteAfter(s *Spec) string {
	switch {
	case s.DeleteAfterMS == 0:
	case s.DeleteAfterMS < MinDeleteAfterMS || s.DeleteAfterMS > MaxRetentionMS:
		return "must be 0, or 1000 to 315360000000"
	}
	return ""
}
