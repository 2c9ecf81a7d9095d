"""The requests, responses and events of the API, as plain dicts. Times are strings in RFC 3339.

A later server can send further fields, codes and event types. The client passes them on.
"""

# Generated from api/openapi.yaml by: REFRESH_DOCS=1 go test ./sdk/python -run TestUnits

from datetime import datetime
from typing import Literal, TypeAlias

from typing_extensions import NotRequired, TypedDict


class PlaceSingleOrder(TypedDict):
    """An order of one SKU."""

    sku: str
    variant: NotRequired[str]
    """A SKU with variants needs this or any_of."""
    any_of: NotRequired[list[str]]
    ref: NotRequired[str]
    user: str
    """The buyer."""
    qty: NotRequired[int]
    """The default is 1."""
    amount: NotRequired[int]
    """What the buyer pays for all units."""
    unit_price: NotRequired[int]
    """The price before promotions. Not with amount."""
    shop: NotRequired[str]
    """The seller. Only with unit_price."""
    tags: NotRequired[list[str]]
    codes: NotRequired[list[str]]
    exclude: NotRequired[list[str]]
    expected_total: NotRequired[int]
    """Any other total is refused with price_changed."""
    client_ref: NotRequired[str]
    hold_ttl_ms: NotRequired[int]
    ticket: NotRequired[str]
    score: NotRequired[int]
    """The default is 0."""
    wave: NotRequired[str]
    """Required if the SKU has waves."""
    waitlist: NotRequired[bool]
    """A refusal for stock becomes an entry. The SKU needs closes_at. Idempotency does not compare
    this field. The default is false."""


class NewLine(TypedDict):
    sku: str
    variant: NotRequired[str]
    """A SKU with variants needs this or any_of."""
    any_of: NotRequired[list[str]]
    ref: NotRequired[str]
    qty: NotRequired[int]
    """The default is 1."""
    amount: NotRequired[int]
    """What the buyer pays for all units."""
    unit_price: NotRequired[int]
    """The price before promotions. Not with amount."""
    shop: NotRequired[str]
    """The seller. Only with unit_price."""
    tags: NotRequired[list[str]]
    ticket: NotRequired[str]
    optional: NotRequired[bool]
    """If the line is refused, the order succeeds and lists it in dropped. Not with unit_price. The
    default is false."""


class PlaceCart(TypedDict):
    """An order with lines, which is held whole or not at all. score, wave and waitlist need lines
    of one SKU, and are as in PlaceSingleOrder."""

    lines: list[NewLine]
    """Lines with the same sku, variant and ref are added up, and must then have no amount. At least
    one line must not be optional. If one line has unit_price, all need it, and the order is priced
    like a quote."""
    codes: NotRequired[list[str]]
    exclude: NotRequired[list[str]]
    expected_total: NotRequired[int]
    """Any other total is refused with price_changed."""
    user: str
    """The buyer."""
    client_ref: NotRequired[str]
    hold_ttl_ms: NotRequired[int]
    score: NotRequired[int]
    wave: NotRequired[str]
    waitlist: NotRequired[bool]


PlaceOrder: TypeAlias = PlaceSingleOrder | PlaceCart


OrderState: TypeAlias = (
    Literal["open", "held", "confirmed", "cancelled", "expired", "returned", "entered", "lost"]
)


Mode: TypeAlias = Literal["hold", "on_order", "on_payment"]
"""When an order takes stock."""


LineKind: TypeAlias = Literal["goods", "gift", "coupon"]
"""Promotions add the lines of the kinds gift and coupon. A budget has the kind coupon."""


class Discount(TypedDict):
    promotion: str
    amount: int


class Line(TypedDict):
    sku: str
    variant: NotRequired[str]
    ref: NotRequired[str]
    kind: LineKind
    qty: int
    unit_price: NotRequired[int]
    """Only for the goods of a priced order."""
    discounts: NotRequired[list[Discount]]
    """Present with unit_price."""
    amount: NotRequired[int]
    """For all units, even after a return."""
    returned_qty: NotRequired[int]


ProblemCode: TypeAlias = (
    Literal["malformed_json", "duplicate_field", "unknown_field", "missing_field", "invalid_value",
    "bad_path", "idempotency_key_missing", "idempotency_key_invalid", "unauthenticated",
    "forbidden", "not_started", "ended", "route_not_found", "sku_not_found", "order_not_found",
    "node_not_found", "shard_not_found", "change_not_found", "outcome_not_seen",
    "method_not_allowed", "body_timeout", "body_too_large", "batch_too_large",
    "unsupported_media_type", "sold_out", "sold_out_pending", "insufficient_stock",
    "limit_exceeded", "fenced", "order_expired", "invalid_state", "duplicate_payment", "sku_exists",
    "idempotency_key_reused", "qty_above_max", "frozen", "internal", "cursor_expired",
    "cluster_restored", "stale_count", "sku_in_use", "revision_mismatch", "overloaded", "no_leader",
    "draining", "deadline_exceeded", "outcome_unknown", "hold_above_max", "identity_invalid",
    "challenge_required", "ticket_required", "ticket_not_active", "ticket_used", "too_many_unpaid",
    "rate_limited", "payment_refused", "payment_bought_order", "too_many_refunds", "diverted",
    "degraded", "entries_waiting", "wave_sold_out", "draw_expired", "precondition_failed",
    "sku_replaced", "sku_id_required", "settings_changed", "variant_not_found", "price_changed",
    "underpaid"]
)
"""The cause of a problem. docs/reference/api.md has the next step for each code."""


class DroppedLine(TypedDict):
    sku: str
    variant: NotRequired[str]
    ref: NotRequired[str]
    kind: LineKind
    code: ProblemCode
    """Why the line was refused."""


