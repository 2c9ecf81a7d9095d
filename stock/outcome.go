package stock

import "errors"

// Outcome is the result of a request. A refusal is a value, not an error. Order and SKU are set if
// the request created, changed or read one.
type Outcome struct {
	Code Code
	// Replayed marks the reply to a duplicate. It shows the original Order or SKU, except that a
	// repeated Create shows the current SKU.
	Replayed bool
	// Unconfirmed marks a refusal sent without a leadership check; a newer leader might have
	// decided differently. Apply never sets it.
	Unconfirmed bool `msgpack:"-"`
	Order       *Order
	SKU         *SKU
	// Detail is set for the refusals whose Code mentions it.
	Detail *Detail
	// Refund is set by Pay and MarkRefunded. No remembered outcome has a refund.
	Refund *Refund `msgpack:"-"`
	// Queue is set by SyncQueue.
	Queue *QueueState `msgpack:"-"`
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
}

func invalid(field, reason string) Outcome {
	return refuseWith(InvalidValue, Detail{Field: field, Reason: reason})
}

type comparison struct {
	field string
	equal bool
}

// differing builds Detail.Differs. It returns nil if all fields are equal.
func differing(all ...comparison) (fields []string) {
	for _, c := range all {
		if !c.equal {
			fields = append(fields, c.field)
		}
	}
	return fields
}

func refuse(c Code) Outcome { return Outcome{Code: c} }

func refuseWith(c Code, d Detail) Outcome { return Outcome{Code: c, Detail: &d} }

// Code classifies an outcome. The numbers are serialized.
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
	// Frozen: the SKU is stopped, by an operator or by a broken invariant.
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
	// InvalidState: not allowed in Detail.State, or a return of more than Detail.Returnable.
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
	// RefundNotFound: no refund is recorded for the payment.
	RefundNotFound

	// TicketRequired: the SKU has a queue, and the order has no ticket for it.
	TicketRequired
	// TicketNotActive: about Detail.Ahead users wait in front of the ticket.
	TicketNotActive
	// TooManyUnpaid: the user has Detail.Used unpaid orders, and Detail.Limit are allowed.
	TooManyUnpaid
	// RateLimited: the user repeated a request too soon; not executed.
	RateLimited

	// MaxCode is the highest code.
	MaxCode = RateLimited
)

var codeNames = [...]string{
	OK: "ok", OutcomeFenced: "outcome_fenced",
	SKUNotFound: "sku_not_found", OrderNotFound: "order_not_found", OutcomeNotSeen: "outcome_not_seen",
	IdempotencyKeyReused: "idempotency_key_reused", Fenced: "fenced", Frozen: "frozen",
	NotStarted: "not_started", Ended: "ended",
	QtyAboveMax: "qty_above_max", LimitExceeded: "limit_exceeded", SoldOut: "sold_out", SoldOutPending: "sold_out_pending",
	InsufficientStock: "insufficient_stock", OrderExpired: "order_expired", InvalidState: "invalid_state",
	DuplicatePayment: "duplicate_payment", SKUExists: "sku_exists", InvalidValue: "invalid_value",
	Overloaded: "overloaded", NoLeader: "no_leader", Draining: "draining", DeadlineExceeded: "deadline_exceeded",
	OutcomeUnknown: "outcome_unknown", Internal: "internal",
	HoldAboveMax: "hold_above_max", RefundNotFound: "refund_not_found",
	TicketRequired: "ticket_required", TicketNotActive: "ticket_not_active", TooManyUnpaid: "too_many_unpaid",
	RateLimited: "rate_limited",
}

// String returns the code's name in the API.
func (c Code) String() string { return nameOf(codeNames[:], int(c), "Code") }

// Executed reports whether the request succeeded, now or as an earlier duplicate.
func (c Code) Executed() bool { return c == OK || c == OutcomeFenced }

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
