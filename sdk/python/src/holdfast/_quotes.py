"""Prices a cart and orders it.

Two calls with one key can get different quotes, so these rules keep them from placing two orders
(docs/design/conformance.md, rule 12):

- The coordinator is one of the caller's SKUs, so it does not depend on the quote.
- A purchase has a fixed sequence of keys, and uses a key only if all earlier keys are fenced.
- The total comes from the order, because another quote may have placed it.
"""

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any, TypeAlias, cast

from typing_extensions import NotRequired, TypedDict

from ._blocking import Blocking, blocking
from ._errors import HoldfastError, InvalidArgumentError, Recovery, attach, attached_to
from ._input import check_key, encode, key_of, sku_path
from ._orders import AsyncOrders, derived_problem, result_of
from ._results import Accepted, PlaceResult, Refused
from ._retry import Call, Retrier
from ._sender import Request
from .types import Order, PlaceOrder, Quote, QuoteRequest, QuoteRequestLine

_KEY_SUFFIXES = ("", "~2", "~3", "~4")
_LINE_FIELDS = ("sku", "variant", "any_of", "ref", "qty", "amount", "optional")


class LineWithPrice(QuoteRequestLine):
    """A line of `quotes.order`."""

    ticket: NotRequired[str]


class OrderWithQuote(TypedDict):
    """The request of a quote, with the fields that only its order needs."""

    user: str
    lines: list[LineWithPrice]
    codes: NotRequired[list[str]]
    exclude: NotRequired[list[str]]
    client_ref: NotRequired[str]
    hold_ttl_ms: NotRequired[int]


@dataclass(frozen=True, kw_only=True)
class _Quoted:
    quote: Quote | None
    """The last quote. It is None if another call has placed the order, from another quote."""
    excluded: list[str]
    """The promotions that this call has excluded, because their coupons were refused."""


@dataclass(frozen=True, kw_only=True)
class QuotedAccepted(Accepted, _Quoted):
    """A live order of `quotes.order`."""

    total: int
    """What the buyer pays for `order`."""


@dataclass(frozen=True)
class QuotedRefused(Refused, _Quoted):
    """A refusal of `quotes.order`."""


QuotedResult: TypeAlias = QuotedAccepted | QuotedRefused


class AsyncQuotes:
    """Applies the promotions to a cart."""

    def __init__(self, retrier: Retrier, orders: AsyncOrders) -> None:
        self._retrier, self._orders = retrier, orders

    async def create(self, params: QuoteRequest, *, timeout: float | None = None) -> Quote:
        """Returns the price of a cart, and reserves nothing."""
        request = Request("POST", "/v1/quotes", ("order_lines",), encode(params))
        return cast(Quote, await self._retrier.read(request, timeout))

    async def order(
        self,
        params: OrderWithQuote,
        *,
        key: str | None = None,
        retry: bool = False,
        priority: bool = False,
        timeout: float | None = None,
    ) -> QuotedResult:
        """Quotes a cart and orders it. The options are those of `orders.place`.

        If only coupons are refused, it does both again without their promotions, so let the buyer
        confirm `total`. Calls with the same key and SKUs share one order.

        Raises:
            OutcomeUnknownError: The order may exist. Repeat the call with `retry=True`, or call
                `quotes.abandon`. The error's `resolve` and `abandon` do the same.
            NotExecutedError: This call has certainly placed no order.
        """
        cart, coordinator = _checked_copy(params)
        keys = _keys_of(key_of(key, retry))
        deadline, now = self._retrier.deadline(timeout), self._retrier.network.now
        recovery = Recovery(
            lambda t: self.order(cart, key=keys[0], retry=True, priority=priority, timeout=t),
            lambda t: self.abandon(cart, key=keys[0], timeout=t),
        )
        excluded: list[str] = []
        with self._purchase(keys[0], retry, recovery) as purchase:
            for order_key in keys:
                quote = await self.create(_quote_request(cart, excluded), timeout=deadline - now())
                order = _placement(cart, quote, coordinator)
                result = await self._orders.place(
                    order, key=order_key, retry=retry, priority=priority, timeout=deadline - now()
                )
                if isinstance(result, Accepted):
                    break
                promotions = None
                if order_key != keys[-1]:
                    promotions = _refused_promotions(quote, result, purchase.in_doubt)
                purchase.in_doubt = True  # Another call with this key may have an order.
                if promotions is not None or result.code == "idempotency_key_reused":
                    got = await self._orders.fence(coordinator, order_key, timeout=deadline - now())
                    if got["outcome"] == "accepted":
                        return _quoted(_adopt(cart, got["order"], keys[0]), None, excluded)
                elif result.code != "fenced":
                    break
                excluded += promotions or []
        return _quoted(replace(result, key=keys[0]), quote, excluded)

    async def abandon(
        self, params: OrderWithQuote, *, key: str, timeout: float | None = None
    ) -> PlaceResult:
        """Is `orders.abandon` for a key of `quotes.order`. Of `params`, only the SKUs matter."""
        cart, coordinator = _checked_copy(params)
        keys = _keys_of(key)
        deadline, now = self._retrier.deadline(timeout), self._retrier.network.now
        scope = cast(PlaceOrder, {"sku": coordinator})

        async def again(timeout: float | None) -> PlaceResult:
            return await self.abandon(cart, key=key, timeout=timeout)

        with self._purchase(key, True, Recovery(again, again)):
            for order_key in keys:
                result = await self._orders.abandon(scope, key=order_key, timeout=deadline - now())
                if isinstance(result, Accepted) or result.code != "fenced":
                    break
        return replace(result, key=key)

    @contextmanager
    def _purchase(self, key: str, in_doubt: bool, recovery: Recovery) -> Iterator[Call]:
        """Turns the failure of one request into the unknown outcome of the whole purchase."""
        call = Call(Request("POST", "/v1/orders", (), key=key), in_doubt, recovery=recovery)
        try:
            yield call
        except BaseException as error:
            if not call.in_doubt and attached_to(error) is None:
                raise
            if isinstance(error, HoldfastError):
                raise self._retrier.unknown(call, "See the cause.") from error
            attach(error, self._retrier.unknown(call, "It was interrupted."))
            raise