class Order(TypedDict):
    """Has sku, variant, ref, qty, amount and returned_qty only if it has exactly one line."""

    id: str
    sku: NotRequired[str]
    variant: NotRequired[str]
    ref: NotRequired[str]
    user: str
    """Empty if the user was erased."""
    qty: NotRequired[int]
    amount: NotRequired[int]
    total: NotRequired[int]
    """What the order costs. Present if all its lines have amounts."""
    paid_amount: NotRequired[int]
    """The amount that the order's payment has named."""
    state: OrderState
    mode: Mode
    client_ref: NotRequired[str]
    payment_id: NotRequired[str]
    expires_at: NotRequired[str]
    """Absent in mode on_order, and for an entry that has not won."""
    returned_qty: NotRequired[int]
    created_at: str
    updated_at: str
    as_of_index: int
    revision: int
    lines: list[Line]
    """Sorted by sku, variant, kind and ref."""
    dropped: NotRequired[list[DroppedLine]]
    """The optional lines that the placement or the latest change could not get."""
    score: NotRequired[int]
    """Only with the allocation score."""
    wave: NotRequired[str]
    incentive: NotRequired[int]
    """Present with wave."""
    won_at: NotRequired[str]
    """When the entry became a hold."""
    lost_at: NotRequired[str]
    """When the entry lost."""
    refund_amount: NotRequired[int]
    """What to pay back for this return, summed over its lines. Only in the response of returnOrder,
    and only if a returned line has an amount."""


ConflictingState: TypeAlias = (
    Literal["open", "held", "confirmed", "cancelled", "expired", "returned", "entered", "lost",
    "not_created", "already_created", "other_cluster", "node_exists", "node_removed",
    "node_leaving", "duplicate_address", "too_many_nodes", "last_voter", "quorum_loss",
    "node_unreachable", "shard_unreachable", "change_in_progress", "change_ended", "stale_plan",
    "level_too_low", "not_voter", "unreachable", "standby_behind", "fewer_voters", "feed_disabled"]
)
"""The state of the order, the cluster or the feed that forbids a call."""


Degradation: TypeAlias = Literal["none", "reduced", "priority_only", "payments_only"]


class QuoteLine(TypedDict):
    sku: str
    variant: NotRequired[str]
    any_of: NotRequired[list[str]]
    ref: NotRequired[str]
    kind: LineKind
    qty: int
    unit_price: int
    amount: int
    """What the buyer pays for all units."""
    discounts: list[Discount]


SkipReason: TypeAlias = (
    Literal["outranked", "below_minimum", "not_started", "ended", "not_in_rollout", "excluded",
    "unavailable"]
)
"""unavailable means that this order cannot take the coupon, the budget or the gift, or that the
code is used."""


class SkippedPromotion(TypedDict):
    promotion: str
    reason: SkipReason
    missing: NotRequired[int]
    """Only for below_minimum if the lines cost too little."""


class Quote(TypedDict):
    version: int
    """The version of the promotions."""
    subtotal: int
    discount: int
    total: int
    """The sum of the lines' amounts."""
    lines: list[QuoteLine]
    """The goods, and then the gifts."""
    applied: list[str]
    skipped: list[SkippedPromotion]
    """The promotions that matched a line or a code and were not applied."""
    unknown_codes: NotRequired[list[str]]
    """The codes that match no promotion."""


class Check(TypedDict):
    name: str
    ok: bool
    advisory: NotRequired[Literal[True]]
    """Does not affect readiness."""
    detail: NotRequired[str]
    """Shown only to administrators."""


class RefusedLine(TypedDict):
    """Has the optional fields of its code, like Problem."""

    sku: str
    variant: NotRequired[str]
    ref: NotRequired[str]
    code: ProblemCode
    field: NotRequired[str]
    reason: NotRequired[str]
    opens_at: NotRequired[str]
    closes_at: NotRequired[str]
    next_release_at: NotRequired[str]
    available: NotRequired[int]
    held: NotRequired[int]
    limit: NotRequired[int]
    used: NotRequired[int]
    max_qty: NotRequired[int]
    max_hold_ms: NotRequired[int]
    order_id: NotRequired[str]
    ahead: NotRequired[int]


class Problem(TypedDict):
    """Branch on code. Each optional field names the codes that can have it."""

    type: str
    title: str
    status: int
    detail: str
    """The cause and the next step. The wording may change."""
    code: ProblemCode
    retryable: bool
    """Whether the same request may succeed later."""
    request_id: str
    field: NotRequired[str]
    """The field, parameter or header at fault. With invalid_value, duplicate_field, unknown_field,
    missing_field, idempotency_key_invalid."""
    reason: NotRequired[str]
    """What is wrong with the value; for a SKU in use, unpaid_orders or selling. With invalid_value,
    sku_in_use, idempotency_key_invalid."""
    promotion: NotRequired[str]
    """The id of the promotion at fault. With invalid_value."""
    differs: NotRequired[list[str]]
    """The fields with other values. With idempotency_key_reused, sku_exists, settings_changed."""
    opens_at: NotRequired[str]
    """With not_started."""
    closes_at: NotRequired[str]
    """With ended."""
    expired_at: NotRequired[str]
    """With order_expired."""
    counted_at: NotRequired[str]
    """With stale_count."""
    next_release_at: NotRequired[str]
    """When the next hold ends. With sold_out_pending."""
    available: NotRequired[int]
    """With insufficient_stock."""
    held: NotRequired[int]
    """With sold_out_pending."""
    limit: NotRequired[int]
    """With limit_exceeded, too_many_unpaid, batch_too_large."""
    used: NotRequired[int]
    """The user's part of limit. With limit_exceeded, too_many_unpaid."""
    max_qty: NotRequired[int]
    """With qty_above_max."""
    max_hold_ms: NotRequired[int]
    """With hold_above_max."""
    limit_bytes: NotRequired[int]
    """With body_too_large."""
    returnable: NotRequired[int]
    """Units that are not returned yet. With invalid_state, payment_bought_order."""
    state: NotRequired[ConflictingState]
    """With invalid_state."""
    first_payment_id: NotRequired[str]
    """The payment that bought the order. With duplicate_payment."""
    order_id: NotRequired[str]
    """The user's newest order, if it is unpaid and belongs to this API key's name. With
    limit_exceeded, too_many_unpaid."""
    oldest_cursor: NotRequired[str]
    """The cursor behind the deleted events. With cursor_expired."""
    lost_after: NotRequired[dict[str, int] | None]
    """The last log index that survived the restore, by shard. Null if unknown. With
    cluster_restored."""
    bound: NotRequired[str]
    """The limit that was reached. With overloaded, no_leader."""
    redirect_url: NotRequired[str]
    """A page for the rejected user. With overloaded."""
    degradation: NotRequired[Degradation]
    """With degraded."""
    ahead: NotRequired[int]
    """Estimated number of users ahead. With ticket_not_active."""
    challenge: NotRequired[str]
    """With challenge_required."""
    captcha: NotRequired[str]
    """A data URL of a PNG picture or a WAV recording with six digits, if the challenge is new and
    needs an answer. With challenge_required."""
    wait_ms: NotRequired[int]
    """With challenge_required."""
    revision: NotRequired[int]
    """The order's current revision. With revision_mismatch."""
    quote: NotRequired[Quote]
    """The current price. With price_changed."""
    total: NotRequired[int]
    """What the order costs. With underpaid."""
    ready: NotRequired[Literal[False]]
    """Only from getReady."""
    checks: NotRequired[list[Check]]
    """Only from getReady."""
    checks_omitted: NotRequired[int]
    """Only from getReady."""
    sku: NotRequired[str]
    """The SKU of the line at fault. Of several, it is the first entry of refused that is not
    retryable, or else the first entry."""
    variant: NotRequired[str]
    """The variant at fault."""
    ref: NotRequired[str]
    """The label of the line at fault."""
    refused: NotRequired[list[RefusedLine]]
    """One required line of each SKU that was found to fail, sorted by SKU."""


