"""Sends the concurrent orders of an event loop as batches.

An order that finds no request in flight for its shard leaves in the next turn of the loop. Later
orders wait in a lane, and leave together when that request ends. Groups therefore grow with the
load, and a single order is not delayed.

Invariants:

- A group has one shard, so an election delays only the orders of that shard.
- A group has no marked retries, because Idempotency-Retry applies to a whole request.
- The server's timeout ends before the deadline of every order in the group.
- A group's request is withdrawn when its last caller has left, and not earlier.
- If the server rejects a group as malformed, each of its orders is sent alone.
"""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

from ._input import encode
from ._network import Attempt
from ._reply import Failure, Reply, item_replies, timed_out
from ._retry import join_items
from ._sender import Request, Sender

# A full lane leaves at once. A group is answered as a whole, so a larger one would be slower.
MAX_GROUP = 256
# Orders wait at most this many seconds for the request in flight, which may be stalled.
MAX_WAIT = 0.1
# Exceeds every valid text, and keeps a full group far below the size limit of a batch.
_MAX_TEXT = 512
_MAX_LIST = 16

BATCH_REQUEST = Request("POST", "/v1/orders:batch", ("results",))


def fits_batch(order: Mapping[str, object]) -> bool:
    """Reports whether an order is well-formed and not a cart, so it cannot fail a whole batch."""
    for name, value in order.items():
        if name in ("sku", "variant", "ref", "user", "client_ref", "ticket", "wave", "shop"):
            fits = _is_short_text(value)
        elif name == "any_of" and isinstance(value, (list, tuple)):
            fits = _is_short_list(value)
        elif name in ("tags", "codes", "exclude") and isinstance(value, (list, tuple)):
            fits = all(isinstance(text, str) for text in value)
        elif name in ("qty", "amount", "unit_price", "expected_total", "hold_ttl_ms", "score"):
            fits = type(value) is int and abs(value) < 2**53  # The exact type excludes bool.
        else:
            fits = name == "waitlist" and isinstance(value, bool)
        if not fits:
            return False
    return "sku" in order and "user" in order


def fits_group(order: Mapping[str, object]) -> bool:
    """Also keeps long lists, such as what a buyer has typed, out of the batch of other callers."""
    lists = (value for value in order.values() if isinstance(value, (list, tuple)))
    return fits_batch(order) and all(map(_is_short_list, lists))


def _is_short_list(values: Sequence[object]) -> bool:
    return len(values) <= _MAX_LIST and all(map(_is_short_text, values))


def _is_short_text(value: object) -> bool:
    return isinstance(value, str) and len(value) <= _MAX_TEXT


def batch_item(order: Request) -> bytes:
    """Returns the body of an order, with its key as a further field."""
    assert order.body is not None
    return encode({"key": order.key})[:-1] + b"," + order.body[1:]


@dataclass(eq=False)
class _Member:
    request: Request
    deadline: float
    reply: "asyncio.Future[Reply | None]"
    """None means that the order was not executed, and must be sent alone."""
    group: "_Group | None" = None

    def answer(self, reply: Reply | None) -> None:
        if not self.reply.done():
            self.reply.set_result(reply)


@dataclass
class _Group:
    attempt: Attempt
    task: "asyncio.Task[None]"
    callers: int


@dataclass
class _Lane:
    """Exists while orders wait, or while the orders that left last are in flight."""

    waiting: list[_Member]
    task: "asyncio.Task[None]"


# A shard, or a SKU whose shard is still unknown.
_LaneName: TypeAlias = tuple[asyncio.AbstractEventLoop, int | str]


class Grouper:
    def __init__(self, sender: Sender) -> None:
        self._sender = sender
        self._lanes: dict[_LaneName, _Lane] = {}

    async def send(self, request: Request, attempt: Attempt) -> Reply:
        """Is like Sender.send, for an order that fits a batch."""
        if attempt.in_doubt or attempt.avoid:
            return await self._sender.send(request, attempt)
        loop = asyncio.get_running_loop()
        member = _Member(request, attempt.deadline, loop.create_future())
        self._join(loop, member)
        expired = timed_out(False)
        timer = loop.call_later(
            attempt.deadline - self._sender.network.now(), member.answer, expired
        )
        try:
            reply = await member.reply
        finally:
            timer.cancel()
            _leave(member, attempt)
        if reply is None:
            attempt.sent = False
            return await self._sender.send(request, attempt)
        return timed_out(attempt.sent) if reply is expired else reply

    def _join(self, loop: asyncio.AbstractEventLoop, member: _Member) -> None:
        sku = member.request.sku
        name = (loop, self._sender.public.routes.shard_of(sku) or sku)
        lane = self._lanes.get(name)
        if lane is None or lane.task.done():
            waiting = [member]
            self._lanes[name] = _Lane(waiting, loop.create_task(self._drain(name, waiting)))
            return
        lane.waiting.append(member)
        if len(lane.waiting) >= MAX_GROUP:
            self._depart(lane.waiting)

    async def _drain(self, name: _LaneName, waiting: list[_Member]) -> None:
        try:
            while waiting:
                tasks = self._depart(waiting)
                if tasks:
                    # The answered callers run before this task, so they can join the next group.
                    await asyncio.wait(tasks, timeout=MAX_WAIT, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._lanes.pop(name, None)

    def _depart(self, waiting: list[_Member]) -> "list[asyncio.Task[None]]":
        """Empties a lane.

        A batch has one timeout, so only orders with similar deadlines share a group: each keeps at
        least three quarters of its time. Orders whose deadline has passed are left to their timers.
        """
        now, tasks = self._sender.network.now(), []
        rest = [member for member in waiting if not member.reply.done() and member.deadline > now]
        waiting.clear()
        while rest:
            latest = max(member.deadline for member in rest)
            cutoff = latest - (latest - now) / 4
            members = [member for member in rest if member.deadline >= cutoff]
            rest = [member for member in rest if member.deadline < cutoff]
            attempt = Attempt(latest, server_deadline=min(member.deadline for member in members))
            task = asyncio.create_task(self._send_group(members, attempt))
            group = _Group(attempt, task, len(members))
            for member in members:
                member.group = group
            tasks.append(task)
        return tasks

    async def _send_group(self, members: list[_Member], attempt: Attempt) -> None:
        first = members[0]
        if len(members) == 1:
            first.answer(await self._sender.send(first.request, attempt))
            return
        body = join_items("orders", [batch_item(member.request) for member in members])
        request = replace(BATCH_REQUEST, body=body, sku=first.request.sku)
        reply = await self._sender.send(request, attempt)
        problem = reply.problem if isinstance(reply, Failure) else None
        malformed = problem is not None and problem["status"] in (400, 413)
        for member, item in zip(members, item_replies(reply, len(members)), strict=True):
            member.answer(None if malformed else item)


def _leave(member: _Member, attempt: Attempt) -> None:
    """Records in the caller's attempt whether its order may reach a node."""
    group = member.group
    if group is None:
        return
    group.callers -= 1
    if group.callers == 0:
        group.attempt.withdrawn = True
        group.task.cancel()
    attempt.sent = group.attempt.sent or not group.attempt.withdrawn
    attempt.node = group.attempt.node
