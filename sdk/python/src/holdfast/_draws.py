"""Reads the draw of a ranked SKU, and verifies it. docs/guides/allocation.md defines the ranking."""

import hashlib
import re
from collections.abc import Iterator, Mapping
from typing import Any, cast

from ._blocking import Blocking, blocking
from ._errors import DrawVerificationError, InvalidArgumentError, NotExecutedError
from ._input import VISIBLE_ASCII, encode, is_text, query, sku_path
from ._retry import Retrier
from ._sender import Request
from .types import Draw, DrawEntry, SubmitDraw

_MAX_PAGE = 10_000
_FIELDS = ("state", "commitment")


class AsyncDraws:
    """Reads the draws of ranked SKUs. All calls need `admin_nodes`."""

    def __init__(self, retrier: Retrier) -> None:
        self._retrier = retrier

    async def get(
        self,
        sku: str,
        *,
        cursor: str | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> Draw:
        """Returns a draw. Once it is sealed, it has one page of its entries."""
        path = sku_path(sku) + "/draw" + query({"cursor": cursor, "limit": limit})
        request = Request("GET", path, _FIELDS, admin=True)
        return cast(Draw, await self._retrier.read(request, timeout))

    async def submit(
        self,
        sku: str,
        params: SubmitDraw,
        *,
        if_id: str | None = None,
        retry: bool = False,
        timeout: float | None = None,
    ) -> Draw:
        """Gives a draw the value of its `public_source`. It is safe to repeat."""
        path = sku_path(sku) + "/draw" + query({"if_id": if_id})
        request = Request("POST", path, _FIELDS, encode(params), admin=True)
        return cast(Draw, await self._retrier.write(request, retry, timeout))

    async def export(self, sku: str, *, timeout: float | None = None) -> Draw:
        """Returns a draw with all its entries, for publication and for `verify_draw`.

        It works while entries win. `timeout` applies to each page.

        Raises:
            NotExecutedError: With the code `draw_changed`, the SKU was replaced meanwhile.
        """
        draw = await self._read_all(sku, timeout)
        # An entry can win after its page was read, and a worse entry before its page is read. The
        # first then seems passed over, and a second reading shows its end. Only such entries take
        # their new result, because any other new winner could cause the same doubt again.
        try:
            stale = {entry["id"] for entry, _ in _passed_over(_rank(draw))}
        except DrawVerificationError:
            return draw  # The export is the evidence, and verify_draw reports the fault.
        if not stale:
            return draw
        later = await self._read_all(sku, timeout)
        if _inputs(later) != _inputs(draw) or len(later["entries"]) != len(draw["entries"]):
            raise _draw_changed()
        for entry, current in zip(draw["entries"], later["entries"]):
            if entry["id"] in stale and entry["result"] == "entered":
                entry["result"] = current["result"]
        return draw

    async def _read_all(self, sku: str, timeout: float | None) -> Draw:
        """Joins all pages. It starts again if a sealed draw is drawn or called off meanwhile."""
        draw = await self.get(sku, limit=_MAX_PAGE, timeout=timeout)
        cursor = draw.pop("next_cursor", None)
        while cursor:
            page = await self.get(sku, cursor=cursor, limit=_MAX_PAGE, timeout=timeout)
            same_state = page["state"] == draw["state"]
            if draw["state"] == "sealed" and not same_state:
                again = await self._read_all(sku, timeout)
                if again.get("digest") != draw.get("digest"):
                    raise _draw_changed()
                return again
            if not same_state or _inputs(page) != _inputs(draw):
                raise _draw_changed()
            if page.get("next_cursor") == cursor:
                message = "A page of the draw repeats its cursor. Check your proxy."
                raise NotExecutedError(message, code="bad_response")
            draw["entries"] += page["entries"]
            cursor = page.get("next_cursor")
        return draw


class Draws(Blocking):
    """Reads the draws of ranked SKUs. All calls need `admin_nodes`."""

    get = blocking(AsyncDraws.get)
    submit = blocking(AsyncDraws.submit)
    export = blocking(AsyncDraws.export)


def _inputs(draw: Draw) -> tuple[str | None, ...]:
    """Returns what determines the ranking. The digest covers the commitment."""
    return draw.get("digest"), draw.get("seed"), draw.get("public_value")


def _draw_changed() -> NotExecutedError:
    return NotExecutedError(
        "A new SKU with the same name, or a restore, has replaced the draw during the export. "
        "Export it again.",
        code="draw_changed",
    )


def verify_draw(draw: Draw, *, commitment: str | None = None) -> list[DrawEntry]:
    """Checks an export without a server, and returns its entries from the best rank to the worst.

    `commitment` is the value that the shop published before the entries. Without it, the check
    shows only that the export agrees with itself. Compare `public_value` with its source yourself.

    Raises:
        DrawVerificationError: The export is incomplete, a hash differs, or an entry that waits or
            has lost outranks a winner of its wave and variant with at least its quantity.
    """
    if commitment is not None and not isinstance(commitment, str):
        raise InvalidArgumentError("commitment must be a str of hex digits.")
    ranking = _rank(draw)
    _check(
        commitment is None or commitment.lower() == draw["commitment"],
        f"The export has the commitment {draw['commitment']}, not the published {commitment}.",
    )
    for entry, winner in _passed_over(ranking):
        raise DrawVerificationError(
            f"The entry {entry['id']} was passed over: it is {entry['result']}, but outranks the "
            f"winner {winner['id']}."
        )
    return ranking


def _rank(draw: Draw) -> list[DrawEntry]:
    _check_export(draw)
    seed = bytes.fromhex(draw["seed"])
    digest = _sha256(seed)
    _check(digest.hex() == draw.get("commitment"), "The seed does not match the commitment.")
    for e in draw["entries"]:
        text = f"{e['id']},{e['qty']},{e['score']},{e['wave']},{e.get('variant') or ''}"
        digest = _sha256(digest + text.encode())
    _check(
        digest.hex() == draw.get("digest"),
        "The entries do not match the digest, so some were added, removed, moved or changed.",
    )
    key = _sha256(seed + digest + draw["public_value"].encode())
    return sorted(draw["entries"], key=lambda e: (-e["score"], _sha256(key + e["id"].encode())[:8]))


def _check_export(draw: Any) -> None:
    """Trusts no type, because the export may be a stranger's file."""
    _check(
        isinstance(draw, Mapping) and "state" in draw,
        "This is not an export of a draw. Pass the parsed JSON.",
    )
    state, seed, value = draw["state"], draw.get("seed"), draw.get("public_value")
    _check(state == "drawn", f"The draw is {state}. Only a draw in the state drawn has a ranking.")
    _check(not draw.get("next_cursor"), "This is only one page of the draw. Use draws.export.")
    _check(
        is_text(seed) and re.fullmatch("[0-9a-fA-F]{64}", seed), "The seed must have 64 hex digits."
    )
    _check(
        isinstance(draw.get("entries"), list) and is_text(value),
        "The export lacks entries or public_value.",
    )
    # No hash covers the value, so a draw without a source could otherwise get any ranking.
    _check(
        "public_source" not in draw or bool(draw["public_source"]) == bool(value),
        "public_source and public_value must be both empty or both set.",
    )
    seen: set[str] = set()
    for position, entry in enumerate(draw["entries"], 1):
        _check(
            _is_entry(entry),
            f"Entry {position} lacks a valid id, qty, score, wave, variant or result.",
        )
        order_id = entry["id"].lower()  # The server ignores the case of an ID.
        _check(order_id not in seen, f"Entry {position} repeats the id {entry['id']}.")
        seen.add(order_id)


def _is_entry(entry: Any) -> bool:
    """Rejects a comma in the ID or the wave, because different entries could have one digest."""
    if not isinstance(entry, Mapping):
        return False
    order_id, qty = entry.get("id"), entry.get("qty")
    has_id = is_text(order_id) and bool(VISIBLE_ASCII.fullmatch(order_id)) and "," not in order_id
    has_numbers = type(qty) is int and qty >= 1 and type(entry.get("score")) is int
    has_result = entry.get("result") in ("entered", "won", "lost", "cancelled")
    has_wave = is_text(entry.get("wave")) and "," not in entry["wave"]
    has_variant = entry.get("variant") is None or is_text(entry["variant"])
    return has_id and has_numbers and has_wave and has_variant and has_result


def _passed_over(ranking: list[DrawEntry]) -> Iterator[tuple[DrawEntry, DrawEntry]]:
    """Yields each entry that should have won before a winner, with that winner.

    Whenever the winner fitted into its variant's stock and its wave's cap, the entry fitted too.
    """
    largest: dict[tuple[str, str], DrawEntry] = {}  # among the winners with a worse rank
    for entry in reversed(ranking):
        rivals = entry["wave"], entry.get("variant") or ""
        winner = largest.get(rivals)
        if winner is None or entry["qty"] > winner["qty"]:
            if entry["result"] == "won":
                largest[rivals] = entry
        elif entry["result"] in ("entered", "lost"):
            yield entry, winner


def _sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def _check(condition: object, message: str) -> None:
    if not condition:
        raise DrawVerificationError(message)
