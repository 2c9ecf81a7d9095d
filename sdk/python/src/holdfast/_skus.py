"""Manages SKUs and their stock."""

import builtins
from collections.abc import AsyncIterator, Sequence
from typing import cast

from ._blocking import Blocking, blocking, blocking_iterator
from ._input import check_list, encode, key_of, query, sku_path
from ._network import Attempt
from ._reply import Failure, Reply, Success
from ._retry import Batch, Call, Retrier
from ._sender import Request
from .types import (
    AddVariants,
    AdjustSku,
    Availability,
    AvailabilityResult,
    CountSku,
    CreateSku,
    DeletedSku,
    Erasure,
    Shortfall,
    Sku,
    SkuItem,
    SkuResult,
    UpdateSku,
    Variant,
    VariantAvailability,
    WithReason,
)


class AsyncSkus:
    """Manages SKUs and their stock. All calls except those for availability need `admin_nodes`."""

    def __init__(self, retrier: Retrier) -> None:
        self._retrier = retrier

    async def availability(self, sku: str, *, timeout: float | None = None) -> Availability:
        """Returns the stock for a product page. It is cheap, and may lag slightly."""
        request = Request("GET", sku_path(sku) + "/availability", ("available",))
        return cast(Availability, await self._retrier.read(request, timeout))

    async def availabilities(
        self, skus: Sequence[str], *, timeout: float | None = None
    ) -> builtins.list[AvailabilityResult]:
        """Returns the availability of up to 200 SKUs, in the same order. Each can fail alone."""
        check_list("skus", skus)
        if not skus:
            return []
        request = Request("POST", "/v1/availability:batch", ("results",), encode({"skus": [*skus]}))
        return [*(await self._retrier.read(request, timeout))["results"]]

    async def variant_availability(
        self, sku: str, *, timeout: float | None = None
    ) -> VariantAvailability:
        """Returns each variant's available units, for a size picker or a seat map. It may lag."""
        request = Request("GET", sku_path(sku) + "/availability/variants", ("variants",))
        return cast(VariantAvailability, await self._retrier.read(request, timeout))

    async def create(
        self, sku: str, params: CreateSku, *, retry: bool = False, timeout: float | None = None
    ) -> Sku:
        """Creates a SKU, or returns it if it was created with the same values."""
        return await self._write(_request("PUT", sku, "", params), retry, timeout)

    async def get(self, sku: str, *, timeout: float | None = None) -> Sku:
        """Returns a SKU with its settings and exact counters."""
        request = Request("GET", sku_path(sku), ("sku",), admin=True)
        return cast(Sku, await self._retrier.read(request, timeout))

    def list(
        self,
        *,
        prefix: str | None = None,
        shortfall: bool | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[Sku]:
        """Iterates over SKUs by name. `limit` is the size of a page."""
        params = {"prefix": prefix, "shortfall": shortfall, "limit": limit}
        return self._retrier.items(
            Request("GET", "/v1/skus", ("skus",), admin=True), params, timeout
        )

    async def add_variants(
        self,
        sku: str,
        params: AddVariants,
        *,
        if_id: str | None = None,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Sku:
        """Adds up to 1,000 variants. An existing one keeps its stock, so it is safe to repeat."""
        request = _request("POST", sku, "/variants" + query({"if_id": if_id}), params)
        return await self._write(request, retry, timeout)

    def list_variants(
        self, sku: str, *, limit: int | None = None, timeout: float | None = None
    ) -> AsyncIterator[Variant]:
        """Iterates over variants in the order of their creation. `limit` is the size of a page."""
        request = Request("GET", sku_path(sku) + "/variants", ("variants",), admin=True)
        return self._retrier.items(request, {"limit": limit}, timeout)

    async def update(
        self,
        sku: str,
        params: UpdateSku,
        *,
        if_id: str | None = None,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Sku:
        """Changes the settings for future orders. To change the stock, use `adjust` or `count`."""
        call = Call(_request("PATCH", sku, query({"if_id": if_id}), params), retry)
        # An earlier attempt may have been applied before another update changed the settings again.
        call.covers = lambda refusal: refusal["code"] != "settings_changed"
        call.next_step = "Read the SKU, or repeat the update with retry=True."
        return cast(Sku, (await self._retrier.succeed(call, timeout)).body)

    async def adjust(
        self,
        sku: str,
        params: AdjustSku,
        *,
        if_id: str | None = None,
        key: str | None = None,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Sku:
        """Adds `delta` units, or removes available units. Each adjustment needs another key."""
        suffix = "/adjustments" + query({"if_id": if_id})
        request = _request("POST", sku, suffix, params, key_of(key, retry))
        return await self._write(request, retry, timeout)

    async def count(
        self, sku: str, params: CountSku, *, retry: bool = False, timeout: float | None = None
    ) -> Sku:
        """Sets the stock from an absolute count. A count that is not the latest is refused."""
        call = Call(_request("POST", sku, "/counts", params), retry)
        # An earlier attempt may have been applied before another change made the count stale.
        call.covers = lambda refusal: refusal["code"] != "stale_count"
        call.next_step = "Read the SKU, or count again."
        return cast(Sku, (await self._retrier.succeed(call, timeout)).body)

    async def shortfall(
        self, sku: str, *, variant: str | None = None, timeout: float | None = None
    ) -> Shortfall:
        """Returns the units that the last count did not cover, and the orders that cover them."""
        path = sku_path(sku) + "/shortfall" + query({"variant": variant})
        request = Request("GET", path, ("shortfall",), admin=True)
        return cast(Shortfall, await self._retrier.read(request, timeout))

    async def freeze(
        self,
        sku: str,
        params: WithReason | None = None,
        *,
        if_id: str | None = None,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Sku:
        """Pauses the sale."""
        request = _request("POST", sku, "/freeze" + query({"if_id": if_id}), params or {})
        return await self._write(request, retry, timeout)

    async def unfreeze(
        self,
        sku: str,
        params: WithReason | None = None,
        *,
        if_id: str | None = None,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Sku:
        """Resumes the sale."""
        request = _request("POST", sku, "/unfreeze" + query({"if_id": if_id}), params or {})
        return await self._write(request, retry, timeout)

    async def delete(
        self,
        sku: str,
        params: WithReason | None = None,
        *,
        if_id: str | None = None,
        purge: bool | None = None,
        timeout: float | None = None,
    ) -> DeletedSku:
        """Deletes a SKU that is not in use.

        It needs the SKU's `id` as `if_id` if the name may have belonged to an earlier SKU, so it is
        safe to repeat. It does not retry after an attempt that may have been executed, because the
        refusal of a repetition does not show whether that attempt succeeded.
        """
        call = Call(
            _request("DELETE", sku, query({"purge": purge, "if_id": if_id}), params or {}),
            may_retry=lambda failure: not failure.maybe_executed,
            next_step="Repeat the call, or read the SKU.",
        )
        return cast(DeletedSku, (await self._retrier.succeed(call, timeout)).body)

    async def upsert(
        self,
        items: Sequence[SkuItem],
        *,
        dry_run: bool | None = None,
        retry: bool = False,
        timeout: float | None = None,
    ) -> builtins.list[SkuResult]:
        """Creates or updates up to 1,000 SKUs, and returns their results in the same order.

        Each item can be rejected by itself. Items with a temporary failure are sent again, which
        never adds stock.
        """
        check_list("items", items)
        if not items:
            return []
        path = "/v1/skus:batch" + query({"dry_run": dry_run})
        request = Request("POST", path, ("results",), admin=True)
        parts = [(Call(request, retry), encode(item)) for item in items]
        batch = Batch(self._retrier.sender, "skus", parts)
        whole = Call(request, retry, read_only=dry_run is True, send=batch.send)
        await self._retrier.succeed(whole, timeout)
        return [_sku_result(batch.replies[call]) for call, _ in parts]

    async def erase_user(
        self, user: str, *, retry: bool = False, timeout: float | None = None
    ) -> Erasure:
        """Erases a user's name from the orders of all SKUs, and cancels the user's entries.

        The name must match exactly, so check `result`. After any error, repeat the call.
        """

        async def send(request: Request, attempt: Attempt) -> Reply:
            reply = await self._retrier.sender.send(request, attempt)
            if isinstance(reply, Failure) and reply.problem and reply.problem["status"] == 503:
                reply.maybe_executed = True  # The other shards may have erased the name.
            return reply

        body = encode({"user": user})
        request = Request("POST", "/v1/users:erase", ("result",), body, admin=True)
        call = Call(request, retry, send=send)
        return cast(Erasure, (await self._retrier.succeed(call, timeout)).body)

    async def _write(self, request: Request, retry: bool, timeout: float | None) -> Sku:
        return cast(Sku, await self._retrier.write(request, retry, timeout))


class Skus(Blocking):
    """Manages SKUs and their stock. All calls except those for availability need `admin_nodes`."""

    availability = blocking(AsyncSkus.availability)
    availabilities = blocking(AsyncSkus.availabilities)
    variant_availability = blocking(AsyncSkus.variant_availability)
    create = blocking(AsyncSkus.create)
    get = blocking(AsyncSkus.get)
    list = blocking_iterator(AsyncSkus.list)
    add_variants = blocking(AsyncSkus.add_variants)
    list_variants = blocking_iterator(AsyncSkus.list_variants)
    update = blocking(AsyncSkus.update)
    adjust = blocking(AsyncSkus.adjust)
    count = blocking(AsyncSkus.count)
    shortfall = blocking(AsyncSkus.shortfall)
    freeze = blocking(AsyncSkus.freeze)
    unfreeze = blocking(AsyncSkus.unfreeze)
    delete = blocking(AsyncSkus.delete)
    upsert = blocking(AsyncSkus.upsert)
    erase_user = blocking(AsyncSkus.erase_user)


def _request(method: str, sku: str, suffix: str, params: object, key: str | None = None) -> Request:
    return Request(method, sku_path(sku) + suffix, ("sku",), encode(params), admin=True, key=key)


def _sku_result(reply: Reply) -> SkuResult:
    if isinstance(reply, Success):
        return cast(SkuResult, reply.body)
    assert reply.problem, "A failure without a problem is sent again."
    return cast(SkuResult, {"status": reply.problem["status"], "problem": reply.problem})
