package stock

import (
	"errors"
	"math"
	"strconv"
)

// Outcome is the result of a request. A refusal is a value, not an error. Order and SKU are set if
// the request created, changed or read one.
type Outcome struct {
	Code Code
	// Replayed marks the reply to a duplicate. It shows the original Order or SKU, except that a
	// repeated Create shows the current SKU.
	Replayed bool
	// Resent is set by the forwarder on a Transaction or Outdated, if another copy of the
	// command has no outcome. That copy may have been applied, or may still be (R4).
	Resent bool `msgpack:"-"`
	// Current is the state of the order now. It is set if Order shows the order as an earlier
	// command left it. No remembered outcome has an order.
	Current State `msgpack:"-"`
	// Result is set by a successful Upsert.
	Result Result
	Order  *Order
	SKU    *SKU
	// Variant is set by an Adjust, an Upsert or a GetShortfall of exactly one variant.
	Variant *Variant `msgpack:"-"`
	// Detail is set for the refusals whose Code mentions it.
	Detail *Detail
	// Erased is set by a successful EraseUser.
	Erased *Erased
	// Refund is set by Pay and MarkRefunded. No remembered outcome has a refund.
	Refund *Refund `msgpack:"-"`
	// Draw is set by GetDraw and SubmitDraw.
	Draw *Draw `msgpack:"-"`
	// Queue is set by SyncQueue.
	Queue *QueueState `msgpack:"-"`
	// Page is set by the listings, the search and GetShortfall.
	Page *Page `msgpack:"-"`
	// Transaction is set by a BeginPlace, a BeginChange or a Pay that needs votes.
	Transaction *Transaction `msgpack:"-"`
	// Vote is set by a Check or a Prepare that returns OK.
	Vote *Vote `msgpack:"-"`
	// Supply is set by GetSupply.
	Supply *Supply `msgpack:"-"`
	// Decision is set by a command whose order has participants that must still follow it.
	Decision *Decision `msgpack:"-"`
	// RefundAmount is set by a Return, also by a replayed one. It is the sum over the returned
	// lines that have an amount, and absent if none has. An unpaid order refunds 0.
	RefundAmount Amount `msgpack:"-"`
}

// Detail explains a refusal. Each Code documents the fields it sets.
type Detail struct {
	OpensAt, ClosesAt Time
	MaxQty            int64
	Limit, Used       int64
	Available         int64
	Held              int64
	NextReleaseAt     Time
	ExpiredAt         Time
	State             State
	Returnable        int64
	FirstPaymentID    string
	Differs           []string
	Field, Reason     string
	Bound             string
	Ahead             int64
	// Order is set for LimitExceeded and TooManyUnpaid if the user's newest order is unpaid and
	// belongs to the caller.
	Order     OrderID
	CountedAt Time
	Revision  int64
	Total     int64
	// SKU, Variant and Ref name the line that was refused. A line with any_of has a Variant only
	// for VariantNotFound.
	SKU, Variant, Ref string
	// OthersSell is set if variants lack units for the order while their SKU has some available.
	OthersSell bool
	// Refused is the entry node's list of all lines that refused a cart.
	Refused []Refusal `msgpack:"-"`
}

// The values of Detail.Reason for InvalidValue if the ledger's state makes a field required.
const (
	// ReasonMissing is for the field sku, variant or ref of a return.
	ReasonMissing = "is required, because the order has several lines"
	// ReasonMissingRevision is for the field revision of a payment.
	ReasonMissingRevision = "is required, because the order was changed; send the revision that the buyer was charged for"
	// ReasonMissingVariant is for the field variant of an order or a line.
	ReasonMissingVariant = "is required, because the SKU has variants; send variant or any_of"
	// ReasonNeedsVariant is for the field variant of an adjustment, a count or a shortfall.
	ReasonNeedsVariant = "is required, because the SKU has variants; GET /v1/skus/{sku}/variants lists them"
	// ReasonMissingAmount is for the field amount of a change. Detail.SKU names the line.
	ReasonMissingAmount = "is required, because the order has amounts; send the amount of every line"
	// ReasonMissingPrice is the same for the field unit_price.
	ReasonMissingPrice = "is required, because the order is priced; send lines with all goods and their unit_price, and the codes"
)

