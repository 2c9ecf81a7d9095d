"""The result of one attempt, and what it proves about the request."""

from dataclasses import dataclass
from typing import Any, TypeAlias, TypeGuard

from ._errors import ErrorCode, NotExecutedError, PriceChangedError, RefusedError
from .types import OrderState, Problem

# Together with the statuses 409 and 422, these codes come from a leader that has looked up the key.
_DECIDED_CODES: frozenset[ErrorCode] = frozenset(
    (
        "not_started",
        "ended",
        "frozen",
        "sku_not_found",
        "variant_not_found",
        "order_not_found",
        "outcome_not_seen",
        "ticket_required",
        "ticket_not_active",
        "ticket_used",
    )
)

_NEXT_STEPS: dict[ErrorCode, str] = {
    "unauthenticated": "Check the options api_key and admin_api_key.",
    "forbidden": "Check the roles of the keys in the options api_key and admin_api_key.",
    "route_not_found": "Check that nodes has public listeners, and admin_nodes admin listeners.",
    "diverted": "Place the order, and all its retries, with a client of the overflow cluster.",
}


@dataclass
class Success:
    body: Any
    replayed: bool = False
    current_state: OrderState | None = None
    """Set if the body repeats an earlier response, whose state may be outdated."""


@dataclass
class Failure:
    code: ErrorCode
    text: str
    maybe_executed: bool
    """False only if it is certain that this attempt has no effect, now or later."""
    transient: bool = True
    """Another attempt may get another result."""
    retry_after: float = 0
    problem: Problem | None = None

    def refusal(self) -> Problem | None:
        """Returns the problem if a leader refused the request after it had looked up its key."""
        if self.problem and (self.problem["status"] in (409, 422) or self.code in _DECIDED_CODES):
            return self.problem
        return None

    def not_executed(self, key: str | None = None) -> NotExecutedError:
        """Returns the error of a call that certainly had no effect."""
        if self.refusal():
            error_type = PriceChangedError if self.code == "price_changed" else RefusedError
            return error_type(
                self.text,
                code=self.code,
                problem=self.problem,
                key=key,
                retry_after=self.retry_after,
            )
        next_step = "It is safe to call again later." if self.transient else ""
        message = f"Not executed: {self.text} {_NEXT_STEPS.get(self.code, next_step)}".rstrip()
        return NotExecutedError(
            message, code=self.code, problem=self.problem, key=key, retry_after=self.retry_after
        )


Reply: TypeAlias = Success | Failure


def timed_out(sent: bool) -> Failure:
    return Failure("timeout", "No node responded in time. Check the nodes, or raise timeout.", sent)


def closed(sent: bool) -> Failure:
    return Failure("closed", "The client is closed.", sent, transient=False)


def is_problem(value: object) -> TypeGuard[Problem]:
    """Distinguishes Holdfast's errors from a gateway's JSON, which proves nothing."""
    return (
        isinstance(value, dict)
        and str(value.get("type")).startswith("urn:holdfast:problem:")
        and isinstance(value.get("code"), str)
        and isinstance(value.get("status"), int)
    )


def problem_failure(problem: Problem, retry_after: float) -> Failure:
    code, status = problem["code"], problem["status"]
    names = ("sku", "variant", "ref", "field", "reason", "state", "bound", "differs")
    facts = "; ".join(f"{name}: {value}" for name, value in problem.items() if name in names)
    return Failure(
        code,
        f"{code} ({status}): {problem.get('detail')}" + (f" ({facts})" if facts else ""),
        maybe_executed=status >= 500 and status != 503,
        transient=status >= 500 or status in (408, 429),
        retry_after=retry_after,
        problem=problem,
    )


def item_replies(batch: Reply, count: int) -> list[Reply]:
    """Returns the replies that the items of a batch would have got alone."""
    if isinstance(batch, Failure):
        return [batch] * count
    items = batch.body["results"]
    if not isinstance(items, list) or len(items) != count:
        items = [None] * count
    return [item_reply(item) for item in items]


def expecting(fields: tuple[str, ...], item: Reply) -> Reply:
    """Rejects the result of an item unless it has the fields of its single route."""
    if isinstance(item, Success) and not all(name in item.body for name in fields):
        return item_reply(None)
    return item


def item_reply(item: object) -> Reply:
    fields = item if isinstance(item, dict) else {}
    problem, order = fields.get("problem"), fields.get("order")
    if is_problem(problem):
        # An item has no Retry-After, so it gets the server's usual value.
        return problem_failure(problem, {503: 1, 429: 2}.get(problem["status"], 0))
    if isinstance(order, dict) and "state" in order:
        return Success(order, fields.get("replayed") is True, fields.get("current_state"))
    if isinstance(fields.get("payment"), dict):
        return Success(fields["payment"])
    if "result" in fields:
        return Success(fields)
    return Failure("bad_response", "An item of the batch has no result and no problem.", True)
