package api

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"

	"holdfast/api/waitingroom"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// Codes of problems that this package detects. They continue the stock codes, so that one table
// covers both.
const (
	malformedJSON = stock.MaxCode + 1 + iota
	duplicateField
	unknownField
	missingField
	keyInvalid
	keyMissing
	badPath
	routeNotFound
	methodNotAllowed
	bodyTimeout
	bodyTooLarge
	batchTooLarge
	unsupportedMediaType
	unauthenticated
	forbidden
	nodeNotFound
	shardNotFound
	changeNotFound
	cursorExpired
	clusterRestored
	diverted
	degraded
	identityInvalid
	challengeRequired
	preconditionFailed
	numCodes
)

const (
	// typeURN prefixes the "type" of a problem. Unlike a URL, a URN needs no server behind it.
	typeURN = "urn:holdfast:problem:"
	// maxProblemBytes lets a batch reserve the memory for its response before it executes.
	maxProblemBytes = 1024
	// Variable text is cut to these sizes, so that a problem fits maxProblemBytes.
	maxFieldBytes  = 64
	maxReasonBytes = 128
)

// problemType is the HTTP representation of a code. Its strings must not need JSON escaping.
type problemType struct {
	status      int
	name, title string
	detail      string // if empty, Detail.Reason is used
	next        string // the client's next step, in Markdown; it appears only in the reference
}

