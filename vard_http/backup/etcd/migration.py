"""Reads what etcd 0.4 serves at /v2/migration/snapshot: its store as JSON, keys at the root."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from vard_http.backup.errors import TransferError
from vard_http.backup.etcd.snapshot import read_root
from vard_http.v2.store import Directory, Node

_NANOSECONDS_PER_SECOND: Final = 1_000_000_000


class MigratedKey(NamedTuple):
    """`ttl` is the number of seconds that the key has left, or None if it does not expire."""

    path: str
    value: str
    ttl: int | None


def read_migration(file: Path, hidden: Sequence[str], now: int) -> list[MigratedKey]:
    """Return all keys that are not hidden, then those at and below the paths in `hidden`.

    `now` is in nanoseconds since 1970; what has expired by then is left out. Raises TransferError
    and OSError.
    """
    try:
        root = read_root(file.read_bytes())
    except (msgspec.DecodeError, RecursionError, ValueError) as error:
        raise TransferError(f"{file} is not a snapshot of etcd 0.4: {error}") from error
    found = list(_keys("", root, now, hidden=False))
    for top in hidden:
        found += _keys("/" + top.strip("/"), _find_node(root, top, file), now, hidden=True)
    return found


def _find_node(root: Directory, path: str, file: Path) -> Node | Directory:
    here: Node | Directory | None = root
    for name in path.strip("/").split("/"):
        child = name.encode(errors="surrogateescape")
        here = here.children.get(child) if isinstance(here, Directory) else None
    if here is None:
        raise TransferError(f"{file} has no {path}")
    return here


def _keys(path: str, top: Node | Directory, now: int, *, hidden: bool) -> Iterator[MigratedKey]:
    waiting = [(path, top)]
    while waiting:
        path, here = waiting.pop()
        node = here.node if isinstance(here, Directory) else here
        if node.expires and node.expires <= now:
            continue
        if isinstance(here, Directory):
            waiting.extend(
                (f"{path}/{name.decode()}", child)
                for name, child in reversed(here.children.items())
                if hidden or not name.startswith(b"_")
            )
        else:
            seconds_rounded_up = -((now - node.expires) // _NANOSECONDS_PER_SECOND)
            ttl = seconds_rounded_up if node.expires else None
            yield MigratedKey(path, (node.value or b"").decode(), ttl)
