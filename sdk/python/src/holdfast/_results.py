"""The results of placing an order."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, TypeAlias

from .types import Order, Problem, ProblemCode, Quote

if TYPE_CHECKING:
    from ._errors import NotExecutedError, OutcomeUnknownError


@dataclass(frozen=True)
class Accepted:
    """The order is live: its state is `held`, `open`, `confirmed` or `entered`.

    An entry holds no units until it wins, so do not ask for its payment yet.
    """

    order: Order
    """`state` is current. After a replay, the other fields are those of the original response."""
    key: str
    replayed: bool
    """An earlier attempt or call had placed the order."""
    outcome: Literal["accepted"] = "accepted"


class _NotAccepted:
    def __bool__(self) -> Literal[False]:
        """Keeps `if client.orders.place(...)` from selling an order that was not accepted."""
        return False


@dataclass(frozen=True)
class Refused(_NotAccepted):
    """This order was not placed, or has ended since.

    With `idempotency_key_reused`, the key has an order with other values, which may hold units.
    """

    code: ProblemCode
    problem: Problem
    """Has the extra fields of the code, such as `next_release_at`, or `refused` for a cart."""
    key: str
    order: Order | None = None
    """Set if the key had placed an order that has ended since, for example by expiring."""
    quote: Quote | None = None
    """The new price, after `price_changed`. To accept it, order with its `total` and a new key."""
    outcome: Literal["refused"] = "refused"


@dataclass(frozen=True)
class Unknown(_NotAccepted):
    """An order of a batch that may exist. Resolve or abandon `error`."""

    error: OutcomeUnknownError
    key: str
    outcome: Literal["unknown"] = "unknown"


@dataclass(frozen=True)
class NotExecuted(_NotAccepted):
    """An order of a batch that was certainly not placed."""

    error: NotExecutedError
    key: str
    outcome: Literal["not_executed"] = "not_executed"


PlaceResult: TypeAlias = Accepted | Refused
"""A known outcome of an order. An unknown outcome is an OutcomeUnknownError."""

BatchOutcome: TypeAlias = Accepted | Refused | Unknown | NotExecuted
"""One result of `place_batch`. It has as a value what `place` would raise."""