// problemTypes also generates the reference in docs/reference/api.md; run make docs after a change.
var problemTypes = [numCodes]problemType{
	diverted: {307, "diverted", "Diverted", "Nothing was executed. Send this order and all its retries to Location.",
		"Repeat the request at `Location`."},

	malformedJSON: {400, "malformed_json", "Malformed JSON", "",
		"Send exactly one JSON object; `detail` has the cause."},
	duplicateField: {400, "duplicate_field", "Duplicate field", "A field occurs more than once.",
		"Send `field` once."},
	unknownField: {400, "unknown_field", "Unknown field", "The field is not supported. Names are case-sensitive.",
		"Remove `field`, or correct its spelling."},
	missingField: {400, "missing_field", "Missing field", "A required field is missing.",
		"Add `field`."},
	stock.InvalidValue: {400, "invalid_value", "Invalid value", "The request has an invalid value.",
		"Correct `field` as `reason` describes."},
	badPath: {400, "bad_path", "Bad path",
		"The path has an empty segment or a dot segment. Look for a trailing slash, a doubled slash or an empty id.",
		"Remove the segment."},

	keyMissing: {400, "idempotency_key_missing", "Idempotency key missing",
		"The Idempotency-Key header is required. Send a new UUID for each operation, and the same for its retries.",
		"Create one key per operation, and reuse it for retries."},
	keyInvalid: {400, "idempotency_key_invalid", "Idempotency key invalid",
		"Send exactly one idempotency key of 1 to 255 visible ASCII characters.",
		"Correct the key as `reason` describes; `.` and `..` are not allowed."},

	unauthenticated: {401, "unauthenticated", "Unauthenticated",
		"The request has no API key. Send the header Authorization: Bearer KEY.",
		"Send a key that the node's `--api-keys` file has; `detail` has the cause."},
	forbidden: {403, "forbidden", "Forbidden", "",
		"Use a key with the required role, and follow the [browser rules](../operating/security.md#browsers)."},
	stock.NotStarted: {403, "not_started", "The sale has not started", "The sale, or the order's wave, opens later by the cluster's clock.",
		"Retry at `opens_at`."},
	stock.Ended: {403, "ended", "The sale has ended", "The sale is over by the cluster's clock.",
		"Tell the user."},

	identityInvalid: {401, "identity_invalid", "Identity token invalid", "",
		"The token is expired, forged or for another SKU. Get a new one from the shop. If that fails too, check the shop's clock."},
	challengeRequired: {403, "challenge_required", "Challenge required",
		"Join again with the challenge, and the answer to any captcha, after wait_ms.",
		"Show the user any `captcha`. If the right answer keeps failing, check the nodes' clocks."},
	stock.TicketRequired: {403, "ticket_required", "Ticket required",
		"The ticket is missing, damaged, or for another user or queue. " +
			"Send it in the body of an order as the field ticket, and with a poll as the header Queue-Ticket.",
		"Join the queue to get a ticket for this SKU and user."},
	stock.TicketNotActive: {403, "ticket_not_active", "Ticket not active",
		"The ticket is not active yet. Tickets are activated in order, and only while units are available.",
		"Poll the position, and order when the ticket is active."},
	stock.TicketUsed: {403, "ticket_used", "Ticket used",
		"An order of this user was cancelled, lowered or returned, or has expired, which uses up the user's tickets. Join the queue again.",
		"Discard the ticket. The new one is at the end of the queue."},
	stock.TooManyUnpaid: {409, "too_many_unpaid", "Too many unpaid orders", "The user must pay or cancel an order first.",
		"Pay or cancel `order_id` or an older order; the limit is `max_unpaid`."},
	stock.RateLimited: {429, "rate_limited", "Too many requests", "The user's previous request was too recent.",
		"Retry after `Retry-After`."},

	routeNotFound: {404, "route_not_found", "Route not found",
		"No route has this path. GET /openapi.json lists the routes. Write a slash inside a name as %2F.",
		"Check the path, and whether it belongs to the public, the admin or the waiting-room listener."},
	stock.SKUNotFound: {404, "sku_not_found", "SKU not found", "The SKU does not exist. Names are case-sensitive.",
		"Check the name, or create the SKU."},
	stock.VariantNotFound: {404, "variant_not_found", "Variant not found",
		"The SKU has no variant or group with this name. Names are case-sensitive.",
		"Compare `variant` with `GET /v1/skus/{sku}/variants`. A group belongs in `any_of`."},
	stock.OrderNotFound: {404, "order_not_found", "Order not found",
		"This cluster has no such order for this API key. It may belong to another key name or cluster, " +
			"or have left memory after its retention.",
		"Check the id and the API key: another owner's orders and those past retention are not found."},
	nodeNotFound: {404, "node_not_found", "Node not found", "The node is not a member of the cluster.",
		"Check the name with `holdfast cluster nodes`."},
	shardNotFound: {404, "shard_not_found", "Shard not found", "The shard or replica does not exist.",
		"Check the shard with `holdfast cluster status`."},
	changeNotFound: {404, "change_not_found", "Change not found", "The change is unknown or no longer recorded.",
		"Check the id with `holdfast cluster status`."},
	stock.OutcomeNotSeen: {404, "outcome_not_seen", "No outcome for this key",
		"No order or fence is recorded for this key. An order may still be in flight; fence the key to prevent it.",
		"Repeat the order with its key, or fence the key."},

	methodNotAllowed: {405, "method_not_allowed", "Method not allowed", "Use a method from the Allow header.",
		"Correct the method."},
	bodyTimeout: {408, "body_timeout", "Body timeout", "The body did not arrive in time. Nothing was executed.",
		"Retry, and send the body within `--body-timeout`."},
	bodyTooLarge: {413, "body_too_large", "Body too large", "The body exceeds the size limit.",
		"Send at most `limit_bytes`."},
	batchTooLarge: {413, "batch_too_large", "Batch too large", "The batch has too many items. Split it; see limit.",
		"Split it into batches of at most `limit` items."},
	unsupportedMediaType: {415, "unsupported_media_type", "Unsupported media type", "",
		"Send uncompressed JSON with `Content-Type: application/json`; `detail` has the cause."},

	stock.SoldOut: {409, "sold_out", "Sold out", "Every unit is sold.",
		"Tell the user."},
	stock.SoldOutPending: {409, "sold_out_pending", "Sold out for now", "No units are available, but holds may expire.",
		"Retry at `next_release_at`."},
	stock.InsufficientStock: {409, "insufficient_stock", "Not enough stock", "Fewer units are available than requested.",
		"Order at most `available` units, or retry later."},
	stock.EntriesWaiting: {409, "entries_waiting", "Entries go first",
		"The available units are kept for entries that were placed earlier. Retry later, or order with waitlist to become an entry.",
		"Retry later, or [join the waitlist](../guides/allocation.md#a-waitlist)."},
	stock.WaveSoldOut: {409, "wave_sold_out", "Wave sold out",
		"The order would exceed the cap of its wave. Units return to the wave if its holds end unpaid.",
		"Retry later, order fewer units, or [join the waitlist](../guides/allocation.md#a-waitlist)."},
	stock.LimitExceeded: {409, "limit_exceeded", "Limit per user exceeded", "The order would exceed the user's limit.",
		"Order at most `limit` minus `used` units, or resume the unpaid order `order_id`."},
	stock.Fenced: {409, "fenced", "Key fenced", "The key is fenced and cannot be used for an order. Use a new key.",
		"Use a new key for a new order."},
	stock.OrderExpired: {409, "order_expired", "Order expired",
		"The order expired, so this payment can no longer buy it. Void the payment, or record its refund with POST /v1/orders/{id}/payments.",
		"Void the payment, or [report it](../guides/payments.md) and refund it. Then place a new order."},
	stock.InvalidState: {409, "invalid_state", "Invalid state", "The current state does not allow this operation.",
		"Read the order or the [cluster](#cluster) state. A cluster call may be `retryable`."},
	stock.RevisionMismatch: {409, "revision_mismatch", "Revision mismatch",
		"The order has another revision than the request names. Read the order, and decide again.",
		"Show the user the current order, whose revision is `revision`."},
	stock.PriceChanged: {409, "price_changed", "Price changed",
		"The total differs from expected_total, so nothing was taken or changed. Show the buyer the new quote. " +
			"An order with another expected_total needs a new key.",
		"Show the user `quote`. If they agree, send its `total` as `expected_total`, with a new key."},
	stock.Underpaid: {409, "underpaid", "Underpaid",
		"The amount is below the order's total, so this payment cannot buy it. Payments never add up.",
		"Void or refund it. The user can pay `total` with a new payment."},
	stock.DuplicatePayment: {409, "duplicate_payment", "Already paid", "The order was paid with another payment.",
		"Refund this payment, not `first_payment_id`."},
	stock.PaymentRefused: {409, "payment_refused", "Payment refused",
		"This payment was refused or refunded before, so it can no longer buy the order.",
		"Void or refund it. The user can pay again with a new payment."},
	stock.PaymentBoughtOrder: {409, "payment_bought_order", "Payment bought the order",
		"This payment bought the order. To take units back, call POST /v1/orders/{id}/return.",
		"Return the refunded units. If `returnable` is 0, nothing is left to do."},
	stock.TooManyRefunds: {409, "too_many_refunds", "Too many refunds",
		"The order has 16 refused payments. This payment is not recorded, and can never buy the order.",
		"Refund it, and keep your own record."},
	stock.SKUExists: {409, "sku_exists", "SKU exists",
		"The SKU exists with other values, and PUT does not change it. Change its settings with PATCH, " +
			"and its stock with POST /v1/skus/{sku}/counts or POST /v1/skus/{sku}/adjustments.",
		"Use another name, or update the SKU; `differs` lists the settings."},
	stock.StaleCount: {409, "stale_count", "Stale count",
		"The SKU was created, adjusted, counted or restocked by a return at counted_at, and this count is not later. Count again. " +
			"If this count is new, check the clocks and time zones of all senders.",
		"Drop this count, or count again with a time after `counted_at`."},
	stock.SKUReplaced: {409, "sku_replaced", "SKU replaced",
		"The name belongs to another SKU than if_id names. Nothing was changed. Read the SKU, and decide again.",
		"The SKU that you meant is gone. Use the new `id` only if you also mean the new SKU."},
	stock.SettingsChanged: {409, "settings_changed", "Settings changed",
		"The settings in differs no longer have the expected values. Nothing was changed. Read the SKU, and decide again.",
		"Read the SKU. To replace the other change, send the current values as `expected`."},
	stock.SKUIDRequired: {409, "sku_id_required", "SKU id required",
		"The name may have belonged to an earlier SKU, so this call could be a repetition. Nothing was deleted. " +
			"To delete the current SKU, send its id as the query parameter if_id.",
		"If this was a retry, nothing is left to do. Otherwise read the SKU, and pass its `id` as `if_id`."},
	stock.SKUInUse: {409, "sku_in_use", "SKU in use",
		"The SKU is in use. Freeze it before you delete it.",
		"If `reason` is `selling`, freeze the SKU. If it is `unpaid_orders`, also cancel them or wait."},

	clusterRestored: {409, "cluster_restored", "Cluster restored",
		"The cluster was restored from a backup older than the cursor. Undo the lost events and resynchronize.",
		"The lost events are those above their shard's index in `lost_after`."},
	cursorExpired: {410, "cursor_expired", "Cursor expired", "The events after the cursor have been deleted. Resynchronize.",
		"Read the database again, or accept the loss and continue at `oldest_cursor`."},
	stock.DrawExpired: {410, "draw_expired", "Draw expired",
		"Entries of the draw have left memory. They are kept until retention_ms after closes_at.",
		"Use an earlier export of the draw, or the table `orders`."},

	preconditionFailed: {412, "precondition_failed", "Precondition failed",
		"The promotions have another ETag than If-Match names. Read them, and decide again.",
		"Read the promotions again, and send your change with the new `ETag`."},

	stock.IdempotencyKeyReused: {422, "idempotency_key_reused", "Idempotency key reused",
		"The key was already used with a different request body. Use a new key for a new operation.",
		"Send the original body, or use a new key for a new operation."},
	stock.QtyAboveMax: {422, "qty_above_max", "Quantity above the maximum",
		"The quantity exceeds the SKU's setting max_qty. Order fewer units, or raise the setting.",
		"Order at most `max_qty` units."},
	stock.HoldAboveMax: {422, "hold_above_max", "Hold above the maximum",
		"The hold would last longer than the SKU's setting max_hold_ms. Shorten it, or raise the setting. " +
			"A cart keeps the lowest setting that its lines had when they were added. " +
			"A support key or the console can exceed the setting by seven days.",
		"Stay within `max_hold_ms`."},
	stock.Frozen: {423, "frozen", "Frozen", "The SKU is frozen. An operator must unfreeze it.",
		"Retry after an operator has resumed it. A SKU with a failed invariant stays frozen."},

	stock.Internal: {500, "internal", "Internal error", "The outcome is unknown. Retry with the same key.",
		"Report the bug with `request_id` and the node's log."},
	stock.Overloaded: {503, "overloaded", "Overloaded",
		"The limit named in bound was reached. Nothing was executed. Retry after Retry-After.",
		"Retry after `Retry-After`; `bound` names the limit."},
	stock.NoLeader: {503, "no_leader", "No leader",
		"No leader is available. Nothing was executed. If retries fail too, check that most nodes are up.",
		"Retry after `Retry-After`. If `bound` is `circuit_breaker`, try each other node once, and then give up."},
	stock.Draining: {503, "draining", "Draining", "This node is shutting down. Nothing was executed. Retry on another node.",
		"Retry on another node."},
	stock.DeadlineExceeded: {503, "deadline_exceeded", "Deadline exceeded", "The request timed out. Nothing was executed.",
		"Retry; raise `Request-Timeout-Ms` if it recurs."},
	degraded: {503, "degraded", "Degraded", "The degradation level excludes this call. Nothing was executed.",
		"Retry after an operator has lowered the level."},
	stock.OutcomeUnknown: {504, "outcome_unknown", "Outcome unknown",
		"The request may have been executed. Retry with the same key.",
		"Mark the retry with `Idempotency-Retry: true`, and repeat it while the status is 5xx."},
}

