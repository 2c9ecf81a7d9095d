"""Turns an attempt into an HTTP request, and its response into a reply."""

import functools
import json
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from email.utils import mktime_tz, parsedate_tz

import httpx

from ._network import Attempt, Network, Response
from ._partitions import partition_of_order, partition_of_sku
from ._reply import (
    Failure,
    Reply,
    Success,
    closed,
    is_problem,
    item_reply,
    problem_failure,
    timed_out,
)
from ._routes import Node, Routes

_MAX_RETRY_AFTER = 24 * 3600.0


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    expect: tuple[str, ...]
    """Fields of every successful response. Without them, the response is a proxy's."""
    body: bytes | None = None
    admin: bool = False
    key: str | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    sku: str = ""
    """The request goes to this SKU's leader."""
    order_id: str = ""
    """The request goes to this order's leader."""
    wait: float = 0
    """The seconds for which the server may hold a long poll. No timeout counts them."""

    @property
    def partition(self) -> int | None:
        return partition_of_order(self.order_id) if self.order_id else partition_of_sku(self.sku)


@dataclass(frozen=True)
class Listeners:
    routes: Routes
    api_key: str | None = field(repr=False)
    recovery: bool = False


@dataclass(frozen=True)
class Sender:
    network: Network
    public: Listeners
    admin: Listeners
    attempt_timeout: float

    def listeners(self, request: Request) -> Listeners:
        return self.admin if request.admin else self.public

    async def send(self, request: Request, attempt: Attempt) -> Reply:
        """Makes one attempt. It never retries and never follows a redirect."""
        if self.network.is_closed:
            return closed(False)
        routes, began = self.listeners(request).routes, self.network.now()
        node = attempt.node = routes.pick(request.partition, attempt.avoid, began, attempt.tried)
        reply: Reply = timed_out(True)  # A withdrawn attempt counts against a silent node too.
        try:
            build = functools.partial(self._build, node, request, attempt)
            response = await self.network.exchange(node, build, attempt)
            if isinstance(response, Failure):
                reply = response
            else:
                routes.learn(request.partition, response.headers)
                reply = _interpret(node, request, response)
            return reply
        finally:
            node.record(_first_item(request, reply), began + request.wait, self.network.now())

    def _build(self, node: Node, request: Request, attempt: Attempt) -> httpx.Request:
        headers = {
            "Accept-Encoding": "identity",
            "Request-Timeout-Ms": str(max(1, int(1000 * self._server_timeout(request, attempt)))),
            "User-Agent": "holdfast-python",
            **request.headers,
        }
        api_key = self.listeners(request).api_key
        if api_key:
            headers["Authorization"] = f"Bearer {api_key}"
        if self.listeners(request).recovery:
            headers["Holdfast-Recovery"] = "true"
        if request.key:
            headers["Idempotency-Key"] = request.key
        if attempt.in_doubt:
            headers["Idempotency-Retry"] = "true"
        if request.body is not None:
            headers["Content-Type"] = "application/json"
        url = node.url + request.path
        return httpx.Request(request.method, url, headers=headers, content=request.body)

    def _server_timeout(self, request: Request, attempt: Attempt) -> float:
        # The refusal of a retry is remembered until this timeout ends, and must outlast every
        # earlier attempt (R4). So a retry gets the full time, even if its caller has less.
        if attempt.in_doubt:
            return self.attempt_timeout
        # The server times out first, because it can report whether the request was executed.
        left = (attempt.server_deadline or attempt.deadline) - self.network.now() - request.wait
        return left - min(left / 10, 0.1)


def _interpret(node: Node, request: Request, response: Response) -> Reply:
    status, headers = response.status, response.headers
    try:
        body = json.loads(response.body)
    except (ValueError, RecursionError):
        body = None
    if 200 <= status < 300 and isinstance(body, dict) and body.keys() >= set(request.expect):
        replayed = headers.get("Idempotent-Replayed") == "true"
        return Success(body, replayed, headers.get("Holdfast-Order-State"))
    retry_after = _parse_retry_after(headers.get("Retry-After", ""))
    if is_problem(body) and body["status"] == status:
        return problem_failure(body, retry_after)
    if status == 400 and "Holdfast-Requires-Tls" in headers:
        text = f"{node.url} requires TLS. Start its address with https://."
        return Failure("unreachable", text, maybe_executed=False, transient=False)
    # The body is not quoted, because an error page can repeat the request's API key.
    text = f"{node.url} returned {status} without Holdfast's JSON. Check the address and any proxy."
    return Failure("bad_response", text, maybe_executed=True, retry_after=retry_after)


def _parse_retry_after(header: str) -> float:
    """Holdfast sends seconds. A proxy may send a date."""
    if header.isdecimal():
        return min(float(header), _MAX_RETRY_AFTER)
    try:
        date = parsedate_tz(header)
        return min(max(0, mktime_tz(date) - time.time()), _MAX_RETRY_AFTER) if date else 0
    except (ValueError, OverflowError, IndexError):
        return 0


def _first_item(request: Request, reply: Reply) -> Reply:
    """A batch of orders has the status 200 even if its node has no leader, so its item counts."""
    routed = request.sku or request.order_id
    items = reply.body.get("results") if routed and isinstance(reply, Success) else None
    return item_reply(items[0]) if items and isinstance(items, list) else reply