OrderSource: TypeAlias = Literal["memory", "database"]
"""Orders from memory are current, and sorted newest first. The database also has the evicted
orders, but it may lag, and is not sorted by time."""


class OrderPage(TypedDict):
    orders: list[Order]
    source: OrderSource
    partial: NotRequired[bool]
    """Present if the search has not yet examined all orders, so later pages may have newer ones."""
    older_in_database: NotRequired[bool]
    """Present if orders may have left memory, which source=database finds. A search by id, or with
    only sku and user, never has it."""
    next_cursor: NotRequired[str]
    """Absent on the last page."""


class OrderItem(TypedDict):
    """An order of one SKU."""

    key: str
    sku: str
    variant: NotRequired[str]
    """A SKU with variants needs this or any_of."""
    any_of: NotRequired[list[str]]
    ref: NotRequired[str]
    user: str
    """The buyer."""
    qty: NotRequired[int]
    """The default is 1."""
    amount: NotRequired[int]
    """What the buyer pays for all units."""
    unit_price: NotRequired[int]
    """The price before promotions. Not with amount."""
    shop: NotRequired[str]
    """The seller. Only with unit_price."""
    tags: NotRequired[list[str]]
    codes: NotRequired[list[str]]
    exclude: NotRequired[list[str]]
    expected_total: NotRequired[int]
    """Any other total is refused with price_changed."""
    client_ref: NotRequired[str]
    hold_ttl_ms: NotRequired[int]
    ticket: NotRequired[str]
    score: NotRequired[int]
    """The default is 0."""
    wave: NotRequired[str]
    """Required if the SKU has waves."""
    waitlist: NotRequired[bool]
    """A refusal for stock becomes an entry. The SKU needs closes_at. Idempotency does not compare
    this field. The default is false."""


class CartItem(TypedDict):
    """An order with lines. See PlaceCart."""

    key: str
    lines: list[NewLine]
    codes: NotRequired[list[str]]
    exclude: NotRequired[list[str]]
    expected_total: NotRequired[int]
    user: str
    client_ref: NotRequired[str]
    hold_ttl_ms: NotRequired[int]
    score: NotRequired[int]
    wave: NotRequired[str]
    waitlist: NotRequired[bool]


class PayItem(TypedDict):
    """A call of reportPayment. See ConfirmOrder."""

    op: Literal["pay"]
    id: str
    payment_id: str
    revision: NotRequired[int]
    amount: NotRequired[int]


class ConfirmItem(TypedDict):
    """A call of confirmOrder. See ConfirmOrder."""

    op: Literal["confirm"]
    id: str
    payment_id: str
    revision: NotRequired[int]
    amount: NotRequired[int]


class CancelItem(TypedDict):
    """A call of cancelOrder. See CancelOrder."""

    op: Literal["cancel"]
    id: str
    reason: NotRequired[str]


class ChangeItem(TypedDict):
    """A call of updateOrder. See UpdateOrder."""

    op: Literal["change"]
    id: str
    expires_at: NotRequired[datetime | str | None]
    revision: NotRequired[int | None]
    lines: NotRequired[list[NewLine] | None]
    codes: NotRequired[list[str]]
    exclude: NotRequired[list[str]]
    expected_total: NotRequired[int]
    variant: NotRequired[str | None]
    qty: NotRequired[int | None]
    amount: NotRequired[int | None]
    reason: NotRequired[str]
    """Only for the audit log."""


class ReturnItem(TypedDict):
    """A call of returnOrder. See ReturnOrder."""

    op: Literal["return"]
    id: str
    key: str
    sku: NotRequired[str]
    variant: NotRequired[str]
    ref: NotRequired[str]
    qty: NotRequired[int]
    restock: NotRequired[bool]
    reason: NotRequired[str]
    """Only for the audit log."""


BatchItem: TypeAlias = (
    OrderItem | CartItem | PayItem | ConfirmItem | CancelItem | ChangeItem | ReturnItem
)
"""A new order, or with op a command for an existing one. op is fastest as the first field."""


class PlaceBatch(TypedDict):
    orders: list[BatchItem]


class PlacedItem(TypedDict):
    status: Literal[201]
    replayed: NotRequired[Literal[True]]
    current_state: NotRequired[OrderState]
    """Present if order repeats an earlier response, and so may be outdated."""
    order: Order


class ChangedItem(TypedDict):
    """The result of confirm, cancel, change or return. Only a return is marked as a replay."""

    status: Literal[200]
    replayed: NotRequired[Literal[True]]
    current_state: NotRequired[OrderState]
    """Present if order repeats an earlier response, and so may be outdated."""
    order: Order


class ConfirmedPayment(TypedDict):
    """The payment bought the order."""

    result: Literal["confirmed"]
    late: NotRequired[Literal[True]]
    """The payment bought an expired order."""
    payment_id: str
    order: Order


RefundReason: TypeAlias = (
    Literal["sold_out", "limit_exceeded", "duplicate", "returned", "cancelled", "too_late",
    "unreported", "changed", "not_won", "underpaid"]
)


class EvictedOrder(TypedDict):
    """An order that has left memory."""

    id: str


