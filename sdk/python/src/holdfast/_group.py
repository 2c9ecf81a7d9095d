"""Sends the concurrent orders, payments, cancellations, changes and returns of a loop as batches.

A call that finds no request in flight for its lane leaves in the next turn of the event loop. Later
calls wait in the lane, and leave together when that request ends. Groups therefore grow with the
load, and a single call is not delayed.

Invariants:

- The calls of a lane name the same shards, so an election delays no call for other shards.
- Payments have separate lanes, so they never wait for orders.
- A group has no marked retries, because Idempotency-Retry applies to a whole request.
- The server's timeout ends before the deadline of every call in the group.
- A group's request is withdrawn when its last caller has left, and not earlier.
- If the server rejects a group as malformed, each of its calls is sent alone.
"""

import asyncio
import functools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

from ._input import encode
from ._network import Attempt
from ._partitions import partition_of_sku
from ._reply import Failure, Reply, expecting, item_replies, timed_out
from ._retry import Send, join_items
from ._sender import Request, Sender

# A full lane leaves at once. A group is answered as a whole, so a larger one would be slower.
MAX_GROUP = 256
# Calls wait at most this many seconds for the request in flight, which may be stalled.
MAX_WAIT = 0.1
# A longer body is sent alone, so a full group stays far below the size limit of a batch.
_MAX_BODY = 4096
# Exceeds every valid text.
_MAX_TEXT = 512
_MAX_LIST = 16
# A single route rejects these fields, but they would change the meaning of an item.
_ITEM_FIELDS = frozenset(("op", "id", "key"))
# Only batches reach these bounds. New orders accept them, because they limit a flood.
_BATCH_BOUNDS = ("max-batch-wait", "max-body-memory")

BATCH_REQUEST = Request("POST", "/v1/orders:batch", ("results",))


def fits_batch(order: Mapping[str, object]) -> bool:
    """Reports whether an order cannot fail a whole batch. An error in a cart fails only that."""
    if isinstance(order.get("lines"), (list, tuple)):
        return _ITEM_FIELDS.isdisjoint(order)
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


def _is_short_list(values: Sequence[object]) -> bool:
    return len(values) <= _MAX_LIST and all(map(_is_short_text, values))


def _is_short_text(value: object) -> bool:
    return isinstance(value, str) and len(value) <= _MAX_TEXT


def batch_item(request: Request, op: str = "") -> bytes:
    """Returns the body of a request, with the contents of its path and key as further fields."""
    assert request.body is not None
    fields = {"op": op, "id": request.order_id, "key": request.key}
    head = encode({name: value for name, value in fields.items() if value})
    return head if request.body == b"{}" else head[:-1] + b"," + request.body[1:]


@dataclass(eq=False)
class _Member:
    request: Request
    op: str
    deadline: float
    reply: "asyncio.Future[Reply | None]"
    """None means that the call was not executed, and must be sent alone."""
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
    """Exists while calls wait, or while the calls that left last are in flight."""

    waiting: list[_Member]
    task: "asyncio.Task[None]"


# Whether the lane has payments, the shard of its orders, and the further shards of their lines.
_LaneName: TypeAlias = tuple[asyncio.AbstractEventLoop, bool, int | str, frozenset[int | str]]


class Grouper:
    def __init__(self, sender: Sender, enabled: bool) -> None:
        self._sender = sender
        self._enabled = enabled
        self._lanes: dict[_LaneName, _Lane] = {}

    def sender(self, params: Mapping[str, object], op: str = "") -> Send | None:
        """Returns Call.send for a new order, or for an op on an existing one."""
        if not self._enabled:
            return None
        fits = _ITEM_FIELDS.isdisjoint(params) if op else fits_batch(params)
        listed = params.get("lines")
        lines = listed if isinstance(listed, (list, tuple)) else ()
        partitions = [partition_of_sku(ln.get("sku")) for ln in lines if isinstance(ln, Mapping)]
        return functools.partial(self._send, op, partitions) if fits else None

    def _shard_name(self, partition: int | None) -> int | str:
        return self._sender.public.routes.shard_of(partition) or f"partition {partition}"

    async def _send(
        self, op: str, lines: Sequence[int | None], request: Request, attempt: Attempt
    ) -> Reply:
        partition = request.partition
        fits = partition is not None and len(request.body or b"") <= _MAX_BODY
        if not fits or attempt.in_doubt or attempt.avoid:
            return await self._sender.send(request, attempt)
        loop = asyncio.get_running_loop()
        member = _Member(request, op, attempt.deadline, loop.create_future())
        home = self._shard_name(partition)
        others = frozenset(map(self._shard_name, lines)) - {home}
        self._join((loop, op in ("pay", "confirm"), home, others), member)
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

    def _join(self, name: _LaneName, member: _Member) -> None:
        lane = self._lanes.get(name)
        if lane is None or lane.task.done():
            waiting = [member]
            self._lanes[name] = _Lane(waiting, asyncio.create_task(self._drain(name, waiting)))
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

        A batch has one timeout, so only calls with similar deadlines share a group: each keeps at
        least three quarters of its time. Calls whose deadline has passed are left to their timers.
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
        body = join_items("orders", [batch_item(member.request, member.op) for member in members])
        request = replace(
            BATCH_REQUEST, body=body, sku=first.request.sku, order_id=first.request.order_id
        )
        reply = await self._sender.send(request, attempt)
        problem = reply.problem if isinstance(reply, Failure) else None
        malformed = problem is not None and problem["status"] in (400, 413)
        for member, item in zip(members, item_replies(reply, len(members)), strict=True):
            alone = malformed or (member.op and _met_batch_bound(item))
            member.answer(None if alone else expecting(member.request.expect, item))


def _met_batch_bound(reply: Reply) -> bool:
    problem = reply.problem if isinstance(reply, Failure) else None
    return problem is not None and problem.get("bound") in _BATCH_BOUNDS


def _leave(member: _Member, attempt: Attempt) -> None:
    """Records in the caller's attempt whether its call may reach a node."""
    group = member.group
    if group is None:
        return
    group.callers -= 1
    if group.callers == 0:
        group.attempt.withdrawn = True
        group.task.cancel()
    attempt.sent = group.attempt.sent or not group.attempt.withdrawn
    attempt.node = group.attempt.node
