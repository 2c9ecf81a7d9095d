"""Selects the node for each request.

Any node accepts any request, so a wrong choice costs only a forwarding hop. That is also why
threads share these tables without a lock.

A leader hint selects among the configured nodes and never adds one. The API key therefore goes only
to addresses that the caller has configured, with the configured scheme.
"""

import math
import re
from collections.abc import Sequence

import httpx

from ._errors import InvalidArgumentError
from ._partitions import PARTITIONS
from ._reply import Failure, Reply

# A hint for a failed node is ignored for this many seconds. The time doubles with each failure.
_MIN_COOLDOWN, _MAX_COOLDOWN = 1.0, 60.0
# A timeout counts as a failure only after this time, so an impatient caller diverts no others.
_SILENCE = 1.0
# During an outage, one call tries a silent node this often. The other calls skip it, because a
# machine without power does not even refuse connections.
_PROBE_INTERVAL = 10.0


class Node:
    """One listener of one node."""

    def __init__(self, option: str, address: str) -> None:
        url = _parse(address if "://" in address else f"http://{address}")
        if url is None:
            # The message does not quote the address, because that may contain a password.
            raise InvalidArgumentError(
                f"Each address in {option} must look like http://host:port, "
                "without a user or a query."
            )
        prefix = url.raw_path.decode().rstrip("/")  # of a proxy
        self.url = f"{url.scheme}://{url.netloc.decode()}{prefix}"
        if prefix.startswith("/v1/") or prefix.endswith("/v1"):
            raise InvalidArgumentError(
                f"{self.url} in {option} must end before /v1, which the client appends."
            )
        host = f"[{url.host}]" if ":" in url.host else url.host
        self.hint = f"{host}:{url.port or (443 if url.scheme == 'https' else 80)}{prefix}"
        """The address as in Holdfast-Leader. A node behind a prefix matches no hint."""
        self.failed_at = -math.inf
        self.probe_at = -math.inf
        """Is finite if the last request ended late and without a response."""
        self._cooldown = 0.0
        self._silent_since: float | None = None

    def is_available(self, now: float) -> bool:
        return now - self.failed_at >= self._cooldown

    def record(self, reply: Reply, due: float, now: float) -> None:
        """Counts a failure if another node may do better. A response was due from `due` on."""
        silent = isinstance(reply, Failure) and not reply.problem and now - due >= _SILENCE
        self.probe_at = now + _PROBE_INTERVAL if silent else -math.inf
        busy = ("overloaded", "degraded", "rate_limited")
        if not isinstance(reply, Failure) or not reply.transient or reply.code in busy:
            self._cooldown, self._silent_since = 0.0, None
            return
        if reply.code in ("timeout", "deadline_exceeded", "outcome_unknown"):
            since = self._silent_since
            since = self._silent_since = due if since is None else since
            if now - since < _SILENCE:
                return
        if self.is_available(now):  # Concurrent requests count as one failure.
            self._cooldown = min(max(2 * self._cooldown, _MIN_COOLDOWN), _MAX_COOLDOWN)
        self.failed_at = now


def _parse(address: str) -> httpx.URL | None:
    try:
        url = httpx.URL(address)
        valid = url.scheme in ("http", "https") and url.host and 0 < (url.port or 1) < 65536
    except (httpx.InvalidURL, ValueError):
        return None
    return url if valid and not any(mark in address for mark in "@?# ") else None


class Routes:
    """The public or the admin listeners of a cluster."""

    def __init__(self, option: str, addresses: str | Sequence[str] | None) -> None:
        listed = addresses.split(",") if isinstance(addresses, str) else addresses or []
        if not isinstance(listed, Sequence) or not all(isinstance(a, str) for a in listed):
            raise InvalidArgumentError(
                f"{option} must be a list of addresses such as http://127.0.0.1:8080."
            )
        self.nodes = [Node(option, address.strip()) for address in listed if address.strip()]
        self._by_hint = {node.hint: node for node in self.nodes}
        self._shards = [0] * PARTITIONS
        self._owned: dict[int, str] = {}  # the latest Holdfast-Partitions of each shard
        self._leaders: dict[int, Node | None] = {}
        self.outage_until = -math.inf

    def shard_of(self, partition: int | None) -> int:
        """Returns 0 if the shard is unknown."""
        return 0 if partition is None else self._shards[partition]

    def candidates(self, tried: Sequence[Node], now: float) -> list[Node]:
        """Returns the nodes that a call can still try."""
        if not tried and now >= self.outage_until:
            return self.nodes
        return [node for node in self.nodes if now >= node.probe_at and node not in tried]

    def pick(
        self, partition: int | None, avoid: Node | None, now: float, tried: Sequence[Node] = ()
    ) -> Node:
        """Prefers the shard's leader, and then the node whose last failure is oldest.

        It returns `avoid` only if there is no other node.
        """
        leader = self._leaders.get(self.shard_of(partition))
        nodes = self.candidates(tried, now) or self.nodes
        if leader and leader in nodes and leader is not avoid and leader.is_available(now):
            best = leader
        else:
            best = min(nodes, key=lambda node: (node is avoid, node.failed_at))
        if math.isfinite(best.probe_at):
            best.probe_at = now + _PROBE_INTERVAL
        return best

    def learn(self, partition: int | None, headers: httpx.Headers) -> None:
        """Records the hints in the response to a request for the partition."""
        text = headers.get("Holdfast-Shard", "")
        shard = int(text) if text.isdecimal() and len(text) <= 4 else 0
        if partition is None or not shard:
            return
        self._shards[partition] = shard
        self._leaders[shard] = self._by_hint.get(headers.get("Holdfast-Leader", "").lower())
        owned = headers.get("Holdfast-Partitions", "")
        if owned == self._owned.get(shard) or not re.fullmatch("[0-9a-f]{256}", owned):
            return
        self._owned[shard] = owned
        for other, bit in enumerate(f"{int(owned, 16):0{PARTITIONS}b}"):
            if bit == "1":
                self._shards[other] = shard


class Outage:
    """Ends a call early while its shard is down.

    An open circuit breaker may only mean that its node is cut off, so the call first tries each
    other node once, without a pause.
    """

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        self.cause: Failure | None = None
        self.tried: tuple[Node, ...] = ()
        """The nodes that have an open breaker or did not respond."""

    def record(self, node: Node | None, failure: Failure, now: float) -> None:
        """Notes a failed attempt. Any other problem comes from a node that may still serve."""
        if failure.problem and failure.problem.get("bound") == "circuit_breaker":
            self.cause = failure
            self._routes.outage_until = now + _PROBE_INTERVAL
        elif failure.problem:
            self.cause = None
            self.tried = ()
        if self.cause and node:
            self.tried += (node,)

    def is_exhausted(self, now: float) -> bool:
        return not self._routes.candidates(self.tried, now)