class RefundDuePayment(TypedDict):
    """The payment bought nothing. Refund it, unless it has refunded_at."""

    result: Literal["refund_due"]
    amount: NotRequired[int]
    """The amount that the payment has named."""
    reason: RefundReason
    refunded_at: NotRequired[str]
    payment_id: str
    order: Order | EvictedOrder


Payment: TypeAlias = ConfirmedPayment | RefundDuePayment


class PaidItem(TypedDict):
    """The result of pay."""

    status: Literal[200]
    payment: Payment


ProblemStatus: TypeAlias = (
    Literal[307, 400, 401, 403, 404, 405, 408, 409, 410, 412, 413, 415, 422, 423, 429, 500, 503,
    504]
)


class FailedItem(TypedDict):
    """An item of a batch that failed. With status 500 or 504, its outcome is unknown."""

    status: ProblemStatus
    problem: Problem


BatchResult: TypeAlias = PlacedItem | ChangedItem | PaidItem | FailedItem


class BatchResults(TypedDict):
    results: list[BatchResult]


class UpdateOrder(TypedDict):
    """lines cannot be combined with variant, qty or amount. null leaves a field unchanged."""

    expires_at: NotRequired[datetime | str | None]
    """The later deadline wins."""
    revision: NotRequired[int | None]
    """The revision that the change replaces. The default is 1."""
    lines: NotRequired[list[NewLine] | None]
    """The complete new lines. No price is inherited: a priced order needs all its goods with
    unit_price, and its codes, and an order with amounts needs all amounts. An optional line that
    cannot rise keeps its quantity and its amount. Name the variants that the order keeps, and use
    any_of only for new units."""
    codes: NotRequired[list[str]]
    exclude: NotRequired[list[str]]
    expected_total: NotRequired[int]
    """Any other total is refused with price_changed."""
    variant: NotRequired[str | None]
    """The new variant of an order with one line."""
    qty: NotRequired[int | None]
    """The new quantity of an order with one line."""
    amount: NotRequired[int | None]
    """The new amount of an order with one line. Required if the order has an amount."""
    reason: NotRequired[str]
    """Only for the audit log."""


class ConfirmOrder(TypedDict):
    payment_id: str
    revision: NotRequired[int]
    """The revision that the user was charged for. The payment buys no other. Required if the order
    was changed."""
    amount: NotRequired[int]
    """Everything that was paid for this order, including gift cards. Less than the order's total
    does not buy it. Payments never add up."""


class MarkRefunded(TypedDict):
    payment_id: str
    reason: NotRequired[str]
    """Only for the audit log."""


class Refund(TypedDict):
    payment_id: str
    amount: NotRequired[int]
    """The amount that the payment has named."""
    reason: RefundReason
    refunded_at: str


class CancelOrder(TypedDict):
    reason: NotRequired[str]


class ReturnOrder(TypedDict):
    """sku, variant and ref select one line; omit those that are not needed. Without all three, the
    whole order is returned. Coupons and budgets come back with the last goods."""

    sku: NotRequired[str]
    variant: NotRequired[str]
    ref: NotRequired[str]
    """An empty text selects the line without a label."""
    qty: NotRequired[int]
    """Defaults to all remaining units. With several lines, select one."""
    restock: NotRequired[bool]
    """Put the units on sale again. The default is true."""
    reason: NotRequired[str]
    """Only for the audit log."""


class AcceptedOutcome(TypedDict):
    """The key has placed an order, which may have ended since."""

    outcome: Literal["accepted"]
    current_state: OrderState
    order: Order
    """The order as it was placed."""


class FencedOutcome(TypedDict):
    """The key has placed no order, and never will."""

    outcome: Literal["fenced"]


Outcome: TypeAlias = AcceptedOutcome | FencedOutcome


class EmptyRequest(TypedDict):
    pass


SaleState: TypeAlias = (
    Literal["frozen", "ended", "upcoming", "entering", "allocating", "open", "sold_out_pending",
    "sold_out"]
)
"""The first value that applies. While entering, every order becomes an entry. While allocating, the
available units are kept for entries."""


class Availability(TypedDict):
    sku: str
    state: SaleState
    available: int
    held: int
    sold: int
    entries: int
    """Orders in the state entered."""
    variant_count: NotRequired[int]
    """Absent without variants."""
    opens_at: NotRequired[str]
    closes_at: NotRequired[str]
    server_time: str
    as_of_index: int


class VariantAvailability(TypedDict):
    variants: dict[str, int]
    """The available units by variant. Empty for a SKU without variants."""


class SkuNames(TypedDict):
    skus: list[str]
    """An invalid name fails only its item."""


class AvailabilityItem(TypedDict):
    status: Literal[200]
    availability: Availability


AvailabilityResult: TypeAlias = AvailabilityItem | FailedItem


class AvailabilityResults(TypedDict):
    results: list[AvailabilityResult]


class QuoteRequestLine(TypedDict):
    sku: str
    variant: NotRequired[str]
    """A SKU with variants needs this or any_of."""
    any_of: NotRequired[list[str]]
    ref: NotRequired[str]
    qty: NotRequired[int]
    """The default is 1."""
    unit_price: int
    shop: NotRequired[str]
    tags: NotRequired[list[str]]
    ticket: NotRequired[str]
    """Ignored, so that an order can have the same lines."""


class QuoteRequest(TypedDict):
    user: str
    """The buyer."""
    lines: list[QuoteRequestLine]
    """Lines with the same sku, variant, any_of and ref are added up, and need the same unit_price.
    All lines of a SKU need the same shop."""
    codes: NotRequired[list[str]]
    exclude: NotRequired[list[str]]
    order_id: NotRequired[str]
    """The order that is to be changed. Its coupons and gifts count as available."""
    waitlist: NotRequired[bool]
    """Prices an order with waitlist, which gets no coupons, budgets or gifts. The default is
    false."""


class DueRefund(TypedDict):
    order_id: str
    sku: str
    payment_id: str
    amount: NotRequired[int]
    """The amount that the payment has named."""
    reason: RefundReason
    due_at: str


class RefundPage(TypedDict):
    refunds: list[DueRefund]
    next_cursor: NotRequired[str]
    """Absent on the last page."""


class JoinAsUser(TypedDict):
    user: str