// knownCode maps a code without a problem type, which is a bug, to stock.Internal.
func knownCode(code stock.Code) stock.Code {
	if code >= numCodes || problemTypes[code].status == 0 {
		return stock.Internal
	}
	return code
}

func problemTypeOf(code stock.Code) *problemType { return &problemTypes[knownCode(code)] }

// problem is an error response (RFC 9457).
type problem struct {
	code      stock.Code
	detail    *stock.Detail // may be nil
	cluster   *meta.Refusal // if set, supplies detail, state and retryable
	limits    *meta.Limits  // set by the limiter; supplies redirect_url and degradation
	challenge *waitingroom.Challenge
	feed      *feedDetail
	promotion string // the ID of an invalid promotion
	quote     []byte // the JSON of the current quote, for a price_changed
	captcha   string // the data URL that belongs to challenge
	allow     string // Allow header of a 405
	// explanation replaces the general detail of the code; see explained.
	explanation string
	// final marks a refusal that lasts although its cause may pass.
	final bool
	// closeConn closes the connection after the response, usually because the body is unread.
	closeConn bool
}

func fieldProblem(code stock.Code, field, reason string) *problem {
	return &problem{code: code, detail: &stock.Detail{Field: field, Reason: reason}}
}

func malformed(reason string) *problem { return fieldProblem(malformedJSON, "", reason) }

