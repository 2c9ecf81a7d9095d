"""Finds the partition of a SKU or an order.

Every SKU and its orders belong to one of 1,024 partitions, and a partition never leaves its shard.
So the client needs one small table of shards, however many SKUs there are.
"""

import functools
import re
import struct

PARTITIONS = 1024

_ID_DIGITS = "0123456789abcdefghjkmnpqrstvwxyz"
_ORDER_ID = re.compile(f"[{_ID_DIGITS}]{{11,29}}", re.ASCII | re.IGNORECASE)
_MAX_SKU = 128

_MASK = 2**64 - 1
_P1 = 0x9E3779B185EBCA87
_P2 = 0xC2B2AE3D27D4EB4F
_P3 = 0x165667B19E3779F9
_P4 = 0x85EBCA77C2B2AE63
_P5 = 0x27D4EB2F165667C5


def partition_of_order(order_id: str) -> int | None:
    """Returns None for a text that cannot be an ID."""
    if not _ORDER_ID.fullmatch(order_id):
        return None
    high, low = map(_ID_DIGITS.index, order_id[1:3].lower())
    return high * len(_ID_DIGITS) + low


def partition_of_sku(sku: object) -> int | None:
    """Returns None for a value that cannot be a SKU."""
    if not isinstance(sku, str) or not 0 < len(sku) <= _MAX_SKU:
        return None
    return _xxhash64(sku.encode(errors="replace")) % PARTITIONS


def _rotate(n: int, bits: int) -> int:
    return ((n << bits) & _MASK) | ((n & _MASK) >> (64 - bits))


def _round(total: int, word: int) -> int:
    return (_rotate(total + word * _P2, 31) * _P1) & _MASK


@functools.lru_cache(maxsize=4096)
def _xxhash64(data: bytes) -> int:
    """XXH64 with the seed 0."""
    end32, end8, end4 = (len(data) - len(data) % size for size in (32, 8, 4))
    value = _P5
    if end32:
        sums = [_P1 + _P2, _P2, 0, -_P1]
        for words in struct.iter_unpack("<4Q", data[:end32]):
            sums = list(map(_round, sums, words))
        value = sum(map(_rotate, sums, (1, 7, 12, 18)))
        for total in sums:
            value = (value ^ _round(0, total)) * _P1 + _P4
    value += len(data)
    for (word,) in struct.iter_unpack("<Q", data[end32:end8]):
        value = _rotate(value ^ _round(0, word), 27) * _P1 + _P4
    for (word,) in struct.iter_unpack("<I", data[end8:end4]):
        value = _rotate(value ^ (word * _P1), 23) * _P2 + _P3
    for byte in data[end4:]:
        value = _rotate(value ^ (byte * _P5), 11) * _P1
    value &= _MASK
    value = ((value ^ (value >> 33)) * _P2) & _MASK
    value = ((value ^ (value >> 29)) * _P3) & _MASK
    return value ^ (value >> 32)