TicketState: TypeAlias = Literal["upcoming", "waiting", "unlikely", "active", "sold_out", "ended"]


class Position(TypedDict):
    sku: str
    state: TicketState
    ahead: NotRequired[int]
    """Estimated number of users ahead. Absent while the cohort is open."""
    poll_after_ms: int
    opens_at: NotRequired[str]
    server_time: str


class PositionWithTicket(Position):
    ticket: str


Allocation: TypeAlias = Literal["first_come", "raffle", "score"]
"""Who gets the units. raffle and score are ranked, and score breaks ties by raffle."""


class Wave(TypedDict):
    """NewWave describes the fields."""

    name: str
    opens_at: str
    """Also if after_ms has set it."""
    after_ms: NotRequired[int]
    """Absent if opens_at was given."""
    cap: int
    incentive: int


class AutoFreeze(TypedDict):
    """Limits beyond which the SKU freezes itself. An empty object has no limits."""

    min_orders: NotRequired[int]
    """The number of settled orders from which max_abandoned_percent applies."""
    max_abandoned_percent: NotRequired[int]
    """Maximum share of the settled orders that expired or were cancelled. Needs min_orders."""
    max_units_per_minute: NotRequired[int]
    """Maximum units that orders take in any 60 seconds."""


class SkuSettings(TypedDict):
    """CreateSku describes the settings. max_hold_ms is the value in effect, never 0."""

    mode: Mode
    hold_ttl_ms: int
    max_hold_ms: int
    late_payment_ms: int
    limit_per_user: int
    max_qty: int
    opens_at: str | None
    closes_at: str | None
    hot: bool
    queue: bool
    captcha: bool
    think_ms: int
    max_unpaid: int
    public: bool
    allocation: Allocation
    draw_at: str | None
    """With window_ms, it is null until the first entry."""
    window_ms: int
    public_source: str
    waves: list[Wave]
    codes: bool
    delete_after_ms: int
    auto_freeze: AutoFreeze


class Variant(TypedDict):
    """Sku describes the counters."""

    variant: str
    group: NotRequired[str]
    stock: int
    available: int
    held: int
    sold: int
    sold_total: int
    returned_total: int
    shortfall: int
    counted_at: str
    as_of_index: int


class Sku(SkuSettings):
    """stock = available + held + sold. The counters of a SKU with variants are their sums."""

    sku: str
    id: str
    stock: int
    available: int
    held: int
    sold: int
    sold_total: int
    """Units ever sold. Returns do not lower it."""
    returned_total: int
    """Units ever returned to the stock. A return without restock does not count."""
    shortfall: int
    """Units that the last count did not cover."""
    counted_at: str
    """A new count must be later."""
    variant_count: NotRequired[int]
    """Absent without variants."""
    variant: NotRequired[Variant]
    """Only from an adjustment, a count or an addition of exactly one variant."""
    entries: int
    """Orders in the state entered."""
    commitment: NotRequired[str]
    """The SHA-256 of the draw's seed. Absent unless the SKU is ranked."""
    frozen: bool
    recovering: NotRequired[bool]
    """True from a restore until the SKU is reopened. Otherwise absent."""
    shard: int
    leader: str
    """Node ID. Empty if there is no leader."""
    as_of_index: int
    shadow_ttl_ms: NotRequired[int]
    """Only a shadow SKU has it."""


class SkuPage(TypedDict):
    skus: list[Sku]
    next_cursor: NotRequired[str]
    """Absent on the last page."""


class CountSku(TypedDict):
    on_hand: int
    """The units that belong to no sale known to the sender, held units included."""
    sold_seen: int
    """The part of sold_total that the sender had booked when it counted."""
    returned_seen: NotRequired[int | None]
    """The part of returned_total that on_hand includes. Without it, the count includes all returns
    until counted_at, and gets stale_count if there was a later one."""
    counted_at: datetime | str
    """When the sender counted. At most 60 s in the future."""
    variant: NotRequired[str]
    """countSku requires it if the SKU has variants. Not allowed in upsertSkus."""


class UpsertVariant(TypedDict):
    variant: str
    group: NotRequired[str]
    """Must match an existing variant."""
    stock: NotRequired[int]
    """Required for a new variant, and ignored for an existing variant. If the item has the setting
    codes, the default is 1."""
    count: NotRequired[CountSku]
    """Applied to an existing variant. A new variant only stores it as its last count."""


class NewWave(TypedDict):
    """Has either opens_at or after_ms."""

    name: str
    opens_at: NotRequired[datetime | str]
    after_ms: NotRequired[int]
    """The wave opens this long after the SKU's creation."""
    cap: NotRequired[int]
    """Maximum held and sold units of the wave. It reserves nothing. 0 is unlimited. The default is
    0."""
    incentive: NotRequired[int]
    """The default is 0."""


class SkuItem(TypedDict):
    """The settings are those of UpdateSku. A new SKU gets the defaults for the others."""

    sku: str
    stock: NotRequired[int]
    """Required for a new SKU without variants, and ignored for an existing SKU."""
    count: NotRequired[CountSku]
    """Applied to an existing SKU. A new SKU only stores it as its last count."""
    variants: NotRequired[list[UpsertVariant]]
    """Replaces stock and count. Variants that are not listed stay as they are."""
    mode: NotRequired[Mode]
    """Must match an existing SKU."""
    allocation: NotRequired[Allocation]
    """Must match an existing SKU."""
    draw_at: NotRequired[datetime | str | None]
    """Must match an existing SKU."""
    window_ms: NotRequired[int | None]
    """Must match an existing SKU."""
    public_source: NotRequired[str | None]
    """Must match an existing SKU."""
    waves: NotRequired[list[NewWave]]
    """Must match an existing SKU."""
    codes: NotRequired[bool | None]
    """Must match an existing SKU."""
    hold_ttl_ms: NotRequired[int | None]
    max_hold_ms: NotRequired[int | None]
    late_payment_ms: NotRequired[int | None]
    limit_per_user: NotRequired[int | None]
    max_qty: NotRequired[int | None]
    opens_at: NotRequired[datetime | str | None]
    closes_at: NotRequired[datetime | str | None]
    hot: NotRequired[bool | None]
    queue: NotRequired[bool | None]
    captcha: NotRequired[bool | None]
    think_ms: NotRequired[int | None]
    max_unpaid: NotRequired[int | None]
    public: NotRequired[bool | None]
    auto_freeze: NotRequired[AutoFreeze]
    """Replaces all limits. An empty object removes them. It cannot be null."""
    delete_after_ms: NotRequired[int | None]
    """0, or at least 1000."""
    shadow_ttl_ms: NotRequired[int | None]
    """Only with a shadow key. It must match that of an existing SKU."""