func invalid(field, reason string) *problem { return fieldProblem(stock.InvalidValue, field, reason) }

// missing is for a field that only some requests need. reason starts with "is required".
func missing(field, reason string) *problem {
	p := fieldProblem(missingField, field, reason)
	p.explanation = "The field " + reason + "."
	return p
}

// invalidIf converts the result of a ledger.Check function. It returns nil if reason is empty.
func invalidIf(field, reason string) *problem {
	if reason == "" {
		return nil
	}
	return invalid(field, reason)
}

func overloaded(bound string) *problem {
	return &problem{code: stock.Overloaded, detail: &stock.Detail{Bound: bound}}
}

// outcomeProblem returns nil for a success. A success without its result is a bug in the Core.
func outcomeProblem(out *stock.Outcome, hasResult bool) *problem {
	switch {
	case out.Code == stock.InvalidValue && out.Detail != nil && out.Detail.FieldMissing():
		return &problem{code: missingField, detail: out.Detail, explanation: "The field " + out.Detail.Reason + "."}
	case !out.Code.Executed():
		return &problem{code: out.Code, detail: out.Detail}
	case !hasResult:
		return &problem{code: stock.Internal}
	}
	return nil
}

func (p *problem) closing() *problem {
	p.closeConn = true
	return p
}

