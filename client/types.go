package client

import (
	"encoding/json"
	"time"
)

// OrderPatch changes the lines or extends the deadline of an unpaid order. Zero fields are ignored.
type OrderPatch struct {
	// Revision is the revision that the change replaces. The default is 1.
	Revision int64 `json:"revision,omitempty"`
	// Lines are all new goods, without gifts and coupons. Qty suffices for an order with one line
	// and no unit price. No price is inherited, so send all amounts or all unit prices again.
	Lines []NewLine `json:"lines,omitzero"`
	Qty   int64     `json:"qty,omitempty"`
	// Variant is the new variant of an order with one line.
	Variant string `json:"variant,omitempty"`
	// Amount is the new amount of an order with one line, and required if the order has one.
	Amount *int64 `json:"amount,omitempty"`
	// Codes, Exclude and ExpectedTotal are as in NewOrder. A code that is not repeated is removed.
	Codes         []string  `json:"codes,omitempty"`
	Exclude       []string  `json:"exclude,omitempty"`
	ExpectedTotal *int64    `json:"expected_total,omitempty"`
	ExpiresAt     time.Time `json:"expires_at,omitzero"`
	// Reason is only for the audit log.
	Reason string `json:"reason,omitempty"`
}

// Charge is a payment that the shop reports.
type Charge struct {
	PaymentID string `json:"payment_id"`
	// Amount is everything that was paid for the order, in the currency's minor unit. Less than
	// Order.Total does not buy. If it is nil, the amount is not checked.
	Amount *int64 `json:"amount,omitempty"`
	// Revision is the order's revision that the user was charged for. No other revision buys.
	// If it is 0 and the order was changed, the call fails with missing_field, and decides nothing.
	Revision int64 `json:"revision,omitempty"`
}

// Payment is the final decision about a payment.
type Payment struct {
	Result string `json:"result"`
	// Reason is set if a refund is due, and RefundedAt once it is marked as paid.
	Reason     string     `json:"reason,omitempty"`
	RefundedAt *time.Time `json:"refunded_at,omitempty"`
	// Late is true if the payment bought an order that had expired.
	Late      bool   `json:"late,omitempty"`
	PaymentID string `json:"payment_id"`
	Amount    *int64 `json:"amount,omitempty"` // the Charge.Amount of a refund
	// Order has only its ID if the order has left memory.
	Order Order `json:"order"`
}

// The values of Payment.Result.
const (
	Confirmed = "confirmed"
	RefundDue = "refund_due"
)

// Refund is a refund that was paid.
type Refund struct {
	PaymentID  string    `json:"payment_id"`
	Reason     string    `json:"reason"`
	RefundedAt time.Time `json:"refunded_at"`
	Amount     *int64    `json:"amount,omitempty"` // the Charge.Amount
}

// ReturnUnits describes a return. Qty 0 returns all remaining units. Discard removes the units from
// the stock instead of putting them on sale again.
type ReturnUnits struct {
	// SKU, Variant and Ref select a line, and may be omitted where the others suffice. Without any
	// of them, all lines are returned, and Qty needs an order with one line.
	SKU, Variant string
	// Ref selects the line without a label if it points to "".
	Ref     *string
	Qty     int64
	Discard bool
	// Reason is only for the audit log.
	Reason string
}

// Outcome is the state of an idempotency key. Order has its current State, and is otherwise as it
// was placed.
type Outcome struct {
	Outcome string `json:"outcome"`
	Order   *Order `json:"order,omitempty"`
}

// UnmarshalJSON implements json.Unmarshaler.
func (o *Outcome) UnmarshalJSON(data []byte) error {
	type plain Outcome
	body := struct {
		*plain
		CurrentState string `json:"current_state"`
	}{plain: (*plain)(o)}
	err := json.Unmarshal(data, &body)
	o.Order.setCurrentState(body.CurrentState)
	return err
}

// The values of Outcome.Outcome.
const (
	Accepted = "accepted"
	Fenced   = "fenced"
)

