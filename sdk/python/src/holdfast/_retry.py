"""Repeats a request until its outcome is known, or until the caller's time has run out."""

import random
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeAlias

from ._errors import (
    AsyncOutcomeUnknownError,
    InvalidArgumentError,
    OutcomeUnknownError,
    Recovery,
    attach,
)
from ._input import check_seconds, query
from ._network import Attempt
from ._reply import Failure, Reply, Success, expecting, item_replies, timed_out
from ._routes import Outage
from ._sender import Request, Sender
from .types import Problem

_MIN_BACKOFF, _MAX_BACKOFF = 0.02, 1.0
# A retry with less time would probably time out, and so turn "not executed" into "unknown".
_MIN_ATTEMPT = 0.1
MAX_CALLS = 100_000

Send: TypeAlias = Callable[[Request, Attempt], Awaitable[Reply]]


@dataclass(eq=False)
class Call:
    """A request, the rules for its attempts, and what they have proved so far."""

    request: Request
    in_doubt: bool = False
    """An attempt may have been executed, and no later reply has taken it into account."""
    read_only: bool = False
    """The request has no effect, so it is never in doubt."""
    send: Send | None = None
    """Replaces Sender.send."""
    covers: Callable[[Problem], bool] | None = None
    """Reports whether a refusal also applies to the earlier attempts. By default, all do."""
    may_retry: Callable[[Failure], bool] | None = None
    """Is called before each retry, which it can prevent."""
    recovery: Recovery | None = None
    """Is set for a new order."""
    next_step: str = "Repeat the call with retry=True, and with this error's key if it has one."

    def record(self, reply: Reply) -> None:
        """Only a success or a refusal ends the doubt. A 503 or a 401 covers only one attempt."""
        if isinstance(reply, Success):
            self.in_doubt = False
            return
        refusal = reply.refusal()
        if refusal and (self.covers is None or self.covers(refusal)):
            self.in_doubt = False
        elif reply.maybe_executed and not self.read_only:
            self.in_doubt = True


class Retrier:
    def __init__(self, sender: Sender, timeout: float) -> None:
        self.sender, self.network, self._timeout = sender, sender.network, timeout
        self._running: set[Call] = set()

    def deadline(self, timeout: float | None) -> float:
        seconds = self._timeout if timeout is None else check_seconds("timeout", timeout)
        return self.network.now() + seconds

    async def read(self, request: Request, timeout: float | None) -> Any:
        """Executes a request without an effect, and returns the body of its response."""
        return (await self.succeed(Call(request, read_only=True), timeout)).body

    async def write(self, request: Request, retry: bool, timeout: float | None) -> Any:
        """Executes a request with an effect, and returns the body of its response."""
        return (await self.succeed(Call(request, retry), timeout)).body

    async def items(
        self, request: Request, params: Mapping[str, object], timeout: float | None
    ) -> AsyncIterator[Any]:
        """Yields the items of all pages of a list. The request expects the field that has them."""
        cursor = None
        while True:
            path = request.path + query({**params, "cursor": cursor})
            page = await self.read(replace(request, path=path), timeout)
            for item in page[request.expect[0]]:
                yield item
            cursor = page.get("next_cursor")
            if not cursor:
                return

    async def succeed(self, call: Call, timeout: float | None) -> Success:
        reply = await self.attempt_until_known(call, timeout)
        if isinstance(reply, Success):
            return reply
        if call.in_doubt:
            raise self.unknown(call, reply.text)
        raise reply.not_executed(call.request.key)

    def unknown(self, call: Call, why: str) -> OutcomeUnknownError:
        key, message = call.request.key or "", f"The call may have been executed. {call.next_step}"
        if call.recovery:
            message = (
                f"The order with the key {key} may exist. Call resolve() or abandon() on this "
                "error, and do not order again with another key."
            )
        kind = OutcomeUnknownError if self.network.blocks else AsyncOutcomeUnknownError
        return kind(f"{message} The last attempt: {why}", key, call.recovery)

    async def attempt_until_known(self, call: Call, timeout: float | None) -> Reply:
        """Returns the last reply. If the call is then in doubt, its outcome is unknown."""
        deadline = self.deadline(timeout) + call.request.wait
        if not self.sender.listeners(call.request).routes.nodes:
            option, port = ("admin_nodes", 8081) if call.request.admin else ("nodes", 8080)
            raise InvalidArgumentError(
                f'This call needs the option {option}, such as ["http://127.0.0.1:{port}"].'
            )
        if len(self._running) >= MAX_CALLS:
            return Failure("too_many_calls", f"The client has {MAX_CALLS} running calls.", False)
        self._running.add(call)
        try:
            return await self._repeat(call, deadline)
        except BaseException as interruption:
            if call.in_doubt:
                attach(interruption, self.unknown(call, "It was interrupted."))
            raise
        finally:
            self._running.discard(call)

    async def _repeat(self, call: Call, deadline: float) -> Reply:
        backoff, avoid = _MIN_BACKOFF, None
        outage = Outage(self.sender.listeners(call.request).routes)
        reply: Reply = timed_out(False)
        while self.network.now() < deadline:
            limit = self.network.now() + self.sender.attempt_timeout + call.request.wait
            attempt = Attempt(min(deadline, limit), call.in_doubt, avoid, tried=outage.tried)
            try:
                reply = await (call.send or self.sender.send)(call.request, attempt)
            except BaseException:
                call.record(timed_out(attempt.sent))
                raise
            call.record(reply)
            if isinstance(reply, Success) or not reply.transient:
                break
            outage.record(attempt.node, reply, self.network.now())
            if outage.cause and outage.is_exhausted(self.network.now()):
                return outage.cause
            pause = 0 if outage.cause else reply.retry_after + backoff * random.uniform(0.5, 1)
            if self.network.now() + pause + _MIN_ATTEMPT > deadline:
                break
            if call.may_retry and not call.may_retry(reply):
                break
            await self.network.sleep(pause)
            backoff = min(2 * backoff, _MAX_BACKOFF)
            avoid = None if reply.code == "overloaded" else attempt.node
        return reply


def join_items(field: str, items: Sequence[bytes]) -> bytes:
    """Returns the body of a batch."""
    return b'{"%s":[%s]}' % (field.encode(), b",".join(items))


class Batch:
    """The items of one batch call. Each attempt sends only the items that are still undecided."""

    def __init__(self, sender: Sender, field: str, items: Sequence[tuple[Call, bytes]]) -> None:
        self._sender, self._field, self._undecided = sender, field, list(items)
        self.replies: dict[Call, Reply] = {}
        """The last reply of each item that has been attempted."""

    async def send(self, request: Request, attempt: Attempt) -> Reply:
        """Is like Sender.send. While an item is undecided, the whole attempt counts as failed."""
        sent = self._undecided
        attempt.in_doubt = any(call.in_doubt for call, _ in sent)
        body = join_items(self._field, [text for _, text in sent])
        reply = await self._sender.send(replace(request, body=body), attempt)
        failures, self._undecided = [], []
        for (call, text), item in zip(sent, item_replies(reply, len(sent)), strict=True):
            if self._field == "orders":
                item = expecting(call.request.expect, item)
            call.record(item)
            self.replies[call] = item
            if isinstance(item, Failure) and (item.transient or item is reply):
                failures.append(item)
                self._undecided.append((call, text))
        if not failures:
            return reply
        return replace(
            failures[0],
            maybe_executed=len(failures) < len(sent) or any(f.maybe_executed for f in failures),
            retry_after=max(failure.retry_after for failure in failures),
        )
