"""Derives member and cluster IDs exactly as etcd does (v2 contract 3, last point)."""

import hashlib
from collections.abc import Iterable

_ID_BYTES = 8


def member_id(peer_urls: Iterable[str], token: str) -> int:
    """Returns the 64-bit ID of the member with these peer URLs.

    `token` is the cluster token for an initial member, and the Unix time in decimal seconds for a
    member that is added at run time.
    """
    return _hash_to_id("".join(sorted(peer_urls)).encode() + token.encode())


def cluster_id(member_ids: Iterable[int]) -> int:
    """Returns the 64-bit ID of the cluster that was bootstrapped with these members."""
    return _hash_to_id(b"".join(id.to_bytes(_ID_BYTES, "big") for id in sorted(member_ids)))


def format_id(number: int) -> str:
    """Formats an ID as etcd does: lower-case hexadecimal without leading zeros."""
    return f"{number:x}"


def _hash_to_id(data: bytes) -> int:
    return int.from_bytes(hashlib.sha1(data, usedforsecurity=False).digest()[:_ID_BYTES], "big")