// FieldMissing reports whether an InvalidValue means that the request lacks d.Field.
func (d *Detail) FieldMissing() bool {
	switch d.Reason {
	case ReasonMissing, ReasonMissingRevision, ReasonMissingAmount, ReasonMissingPrice, ReasonMissingVariant, ReasonNeedsVariant:
		return true
	}
	return false
}

// Code classifies an outcome. The numbers are serialized, so a new code goes last. What a code
// means is in the table codes, and never follows from its number.
type Code uint8

const (
	// OK means success.
	OK Code = iota + 1
	// OutcomeFenced is the reply to a Fence, or to a GetOutcome for a fenced key.
	OutcomeFenced

	// SKUNotFound, OrderNotFound, OutcomeNotSeen: the SKU, order or key does not exist.
	SKUNotFound
	OrderNotFound
	OutcomeNotSeen

	// IdempotencyKeyReused: the key belongs to a request with another body (Detail.Differs).
	IdempotencyKeyReused
	// Fenced: the key was fenced before the order arrived.
	Fenced
	// Frozen: the SKU is stopped, by an operator, by Spec.AutoFreeze or by a broken invariant.
	Frozen
	// NotStarted: before Detail.OpensAt.
	NotStarted
	// Ended: from Detail.ClosesAt on.
	Ended
	// QtyAboveMax: more than Detail.MaxQty units in one order.
	QtyAboveMax
	// LimitExceeded: the user would exceed Detail.Limit units and has used Detail.Used.
	LimitExceeded
	// SoldOut: nothing available and nothing held.
	SoldOut
	// SoldOutPending: nothing available; Detail.Held units may expire from Detail.NextReleaseAt.
	SoldOutPending
	// InsufficientStock: Detail.Available units, fewer than asked for.
	InsufficientStock
	// OrderExpired: the order's deadline passed at Detail.ExpiredAt.
	OrderExpired
	// InvalidState: not allowed in Detail.State, or a return of more than Detail.Returnable. For
	// a draw, Detail.Reason is a sentence with the cause.
	InvalidState
	// DuplicatePayment: the order was paid with Detail.FirstPaymentID.
	DuplicatePayment
	// SKUExists: a SKU with this name exists with different settings (Detail.Differs).
	SKUExists
	// InvalidValue: Detail.Field is invalid for Detail.Reason.
	InvalidValue

	// Overloaded: a bound was reached (Detail.Bound); not executed.
	Overloaded
	// NoLeader: the shard has no leader; not executed.
	NoLeader
	// Draining: the node is shutting down; not executed.
	Draining
	// DeadlineExceeded: the deadline passed; not executed.
	DeadlineExceeded
	// OutcomeUnknown: possibly executed; retry with the same key.
	OutcomeUnknown
	// Internal is a bug; treat the outcome as unknown.
	Internal

	// HoldAboveMax: the order would wait for longer than Detail.Limit milliseconds.
	HoldAboveMax
	// PaymentBoughtOrder: the payment has no refund, because it bought the order, of which
	// Detail.Returnable units are not returned.
	PaymentBoughtOrder

	// TicketRequired: the SKU has a queue, and the order has no ticket for it.
	TicketRequired
	// TicketNotActive: about Detail.Ahead users wait in front of the ticket.
	TicketNotActive
	// TooManyUnpaid: the user has Detail.Used unpaid orders, and Detail.Limit are allowed.
	TooManyUnpaid
	// RateLimited: the user repeated a request too soon; not executed.
	RateLimited
	// TicketUsed: the user has given units back since the ticket's cohort closed.
	TicketUsed

	// PaymentRefused: the payment was refused or refunded before, and cannot buy the order.
	PaymentRefused
	// TooManyRefunds: the order has MaxOrderRefunds records. The payment can never buy it.
	TooManyRefunds

	// StaleCount: the count is not later than Detail.CountedAt.
	StaleCount
	// SKUInUse: the SKU cannot be deleted, for Detail.Reason.
	SKUInUse

	// RevisionMismatch: the order has another revision, Detail.Revision.
	RevisionMismatch
	// Busy: the request depends on a transaction that is not decided (R35), or on a due hold that
	// is not released yet (R3); not executed. The forwarder repeats it.
	Busy
	// Aborted: the Decide has aborted its transaction, or a vote is no for a cause that will pass.
	Aborted
	// Outdated: the step is based on a plan or transaction that no longer applies; not executed.
	Outdated

	// EntriesWaiting: enough units are available, but entries go first (R39).
	EntriesWaiting
	// WaveSoldOut: the order would exceed the cap of its wave.
	WaveSoldOut
	// DrawExpired: entries of the draw have left memory.
	DrawExpired

	// SKUReplaced: the SKU with the name has another ID than the command names.
	SKUReplaced
	// SKUIDRequired: the deletion names no ID, and may have been meant for an earlier SKU.
	SKUIDRequired

	// VariantNotFound: the SKU has no variant Detail.Variant. Detail.Reason may have a hint.
	VariantNotFound
	// Underpaid: the payment's amount is below Detail.Total.
	Underpaid

	// PriceChanged: the total differs from the expected total.
	PriceChanged
	// SettingsChanged: the settings Detail.Differs lack the values that an update expects.
	SettingsChanged

	endOfCodes
	// MaxCode is the highest code.
	MaxCode = endOfCodes - 1
)

