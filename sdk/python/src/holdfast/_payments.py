"""Records payments and refunds, and handles a payment provider's webhooks."""

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Any, Literal, cast

from ._blocking import Blocking, blocking, blocking_iterator
from ._errors import ErrorCode, HoldfastError, InvalidArgumentError, NotExecutedError
from ._group import Grouper
from ._input import encode, order_path
from ._orders import ORDER_FIELDS
from ._retry import Call, Retrier, Send
from ._sender import Request
from .types import ConfirmOrder, DueRefund, MarkRefunded, Order, Payment, Refund, RefundReason

# A repeated webhook would get these codes again, so they go to a person.
_FINAL_CODES: tuple[ErrorCode, ...] = (
    "order_not_found",
    "payment_bought_order",
    "too_many_refunds",
    "invalid_state",
    "invalid_value",
    "invalid_argument",
    "missing_field",
    "bad_path",
)


@dataclass(frozen=True)
class ReviewCase:
    """Money that needs a person. Nothing was refunded, unless `code` is from marking a refund."""

    order_id: str
    payment_id: str
    code: ErrorCode | Literal["same_charge"]
    """`same_charge` means that the charge may have bought the order under another ID."""
    detail: str


@dataclass(frozen=True)
class Settlement:
    """How a webhook has ended. Respond with 200 to all results."""

    result: Literal["confirmed", "refunded", "review", "ignored"]
    order: Order | None = None
    """The order that the payment has bought."""
    reason: RefundReason | None = None
    """Why the payment was refunded."""
    case: ReviewCase | None = None
    """What was passed to `review`."""