class UpsertSkus(TypedDict):
    skus: list[SkuItem]


UpsertResult: TypeAlias = Literal["created", "updated", "unchanged"]
"""unchanged means that no setting and no balance changed."""


class UpsertedItem(TypedDict):
    status: Literal[200, 201]
    """201 if the SKU was created."""
    result: UpsertResult


SkuResult: TypeAlias = UpsertedItem | FailedItem


class SkuResults(TypedDict):
    results: list[SkuResult]


class NewVariant(TypedDict):
    variant: str
    group: NotRequired[str]
    """A name for any_of. It never changes."""
    stock: NotRequired[int]
    """Required unless the SKU has the setting codes, where the default is 1."""


class CreateSku(TypedDict):
    """Has either stock or variants; with codes, it needs neither. Orders are accepted while
    opens_at <= time < closes_at."""

    stock: NotRequired[int]
    variants: NotRequired[list[NewVariant]]
    mode: NotRequired[Mode]
    """The default is hold."""
    hold_ttl_ms: NotRequired[int]
    """Time until an unpaid order expires. The default is 600000."""
    max_hold_ms: NotRequired[int]
    """Longest hold that an order may request, at least hold_ttl_ms. 0 follows it. The default is
    0."""
    late_payment_ms: NotRequired[int]
    """How long a payment can still buy an expired order, at most retention_ms. The default is 0."""
    limit_per_user: NotRequired[int]
    """Maximum units in a user's open, held and confirmed orders. 0 is unlimited. The default is
    0."""
    max_qty: NotRequired[int]
    """Maximum units per order. The default is 1."""
    opens_at: NotRequired[datetime | str | None]
    closes_at: NotRequired[datetime | str | None]
    hot: NotRequired[bool]
    """Give the SKU its own actor. The default is false."""
    queue: NotRequired[bool]
    """Orders need an active ticket. Requires limit_per_user; not with on_payment. The default is
    false."""
    captcha: NotRequired[bool]
    """A join on the waiting-room listener needs the digits of a generated picture or recording. The
    default is false."""
    think_ms: NotRequired[int]
    """Minimum time to join on the waiting-room listener. 0 is off. The default is 0."""
    max_unpaid: NotRequired[int]
    """Maximum open and held orders per user. 0 is unlimited. The default is 0."""
    public: NotRequired[bool]
    """The waiting-room listener serves the availability, without an API key. The default is
    false."""
    allocation: NotRequired[Allocation]
    """A ranked SKU needs mode hold, limit_per_user, closes_at, and either draw_at or window_ms. It
    cannot have a queue. The default is first_come."""
    draw_at: NotRequired[datetime | str | None]
    """The end of the entry period, in the future, after opens_at and at most closes_at."""
    window_ms: NotRequired[int]
    """The first entry sets draw_at this much later, at most to closes_at. 0 is off. The default is
    0."""
    public_source: NotRequired[str]
    waves: NotRequired[list[NewWave]]
    auto_freeze: NotRequired[AutoFreeze]
    codes: NotRequired[bool]
    """The variants are single-use codes of a coupon. Their names are normalised, and only read and
    admin keys see them. The SKU cannot be ordered as goods. The default is false."""
    delete_after_ms: NotRequired[int]
    """Deletes the SKU and its draw this long after closes_at, as with purge. 0 is never. The
    default is 0."""
    shadow_ttl_ms: NotRequired[int]
    """Only with a shadow key. Deletes the SKU and all its orders this long after its creation. The
    default is 3600000."""


class ExpectedSettings(TypedDict):
    """The values that these settings must still have, or the update fails with settings_changed. An
    update that changes nothing ignores them. null expects an unset time, and expects nothing of
    other fields."""

    hold_ttl_ms: NotRequired[int | None]
    max_hold_ms: NotRequired[int | None]
    late_payment_ms: NotRequired[int | None]
    limit_per_user: NotRequired[int | None]
    max_qty: NotRequired[int | None]
    opens_at: NotRequired[datetime | str | None]
    closes_at: NotRequired[datetime | str | None]
    hot: NotRequired[bool | None]
    queue: NotRequired[bool | None]
    captcha: NotRequired[bool | None]
    think_ms: NotRequired[int | None]
    max_unpaid: NotRequired[int | None]
    public: NotRequired[bool | None]
    auto_freeze: NotRequired[AutoFreeze]
    delete_after_ms: NotRequired[int | None]


class UpdateSku(TypedDict):
    """See CreateSku. null clears a time and leaves any other field unchanged."""

    hold_ttl_ms: NotRequired[int | None]
    max_hold_ms: NotRequired[int | None]
    late_payment_ms: NotRequired[int | None]
    limit_per_user: NotRequired[int | None]
    max_qty: NotRequired[int | None]
    opens_at: NotRequired[datetime | str | None]
    closes_at: NotRequired[datetime | str | None]
    hot: NotRequired[bool | None]
    queue: NotRequired[bool | None]
    captcha: NotRequired[bool | None]
    think_ms: NotRequired[int | None]
    max_unpaid: NotRequired[int | None]
    public: NotRequired[bool | None]
    auto_freeze: NotRequired[AutoFreeze]
    """Replaces all limits. An empty object removes them. It cannot be null."""
    delete_after_ms: NotRequired[int | None]
    """0, or at least 1000."""
    reason: NotRequired[str]
    expected: NotRequired[ExpectedSettings]


class WithReason(TypedDict):
    """The reason is recorded in the audit log."""

    reason: NotRequired[str]


class DeletedSku(TypedDict):
    sku: str
    id: str
    deleted_at: str


class AddVariants(TypedDict):
    variants: list[NewVariant]


class VariantPage(TypedDict):
    variants: list[Variant]
    next_cursor: NotRequired[str]
    """Absent on the last page."""


