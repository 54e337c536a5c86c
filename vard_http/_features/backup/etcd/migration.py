"""Reads the JSON that etcd 0.4 serves at /v2/migration/snapshot.

It has the format of a v2 snapshot, except that the keys are directly below the root.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from vard_http._base.util.units import NANOSECONDS_PER_SECOND
from vard_http._features.backup.errors import TransferError
from vard_http._features.backup.etcd.snapshot import read_root
from vard_http._member.statemachine.v2 import Directory, Node


class MigratedKey(NamedTuple):
    """Holds a key of etcd 0.4. `ttl` is its remaining seconds, or None without a TTL."""

    path: str
    value: str
    ttl: int | None


def read_migration(file: Path, hidden: Sequence[str], now: int) -> list[MigratedKey]:
    """Returns all keys that are not hidden, then those at and below the paths in `hidden`.

    `now` is in nanoseconds since 1970, and keys that have expired by then are omitted. Raises
    TransferError and OSError.
    """
    try:
        root = read_root(file.read_bytes())
    except (msgspec.DecodeError, RecursionError, ValueError) as error:
        raise TransferError(f"{file} is not a snapshot of etcd 0.4: {error}") from error
    keys = list(_keys("", root, now, hidden=False))
    for top in hidden:
        keys += _keys("/" + top.strip("/"), _find_node(root, top, file), now, hidden=True)
    return keys


def _find_node(root: Directory, path: str, file: Path) -> Node | Directory:
    current: Node | Directory | None = root
    for name in path.strip("/").split("/"):
        child = name.encode(errors="surrogateescape")
        current = current.children.get(child) if isinstance(current, Directory) else None
    if current is None:
        raise TransferError(f"{file} has no {path}")
    return current


def _keys(path: str, top: Node | Directory, now: int, *, hidden: bool) -> Iterator[MigratedKey]:
    stack = [(path, top)]
    while stack:
        path, current = stack.pop()
        node = current.node if isinstance(current, Directory) else current
        if node.expires and node.expires <= now:
            continue
        if isinstance(current, Directory):
            stack.extend(
                (f"{path}/{name.decode()}", child)
                for name, child in reversed(current.children.items())
                if hidden or not name.startswith(b"_")
            )
        else:
            seconds_rounded_up = -((now - node.expires) // NANOSECONDS_PER_SECOND)
            ttl = seconds_rounded_up if node.expires else None
            yield MigratedKey(path, (node.value or b"").decode(), ttl)
