"""Is checked by mypy against the installed wheel, and never run.

In strict mode, a needless `type: ignore` is an error. So each of them is a mistake that mypy finds.
"""

from datetime import datetime, timezone

from typing_extensions import assert_type

from holdfast import AsyncHoldfast, AsyncOutcomeUnknownError, Holdfast, PlaceResult
from holdfast.types import FeedEvent, Order, ProblemCode, Sku


def blocking(client: Holdfast) -> None:
    result = client.orders.place({"user": "ada", "lines": [{"sku": "lamp", "qty": 2}]}, key="k")
    if result.outcome == "accepted":
        assert_type(result.order, Order)
    else:
        assert_type(result.code, ProblemCode)
    assert_type(next(client.skus.list(prefix="l")), Sku)
    client.orders.update("id", {"expires_at": datetime.now(timezone.utc)})

    result.order["id"]  # type: ignore
    client.orders.place({"sku": "lamp"})  # type: ignore
    client.orders.place({"sku": "lamp", "user": "ada"}, idempotency_key="k")  # type: ignore
    client.skus.create("lamp", {"stock": 1, "mode": "holding"})  # type: ignore


async def awaiting(client: AsyncHoldfast) -> None:
    try:
        assert_type(await client.orders.place({"sku": "lamp", "user": "ada"}), PlaceResult)
    except AsyncOutcomeUnknownError as error:
        assert_type(await error.resolve(), PlaceResult)
        error.abandon()  # type: ignore
    async for order in client.orders.list(sku="lamp", user="ada"):
        assert_type(order, Order)


def handle(event: FeedEvent) -> None:
    if event["type"] == "order.expired":
        assert_type(event["data"]["restocked"], int)
        event["data"]["payment_id"]  # type: ignore