// Availability is the public view of a SKU. Entries counts the orders in the state entered.
type Availability struct {
	SKU        string     `json:"sku"`
	State      string     `json:"state"`
	Available  int64      `json:"available"`
	Held       int64      `json:"held"`
	Sold       int64      `json:"sold"`
	Entries    int64      `json:"entries"`
	OpensAt    *time.Time `json:"opens_at,omitempty"`
	ClosesAt   *time.Time `json:"closes_at,omitempty"`
	ServerTime time.Time  `json:"server_time"`
	AsOfIndex  uint64     `json:"as_of_index"`
	// VariantCount is as in SKU.
	VariantCount int `json:"variant_count,omitempty"`
}

// AvailabilityResult is the result for one name. Either Availability or Problem is set.
type AvailabilityResult struct {
	Status       int           `json:"status"`
	Availability *Availability `json:"availability,omitempty"`
	Problem      *Problem      `json:"problem,omitempty"`
}

// OrderFilter selects the orders that match all its fields that are not empty.
type OrderFilter struct {
	// User is required unless AllUsers is set, so that an unset variable cannot show a buyer the
	// orders of others.
	User     string
	AllUsers bool
	// SKU matches any line. PaymentID also matches the payments of an order's refunds.
	SKU, State, PaymentID, ClientRef string
	// ID finds one order, also after it has left memory. It needs AllUsers, and no other filter.
	ID string
	// Source is "memory" or "database". By default, a search reads memory. If it finds nothing
	// there for an ID, or for a PaymentID or ClientRef of all users, it continues in the database.
	Source string
}

// OrderPage is one page of orders. It may be short or empty; only the last has no NextCursor.
type OrderPage struct {
	Orders []Order `json:"orders"`
	// Source is "memory" for current orders, newest first, or "database" for orders that may lag.
	Source string `json:"source"`
	// Partial is set if later pages examine further orders, which may be newer.
	Partial bool `json:"partial,omitempty"`
	// OlderInDatabase is set if orders may have left memory.
	OlderInDatabase bool   `json:"older_in_database,omitempty"`
	NextCursor      string `json:"next_cursor,omitempty"`
}

// RefundPage is one page of refunds. It may be short or empty; only the last has no NextCursor.
type RefundPage struct {
	Refunds    []DueRefund `json:"refunds"`
	NextCursor string      `json:"next_cursor,omitempty"`
}

// DueRefund is a payment that the shop must pay back, and then report with MarkRefunded.
type DueRefund struct {
	OrderID   string    `json:"order_id"`
	SKU       string    `json:"sku"`
	PaymentID string    `json:"payment_id"`
	Reason    string    `json:"reason"`
	DueAt     time.Time `json:"due_at"`
	Amount    *int64    `json:"amount,omitempty"` // the Charge.Amount
}

// SKUSpec describes a new SKU. Zero fields other than SKU and Stock get the server's defaults.
type SKUSpec struct {
	SKU           string     `json:"-"`
	Stock         int64      `json:"stock"`
	Mode          string     `json:"mode,omitempty"`
	HoldTTLMS     int64      `json:"hold_ttl_ms,omitempty"`
	MaxHoldMS     int64      `json:"max_hold_ms,omitempty"`
	LatePaymentMS int64      `json:"late_payment_ms,omitempty"`
	LimitPerUser  int64      `json:"limit_per_user,omitempty"`
	MaxQty        int64      `json:"max_qty,omitempty"`
	OpensAt       *time.Time `json:"opens_at,omitempty"`
	ClosesAt      *time.Time `json:"closes_at,omitempty"`
	Hot           bool       `json:"hot,omitempty"`
	Queue         bool       `json:"queue,omitempty"`
	ThinkMS       int64      `json:"think_ms,omitempty"`
	Captcha       bool       `json:"captcha,omitempty"`
	MaxUnpaid     int64      `json:"max_unpaid,omitempty"`
	Public        bool       `json:"public,omitempty"`
	// Variants replaces Stock. Use Client.AddVariants for those beyond MaxVariantsPerRequest.
	Variants []NewVariant `json:"variants,omitempty"`
	// Codes makes the variants single-use codes, for a promotion that has this SKU as its coupon.
	// Give each of them the Stock 1.
	Codes bool `json:"codes,omitempty"`
	// Allocation is first_come, raffle or score. The last two need LimitPerUser, ClosesAt, and
	// either DrawAt or WindowMS.
	Allocation string `json:"allocation,omitempty"`
	// DrawAt ends the entry period. With WindowMS instead, the first entry sets that time.
	DrawAt   *time.Time `json:"draw_at,omitempty"`
	WindowMS int64      `json:"window_ms,omitempty"`
	// PublicSource names a value for which the draw waits; see Client.SubmitDraw.
	PublicSource string `json:"public_source,omitempty"`
	Waves        []Wave `json:"waves,omitempty"`
	// DeleteAfterMS deletes the SKU this long after ClosesAt.
	DeleteAfterMS int64      `json:"delete_after_ms,omitempty"`
	AutoFreeze    AutoFreeze `json:"auto_freeze,omitzero"`
	// ShadowTTLMS deletes a shadow SKU this long after its creation; 0 means one hour. It needs a
	// shadow key.
	ShadowTTLMS int64 `json:"shadow_ttl_ms,omitempty"`
}

