"""Joins and polls the waiting room."""

from typing import cast

from ._blocking import Blocking, blocking
from ._errors import InvalidArgumentError
from ._input import VISIBLE_ASCII, encode, segment
from ._retry import Retrier
from ._sender import Request
from .types import JoinAsUser, Position, PositionWithTicket


class AsyncQueues:
    """Joins and polls the waiting room on behalf of a user."""

    def __init__(self, retrier: Retrier) -> None:
        self._retrier = retrier

    async def join(
        self, sku: str, params: JoinAsUser, *, timeout: float | None = None
    ) -> PositionWithTicket:
        """Returns a ticket and its position. Keep it, because joining again can cost places."""
        path = f"/v1/queues/{segment('SKU', sku)}/tickets"
        # Holdfast stores no tickets, so a lost response leaves nothing behind.
        body = await self._retrier.read(Request("POST", path, ("ticket",), encode(params)), timeout)
        return cast(PositionWithTicket, body)

    async def position(self, sku: str, ticket: str, *, timeout: float | None = None) -> Position:
        """Returns the position of a ticket. Poll again after `poll_after_ms` until it is active."""
        if not isinstance(ticket, str) or len(ticket) > 4096 or not VISIBLE_ASCII.fullmatch(ticket):
            raise InvalidArgumentError("The ticket is missing or damaged. Join the queue again.")
        path = f"/v1/queues/{segment('SKU', sku)}/position"
        request = Request("GET", path, ("state",), headers={"Queue-Ticket": ticket})
        return cast(Position, await self._retrier.read(request, timeout))


class Queues(Blocking):
    """Joins and polls the waiting room on behalf of a user."""

    join = blocking(AsyncQueues.join)
    position = blocking(AsyncQueues.position)
