"""Prices a cart."""

from typing import cast

from ._blocking import Blocking, blocking
from ._input import encode
from ._retry import Retrier
from ._sender import Request
from .types import Quote, QuoteRequest


class AsyncQuotes:
    """Applies the promotions to a cart."""

    def __init__(self, retrier: Retrier) -> None:
        self._retrier = retrier

    async def create(self, params: QuoteRequest, *, timeout: float | None = None) -> Quote:
        """Returns the price of a cart, and reserves nothing.

        To buy at this price, pass the same cart to `orders.place`, with the quote's `total` as
        `expected_total`. With `order_id`, it prices a change of that order, whose coupons and gifts
        count as available.
        """
        request = Request("POST", "/v1/quotes", ("total", "lines"), encode(params))
        return cast(Quote, await self._retrier.read(request, timeout))


class Quotes(Blocking):
    """Applies the promotions to a cart."""

    create = blocking(AsyncQuotes.create)