// MarshalJSON implements json.Marshaler. It omits the unset Stock of a SKU with variants or codes,
// because the server rejects a request with both.
func (s SKUSpec) MarshalJSON() ([]byte, error) {
	type plain SKUSpec
	if len(s.Variants) == 0 && !s.Codes {
		return json.Marshal(plain(s))
	}
	return json.Marshal(struct {
		plain
		Stock int64 `json:"stock,omitempty"`
	}{plain(s), s.Stock})
}

// AutoFreeze has the limits beyond which a SKU freezes itself. A field of 0 is absent.
type AutoFreeze struct {
	// MinOrders is the number of settled orders from which MaxAbandonedPercent applies.
	MinOrders int64 `json:"min_orders,omitempty"`
	// MaxAbandonedPercent limits the share of the settled orders that expired or were cancelled. It
	// is at most 99, and needs MinOrders.
	MaxAbandonedPercent int64 `json:"max_abandoned_percent,omitempty"`
	// MaxUnitsPerMinute limits the units that orders take in any 60 seconds.
	MaxUnitsPerMinute int64 `json:"max_units_per_minute,omitempty"`
}

// Wave is a group of users for whom a SKU opens at the same time.
type Wave struct {
	Name string `json:"name"`
	// A request has either OpensAt or AfterMS, which counts from the SKU's creation. A response
	// always has OpensAt.
	OpensAt *time.Time `json:"opens_at,omitempty"`
	AfterMS *int64     `json:"after_ms,omitempty"`
	// Cap limits the wave's held and sold units, unless it is 0.
	Cap int64 `json:"cap,omitempty"`
	// Incentive is recorded in each order of the wave. The shop defines its unit.
	Incentive int64 `json:"incentive,omitempty"`
}

// SKUPatch changes the non-nil settings. ClearOpensAt and ClearClosesAt remove a time.
type SKUPatch struct {
	HoldTTLMS     *int64     `json:"hold_ttl_ms,omitempty"`
	MaxHoldMS     *int64     `json:"max_hold_ms,omitempty"`
	LatePaymentMS *int64     `json:"late_payment_ms,omitempty"`
	LimitPerUser  *int64     `json:"limit_per_user,omitempty"`
	MaxQty        *int64     `json:"max_qty,omitempty"`
	OpensAt       *time.Time `json:"opens_at,omitempty"`
	ClosesAt      *time.Time `json:"closes_at,omitempty"`
	ClearOpensAt  bool       `json:"-"`
	ClearClosesAt bool       `json:"-"`
	Hot           *bool      `json:"hot,omitempty"`
	Queue         *bool      `json:"queue,omitempty"`
	ThinkMS       *int64     `json:"think_ms,omitempty"`
	Captcha       *bool      `json:"captcha,omitempty"`
	MaxUnpaid     *int64     `json:"max_unpaid,omitempty"`
	Public        *bool      `json:"public,omitempty"`
	DeleteAfterMS *int64     `json:"delete_after_ms,omitempty"`
	// AutoFreeze replaces all limits, so a zero value removes them.
	AutoFreeze *AutoFreeze `json:"auto_freeze,omitempty"`
}

// patchBody is the request of UpdateSKU. Its times hide those of the patch, because they can also
// be null.
type patchBody struct {
	SKUPatch
	OpensAt  any    `json:"opens_at,omitempty"`
	ClosesAt any    `json:"closes_at,omitempty"`
	Reason   string `json:"reason,omitempty"`
}