var noDetail stock.Detail

func (p *problem) details() *stock.Detail { return cmp.Or(p.detail, &noDetail) }

// retryable reports whether the unchanged request may succeed later.
func (p *problem) retryable() bool {
	switch {
	case p.code.Temporary(), p.code == bodyTimeout:
		return !p.final
	case p.code == stock.InvalidState:
		return p.cluster != nil && p.cluster.Retryable
	}
	return problemTypeOf(p.code).status >= http.StatusInternalServerError
}

// appendProblem appends p as JSON. It drops the code-specific fields if they exceed the size limit,
// except for those of the change feed, whose size depends on the number of shards. The names of
// the line at fault, the refused lines of a cart, a quote and a CAPTCHA do not count.
func appendProblem(b []byte, p *problem, requestID string) []byte {
	start := len(b)
	b = beginProblem(b, p, requestID)
	d := p.details()
	unnamed := len(b)
	b = variantAndRef(optionalStringField(b, "sku", d.SKU), d.Variant, d.Ref)
	limit := maxProblemBytes + len(b) - unnamed
	if full := appendProblemFields(b, p); len(full)-start < limit || p.feed != nil {
		b = full
	}
	if p.quote != nil {
		b = append(fieldName(b, "quote"), p.quote...)
	}
	if p.captcha != "" {
		b = constField(b, "captcha", p.captcha)
	}
	if len(d.Refused) > 0 {
		b = appendArray(fieldName(b, "refused"), d.Refused, appendRefusal)
	}
	return append(b, '}')
}