class AdjustSku(TypedDict):
    delta: int
    """Units to add. A negative value removes available units."""
    reason: str
    variant: NotRequired[str]
    """Required if the SKU has variants."""


class Shortfall(TypedDict):
    shortfall: int
    orders: list[Order]
    """The newest held orders that together cover the shortfall, newest first."""


DrawState: TypeAlias = Literal["entering", "sealed", "drawn", "called_off"]
"""A sealed draw has all its entries, and waits for its public value."""


EntryResult: TypeAlias = Literal["entered", "won", "lost", "cancelled"]
"""An entry stays won, whatever happens to its hold."""


class DrawEntry(TypedDict):
    id: str
    qty: int
    """The quantity as placed."""
    score: int
    """0 without a score."""
    wave: str
    """Empty without a wave."""
    variant: str
    """Empty without variants."""
    result: EntryResult


class Draw(TypedDict):
    state: DrawState
    commitment: str
    """The SHA-256 of seed."""
    draw_at: str | None
    """With window_ms, it is null until the first entry."""
    public_source: str
    digest: NotRequired[str]
    """A hash chain over all entries. Absent in the state entering."""
    seed: NotRequired[str]
    """Only in the state drawn."""
    public_value: NotRequired[str]
    """Only in the state drawn. Empty without public_source."""
    entries: NotRequired[list[DrawEntry]]
    """The orders from before draw_at in log order, including cancelled orders. Absent in the state
    entering, and in the response of submitDraw."""
    next_cursor: NotRequired[str]
    """Absent on the last page."""


class SubmitDraw(TypedDict):
    public_value: str
    """The value that the SKU's public_source names."""


class EraseUser(TypedDict):
    user: str


class Erasure(TypedDict):
    """What this call has matched in memory. Orders that only the database has are erased too, but
    are not counted. Nor is what an earlier attempt has erased."""

    result: Literal["erased", "no_match"]
    """no_match means that no SKU had the name."""
    skus: int
    """The SKUs that had the name."""
    orders: int
    """The user's orders."""
    cancelled_entries: int
    """The orders that were entries and can no longer win."""
    unpaid_orders: int
    """The orders that stay open or held and can still be paid."""


class Balances(TypedDict):
    """The units of a SKU directly after an event."""

    stock: int
    available: int
    held: int
    sold: int


class EventBase(TypedDict):
    """The fields that events of all types have, besides type and data."""

    id: str
    """Issuer, shard, log index, SKU number and position. It differs between clusters."""
    timestamp: str
    version: int
    """As in the database tables."""
    sku: str
    sku_deleted: NotRequired[Literal[True]]
    """The event follows sku.deleted."""
    stock: Balances


class EventLine(TypedDict):
    sku: str
    variant: NotRequired[str]
    ref: NotRequired[str]
    kind: LineKind
    qty: int
    """In order.returned, the units of this return."""
    unit_price: NotRequired[int]
    """Only for the goods of a priced order."""
    discounts: NotRequired[list[Discount]]
    """Present with unit_price."""
    amount: NotRequired[int]
    """For all units of the line."""
    refund_amount: NotRequired[int]
    """Only in order.returned. Present with amount."""


class EventVariant(TypedDict):
    variant: str
    group: NotRequired[str]
    stock: int
    available: int
    held: int
    sold: int
    shortfall: NotRequired[int]
    """Absent without a shortfall."""


class OrderData(TypedDict):
    """The fields of the order events, except those of entries."""

    order: str
    user: NotRequired[str]
    """Absent if the user was erased."""
    client_ref: NotRequired[str]
    qty: int
    amount: NotRequired[int]
    total: NotRequired[int]
    """What the order costs. Present if all its lines have amounts."""
    revision: int
    lines: list[EventLine]
    variants: NotRequired[list[EventVariant]]


class HeldOrderData(OrderData):
    expires_at: str
    wave: NotRequired[str]
    incentive: NotRequired[int]
    """Present with wave."""


class OrderHeldEvent(EventBase):
    """An order holds units until its deadline. After order.entered, the entry has won."""

    type: Literal["order.held"]
    data: HeldOrderData


class UnpaidOrderData(OrderData):
    expires_at: str


class OrderOpenedEvent(EventBase):
    """An order in mode on_payment awaits its payment and holds no units."""

    type: Literal["order.opened"]
    data: UnpaidOrderData


class ConfirmedOrderData(OrderData):
    payment_id: NotRequired[str]
    """Absent in mode on_order."""
    paid_amount: NotRequired[int]
    """The amount that the order's payment has named."""
    late: bool
    """The payment bought an expired order."""
    wave: NotRequired[str]
    incentive: NotRequired[int]
    """Present with wave."""


class OrderConfirmedEvent(EventBase):
    """An order bought its units. In mode on_order, this is its first event."""

    type: Literal["order.confirmed"]
    data: ConfirmedOrderData


class OrderChangedEvent(EventBase):
    """An unpaid order got another deadline or other lines."""

    type: Literal["order.changed"]
    data: UnpaidOrderData


class FreedOrderData(OrderData):
    restocked: int
    """Units of the event's sku that became available."""


class OrderCancelledEvent(EventBase):
    """An unpaid order or an entry was cancelled."""

    type: Literal["order.cancelled"]
    data: FreedOrderData


class OrderExpiredEvent(EventBase):
    """An unpaid order reached its deadline."""

    type: Literal["order.expired"]
    data: FreedOrderData


class ReturnedOrderData(OrderData):
    restocked: int
    """Units of the event's sku that became available."""
    paid_amount: NotRequired[int]
    """The amount that the order's payment has named."""
    refund_amount: NotRequired[int]
    """What to pay back for the units of this event. Present with amount."""


class OrderReturnedEvent(EventBase):
    """Some or all units of a confirmed order were returned."""

    type: Literal["order.returned"]
    data: ReturnedOrderData


class EntryData(TypedDict):
    """An entry has one line."""

    order: str
    user: NotRequired[str]
    """Absent if the user was erased."""
    client_ref: NotRequired[str]
    qty: int
    amount: NotRequired[int]
    total: NotRequired[int]
    """What the order costs. Present if all its lines have amounts."""
    lines: list[EventLine]


class EnteredOrderData(EntryData):
    score: int
    """0 without a score."""
    wave: NotRequired[str]
    incentive: NotRequired[int]
    """Present with wave."""
    variants: NotRequired[list[EventVariant]]
    """The counters of the entry's variant."""


