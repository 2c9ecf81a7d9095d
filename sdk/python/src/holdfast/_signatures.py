"""Verifies the relay's webhooks and signs identity tokens. Both use HMAC-SHA256 and no network."""

import base64
import binascii
import hmac
import json
import math
import time
from collections.abc import Iterable
from typing import Any, Protocol, cast

from typing_extensions import NotRequired, TypedDict

from ._errors import InvalidArgumentError, WebhookVerificationError
from ._input import check_seconds, encode, is_text, secret_text
from .types import FeedEvent

_TOLERANCE_SECONDS = 300
_MIN_IDENTITY_KEY_BYTES = 32  # HS256 allows no shorter key.


class Webhook(TypedDict):
    """The content of a webhook. With the relay's `--single`, it has one event and no cursors."""

    events: list[FeedEvent]
    cursor: NotRequired[str]
    next_cursor: NotRequired[str]


class Headers(Protocol):
    """The headers of a request, as a dict, Django, Flask, Starlette or http.server has them."""

    def items(self) -> Iterable[tuple[str, Any]]: ...


def verify_webhook(body: bytes | str, headers: Headers, secret: str | bytes) -> Webhook:
    """Verifies the signature and the age of a webhook, and returns its events.

    `body` must be the raw body. `secret` is the content of the relay's secret file, which has two
    lines during a rotation.

    Raises:
        WebhookVerificationError: The request is not from the relay.
    """
    if not isinstance(body, (bytes, bytearray, str)):
        raise InvalidArgumentError("The body must be the raw bytes, and not parsed JSON.")
    keys = [_webhook_key(line) for line in secret_text("webhook secret", secret).split()]
    raw = body.encode(errors="replace") if isinstance(body, str) else body
    fields = {name.lower(): str(value).encode(errors="replace") for name, value in headers.items()}
    try:
        timestamp, signatures = fields["webhook-timestamp"], fields["webhook-signature"].split()
        signed = b".".join((fields["webhook-id"], timestamp, raw))
    except KeyError as name:
        raise WebhookVerificationError(f"The webhook lacks the header {name}.") from None
    expected = [b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256")) for key in keys]
    if not any(hmac.compare_digest(want, have) for want in expected for have in signatures):
        raise WebhookVerificationError(
            "The webhook has no valid signature. If it is from the relay, check the secret, and "
            "that the body is unchanged."
        )
    if not timestamp.isdigit() or abs(time.time() - float(timestamp)) > _TOLERANCE_SECONDS:
        raise WebhookVerificationError(
            "The webhook's timestamp is more than five minutes off. Check both clocks."
        )
    message = json.loads(raw)
    return cast(
        Webhook, message["data"] if message["type"] == "feed.page" else {"events": [message]}
    )


def _webhook_key(secret: str) -> bytes:
    try:
        key = base64.b64decode(secret.removeprefix("whsec_").encode(), validate=True)
    except binascii.Error:
        key = b""
    if not key or not secret.startswith("whsec_"):
        raise InvalidArgumentError(
            "The webhook secret must be whsec_ and base64. Pass the content of the secret file, "
            "not its path."
        )
    return key


def sign_identity_token(
    *,
    user: str,
    key: str | bytes,
    sku: str | None = None,
    ttl: float | None = None,
    skip_captcha: bool = False,
) -> str:
    """Returns a token with which a browser can join the waiting room as this user.

    Args:
        user: The logged-in user. Send the same string as the order's `user`.
        key: The API key with the role `identity`, or the content of its file.
        sku: Restricts the token to the queue of this SKU.
        ttl: Seconds of validity, if they should be fewer than the cluster's `identity_ttl_ms`.
        skip_captcha: Lets a user whom the shop has checked in another way join without a CAPTCHA.
    """
    if not is_text(user) or not user or not (sku is None or is_text(sku)):
        raise InvalidArgumentError(
            "The user and the SKU must be strings of valid Unicode. Convert an ID with str()."
        )
    secret = secret_text("identity key", key).encode()
    if len(secret) < _MIN_IDENTITY_KEY_BYTES:
        raise InvalidArgumentError(
            "The identity key is too short. Pass the key, not its file name."
        )
    now = time.time()
    claims: dict[str, object] = {"sub": user, "iat": int(now)}
    if sku is not None:
        claims["aud"] = sku
    if skip_captcha is True:
        claims["skip_captcha"] = True
    if ttl is not None:
        if not 0 < check_seconds("ttl", ttl) < math.inf:
            raise InvalidArgumentError("ttl must be a positive number of seconds.")
        claims["exp"] = math.ceil(now + ttl)
    signed = _base64url(b'{"alg":"HS256","typ":"JWT"}') + "." + _base64url(encode(claims))
    return signed + "." + _base64url(hmac.digest(secret, signed.encode(), "sha256"))


def _base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