func appendRefusal(b []byte, r *stock.Refusal) []byte {
	b = appendString(append(b, `{"sku":`...), r.SKU)
	b = variantAndRef(b, r.Variant, r.Ref)
	b = constField(b, "code", problemTypeOf(r.Code).name)
	return append(appendProblemFields(b, &problem{code: r.Code, detail: r.Detail}), '}')
}

// beginProblem appends the fields that all problems have and leaves the object open.
func beginProblem(b []byte, p *problem, requestID string) []byte {
	kind := problemTypeOf(p.code)
	b = append(b, `{"type":"`+typeURN...)
	b = append(append(b, kind.name...), '"')
	b = constField(b, "title", kind.title)
	b = intField(b, "status", int64(kind.status))
	switch {
	case p.explanation != "":
		b = stringField(b, "detail", p.explanation)
	case p.cluster != nil:
		b = stringField(b, "detail", cmp.Or(refusalDetail(p.cluster), kind.detail))
	case p.code == stock.SKUInUse && p.details().Reason == stock.InUseUnpaidOrders:
		b = constField(b, "detail", "The SKU has unpaid orders or entries. Freeze it, and cancel them or wait until they have ended.")
	case p.code == stock.Frozen && p.details().Reason == stock.ReasonRecovery:
		b = constField(b, "detail", "The SKU is recovering from a restore. Retry after an operator has repeated "+
			"the lost requests and run 'holdfast cluster reopen'.")
	case p.code == stock.HoldAboveMax && p.details().Reason == stock.ReasonMoreGoods:
		b = constField(b, "detail", "The order is held for longer than max_hold_ms, so it cannot get more units. Place another order for them.")
	case p.code == stock.VariantNotFound && p.details().Reason != "":
		b = stringField(b, "detail", truncate(p.detail.Reason, maxReasonBytes))
	case p.code == stock.SoldOut && p.details().OthersSell:
		b = constField(b, "detail", "Every unit of the requested variants is sold. Other variants of the SKU have units.")
	case p.code == stock.SKUExists && differsInFixedSetting(p.details()):
		b = constField(b, "detail", "The SKU exists with another value of a setting that cannot be changed; see differs. "+
			"Use another name, or delete the SKU first.")
	case p.code == stock.SKUExists && slices.Contains(p.details().Differs, "variants"):
		b = constField(b, "detail", "The SKU was created with other variants or without any, and PUT does not change it. "+
			"If it has variants, add more with POST /v1/skus/{sku}/variants, and change their stock with counts or adjustments.")
	case p.code == stock.QtyAboveMax && p.details().MaxQty == stock.MaxEntryQty:
		b = constField(b, "detail", "The quantity exceeds the SKU's setting max_qty, or the 16 units of an order "+
			"that could become an entry. Order fewer units.")
	case p.code == stock.Overloaded && p.details().Bound == ledger.BoundDeletedPerName:
		b = constField(b, "detail", "Too many deleted SKUs with this name are still kept for retries. Nothing was executed. "+
			"Freeze this SKU and use another name, or delete it after the setting retention_ms has passed, by default a day.")
	case p.code == stock.NoLeader && p.details().Reason != "":
		b = stringField(b, "detail", "Nothing was executed, because "+truncate(p.detail.Reason, maxRefusalBytes)+".")
	case p.code == stock.InvalidState:
		b = constField(b, "detail", cmp.Or(stateAdvice(p.details()), kind.detail))
	case kind.detail == "":
		b = stringField(b, "detail", truncate(p.details().Reason, maxReasonBytes))
	default:
		b = constField(b, "detail", kind.detail)
	}
	b = constField(b, "code", kind.name)
	b = strconv.AppendBool(fieldName(b, "retryable"), p.retryable())
	return stringField(b, "request_id", requestID)
}

