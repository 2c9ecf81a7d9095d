"""Checks and encodes the caller's arguments.

The server validates all values, so this module rejects only what would arrive changed, or could not
be sent at all.
"""

import json
import math
import re
import uuid
from collections.abc import Mapping, Sequence
from datetime import datetime, timezone
from typing import TypeGuard
from urllib.parse import quote

from ._errors import InvalidArgumentError

VISIBLE_ASCII = re.compile(r"[!-~]+")
_SURROGATE = re.compile(r"[\ud800-\udfff]")


def key_of(key: str | None, retry: bool) -> str:
    """Returns the caller's idempotency key, or a new key."""
    if key is None and retry:
        raise InvalidArgumentError("retry=True needs the key of the earlier call. Pass it as key.")
    return str(uuid.uuid4()) if key is None else check_key(key)


def check_key(key: object) -> str:
    if isinstance(key, str) and VISIBLE_ASCII.fullmatch(key):
        if len(key) <= 255 and key not in (".", ".."):
            return key
    raise InvalidArgumentError(
        'The key must be a str of 1 to 255 visible ASCII characters, other than "." and "..".'
    )


def check_seconds(name: str, value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, (int, float)) or math.isnan(value):
        raise InvalidArgumentError(f"{name} must be a number of seconds.")
    return float(value)


def check_list(name: str, value: object) -> None:
    if isinstance(value, (str, bytes)) or not isinstance(value, Sequence):
        raise InvalidArgumentError(f"{name} must be a list, not {type(value).__name__}.")


def is_text(value: object) -> TypeGuard[str]:
    """Reports whether a value is a string that UTF-8 can represent."""
    return isinstance(value, str) and not _SURROGATE.search(value)


def segment(name: str, value: object) -> str:
    """Encodes one segment of a path. httpx would resolve a dot segment, and call another route."""
    if not is_text(value) or value in ("", ".", ".."):
        raise InvalidArgumentError(
            f'The {name} must be a str of valid Unicode, other than "", "." and "..".'
        )
    return quote(value, safe="")


def order_path(order_id: str) -> str:
    return f"/v1/orders/{segment('order ID', order_id)}"


def sku_path(sku: str) -> str:
    return f"/v1/skus/{segment('SKU', sku)}"


def query(params: Mapping[str, object]) -> str:
    """Encodes a query, without the parameters that are None."""
    pairs = []
    for name, value in params.items():
        if isinstance(value, int):
            pairs.append(f"{name}={json.dumps(value)}")
        elif is_text(value):
            pairs.append(f"{name}={quote(value, safe='')}")
        elif value is not None:
            raise InvalidArgumentError(f"{name} must be an int or a str of valid Unicode.")
    return "?" + "&".join(pairs) if pairs else ""


def encode(body: object) -> bytes:
    """Encodes a JSON object."""
    if not isinstance(body, Mapping):
        raise InvalidArgumentError(f"The parameters must be a dict, not {type(body).__name__}.")
    if isinstance(body.get("codes"), (list, tuple)):
        body = {**body, "codes": [_repair_code(code) for code in body["codes"]]}
    try:
        return _ENCODER.encode(body).encode()
    except UnicodeEncodeError:
        reason = "a str has a lone surrogate, which UTF-8 cannot represent"
    except (TypeError, ValueError, OverflowError) as error:
        reason = str(error)
    raise InvalidArgumentError(f"Cannot send the parameters: {reason}.")


def _repair_code(code: object) -> object:
    """UTF-8 has no lone surrogates, but what a buyer types must not fail the call."""
    return _SURROGATE.sub("\ufffd", code) if isinstance(code, str) else code


def _convert(value: object) -> object:
    if isinstance(value, Mapping):
        return dict(value)
    if not isinstance(value, datetime):
        raise TypeError(f"JSON has no {type(value).__name__}, so convert it to a str or an int")
    if value.utcoffset() is None:
        raise ValueError("a datetime has no time zone, so pass tzinfo=timezone.utc")
    # The API rejects more than three decimals.
    return value.astimezone(timezone.utc).isoformat(timespec="milliseconds")


_ENCODER = json.JSONEncoder(
    ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_convert
)


def secret_text(name: str, secret: object) -> str:
    """Returns a secret without the white space around it, such as the newline of a key file."""
    text = secret.decode(errors="replace") if isinstance(secret, bytes) else secret
    if not is_text(text) or not text.strip():
        raise InvalidArgumentError(f"The {name} is missing. Pass the content of its file.")
    return text.strip()
