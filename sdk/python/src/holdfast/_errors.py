"""The errors of the package. Their class shows whether the call may have taken effect."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Literal, NamedTuple, TypeAlias

from ._blocking import run
from ._results import PlaceResult
from .types import Problem, ProblemCode, Quote

ErrorCode: TypeAlias = Literal[
    ProblemCode,
    "invalid_argument",  # The client cannot send an argument or use an option.
    "unreachable",  # No connection could be made.
    "connection_lost",
    "bad_response",  # The response is not from Holdfast, for example a proxy's error page.
    "draw_changed",  # The pages of an export belong to different draws.
    "timeout",
    "closed",
    "too_many_calls",
]
"""A problem code of the server, or one of the client's codes for a call that got no problem."""


class HoldfastError(Exception):
    """The base class of all errors of this package."""


class NotExecutedError(HoldfastError):
    """The call did not take effect. For example, it was invalid or no node was reachable."""

    def __init__(
        self,
        message: str,
        *,
        code: ErrorCode = "invalid_argument",
        problem: Problem | None = None,
        key: str | None = None,
        retry_after: float = 0,
    ) -> None:
        super().__init__(message)
        self.code: ErrorCode = code
        self.problem = problem
        """The server's response to the last attempt, if there was one."""
        self.key = key
        """The idempotency key, if the call has one."""
        self.retry_after = retry_after
        """The pause in seconds that the server has requested before the next call, or 0."""


class InvalidArgumentError(NotExecutedError, ValueError):
    """The client cannot send an argument or use an option, so nothing was sent."""


class RefusedError(NotExecutedError):
    """A business rule has refused the call, for example with `invalid_state` or `sku_not_found`.

    `orders.place` returns its refusals as values instead.
    """

    code: ProblemCode
    problem: Problem


class PriceChangedError(RefusedError):
    """A change would not have its `expected_total`, so the order is unchanged."""

    @property
    def quote(self) -> Quote:
        """The new price. If the buyer accepts it, repeat the change with its `total`."""
        return self.problem["quote"]


class Recovery(NamedTuple):
    """The two ways to learn the outcome of an order. Both take a timeout."""

    resolve: Callable[[float | None], Awaitable[PlaceResult]]
    abandon: Callable[[float | None], Awaitable[PlaceResult]]


class OutcomeUnknownError(HoldfastError):
    """The call may have taken effect, or may still do so.

    For an order, call `resolve` or `abandon`. Repeat any other call with `retry=True`, and with
    `key` if it has one.
    """

    def __init__(self, message: str, key: str = "", recovery: Recovery | None = None) -> None:
        super().__init__(message)
        self.key = key
        """The idempotency key. It is empty for a call that needs none, such as a payment."""
        self._recovery = recovery

    def resolve(self, *, timeout: float | None = None) -> PlaceResult:
        """Sends marked retries until the order is accepted or refused.

        If the timeout ends first, it raises another OutcomeUnknownError.
        """
        return run(self._of_order().resolve(timeout))

    def abandon(self, *, timeout: float | None = None) -> PlaceResult:
        """Gives the order up, like `orders.abandon`."""
        return run(self._of_order().abandon(timeout))

    def _of_order(self) -> Recovery:
        if self._recovery is None:
            raise TypeError(
                "Only a new order can be resolved or abandoned, in the process that placed it. "
                "Repeat the call with retry=True, and with this error's key if it has one."
            )
        return self._recovery

    def __reduce__(self) -> tuple[Any, ...]:
        # Task queues pickle errors. The recovery would take the client and its API key along.
        return type(self), (str(self), self.key)


class AsyncOutcomeUnknownError(OutcomeUnknownError):
    """The OutcomeUnknownError of AsyncHoldfast, whose methods must be awaited.

    It is a subclass, so that a handler for OutcomeUnknownError never misses it.
    """

    async def resolve(  # type: ignore[override]
        self, *, timeout: float | None = None
    ) -> PlaceResult:
        """Sends marked retries until the order is accepted or refused."""
        return await self._of_order().resolve(timeout)

    async def abandon(  # type: ignore[override]
        self, *, timeout: float | None = None
    ) -> PlaceResult:
        """Gives the order up, like `orders.abandon`."""
        return await self._of_order().abandon(timeout)


class WebhookVerificationError(HoldfastError):
    """A webhook is forged, altered or too old. Respond with 400."""


class DrawVerificationError(HoldfastError):
    """An export does not prove that its winners follow from the draw. The message has the cause."""


_ATTACHMENT = "_holdfast_unknown_outcome"


def attach(interruption: BaseException, unknown: OutcomeUnknownError) -> None:
    """Lets an exception from outside the client, such as a cancellation, carry an unknown outcome.

    A subclass of CancelledError cannot do that, because asyncio.timeout compares the exact type.
    """
    vars(interruption)[_ATTACHMENT] = unknown
    notes = vars(interruption).setdefault("__notes__", [])  # Python 3.11 prints them.
    notes.append(f"{unknown} Holdfast's unknown_outcome() returns that error.")


def attached_to(error: BaseException | None) -> OutcomeUnknownError | None:
    """Finds an unknown outcome, also behind the exceptions with which asyncio replaces another."""
    while error is not None:
        unknown = vars(error).get(_ATTACHMENT, error)
        if isinstance(unknown, OutcomeUnknownError):
            return unknown
        if not isinstance(error, (asyncio.CancelledError, asyncio.TimeoutError, TimeoutError)):
            return None
        error = error.__cause__ or error.__context__
        # Any other context is an earlier error, whose handler has made the interrupted call.
        if not isinstance(error, asyncio.CancelledError):
            return None
    return None