// effect is what an outcome proves about its request.
type effect uint8

const (
	executed    effect = iota + 1 // it succeeded
	refused                       // the state of the SKU forbids it
	notExecuted                   // it was not decided, and this attempt changed nothing
	unknown                       // it may have succeeded
)

// codes has a row for each Code. It covers all bytes, so that no number needs a range check.
var codes = [math.MaxUint8 + 1]struct {
	// name is the code in the API.
	name   string
	effect effect
	// resend is set if the cause is the leader's, so that the next leader can decide the request.
	resend bool
	// temporary is set if a SKU that refuses an order may accept the same order later.
	temporary bool
	// everyone is set if the SKU refuses the orders of all users for now.
	everyone bool
	// forStock is set if the waitlist turns the refusal into an entry.
	forStock bool
}{
	OK:                   {name: "ok", effect: executed},
	OutcomeFenced:        {name: "outcome_fenced", effect: executed},
	SKUNotFound:          {name: "sku_not_found", effect: refused},
	OrderNotFound:        {name: "order_not_found", effect: refused},
	OutcomeNotSeen:       {name: "outcome_not_seen", effect: refused},
	IdempotencyKeyReused: {name: "idempotency_key_reused", effect: refused},
	Fenced:               {name: "fenced", effect: refused},
	Frozen:               {name: "frozen", effect: refused, temporary: true, everyone: true},
	NotStarted:           {name: "not_started", effect: refused, temporary: true, everyone: true},
	Ended:                {name: "ended", effect: refused, everyone: true},
	QtyAboveMax:          {name: "qty_above_max", effect: refused},
	LimitExceeded:        {name: "limit_exceeded", effect: refused},
	SoldOut:              {name: "sold_out", effect: refused, everyone: true, forStock: true},
	SoldOutPending:       {name: "sold_out_pending", effect: refused, temporary: true, everyone: true, forStock: true},
	InsufficientStock:    {name: "insufficient_stock", effect: refused, temporary: true, forStock: true},
	OrderExpired:         {name: "order_expired", effect: refused},
	InvalidState:         {name: "invalid_state", effect: refused},
	DuplicatePayment:     {name: "duplicate_payment", effect: refused},
	SKUExists:            {name: "sku_exists", effect: refused},
	InvalidValue:         {name: "invalid_value", effect: refused},
	Overloaded:           {name: "overloaded", effect: notExecuted},
	NoLeader:             {name: "no_leader", effect: notExecuted, resend: true},
	Draining:             {name: "draining", effect: notExecuted, resend: true},
	DeadlineExceeded:     {name: "deadline_exceeded", effect: notExecuted},
	OutcomeUnknown:       {name: "outcome_unknown", effect: unknown, resend: true},
	Internal:             {name: "internal", effect: unknown},
	HoldAboveMax:         {name: "hold_above_max", effect: refused},
	PaymentBoughtOrder:   {name: "payment_bought_order", effect: refused},
	TicketRequired:       {name: "ticket_required", effect: refused},
	TicketNotActive:      {name: "ticket_not_active", effect: refused, temporary: true},
	TicketUsed:           {name: "ticket_used", effect: refused},
	TooManyUnpaid:        {name: "too_many_unpaid", effect: refused, temporary: true},
	RateLimited:          {name: "rate_limited", effect: notExecuted, temporary: true},
	PaymentRefused:       {name: "payment_refused", effect: refused},
	SKUInUse:             {name: "sku_in_use", effect: refused},
	TooManyRefunds:       {name: "too_many_refunds", effect: refused},
	StaleCount:           {name: "stale_count", effect: refused},
	RevisionMismatch:     {name: "revision_mismatch", effect: refused},
	Busy:                 {name: "busy", effect: notExecuted, resend: true},
	Aborted:              {name: "aborted", effect: notExecuted},
	Outdated:             {name: "outdated", effect: notExecuted},
	EntriesWaiting:       {name: "entries_waiting", effect: refused, temporary: true, everyone: true, forStock: true},
	WaveSoldOut:          {name: "wave_sold_out", effect: refused, temporary: true, forStock: true},
	SKUReplaced:          {name: "sku_replaced", effect: refused},
	SettingsChanged:      {name: "settings_changed", effect: refused},
	SKUIDRequired:        {name: "sku_id_required", effect: refused},
	VariantNotFound:      {name: "variant_not_found", effect: refused},
	Underpaid:            {name: "underpaid", effect: refused},
	PriceChanged:         {name: "price_changed", effect: refused},
	DrawExpired:          {name: "draw_expired", effect: refused},
}

