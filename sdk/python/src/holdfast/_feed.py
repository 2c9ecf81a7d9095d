"""Reads the change feed."""

import logging
import math
from collections.abc import AsyncIterator, Callable, Sequence
from typing import cast

from ._blocking import Blocking, blocking, blocking_iterator
from ._errors import InvalidArgumentError, NotExecutedError
from ._input import query
from ._reply import Failure
from ._retry import Call, Retrier
from ._sender import Request
from .types import FeedPage

# Is below the idle timeout of common proxies.
_FOLLOW_WAIT_MS = 20_000
# Without on_retry, an outage causes one warning, after this many failed attempts.
_FAILURES_UNTIL_WARNING = 10


class AsyncFeed:
    """Reads the change feed. It needs `admin_nodes`."""

    def __init__(self, retrier: Retrier) -> None:
        self._retrier = retrier

    async def read(
        self,
        cursor: str,
        *,
        limit: int | None = None,
        wait_ms: int = 0,
        sku: str | None = None,
        types: Sequence[str] = (),
        latest: bool | None = None,
        timeout: float | None = None,
    ) -> FeedPage:
        """Returns one page.

        Args:
            cursor: A stored `next_cursor`; or `start`, the oldest event; `now`; or `stored`.
            limit: The size of a page. The default is 1,000 events.
            wait_ms: How long the server waits for events. No timeout counts this time.
            sku: Selects the events of one SKU.
            types: Prefixes of event types, such as `stock` or `order.expired`.
            latest: Keeps only the last event of each SKU in a page.
        """
        request = _request(cursor, wait_ms, types, limit=limit, sku=sku, latest=latest)
        return cast(FeedPage, await self._retrier.read(request, timeout))

    async def follow(
        self,
        cursor: str,
        *,
        limit: int | None = None,
        wait_ms: int = _FOLLOW_WAIT_MS,
        sku: str | None = None,
        types: Sequence[str] = (),
        latest: bool | None = None,
        on_retry: Callable[[NotExecutedError], None] | None = None,
    ) -> AsyncIterator[FeedPage]:
        """Yields each page that moves the cursor, and waits for new events. See `read`.

        A page may have no events. Store its `next_cursor` in the same transaction as its effect.

        It retries temporary failures without a limit, and calls `on_retry` before each retry. It
        ends when the client is closed. It raises NotExecutedError if the server rejects the
        request, for example with `cursor_expired`.
        """
        # The first request does not wait. Otherwise a retry would move "now" forward.
        next_wait_ms = 0
        while True:
            request = _request(cursor, next_wait_ms, types, limit=limit, sku=sku, latest=latest)
            call = Call(request, read_only=True, may_retry=_report_retries(on_retry))
            try:
                page = (await self._retrier.succeed(call, math.inf)).body
            except NotExecutedError as error:
                if error.code == "closed":
                    return
                raise
            previous, cursor = cursor, page["next_cursor"]
            next_wait_ms = wait_ms or _FOLLOW_WAIT_MS
            if cursor != previous:
                yield page


class Feed(Blocking):
    """Reads the change feed. It needs `admin_nodes`."""

    read = blocking(AsyncFeed.read)
    follow = blocking_iterator(AsyncFeed.follow)


def _request(cursor: str, wait_ms: int, types: Sequence[str], **filters: object) -> Request:
    # The server's default is "now", so a cursor that was lost by mistake would skip events.
    if not isinstance(cursor, str) or not cursor:
        raise InvalidArgumentError(
            'The cursor is missing. Pass the stored next_cursor, "start" or "now".'
        )
    if not isinstance(wait_ms, int) or not 0 <= wait_ms <= 60_000:
        raise InvalidArgumentError("wait_ms must be an int from 0 to 60000.")
    prefixes = types if isinstance(types, str) else ",".join(types or ())
    params = {"cursor": cursor, "wait_ms": wait_ms, "types": prefixes or None, **filters}
    fields = ("next_cursor", "events")
    return Request("GET", "/v1/feed" + query(params), fields, admin=True, wait=wait_ms / 1000)


def _report_retries(
    on_retry: Callable[[NotExecutedError], None] | None,
) -> Callable[[Failure], bool]:
    failures = 0

    def report(failure: Failure) -> bool:
        nonlocal failures
        failures += 1
        if on_retry:
            on_retry(failure.not_executed())
        elif failures == _FAILURES_UNTIL_WARNING:
            logging.getLogger("holdfast").warning(
                "Cannot read the feed; retrying. %s", failure.text
            )
        return True

    return report