class OrderEnteredEvent(EventBase):
    """An order became an entry, which has a rank and holds no units."""

    type: Literal["order.entered"]
    data: EnteredOrderData


class OrderLostEvent(EventBase):
    """An entry had not won when its SKU closed."""

    type: Literal["order.lost"]
    data: EntryData


class PaymentData(TypedDict):
    order: str
    user: NotRequired[str]
    """Absent if the user was erased, or if the order has left memory."""
    client_ref: NotRequired[str]
    payment_id: str


class RecordedPaymentData(PaymentData):
    total: NotRequired[int]
    """What the order costs."""
    paid_amount: NotRequired[int]
    """The amount that the order's payment has named."""


class PaymentRecordedEvent(EventBase):
    """An order that was already confirmed got its payment ID."""

    type: Literal["payment.recorded"]
    data: RecordedPaymentData


class RefundData(PaymentData):
    reason: RefundReason
    amount: NotRequired[int]
    """The amount that the payment has named."""
    owner: NotRequired[str]
    """The key name that the refund belongs to. Absent without API keys."""


class PaymentRefundDueEvent(EventBase):
    """A payment bought nothing, so the shop must refund it."""

    type: Literal["payment.refund_due"]
    data: RefundData


class PaymentRefundedEvent(EventBase):
    """The shop marked a refund as paid."""

    type: Literal["payment.refunded"]
    data: RefundData


class EmptyObject(TypedDict):
    pass


class StockDepletedEvent(EventBase):
    """The available units reached 0."""

    type: Literal["stock.depleted"]
    data: EmptyObject


class StockReplenishedEvent(EventBase):
    """Units are available again."""

    type: Literal["stock.replenished"]
    data: EmptyObject


class StockChangedData(TypedDict):
    order: str
    """It does not exist if its placement was refused."""
    restocked: int
    """Units that became available."""
    variants: NotRequired[list[EventVariant]]


class StockChangedEvent(EventBase):
    """An order of several SKUs moved units of this SKU, and no order event has these counters."""

    type: Literal["stock.changed"]
    data: StockChangedData


class SkuCreatedData(SkuSettings):
    variants: NotRequired[list[EventVariant]]


class SkuCreatedEvent(EventBase):
    """A SKU was created."""

    type: Literal["sku.created"]
    data: SkuCreatedData


class SkuUpdatedData(SkuSettings):
    changed: list[str]
    """The settings that changed, or variants, or commitment after a restore."""
    variants: NotRequired[list[EventVariant]]


class SkuUpdatedEvent(EventBase):
    """The settings of a SKU changed, or it got further variants."""

    type: Literal["sku.updated"]
    data: SkuUpdatedData


class SkuAdjustedData(TypedDict):
    delta: int
    """Negative if units were removed."""
    reason: NotRequired[str]
    variant: NotRequired[str]
    variants: NotRequired[list[EventVariant]]


class SkuAdjustedEvent(EventBase):
    """Units were added to the stock or removed from it."""

    type: Literal["sku.adjusted"]
    data: SkuAdjustedData


class SkuCountedData(TypedDict):
    delta: int
    """The change of the stock."""
    shortfall: int
    variant: NotRequired[str]
    variants: NotRequired[list[EventVariant]]


class SkuCountedEvent(EventBase):
    """A count changed the stock or the shortfall."""

    type: Literal["sku.counted"]
    data: SkuCountedData


class SkuFrozenData(TypedDict):
    reason: NotRequired[Literal["auto_freeze", "broken", "recovery"]]
    """The setting auto_freeze, a violated invariant or the promotion of a standby site paused the
    sale. Absent if an operator did."""


class SkuFrozenEvent(EventBase):
    """The sale was paused."""

    type: Literal["sku.frozen"]
    data: SkuFrozenData


class SkuUnfrozenEvent(EventBase):
    """The sale was resumed."""

    type: Literal["sku.unfrozen"]
    data: EmptyObject


class SkuDeletedEvent(EventBase):
    """A SKU was deleted. Later events of its orders have sku_deleted."""

    type: Literal["sku.deleted"]
    data: EmptyObject


class SkuDrawnData(TypedDict):
    seed: str
    digest: str
    public_value: str
    """Empty without public_source."""


class SkuDrawnEvent(EventBase):
    """The ranking of the entries is fixed, and the seed is public."""

    type: Literal["sku.drawn"]
    data: SkuDrawnData


class WaveOpenedData(TypedDict):
    wave: str
    incentive: int


class WaveOpenedEvent(EventBase):
    """A wave is open, and more units are available than all entries want."""

    type: Literal["wave.opened"]
    data: WaveOpenedData


FeedEvent: TypeAlias = (
    OrderHeldEvent | OrderOpenedEvent | OrderConfirmedEvent | OrderChangedEvent |
    OrderCancelledEvent | OrderExpiredEvent | OrderReturnedEvent | OrderEnteredEvent |
    OrderLostEvent | PaymentRecordedEvent | PaymentRefundDueEvent | PaymentRefundedEvent |
    StockDepletedEvent | StockReplenishedEvent | StockChangedEvent | SkuCreatedEvent |
    SkuUpdatedEvent | SkuAdjustedEvent | SkuCountedEvent | SkuFrozenEvent | SkuUnfrozenEvent |
    SkuDeletedEvent | SkuDrawnEvent | WaveOpenedEvent
)
"""One change of a SKU or of an order. `type` selects the variant. Later releases may add types.
Such an event has the fields of EventBase, a `type`, and an object as `data`. Skip it and still
store the page's cursor, because a reader that fails would get the same page forever. If your
decoder rejects unknown variants, request only the `types` that you handle."""


class FeedPage(TypedDict):
    cursor: str
    """The requested cursor, or that of start, now or stored."""
    next_cursor: str
    more: bool
    """False if the page reaches the end of the feed."""
    events: list[FeedEvent]


class Live(TypedDict):
    live: Literal[True]


class Ready(TypedDict):
    ready: Literal[True]
    checks: NotRequired[list[Check]]


class Version(TypedDict):
    version: str
    commit: str
    go: str


class WebhookPage(TypedDict):
    type: Literal["feed.page"]
    timestamp: str
    data: FeedPage