// String returns the code's name in the API.
func (c Code) String() string {
	if name := codes[c].name; name != "" {
		return name
	}
	return "Code(" + strconv.Itoa(int(c)) + ")"
}

// Executed reports whether the request succeeded, now or as an earlier duplicate.
func (c Code) Executed() bool { return codes[c].effect == executed }

// Refused reports whether the state of the SKU forbids the request.
func (c Code) Refused() bool { return codes[c].effect == refused }

// Temporary reports whether a SKU that refuses an order with the code may accept it later.
func (c Code) Temporary() bool { return codes[c].temporary }

// RefusesEveryone reports whether a SKU that refuses an order in this way sells nothing for now.
// Followers can then refuse its orders (R38).
func (o *Outcome) RefusesEveryone() bool {
	return codes[o.Code].everyone && (o.Detail == nil || !o.Detail.OthersSell)
}

// ForStock reports whether an order is refused for lack of units, so that it may join a waitlist.
func (c Code) ForStock() bool { return codes[c].forStock }

// DependsOnState reports whether the outcome was decided from the state of a SKU. A deposed
// leader's state may be stale, so such an outcome needs a log entry or a leadership check (R9).
func (c Code) DependsOnState() bool { return c.Executed() || c.Refused() }

// NextLeaderMayDecide reports whether the request should be sent to the shard's next leader.
func (c Code) NextLeaderMayDecide() bool { return codes[c].resend }

var (
	// ErrNotExecuted means that a proposal definitely did not enter the log.
	ErrNotExecuted = errors.New("stock: not executed")
	// ErrUnknown means that a proposal may or may not have entered the log.
	ErrUnknown = errors.New("stock: outcome unknown")
	// ErrUnknownCommand means that this binary does not support a command or format version.
	ErrUnknownCommand = errors.New("stock: unknown command or version")
	// ErrMalformed means that an entry, message or snapshot is invalid.
	ErrMalformed = errors.New("stock: malformed")
	// ErrCorrupt means that the state in memory does not match its incremental hash (R24).
	ErrCorrupt = errors.New("stock: state in memory is corrupt")
	// ErrDiverged means that replicas have different states at the same log index (R24).
	ErrDiverged = errors.New("stock: state differs from the other replicas")
	// ErrTooLarge means that a proposal has no room for another command.
	ErrTooLarge = errors.New("stock: proposal is full")
)