// appendProblemFields appends the fields that are specific to p's code.
func appendProblemFields(b []byte, p *problem) []byte {
	switch d := p.details(); p.code {
	case duplicateField, unknownField, missingField:
		return stringField(b, "field", truncate(d.Field, maxFieldBytes))
	case stock.InvalidValue, keyInvalid:
		return appendInvalidValue(b, p)
	case stock.SKUInUse:
		return stringField(b, "reason", truncate(d.Reason, maxReasonBytes))
	case stock.NotStarted:
		return timeField(b, "opens_at", d.OpensAt)
	case stock.Ended:
		return timeField(b, "closes_at", d.ClosesAt)
	case stock.OrderExpired:
		return timeField(b, "expired_at", d.ExpiredAt)
	case stock.StaleCount:
		return timeField(b, "counted_at", d.CountedAt)
	case bodyTooLarge:
		return intField(b, "limit_bytes", d.Limit)
	case batchTooLarge:
		return intField(b, "limit", d.Limit)
	case stock.TicketNotActive:
		return intField(b, "ahead", d.Ahead)
	case challengeRequired:
		c := cmp.Or(p.challenge, &waitingroom.Challenge{})
		return intField(constField(b, "challenge", c.Token), "wait_ms", c.WaitMS)
	case stock.LimitExceeded, stock.TooManyUnpaid:
		b = intField(intField(b, "limit", d.Limit), "used", d.Used)
		if d.Order.Counter != 0 {
			b = stringField(b, "order_id", d.Order.String())
		}
	case stock.RevisionMismatch:
		return intField(b, "revision", d.Revision)
	case stock.Underpaid:
		return intField(b, "total", d.Total)
	case stock.DuplicatePayment:
		return stringField(b, "first_payment_id", d.FirstPaymentID)
	case stock.PaymentBoughtOrder:
		return intField(b, "returnable", d.Returnable)
	case stock.SKUExists, stock.SettingsChanged, stock.IdempotencyKeyReused:
		return appendValue(fieldName(b, "differs"), append([]string{}, d.Differs...))
	case stock.SoldOutPending:
		return timeField(intField(b, "held", d.Held), "next_release_at", d.NextReleaseAt)
	case stock.InsufficientStock:
		return intField(b, "available", d.Available)
	case stock.QtyAboveMax:
		return intField(b, "max_qty", d.MaxQty)
	case stock.HoldAboveMax:
		return intField(b, "max_hold_ms", d.Limit)
	case stock.Overloaded:
		b = stringField(b, "bound", truncate(d.Bound, maxFieldBytes))
		if p.limits != nil && p.limits.RedirectURL != "" {
			b = stringField(b, "redirect_url", p.limits.RedirectURL)
		}
	case stock.NoLeader:
		if d.Bound != "" {
			b = stringField(b, "bound", truncate(d.Bound, maxFieldBytes))
		}
	case degraded:
		return constField(b, "degradation", cmp.Or(p.limits, &meta.Limits{}).Degradation.String())
	case cursorExpired:
		return stringField(b, "oldest_cursor", cmp.Or(p.feed, &feedDetail{}).oldestCursor)
	case clusterRestored:
		return appendValue(fieldName(b, "lost_after"), cmp.Or(p.feed, &feedDetail{}).lostAfter)
	case stock.InvalidState:
		return appendConflictingState(b, p)
	}
	return b
}

func appendInvalidValue(b []byte, p *problem) []byte {
	if p.promotion != "" {
		b = stringField(b, "promotion", truncate(p.promotion, maxFieldBytes))
	}
	d := p.details()
	if d.Field != "" {
		b = stringField(b, "field", truncate(d.Field, maxFieldBytes))
	}
	return stringField(b, "reason", truncate(d.Reason, maxReasonBytes))
}

func appendConflictingState(b []byte, p *problem) []byte {
	if p.feed != nil {
		return constField(b, "state", p.feed.state)
	}
	if p.cluster != nil {
		return stringField(b, "state", p.cluster.Code.String())
	}
	d := p.details()
	if d.State != 0 {
		b = constField(b, "state", d.State.String())
	}
	if d.Returnable > 0 {
		b = intField(b, "returnable", d.Returnable)
	}
	return b
}
