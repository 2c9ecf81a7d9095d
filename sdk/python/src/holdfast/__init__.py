"""The Python client of Holdfast. README.md shows how to use it.

An order travels through these modules, which is also the order in which to read them:

    _orders    turns a call into a request, and its last reply into one of three results
    _retry     repeats the request until its outcome is known or its deadline has passed
    _group     sends the first attempts of concurrent calls as one batch (asyncio only)
    _sender    sends one attempt to the node that _routes selects, and interprets the response
    _network   moves the bytes

All rules are written once, as coroutines that await nothing but a Network. AsyncHoldfast gives them
a network that suspends. Holdfast gives them a network that blocks, so they need no event loop. A
loop in a background thread would not survive a fork.

The invariant of the package: once an attempt may have been executed, the call reports either a
decision that took this attempt into account, or an OutcomeUnknownError.
"""

from . import types
from ._client import AsyncHoldfast, Holdfast
from ._draws import verify_draw
from ._errors import (
    AsyncOutcomeUnknownError,
    DrawVerificationError,
    ErrorCode,
    HoldfastError,
    InvalidArgumentError,
    NotExecutedError,
    OutcomeUnknownError,
    PriceChangedError,
    RefusedError,
    WebhookVerificationError,
)
from ._payments import ReviewCase, Settlement
from ._results import Accepted, BatchOutcome, NotExecuted, PlaceResult, Refused, Unknown
from ._signatures import Webhook, sign_identity_token, verify_webhook

__all__ = [
    "Accepted",
    "AsyncHoldfast",
    "AsyncOutcomeUnknownError",
    "BatchOutcome",
    "DrawVerificationError",
    "ErrorCode",
    "Holdfast",
    "HoldfastError",
    "InvalidArgumentError",
    "NotExecuted",
    "NotExecutedError",
    "OutcomeUnknownError",
    "PlaceResult",
    "PriceChangedError",
    "Refused",
    "RefusedError",
    "ReviewCase",
    "Settlement",
    "Unknown",
    "Webhook",
    "WebhookVerificationError",
    "sign_identity_token",
    "types",
    "verify_draw",
    "verify_webhook",
]