// ReasonRecovery is the reason of the refusal Frozen and of EventFrozen for a recovering SKU.
const ReasonRecovery = "recovery"

// ReasonMoreGoods is the Reason of HoldAboveMax if a change adds goods to a hold that is too long.
const ReasonMoreGoods = "more_goods"

// The values of Detail.Reason for SKUInUse.
const (
	// InUseUnpaidOrders: the SKU has open, held or entered orders.
	InUseUnpaidOrders = "unpaid_orders"
	// InUseSelling: the SKU has had orders, and is neither frozen nor ended.
	InUseSelling = "selling"
)

// Outcome encodes or decodes an outcome.
func (c *Codec) Outcome(o *Outcome) {
	c.Array(16)
	Uint(c, &o.Code, MaxCode)
	c.Check(o.Code != 0, "missing outcome code")
	flags := bit(o.Replayed) | uint64(o.Result)<<1 | uint64(o.Current)<<3
	Uint(c, &flags, 7|uint64(StateLost)<<3)
	if c.decoding {
		o.Replayed = flags&1 != 0
		o.Result = Result(flags >> 1 & 3)
		o.Current = State(flags >> 3)
	}
	if Present(c, &o.Order) {
		c.Order(o.Order)
	}
	if Present(c, &o.SKU) {
		c.sku(o.SKU)
	}
	if Present(c, &o.Variant) {
		c.Variant(o.Variant)
	}
	if Present(c, &o.Detail) {
		c.Detail(o.Detail)
	}
	if Present(c, &o.Refund) {
		c.refund(o.Refund)
	}
	if Present(c, &o.Queue) {
		c.queueState(o.Queue)
	}
	if Present(c, &o.Page) {
		c.Page(o.Page)
	}
	if Present(c, &o.Transaction) {
		c.transaction(o.Transaction)
	}
	if Present(c, &o.Vote) {
		c.Vote(o.Vote)
	}
	if Present(c, &o.Decision) {
		c.decision(o.Decision)
	}
	if Present(c, &o.Draw) {
		c.draw(o.Draw)
	}
	if Present(c, &o.Supply) {
		c.supply(o.Supply)
	}
	if Present(c, &o.Erased) {
		c.erased(o.Erased)
	}
	c.refundAmount(&o.RefundAmount)
}

// MaxDiffers exceeds the fields of any request, and bounds what the decoder allocates.
const MaxDiffers = 32

// Detail encodes or decodes the details of a refusal, except Refused.
func (c *Codec) Detail(d *Detail) {
	c.Array(25)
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
	c.Text(&d.FirstPaymentID, MaxPaymentIDBytes)
	for i := range Slice(c, &d.Differs, MaxDiffers) {
		c.Text(&d.Differs[i], MaxNameBytes)
	}
	c.Text(&d.Field, MaxNameBytes)
	c.Text(&d.Reason, MaxReasonBytes)
	c.Text(&d.Bound, MaxNameBytes)
	c.Int(&d.Ahead)
	c.OrderID(&d.Order)
	c.Time(&d.CountedAt)
	c.Int(&d.Revision)
	c.Int(&d.Total)
	c.SKUName(&d.SKU)
	c.Text(&d.Variant, MaxNameBytes)
	c.Text(&d.Ref, MaxRefBytes)
	c.Bool(&d.OthersSell)
}

// Result is what a successful Upsert did.
type Result uint8

const (
	// Created means that the SKU is new.
	Created Result = iota + 1
	// Updated means that a setting, a balance or the shortfall changed.
	Updated
	// Unchanged means that at most the time of the last count changed.
	Unchanged
)

var resultNames = [...]string{Created: "created", Updated: "updated", Unchanged: "unchanged"}

// String returns the result's name in the API.
func (r Result) String() string { return nameOf(resultNames[:], int(r), "Result") }