class AsyncPayments:
    """Records payments and refunds. All calls are safe to repeat."""

    def __init__(self, retrier: Retrier, grouper: Grouper) -> None:
        self._retrier = retrier
        self._grouper = grouper

    async def report(
        self,
        order_id: str,
        params: ConfirmOrder,
        *,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Payment:
        """Reports a charge. It buys the order or is due for a refund. That decision is final.

        Pass `amount`, so that less than the order's `total` does not buy, and `revision`.
        """
        path = order_path(order_id) + "/payments"
        request = Request("POST", path, ("result", "order"), encode(params), order_id=order_id)
        send = self._grouper.sender(params, "pay")
        return cast(Payment, await self._write(request, retry, timeout, send))

    async def confirm(
        self,
        order_id: str,
        params: ConfirmOrder,
        *,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Order:
        """Records a payment that you can still void. A refusal with the status 409 is final."""
        path = order_path(order_id) + "/confirm"
        request = Request("POST", path, ORDER_FIELDS, encode(params), order_id=order_id)
        send = self._grouper.sender(params, "confirm")
        return cast(Order, await self._write(request, retry, timeout, send))

    async def mark_refunded(
        self,
        order_id: str,
        params: MarkRefunded,
        *,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Refund:
        """Records that you have paid a payment back."""
        path = order_path(order_id) + "/refunds"
        request = Request("POST", path, ("refunded_at",), encode(params), order_id=order_id)
        return cast(Refund, await self._write(request, retry, timeout))

    def list_refunds(
        self, *, order: str | None = None, limit: int | None = None, timeout: float | None = None
    ) -> AsyncIterator[DueRefund]:
        """Iterates over the refunds that you still owe. `limit` is the size of a page."""
        request = Request("GET", "/v1/refunds", ("refunds",))
        return self._retrier.items(request, {"order": order, "limit": limit}, timeout)

    async def settle(
        self,
        order_id: str | None,
        payment_id: str,
        *,
        amount: int | None,
        refund: Callable[[str], object],
        review: Callable[[ReviewCase], object],
        charge_of: Callable[[str], str | Awaitable[str]] = lambda payment_id: payment_id,
        revision: int | str | None = None,
        refunded: bool = False,
        timeout: float | None = None,
    ) -> Settlement:
        """Handles one webhook of a payment provider, after you have verified its signature.

        It reports the payment, and pays and marks the refund if one is due. Each step is safe to
        repeat. Respond with 200 if it returns. Respond with 503 if it raises, so that the provider
        calls again. With AsyncHoldfast, the three functions may be coroutine functions.

        Args:
            order_id: The ID that you gave the provider. A payment without it is ignored.
            payment_id: The provider's ID of the payment.
            amount: Everything that was paid for the order, in the currency's minor unit. Take it
                from the provider, and check its currency. It may be None only with `refunded`.
            refund: Pays a whole charge back. Use the charge as the provider's idempotency key.
            review: Stores a case durably, for a person. It can be called again for a payment.
            charge_of: Maps any ID of a payment to that of its charge, if a charge has several IDs.
            revision: The order's revision that you charged for, also as a string from metadata.
                A payment without it for a changed order goes to review.
            refunded: The provider reports that the whole charge was paid back.
            timeout: The seconds for each request to Holdfast.
        """
        if not all(map(callable, (refund, review, charge_of))):
            raise InvalidArgumentError("refund, review and charge_of must be functions.")
        if not order_id:
            return Settlement("ignored")
        charge = await self._call(charge_of, payment_id)
        # A wrong type would send every payment to review, and the provider would not call again.
        if not isinstance(charge, str):
            raise InvalidArgumentError(
                "payment_id, and the result of charge_of, must be a string. "
                "Convert a numeric ID with str()."
            )
        if not refunded:
            params = _payment_params(charge, amount, revision)
            try:
                payment = await self.report(order_id, params, timeout=timeout)
            except NotExecutedError as error:
                return await self._review(review, _final_case(order_id, charge, error))
            if payment["result"] == "confirmed":
                return Settlement("confirmed", order=payment["order"])
            if payment["result"] != "refund_due":
                raise HoldfastError("The payment has an unknown result. Upgrade this package.")
            if payment.get("refunded_at"):
                return Settlement("refunded", reason=payment["reason"])

            # The order has no payment_id if it is unpaid or has left memory.
            first = cast(Order, payment["order"]).get("payment_id")
            first_charge = await self._call(charge_of, first) if first else None
            if first_charge == charge or (not first_charge and payment["reason"] == "duplicate"):
                detail = "This charge may have bought the order under another ID."
                return await self._review(
                    review, ReviewCase(order_id, charge, "same_charge", detail)
                )
            await self._call(refund, charge)
        try:
            marked = await self.mark_refunded(order_id, {"payment_id": charge}, timeout=timeout)
        except NotExecutedError as error:
            return await self._review(review, _final_case(order_id, charge, error))
        return Settlement("refunded", reason=marked["reason"])

    async def _review(self, review: Callable[[ReviewCase], object], case: ReviewCase) -> Settlement:
        await self._call(review, case)
        return Settlement("review", case=case)

    async def _call(self, function: Callable[[Any], object], argument: object) -> Any:
        """Calls a function of the shop. A refund that was never awaited must not count as paid."""
        result = function(argument)
        if not inspect.isawaitable(result):
            return result
        if self._retrier.network.blocks:
            if inspect.iscoroutine(result):
                result.close()
            raise InvalidArgumentError("Pass plain functions to settle, or use AsyncHoldfast.")
        return await result

    async def _write(
        self, request: Request, retry: bool, timeout: float | None, send: Send | None = None
    ) -> Any:
        # A freeze leaves a payment undecided, so an earlier attempt can still succeed after it.
        call = Call(request, retry, send=send, covers=lambda refusal: refusal["code"] != "frozen")
        return (await self._retrier.succeed(call, timeout)).body


class Payments(Blocking):
    """Records payments and refunds. All calls are safe to repeat."""

    report = blocking(AsyncPayments.report)
    confirm = blocking(AsyncPayments.confirm)
    mark_refunded = blocking(AsyncPayments.mark_refunded)
    list_refunds = blocking_iterator(AsyncPayments.list_refunds)
    settle = blocking(AsyncPayments.settle)


def _payment_params(charge: str, amount: int | None, revision: int | str | None) -> ConfirmOrder:
    if not isinstance(amount, int) or isinstance(amount, bool):
        raise InvalidArgumentError(
            "Pass the amount that was paid, as an int in the currency's minor unit: 2500 for 25.00."
        )
    if revision is None or revision == "":
        return {"payment_id": charge, "amount": amount}
    if isinstance(revision, str) and revision.isdecimal():
        revision = int(revision)
    # The server rejects any other value, which sends the payment to review.
    return {"payment_id": charge, "amount": amount, "revision": cast(int, revision)}


def _final_case(order_id: str, charge: str, error: NotExecutedError) -> ReviewCase:
    """Raises the error again if a repetition of the webhook may succeed."""
    if error.code not in _FINAL_CODES:
        raise error
    return ReviewCase(order_id, charge, error.code, str(error))
