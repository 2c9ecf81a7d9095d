"""Sends one HTTP request until a deadline, and reports whether it may have left the process.

It uses httpx's transports and not its clients, so there are no redirects, no cookies and no proxies
from the environment. Each transport has one connection, and is discarded after any failure.
httpcore's shared pool can lose connections when a request is cancelled, and its cost per request
grows with the number of waiting requests.
"""

import asyncio
import contextlib
import os
import queue
import socket
import ssl
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

import httpx

from ._reply import Failure, closed, timed_out
from ._routes import Node
from ._tls import adapt_to_gevent

# A node closes a new connection after five idle seconds, so the client stops using it earlier.
_ONE_CONNECTION = httpx.Limits(max_connections=1, max_keepalive_connections=1, keepalive_expiry=4)
MAX_RESPONSE_BYTES = 64 << 20


@dataclass
class Attempt:
    """One try of a request. All times are on the clock of Network.now."""

    deadline: float
    in_doubt: bool = False
    """An earlier attempt may have been executed."""
    avoid: Node | None = None
    server_deadline: float | None = None
    """For a group, the deadline of its most impatient caller."""
    tried: tuple[Node, ...] = ()
    """See Outage.tried."""

    # The sender and the network set these:
    node: Node | None = None
    sent: bool = False
    """The request may reach a node. It is valid even if an exception interrupts the attempt."""
    withdrawn: bool = False
    """The caller has read `sent`, so a request that is not sent yet must never be."""

    def trace(self, event: str) -> None:
        """Follows httpcore's progress. Without its events, a request would count as sent."""
        if event == "connection.connect_tcp.started":
            self.sent = False
        elif event.startswith("http") and not self.sent:
            if self.withdrawn:
                raise TimeoutError
            self.sent = True


class Response(NamedTuple):
    status: int
    headers: httpx.Headers
    body: bytes


class Network(Protocol):
    """All that differs between Holdfast and AsyncHoldfast."""

    blocks: bool
    is_closed: bool

    def now(self) -> float: ...

    async def sleep(self, seconds: float) -> None: ...

    async def exchange(
        self, node: Node, build: Callable[[], httpx.Request], attempt: Attempt
    ) -> Response | Failure:
        """Waits for a free connection, and only then builds the request, which has a timeout."""


class _TooLarge(OSError):
    """The response has more than MAX_RESPONSE_BYTES."""


def _append(body: bytearray, chunk: bytes) -> None:
    body.extend(chunk)
    if len(body) > MAX_RESPONSE_BYTES:
        raise _TooLarge


def _failure(node: Node, attempt: Attempt, error: Exception) -> Failure:
    if isinstance(error, (httpx.TimeoutException, TimeoutError)):
        return timed_out(attempt.sent)
    if isinstance(error, _TooLarge):
        text = f"The response of {node.url} exceeds {MAX_RESPONSE_BYTES} bytes. Check the address."
        return Failure("bad_response", text, True)
    if attempt.sent:
        # The error's text can quote a response, and an error page can repeat the API key.
        text = f"The connection to {node.url} broke ({type(error).__name__})."
        return Failure("connection_lost", text, True)
    advice = "Check the address, and that the node is running."
    if "CERTIFICATE_VERIFY_FAILED" in str(error):
        advice = (
            "Pass its CA as the option ca. "
            "Check the names and dates in its certificate, and this machine's clock."
        )
    elif "SSL" in str(error):
        advice = "If the node does not use TLS, start its address with http://."
    return Failure("unreachable", f"Cannot connect to {node.url} ({error}). {advice}", False)


