"""The two clients. They share their options and all their rules."""

import os
import ssl
from collections.abc import Sequence
from typing import Any, TypeVar, cast

from typing_extensions import TypedDict

from ._blocking import Blocking, blocking
from ._draws import AsyncDraws, Draws
from ._errors import (
    AsyncOutcomeUnknownError,
    InvalidArgumentError,
    NotExecutedError,
    OutcomeUnknownError,
    attached_to,
)
from ._feed import AsyncFeed, Feed
from ._group import Grouper
from ._input import VISIBLE_ASCII, check_seconds, secret_text
from ._network import AsyncNetwork, BlockingNetwork, Network
from ._orders import AsyncOrders, Orders
from ._payments import AsyncPayments, Payments
from ._queues import AsyncQueues, Queues
from ._quotes import AsyncQuotes, Quotes
from ._retry import Call, Retrier
from ._routes import Routes
from ._sender import Listeners, Request, Sender
from ._skus import AsyncSkus, Skus
from ._tls import tls_context
from .types import Check, Version

_Holdfast = TypeVar("_Holdfast", bound="Holdfast")
_AsyncHoldfast = TypeVar("_AsyncHoldfast", bound="AsyncHoldfast")


class Holdfast:
    """A client of one cluster. Create it once, and share it among all threads.

    It connects at its first call, and again after a fork.

    Args:
        nodes: The public listeners, such as `http://10.0.0.1:8080`, as a list or separated by
            commas. Use the host and port that each node advertises, so that orders can go straight
            to their leader.
        admin_nodes: The admin listeners. Only `skus`, `draws` and `feed` need them.
        api_key: The API key, or the content of its file.
        admin_api_key: Replaces `api_key` on the admin listeners.
        recovery: Repeats orders, changes and payments that a restore has lost. Never set it for
            the requests of buyers.
        ca: A private CA, as the path or the content of a PEM file, or as a context. It replaces the
            system's CAs.
        timeout: The seconds for all attempts of a call. The default outlasts an election.
        attempt_timeout: The seconds for one attempt, at most 60. Use one value in all processes.
        max_connections: The limit for each listener. Further calls wait for a connection.
    """

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        *,
        admin_nodes: str | Sequence[str] | None = None,
        api_key: str | bytes | None = None,
        admin_api_key: str | bytes | None = None,
        ca: str | os.PathLike[str] | ssl.SSLContext | None = None,
        timeout: float = 10,
        attempt_timeout: float = 5,
        max_connections: int = 256,
        recovery: bool = False,
    ) -> None:
        listeners = _listeners(nodes, admin_nodes, api_key, admin_api_key, recovery)
        self._network = BlockingNetwork(_tls(ca, listeners), _check_connections(max_connections))
        retrier = _retrier(self._network, listeners, timeout, attempt_timeout)
        self._addresses = _describe(listeners)
        grouper = Grouper(retrier.sender, enabled=False)
        self.orders = Orders(AsyncOrders(retrier, grouper))
        self.quotes = Quotes(AsyncQuotes(retrier))
        self.payments = Payments(AsyncPayments(retrier, grouper))
        self.skus = Skus(AsyncSkus(retrier))
        self.draws = Draws(AsyncDraws(retrier))
        self.queues = Queues(AsyncQueues(retrier))
        self.feed = Feed(AsyncFeed(retrier))
        self.server = Server(AsyncServer(retrier))

    def unknown_outcome(self, error: BaseException) -> OutcomeUnknownError | None:
        """Returns the unknown outcome of a call that was interrupted by this exception.

        An example is KeyboardInterrupt, or a time limit that a signal handler raises. The result is
        None if the call had sent nothing.
        """
        return attached_to(error)

    def close(self) -> None:
        """Closes the connections. Running calls end after their current attempt."""
        self._network.close()

    def __enter__(self: _Holdfast) -> _Holdfast:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"Holdfast({self._addresses})"


class AsyncHoldfast:
    """A client of one cluster for asyncio. Create it once, and share it among all tasks.

    It has the options of Holdfast. Concurrent orders, payments, cancellations, changes and returns
    share requests, unless `grouping` is False.
    """

    def __init__(
        self,
        nodes: str | Sequence[str] | None = None,
        *,
        admin_nodes: str | Sequence[str] | None = None,
        api_key: str | bytes | None = None,
        admin_api_key: str | bytes | None = None,
        ca: str | os.PathLike[str] | ssl.SSLContext | None = None,
        timeout: float = 10,
        attempt_timeout: float = 5,
        max_connections: int = 256,
        grouping: bool = True,
        recovery: bool = False,
    ) -> None:
        listeners = _listeners(nodes, admin_nodes, api_key, admin_api_key, recovery)
        self._network = AsyncNetwork(_tls(ca, listeners), _check_connections(max_connections))
        retrier = _retrier(self._network, listeners, timeout, attempt_timeout)
        self._addresses = _describe(listeners)
        grouper = Grouper(retrier.sender, grouping)
        self.orders = AsyncOrders(retrier, grouper)
        self.quotes = AsyncQuotes(retrier)
        self.payments = AsyncPayments(retrier, grouper)
        self.skus = AsyncSkus(retrier)
        self.draws = AsyncDraws(retrier)
        self.queues = AsyncQueues(retrier)
        self.feed = AsyncFeed(retrier)
        self.server = AsyncServer(retrier)

    def unknown_outcome(self, error: BaseException) -> AsyncOutcomeUnknownError | None:
        """Returns the unknown outcome of a call that was cancelled.

        `error` is the CancelledError, or the TimeoutError of asyncio.timeout or asyncio.wait_for.
        Catch it directly around the call. The result is then None if the call had sent nothing.
        """
        return cast(AsyncOutcomeUnknownError | None, attached_to(error))

    async def aclose(self) -> None:
        """Closes the connections. A running call that has sent a write is then unknown."""
        await self._network.close()

    async def __aenter__(self: _AsyncHoldfast) -> _AsyncHoldfast:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.aclose()

    def __repr__(self) -> str:
        return f"AsyncHoldfast({self._addresses})"


