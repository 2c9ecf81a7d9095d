"""Places, reads and changes orders."""

import builtins
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import replace
from types import EllipsisType
from typing import Any, cast

from ._blocking import Blocking, blocking, blocking_iterator
from ._errors import HoldfastError, InvalidArgumentError, Recovery, RefusedError, attach
from ._group import BATCH_REQUEST, Grouper, batch_item, fits_batch
from ._input import check_key, check_list, encode, key_of, order_path, segment, sku_path
from ._reply import Reply, Success
from ._results import Accepted, BatchOutcome, NotExecuted, PlaceResult, Refused, Unknown
from ._retry import Batch, Call, Retrier
from ._sender import Request
from .types import (
    CancelOrder,
    CartItem,
    Order,
    OrderItem,
    OrderSource,
    OrderState,
    Outcome,
    PlaceOrder,
    Problem,
    ProblemCode,
    ReturnOrder,
    UpdateOrder,
)

ORDER_FIELDS = ("id", "state")
_MAX_BATCH = 8192


class AsyncOrders:
    """Places, reads and changes orders."""

    def __init__(self, retrier: Retrier, grouper: Grouper) -> None:
        self._retrier, self._grouper = retrier, grouper

    async def place(
        self,
        params: PlaceOrder,
        *,
        key: str | None = None,
        retry: bool = False,
        priority: bool = False,
        timeout: float | None = None,
    ) -> PlaceResult:
        """Places an order, or a cart if `params` has `lines`. A refusal is a result.

        With unit prices, the server applies the promotions. Charge the order's `total`.

        Args:
            key: The idempotency key. The default is a random UUID.
            retry: An earlier call may have sent this key, for example before a crash.
            priority: Exempts the order from the cluster's `limited_rps`.
            timeout: The seconds for all attempts together. The default is the client's.

        Raises:
            OutcomeUnknownError: The order may exist. Call `resolve` or `abandon` on the error.
            NotExecutedError: This call has certainly placed no order.
        """
        request = _order_request(params, key_of(key, retry), priority)
        call = self._order_call(request, retry)
        if not priority:
            call.send = self._grouper.sender(params)
        return await self._decide(call, timeout)

    async def place_batch(
        self,
        orders: Sequence[OrderItem | CartItem],
        *,
        retry: bool = False,
        timeout: float | None = None,
    ) -> builtins.list[BatchOutcome]:
        """Places up to 8,192 independent orders, and returns their results in the same order.

        Each order is retried and can fail by itself. A malformed order raises InvalidArgumentError
        before anything is sent.
        """
        check_list("orders", orders)
        if len(orders) > _MAX_BATCH:
            raise InvalidArgumentError(f"A batch has at most {_MAX_BATCH} orders. Split it.")
        calls = [self._order_call(_item_request(i, item), retry) for i, item in enumerate(orders)]
        if not calls:
            return []
        items = [(call, batch_item(call.request)) for call in calls]
        batch = Batch(self._retrier.sender, "orders", items)
        whole = Call(replace(BATCH_REQUEST, sku=calls[0].request.sku), retry, send=batch.send)
        last = await self._retrier.attempt_until_known(whole, timeout)
        return [self._outcome_of(call, batch.replies.get(call, last)) for call in calls]

    async def abandon(
        self, params: PlaceOrder, *, key: str, timeout: float | None = None
    ) -> PlaceResult:
        """Gives up the order with this key, also after a restart. `params` are those of `place`.

        It fences the key, so that no delayed attempt can place the order, and cancels an unpaid
        order that came first. The result is Refused, or Accepted if the order is already sold.

        Raises:
            OutcomeUnknownError: The order may still exist. Call `abandon` again.
        """
        request = _order_request(params, check_key(key))
        _outcome_path(request.sku, key)  # An invalid SKU fails here, and not as an unknown outcome.
        return await self._abandon(request, timeout, may_resend=False)

    async def get(self, order_id: str, *, timeout: float | None = None) -> Order:
        """Returns the current state of an order."""
        request = Request("GET", order_path(order_id), ORDER_FIELDS, order_id=order_id)
        return cast(Order, await self._retrier.read(request, timeout))

    def list(
        self,
        *,
        user: str | EllipsisType = ...,
        sku: str | None = None,
        state: OrderState | None = None,
        payment_id: str | None = None,
        client_ref: str | None = None,
        order_id: str | None = None,
        source: OrderSource | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[Order]:
        """Iterates over the orders that match all filters. `limit` is the size of a page.

        Orders in memory are current and come newest first. `source="database"` also finds evicted
        orders, but may lag. `user=None` is an error, because it would list the orders of all users.
        """
        if not isinstance(user, (str, EllipsisType)):
            raise InvalidArgumentError("user must be a string. To list all users' orders, omit it.")
        query = {
            "sku": sku,
            "user": user if isinstance(user, str) else None,
            "state": state,
            "payment_id": payment_id,
            "client_ref": client_ref,
            "id": order_id,
            "source": source,
            "limit": limit,
        }
        return self._retrier.items(Request("GET", "/v1/orders", ("orders",)), query, timeout)

    async def update(
        self,
        order_id: str,
        params: UpdateOrder,
        *,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Order:
        """Changes the lines or extends the deadline of an unpaid order.

        With `lines`, `variant`, `qty` or `amount`, pass the order's `revision`. The default is 1,
        not the current one. No price is inherited, so pass all prices and `codes` again.

        Raises:
            PriceChangedError: The new total differs from `expected_total`.
        """
        path = order_path(order_id)
        request = Request("PATCH", path, ORDER_FIELDS, encode(params), order_id=order_id)
        call = Call(request, retry, send=self._grouper.sender(params, "change"))
        revision = params.get("revision") or 1
        # If the order is two revisions ahead, an earlier attempt may have made the first of them.
        call.covers = lambda refusal: refusal.get("revision", 0) <= revision + 1
        call.next_step = "Read the order, or repeat the call with retry=True."
        return cast(Order, (await self._retrier.succeed(call, timeout)).body)

    async def cancel(
        self,
        order_id: str,
        params: CancelOrder | None = None,
        *,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Order:
        """Cancels an entry, or an unpaid order, which frees its units. It is safe to repeat."""
        path = order_path(order_id) + "/cancel"
        request = Request("POST", path, ORDER_FIELDS, encode(params or {}), order_id=order_id)
        call = Call(request, retry, send=self._grouper.sender(params or {}, "cancel"))
        return cast(Order, (await self._retrier.succeed(call, timeout)).body)

    async def return_(
        self,
        order_id: str,
        params: ReturnOrder | None = None,
        *,
        key: str | None = None,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Order:
        """Takes back units of a confirmed order, by default all. Each return needs another key.

        If the lines have amounts, the result's `refund_amount` is what to pay back.
        """
        # An argument such as 0 must not turn into "return everything".
        body, path = encode({} if params is None else params), order_path(order_id) + "/return"
        key = key_of(key, retry)
        request = Request("POST", path, ORDER_FIELDS, body, key=key, order_id=order_id)
        call = Call(request, retry, send=self._grouper.sender(params or {}, "return"))
        reply = await self._retrier.succeed(call, timeout)
        return _in_current_state(reply.body, reply.current_state)

    async def outcome(self, sku: str, key: str, *, timeout: float | None = None) -> Outcome:
        """Looks up a key without blocking it. For a cart, `sku` is its coordinator.

        After the RefusedError `outcome_not_seen`, a delayed attempt can still place the order.
        """
        request = Request("GET", _outcome_path(sku, key), ("outcome",), sku=sku)
        return _current_outcome(await self._retrier.read(request, timeout))

    async def fence(
        self, sku: str, key: str, *, retry: bool = False, timeout: float | None = None
    ) -> Outcome:
        """Returns the order with this key, or blocks the key if there is none."""
        request = Request("POST", _outcome_path(sku, key) + "/fence", ("outcome",), sku=sku)
        return _current_outcome(await self._retrier.write(request, retry, timeout))

    def _order_call(self, request: Request, in_doubt: bool, may_resend: bool = True) -> Call:
        """Without `may_resend`, the caller has given up, so `resolve` must not place the order."""

        async def resolve(timeout: float | None) -> PlaceResult:
            return await self._decide(self._order_call(request, in_doubt=True), timeout)

        async def abandon(timeout: float | None) -> PlaceResult:
            return await self._abandon(request, timeout, may_resend)

        return Call(
            request, in_doubt, recovery=Recovery(resolve if may_resend else abandon, abandon)
        )

    async def _decide(self, call: Call, timeout: float | None) -> PlaceResult:
        result = self._outcome_of(call, await self._retrier.attempt_until_known(call, timeout))
        if isinstance(result, (Unknown, NotExecuted)):
            raise result.error
        return result

    def _outcome_of(self, call: Call, reply: Reply) -> BatchOutcome:
        key = call.request.key or ""
        if isinstance(reply, Success):
            order = _in_current_state(reply.body, reply.current_state)
            return _result_of(order, key, reply.replayed)
        if call.in_doubt:
            return Unknown(self._retrier.unknown(call, reply.text), key)
        refusal = reply.refusal()
        if refusal:
            return Refused(refusal["code"], refusal, key, quote=refusal.get("quote"))
        return NotExecuted(reply.not_executed(key), key)

    async def _abandon(
        self, request: Request, timeout: float | None, may_resend: bool
    ) -> PlaceResult:
        deadline = self._retrier.deadline(timeout)
        # Even if abandoning was not executed, the order's outcome is as unknown as before.
        call = self._order_call(request, in_doubt=True, may_resend=may_resend)
        try:
            return await self._fence_and_cancel(request.sku, request.key or "", deadline)
        except HoldfastError as error:
            raise self._retrier.unknown(
                call, "It could not be abandoned; see the cause."
            ) from error
        except BaseException as interruption:
            attach(interruption, self._retrier.unknown(call, "Abandoning was interrupted."))
            raise

    async def _fence_and_cancel(self, sku: str, key: str, deadline: float) -> PlaceResult:
        now = self._retrier.network.now
        try:
            outcome = await self.fence(sku, key, timeout=deadline - now())
        except RefusedError as error:
            if error.code != "sku_not_found":
                raise
            return Refused(error.code, error.problem, key)
        if outcome["outcome"] == "fenced":
            detail = "The key has placed no order, and is now fenced."
            return Refused("fenced", _derived_problem("fenced", "Key fenced", detail), key)
        order = outcome["order"]
        if order["state"] in ("entered", "held", "open"):
            try:
                reason: CancelOrder = {"reason": "abandoned"}
                order = await self.cancel(order["id"], reason, timeout=deadline - now())
            except RefusedError as error:
                if error.code != "invalid_state" or "state" not in error.problem:
                    raise
                # A payment, the deadline or a loss came between the fence and the cancellation.
                order["state"] = cast(OrderState, error.problem["state"])
        return _result_of(order, key, replayed=True)


class Orders(Blocking):
    """Places, reads and changes orders."""

    place = blocking(AsyncOrders.place)
    place_batch = blocking(AsyncOrders.place_batch)
    abandon = blocking(AsyncOrders.abandon)
    get = blocking(AsyncOrders.get)
    list = blocking_iterator(AsyncOrders.list)
    update = blocking(AsyncOrders.update)
    cancel = blocking(AsyncOrders.cancel)
    return_ = blocking(AsyncOrders.return_)
    outcome = blocking(AsyncOrders.outcome)
    fence = blocking(AsyncOrders.fence)


def _order_request(params: Mapping[str, Any], key: str, priority: bool = False) -> Request:
    """Encodes the order at once, so that a later change of `params` cannot alter a retry."""
    body, headers = encode(params), {"Order-Priority": "high"} if priority else {}
    sku = _coordinator_of(params)
    return Request("POST", "/v1/orders", ORDER_FIELDS, body, key=key, headers=headers, sku=sku)


def _item_request(index: int, item: Mapping[str, Any]) -> Request:
    params = dict(item) if isinstance(item, Mapping) else {}
    key = params.pop("key", None)
    try:
        if not fits_batch(params):
            raise InvalidArgumentError(
                "An order of a batch has key, sku and user, and optionally variant, ref, "
                "client_ref, ticket, wave and shop, as short strings. It may have qty, amount, "
                "unit_price, expected_total, hold_ttl_ms and score as integers, any_of, tags, "
                "codes and exclude as lists of strings, and waitlist as a bool. A cart has a list "
                "of lines instead of sku."
            )
        return _order_request(params, check_key(key))
    except InvalidArgumentError as error:
        raise InvalidArgumentError(
            f"Nothing was sent, because of orders[{index}]. {error}"
        ) from None


def _coordinator_of(order: Mapping[str, Any]) -> str:
    """Returns the SKU that scopes a key: the first required SKU in byte order."""
    lines = order.get("lines")
    lines = lines if isinstance(lines, Sequence) else [order]
    skus = [ln.get("sku") for ln in lines if isinstance(ln, Mapping) and not ln.get("optional")]
    # Python compares code points, which UTF-8 keeps in order.
    return min((sku for sku in skus if isinstance(sku, str)), default="")


def _outcome_path(sku: str, key: str) -> str:
    return f"{sku_path(sku)}/outcomes/{segment('key', check_key(key))}"


def _in_current_state(order: Order, current_state: OrderState | None) -> Order:
    """A replay repeats the original response, although the order may have ended since."""
    if current_state:
        order["state"] = current_state
    return order


def _current_outcome(outcome: Outcome) -> Outcome:
    if outcome["outcome"] == "accepted":
        _in_current_state(outcome["order"], outcome.get("current_state"))
    return outcome


def _result_of(order: Order, key: str, replayed: bool) -> PlaceResult:
    """Only a live order counts as accepted, so a shop never charges for an order that has ended."""
    state = order["state"]
    if state in ("entered", "held", "open", "confirmed"):
        return Accepted(order, key, replayed)
    detail = f"The order of this key is {state}. Use a new key for a new order."
    if state == "expired":
        problem = _derived_problem("order_expired", "Order expired", detail)
    else:
        problem = _derived_problem("invalid_state", "Invalid state", detail)
    problem["state"] = state
    return Refused(problem["code"], problem, key, order)


def _derived_problem(code: ProblemCode, title: str, detail: str) -> Problem:
    """Returns a refusal that the client derives from a successful response."""
    return {
        "type": f"urn:holdfast:problem:{code}",
        "title": title,
        "status": 409,
        "detail": detail,
        "code": code,
        "retryable": False,
        "request_id": "",
    }
