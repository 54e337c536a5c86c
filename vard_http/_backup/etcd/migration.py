"""Reads the JSON that etcd 0.4 serves at /v2/migration/snapshot.

It has the format of a v2 snapshot, except that the keys are directly below the root.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.snapshot import read_root
from vard_http._statemachine.v2 import Directory, Node
from vard_http._util.units import NANOSECONDS_PER_SECOND


class MigratedKey(NamedTuple):
    """Holds a key of etcd 0.4. `ttl` is its remaining seconds, or None without a TTL."""

    path: str
    value: str
    ttl: int | None
    has_short_name: bool = False
    """The key is an in-order key of etcd 0.4, whose name is its index without leading zeros."""


class MigratedDirectory(NamedTuple):
    """Holds a directory that its keys alone would not recreate: it is empty, or has a TTL."""

    path: str
    ttl: int | None


def read_nodes(
    file: Path, hidden: Sequence[str], now: int
) -> list[MigratedKey | MigratedDirectory]:
    """Returns all nodes that are not hidden, then those at and below the paths in `hidden`.

    A directory precedes the nodes in it. `now` is in nanoseconds since 1970, and nodes that have
    expired by then are omitted. Raises TransferError and OSError.
    """
    try:
        root = read_root(file.read_bytes())
    except (msgspec.DecodeError, RecursionError, ValueError) as error:
        raise TransferError(f"{file} is not a snapshot of etcd 0.4: {error}") from error
    nodes = list(_nodes("", root, now, hidden=False))
    for top in hidden:
        nodes += _nodes("/" + top.strip("/"), _find_node(root, top, file), now, hidden=True)
    return nodes


def _find_node(root: Directory, path: str, file: Path) -> Node | Directory:
    current: Node | Directory | None = root
    for name in path.strip("/").split("/"):
        child = name.encode(errors="surrogateescape")
        current = current.children.get(child) if isinstance(current, Directory) else None
    if current is None:
        raise TransferError(f"{file} has no {path}")
    return current


def _nodes(
    path: str, top: Node | Directory, now: int, *, hidden: bool
) -> Iterator[MigratedKey | MigratedDirectory]:
    stack = [(path, top)]
    while stack:
        path, current = stack.pop()
        if _has_expired(current, now):
            continue
        node = current.node if isinstance(current, Directory) else current
        seconds_rounded_up = -((now - node.expires) // NANOSECONDS_PER_SECOND)
        ttl = seconds_rounded_up if node.expires else None
        if not isinstance(current, Directory):
            has_short_name = path.endswith(f"/{node.created}")
            yield MigratedKey(path, (node.value or b"").decode(), ttl, has_short_name)
            continue
        children = [
            (f"{path}/{name.decode()}", child)
            for name, child in reversed(current.children.items())
            if (hidden or not name.startswith(b"_")) and not _has_expired(child, now)
        ]
        if path and (ttl is not None or not children):
            yield MigratedDirectory(path, ttl)
        stack += children


def _has_expired(current: Node | Directory, now: int) -> bool:
    node = current.node if isinstance(current, Directory) else current
    return 0 < node.expires <= now