class _Connection:
    """A blocking connection. httpx's timeouts apply to each read, so it enforces the deadline."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        adapt_to_gevent(tls)
        self.transport = httpx.HTTPTransport(verify=tls, trust_env=False, limits=_ONE_CONNECTION)
        self._attempt = Attempt(0)

    def exchange(self, request: httpx.Request, attempt: Attempt) -> Response:
        self._attempt = attempt
        timeout = httpx.Timeout(self._time_left()).as_dict()
        request.extensions = {"timeout": timeout, "trace": self._trace}
        attempt.sent = True
        response, body = self.transport.handle_request(request), bytearray()
        for chunk in response.iter_raw():
            _append(body, chunk)
        return Response(response.status_code, response.headers, bytes(body))

    def _time_left(self) -> float:
        left = self._attempt.deadline - time.monotonic()
        if left <= 0:
            raise TimeoutError
        return left

    def _trace(self, event: str, info: dict[str, Any]) -> None:
        self._attempt.trace(event)
        if event in ("connection.connect_tcp.complete", "connection.start_tls.complete"):
            stream = info["return_value"]
            for name in ("start_tls", "read", "write"):
                setattr(stream, name, self._until_deadline(getattr(stream, name)))

    def _until_deadline(self, operation: Callable[..., object]) -> Callable[..., object]:
        def call(*args: object, timeout: object = None, **kwargs: object) -> object:
            return operation(*args, timeout=self._time_left(), **kwargs)

        return call


class _ProcessState:
    """The connections and locks of one process."""

    def __init__(self) -> None:
        # A pool has one slot for each connection that is not in use. None is not connected yet.
        self.pools: dict[Node, queue.LifoQueue[_Connection | None]] = {}
        self.closing = threading.Event()


class BlockingNetwork:
    """Its coroutines block and never suspend. Threads can share it."""

    blocks = True

    def __init__(self, tls: ssl.SSLContext, max_connections: int) -> None:
        self.is_closed = False
        self._tls, self._max_connections = tls, max_connections
        self._states: dict[tuple[int, type], _ProcessState] = {}

    def _state(self) -> _ProcessState:
        """Starts afresh after a fork, and after gevent has replaced the class of sockets.

        Responses would get mixed up on a parent's connections, and unpatched sockets and locks
        would block all greenlets. It takes no lock, because a fork can copy a lock that is held.
        """
        current = (os.getpid(), socket.socket)
        if current not in self._states:
            self._states.setdefault(current, _ProcessState())  # Threads can race here.
            for other in list(self._states):
                if other != current:
                    self._states.pop(other, None)
        return self._states[current]

    def now(self) -> float:
        return time.monotonic()

    async def sleep(self, seconds: float) -> None:
        self._state().closing.wait(seconds)

    async def exchange(
        self, node: Node, build: Callable[[], httpx.Request], attempt: Attempt
    ) -> Response | Failure:
        pool = self._pool_of(node)
        try:
            connection = pool.get(timeout=max(0, attempt.deadline - self.now()))
        except queue.Empty:
            return _all_in_use(node, self._max_connections)
        reusable = False
        try:
            connection = connection or _Connection(self._tls)
            response = connection.exchange(build(), attempt)
            reusable = not self.is_closed
            return response
        except (httpx.HTTPError, OSError) as error:
            # Other exceptions may come from the application's signal handler, so they propagate.
            return _failure(node, attempt, error)
        finally:
            pool.put(connection if reusable else None)
            if connection and not reusable:
                with contextlib.suppress(OSError, RuntimeError):
                    connection.transport.close()

    def _pool_of(self, node: Node) -> "queue.LifoQueue[_Connection | None]":
        pools = self._state().pools
        if node not in pools:
            pool: queue.LifoQueue[_Connection | None] = queue.LifoQueue()
            for _ in range(self._max_connections):
                pool.put(None)
            pools.setdefault(node, pool)
        return pools[node]

    def close(self) -> None:
        self.is_closed = True
        self._state().closing.set()
        for pool in list(self._state().pools.values()):
            with contextlib.suppress(queue.Empty):
                while True:
                    connection = pool.get_nowait()
                    if connection:
                        connection.transport.close()


def _all_in_use(node: Node, limit: int) -> Failure:
    text = f"All {limit} connections to {node.url} were in use. Raise max_connections or timeout."
    return Failure("timeout", text, False)


class _LoopState:
    """The connections and tasks of one event loop. Another loop cannot use them."""

    def __init__(self) -> None:
        self.pools: dict[Node, asyncio.LifoQueue[httpx.AsyncHTTPTransport | None]] = {}
        self.tasks: set[asyncio.Task[Any]] = set()


class AsyncNetwork:
    """Runs each exchange in a task, so that httpx can neither delay nor swallow a cancellation."""

    blocks = False

    def __init__(self, tls: ssl.SSLContext, max_connections: int) -> None:
        self.is_closed = False
        self._tls, self._max_connections = tls, max_connections
        self._states: dict[asyncio.AbstractEventLoop, _LoopState] = {}

    def now(self) -> float:
        return time.monotonic()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def exchange(
        self, node: Node, build: Callable[[], httpx.Request], attempt: Attempt
    ) -> Response | Failure:
        state = self._state()
        if node not in state.pools:
            state.pools[node] = asyncio.LifoQueue()
            for _ in range(self._max_connections):
                state.pools[node].put_nowait(None)
        pool = state.pools[node]
        task = asyncio.create_task(self._exchange(pool, node, build, attempt))
        state.tasks.add(task)
        task.add_done_callback(state.tasks.discard)
        try:
            await asyncio.wait([task], timeout=attempt.deadline - self.now())
        finally:
            attempt.withdrawn = True
            task.cancel()
        if task.done() and not task.cancelled():
            return task.result()
        if self.is_closed:
            return closed(attempt.sent)
        if pool.empty() and not attempt.sent:
            return _all_in_use(node, self._max_connections)
        return timed_out(attempt.sent)

    async def _exchange(
        self,
        pool: "asyncio.LifoQueue[httpx.AsyncHTTPTransport | None]",
        node: Node,
        build: Callable[[], httpx.Request],
        attempt: Attempt,
    ) -> Response | Failure:
        async def trace(event: str, info: object) -> None:
            attempt.trace(event)

        transport, reusable = await pool.get(), False
        try:
            if attempt.withdrawn:
                raise TimeoutError
            transport = transport or httpx.AsyncHTTPTransport(
                verify=self._tls, trust_env=False, limits=_ONE_CONNECTION
            )
            request = build()
            # This timeout only ends a task that has survived its cancellation.
            timeout = httpx.Timeout(attempt.deadline - self.now() + 1).as_dict()
            request.extensions = {"timeout": timeout, "trace": trace}
            attempt.sent = True
            response, body = await transport.handle_async_request(request), bytearray()
            async for chunk in response.aiter_raw():
                _append(body, chunk)
            reusable = not self.is_closed
            return Response(response.status_code, response.headers, bytes(body))
        except Exception as error:  # httpx passes on some errors of anyio and ssl unchanged.
            return _failure(node, attempt, error)
        finally:
            pool.put_nowait(transport if reusable else None)
            if transport and not reusable:
                with contextlib.suppress(Exception):
                    await transport.aclose()

    def _state(self) -> _LoopState:
        loop = asyncio.get_running_loop()
        if loop not in self._states:
            for other in list(self._states):
                if other.is_closed():
                    self._states.pop(other, None)
            self._states[loop] = _LoopState()
        return self._states[loop]

    async def close(self) -> None:
        self.is_closed = True
        state = self._state()
        for task in state.tasks:
            task.cancel()
        await asyncio.gather(*state.tasks, return_exceptions=True)
        for pool in state.pools.values():
            while not pool.empty():
                transport = pool.get_nowait()
                if transport:
                    await transport.aclose()
