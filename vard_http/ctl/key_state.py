"""This module reads a v2 or v3 key, and later writes it only if it has not changed since.

`edit`, `history`, `diff` and `restore` use it to treat both APIs alike.
"""

import time
from dataclasses import dataclass
from typing import Final

from vard_http.backup.tree import path_of, text_of
from vard_http.client import Client, CompareFailed, KeyNotFound, NodeExists, v3
from vard_http.client.v3.keys import commit, compare_mod_revision, key_range
from vard_http.ctl.session import Session

AnyClient = Client | v3.Client

CONFLICT_ERRORS: Final = (CompareFailed, KeyNotFound, NodeExists, v3.Conflict)
"""A conditional write raises one of these if another client has changed the key."""


@dataclass(frozen=True)
class KeyState:
    """Holds a key as it was at the monotonic time `read_at`.

    `index` is the v2 modified index or the v3 mod revision, and 0 if the key did not exist. A v2
    key may have a `ttl`, and a v3 key a `lease`.
    """

    value: bytes | None = None
    index: int = 0
    ttl: int | None = None
    read_at: float = 0.0
    lease: int = 0
    is_directory: bool = False

    def remaining_ttl(self) -> int | None:
        """Returns the TTL that is left now. A write without a TTL would make the key permanent."""
        if self.ttl is None:
            return None
        elapsed = time.monotonic() - self.read_at
        return max(1, round(self.ttl - elapsed))


def select_client(session: Session, use_v3: bool) -> AnyClient:
    """Returns the session's client for the chosen API."""
    return session.v3 if use_v3 else session.client


def normalize_key(key: str, use_v3: bool) -> str:
    """Returns a v2 key as a clean path, and a v3 key unchanged."""
    return key if use_v3 else text_of(path_of(key))


def read_key(client: AnyClient, key: str) -> KeyState:
    """Returns the current state of a key, from a linearizable read."""
    if isinstance(client, v3.Client):
        key_value = client.get(key)
        if not key_value:
            return KeyState()
        return KeyState(key_value.value, key_value.revision, lease=key_value.lease)
    read_at = time.monotonic()
    try:
        node = client.get(key, quorum=True).node
    except KeyNotFound:
        return KeyState()
    value = None if node.dir else (node.value or "").encode(errors="surrogateescape")
    return KeyState(value, node.modified_index, node.ttl, read_at, is_directory=node.dir)


def compare_and_swap(
    client: AnyClient, key: str, expected: KeyState, value: bytes, ttl: int | None
) -> int:
    """Writes a key if it is still `expected` and returns its new index. Raises CONFLICT_ERRORS.

    If `ttl` is None, the key keeps its remaining TTL or its lease.
    """
    if isinstance(client, v3.Client):
        lease = client.grant(ttl) if ttl else expected.lease
        return client.put(key, value, lease=lease, if_revision=expected.index)
    condition = {"prev_index": expected.index} if expected.index else {"prev_exist": False}
    result = client.set(key, text_of(value), ttl=ttl or expected.remaining_ttl(), **condition)
    return result.node.modified_index


def compare_and_delete(client: AnyClient, key: bytes, expected: KeyState) -> None:
    """Deletes a key if it is still `expected`. Raises CONFLICT_ERRORS."""
    if isinstance(client, v3.Client):
        delete = {"request_delete_range": key_range(key, False)}
        client.call(commit([compare_mod_revision(key, expected.index)], [delete]))
    else:
        client.delete(text_of(key), prev_index=expected.index)