class Quotes(Blocking):
    """Applies the promotions to a cart."""

    create = blocking(AsyncQuotes.create)
    order = blocking(AsyncQuotes.order)
    abandon = blocking(AsyncQuotes.abandon)


def _keys_of(key: str) -> list[str]:
    if len(check_key(key)) > 253:
        raise InvalidArgumentError("The key of an order with a quote has at most 253 characters.")
    return [key + suffix for suffix in _KEY_SUFFIXES]


def _checked_copy(params: OrderWithQuote) -> tuple[OrderWithQuote, str]:
    """Returns a cart that the caller cannot change, and its coordinator."""
    cart = json.loads(encode(params))
    try:
        coordinator = min(line["sku"] for line in cart["lines"])
    except (KeyError, TypeError, ValueError):
        raise InvalidArgumentError("lines needs one or more dicts with a str as sku.") from None
    sku_path(coordinator)  # An invalid SKU fails here, and not as an unknown outcome.
    return cart, coordinator


def _without(fields: Mapping[str, Any], *names: str) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name not in names}


def _quote_request(cart: OrderWithQuote, excluded: list[str]) -> QuoteRequest:
    request = _without(cart, "client_ref", "hold_ttl_ms")
    request["lines"] = [_without(line, "ticket") for line in cart["lines"]]
    if excluded:
        request["exclude"] = (cart.get("exclude") or []) + excluded
    return cast(QuoteRequest, request)


def _placement(cart: OrderWithQuote, quote: Quote, coordinator: str) -> PlaceOrder:
    given = reversed(cart["lines"])  # The first ticket of a SKU wins.
    tickets = {ln["sku"]: {"ticket": ln["ticket"]} for ln in given if ln.get("ticket")}
    order = _without(cart, "codes", "exclude")
    order["lines"] = [
        {name: value for name, value in line.items() if name in _LINE_FIELDS}
        | tickets.get(line["sku"], {})
        for line in quote["order_lines"]
    ]
    order["coordinator"] = coordinator
    return cast(PlaceOrder, order)


def _refused_promotions(quote: Quote, result: Refused, in_doubt: bool) -> list[str] | None:
    """Returns the promotions whose coupons were refused, or None if the refusal is final.

    A call in doubt can get the remembered refusal of another call, for a coupon that its own quote
    lacks.
    """
    skus = {line["sku"] for line in result.problem.get("refused", [])}
    coupons = quote.get("coupons", [])
    others = skus - {coupon["sku"] for coupon in coupons}
    if in_doubt:
        others &= {line["sku"] for line in quote["lines"]}
    if others or not skus:
        return None
    return [coupon["promotion"] for coupon in coupons if coupon["sku"] in skus]


def _adopt(cart: OrderWithQuote, order: Order, key: str) -> PlaceResult:
    """Returns the order of another call, if a quote for the same cart can have placed it."""
    same_ref = order.get("client_ref", "") == (cart.get("client_ref") or "")
    if order["user"] == cart["user"] and same_ref and _same_goods(cart, order):
        return result_of(order, key, replayed=True)
    detail = "The key has placed an order for another cart. Use a new key for a new order."
    problem = derived_problem("idempotency_key_reused", "Idempotency key reused", detail)
    problem["status"] = 422
    return Refused(problem["code"], problem, key)


def _same_goods(cart: OrderWithQuote, order: Order) -> bool:
    """Allows for free gifts and coupons, and for a gift that adds a unit to a line.

    Any variant can be the pick for `any_of`, because an order does not show the groups.
    """
    missing: Counter[tuple[str, str, str]] = Counter()
    for wanted in cart["lines"]:
        identity = wanted["sku"], wanted.get("variant") or "", wanted.get("ref") or ""
        missing[identity] += wanted.get("qty") or 1
    for line in order["lines"]:
        surplus = line["qty"]
        for variant in (line.get("variant", ""), ""):
            identity = line["sku"], variant, line.get("ref", "")
            units = min(surplus, missing[identity])
            surplus -= units
            missing[identity] -= units
        if "amount" not in line or (surplus == line["qty"] and line["amount"] > 0):
            return False
    return missing.total() == 0


def _quoted(result: PlaceResult, quote: Quote | None, excluded: list[str]) -> QuotedResult:
    if isinstance(result, Refused):
        return QuotedRefused(**vars(result), quote=quote, excluded=excluded)
    total = sum(line.get("amount", 0) for line in result.order["lines"])
    return QuotedAccepted(**vars(result), quote=quote, excluded=excluded, total=total)