class Readiness(TypedDict):
    ready: bool
    checks: list[Check]


class AsyncServer:
    """Describes the node that the client currently prefers."""

    def __init__(self, retrier: Retrier) -> None:
        self._retrier = retrier

    async def live(self, *, timeout: float | None = None) -> None:
        """Returns if a node's process is running, and raises otherwise."""
        await self._retrier.read(self._request("/livez", "live"), timeout)

    async def ready(self, *, timeout: float | None = None) -> Readiness:
        """Reports whether the node can serve requests. A node that is not ready is not an error."""
        call = Call(self._request("/readyz?verbose", "ready"), read_only=True)
        call.may_retry = lambda failure: not failure.problem or "checks" not in failure.problem
        try:
            return cast(Readiness, (await self._retrier.succeed(call, timeout)).body)
        except NotExecutedError as error:
            if not error.problem or "checks" not in error.problem:
                raise
            return {"ready": False, "checks": error.problem["checks"]}

    async def version(self, *, timeout: float | None = None) -> Version:
        """Returns the node's build."""
        return cast(
            Version, await self._retrier.read(self._request("/version", "version"), timeout)
        )

    async def contract(self, *, timeout: float | None = None) -> dict[str, Any]:
        """Returns the node's OpenAPI document."""
        return dict(await self._retrier.read(self._request("/openapi.json", "openapi"), timeout))

    def _request(self, path: str, field: str) -> Request:
        return Request("GET", path, (field,), admin=not self._retrier.sender.public.routes.nodes)


class Server(Blocking):
    """Describes the node that the client currently prefers."""

    live = blocking(AsyncServer.live)
    ready = blocking(AsyncServer.ready)
    version = blocking(AsyncServer.version)
    contract = blocking(AsyncServer.contract)


def _listeners(
    nodes: str | Sequence[str] | None,
    admin_nodes: str | Sequence[str] | None,
    api_key: object,
    admin_api_key: object,
    recovery: bool,
) -> tuple[Listeners, Listeners]:
    public = Listeners(Routes("nodes", nodes), _api_key("api_key", api_key), recovery is True)
    admin_key = _api_key("admin_api_key", admin_api_key) or public.api_key
    admin = Listeners(Routes("admin_nodes", admin_nodes), admin_key)
    if not public.routes.nodes and not admin.routes.nodes:
        raise InvalidArgumentError(
            'The option nodes is missing. For a local node, pass nodes=["http://127.0.0.1:8080"].'
        )
    return public, admin


def _api_key(option: str, value: object) -> str | None:
    if value is None or value == "":
        return None
    key = secret_text(f"option {option}", value)
    if not VISIBLE_ASCII.fullmatch(key):
        raise InvalidArgumentError(f'{option} must be one API key, without spaces and "Bearer".')
    return key


def _tls(
    ca: str | os.PathLike[str] | ssl.SSLContext | None, listeners: Sequence[Listeners]
) -> ssl.SSLContext:
    urls = [node.url for kind in listeners for node in kind.routes.nodes]
    return tls_context(ca, used=any(url.startswith("https:") for url in urls))


def _check_connections(limit: int) -> int:
    if type(limit) is not int or not 1 <= limit <= 10_000:
        raise InvalidArgumentError("max_connections must be an int from 1 to 10000.")
    return limit


def _retrier(
    network: Network, listeners: tuple[Listeners, Listeners], timeout: float, attempt_timeout: float
) -> Retrier:
    if check_seconds("timeout", timeout) <= 0:
        raise InvalidArgumentError("timeout must be a positive number of seconds.")
    if not 0.001 <= check_seconds("attempt_timeout", attempt_timeout) <= 60:
        raise InvalidArgumentError("attempt_timeout must be from 0.001 to 60 seconds.")
    return Retrier(Sender(network, *listeners, attempt_timeout), timeout)


def _describe(listeners: Sequence[Listeners]) -> str:
    nodes, admin_nodes = ([node.url for node in kind.routes.nodes] for kind in listeners)
    return f"nodes={nodes}, admin_nodes={admin_nodes}"