func (p SKUPatch) body(reason string) patchBody {
	body := patchBody{SKUPatch: p, Reason: reason}
	if p.OpensAt != nil || p.ClearOpensAt {
		body.OpensAt = p.OpensAt
	}
	if p.ClosesAt != nil || p.ClearClosesAt {
		body.ClosesAt = p.ClosesAt
	}
	return body
}

// SKU is the administrative view of a SKU. Stock == Available + Held + Sold.
type SKU struct {
	SKU string `json:"sku"`
	// ID distinguishes the SKU from others that had or will have its name; see Client.IfID.
	ID        string `json:"id"`
	Stock     int64  `json:"stock"`
	Available int64  `json:"available"`
	Held      int64  `json:"held"`
	Sold      int64  `json:"sold"`
	// VariantCount is 0 for a SKU without variants. Otherwise the counters are the variants' sums.
	VariantCount int `json:"variant_count,omitempty"`
	// Variant is set only by Client.AdjustVariant and Client.CountVariant.
	Variant *Variant `json:"variant,omitempty"`
	// SoldTotal is the units ever sold. Returns do not lower it.
	SoldTotal int64 `json:"sold_total"`
	// ReturnedTotal is the sold units that were ever returned to the stock.
	ReturnedTotal int64 `json:"returned_total"`
	// Shortfall is the held and sold units that the last count did not cover.
	Shortfall int64 `json:"shortfall"`
	// Entries counts the orders in the state entered.
	Entries int64 `json:"entries"`
	// Commitment is the SHA-256 of the seed of a ranked SKU's draw. Publish it before the entries.
	Commitment string `json:"commitment,omitempty"`
	// CountedAt is the latest time of the creation, an adjustment or a count.
	CountedAt     time.Time  `json:"counted_at"`
	Mode          string     `json:"mode"`
	HoldTTLMS     int64      `json:"hold_ttl_ms"`
	MaxHoldMS     int64      `json:"max_hold_ms"`
	LatePaymentMS int64      `json:"late_payment_ms"`
	LimitPerUser  int64      `json:"limit_per_user"`
	MaxQty        int64      `json:"max_qty"`
	OpensAt       *time.Time `json:"opens_at"`
	ClosesAt      *time.Time `json:"closes_at"`
	Frozen        bool       `json:"frozen"`
	Recovering    bool       `json:"recovering,omitempty"`
	Hot           bool       `json:"hot"`
	Queue         bool       `json:"queue"`
	ThinkMS       int64      `json:"think_ms"`
	MaxUnpaid     int64      `json:"max_unpaid"`
	Public        bool       `json:"public"`
	Codes         bool       `json:"codes"`
	Captcha       bool       `json:"captcha"`
	Allocation    string     `json:"allocation"`
	DrawAt        *time.Time `json:"draw_at"`
	WindowMS      int64      `json:"window_ms"`
	PublicSource  string     `json:"public_source"`
	Waves         []Wave     `json:"waves"`
	DeleteAfterMS int64      `json:"delete_after_ms"`
	AutoFreeze    AutoFreeze `json:"auto_freeze"`
	ShadowTTLMS   int64      `json:"shadow_ttl_ms,omitempty"` // 0 for a real SKU
	Shard         uint32     `json:"shard"`
	// Leader is a node ID, or "" if the shard has no leader.
	Leader    string `json:"leader"`
	AsOfIndex uint64 `json:"as_of_index"`
}

// Shortfall is the held and sold units that a SKU's last count did not cover.
type Shortfall struct {
	Shortfall int64 `json:"shortfall"`
	// Orders are the newest held orders that together cover the shortfall, at most 100.
	Orders []Order `json:"orders"`
}

// SKUPage is one page of SKUs. NextCursor is empty on the last page.
type SKUPage struct {
	SKUs       []SKU  `json:"skus"`
	NextCursor string `json:"next_cursor,omitempty"`
}

// Check is the result of one readiness check.
type Check struct {
	Name     string `json:"name"`
	OK       bool   `json:"ok"`
	Advisory bool   `json:"advisory,omitempty"`
	Detail   string `json:"detail,omitempty"`
}

// Readiness is the response of /readyz.
type Readiness struct {
	Ready  bool    `json:"ready"`
	Checks []Check `json:"checks"`
}

// Version identifies the server's build.
type Version struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Go      string `json:"go"`
}
