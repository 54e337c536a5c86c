"""Plans `vardctl undo --from` by comparing a backup's keys with the cluster's."""

import time
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import chain
from typing import Any

import msgspec

from vard_http._backup.recovery.opened import OpenedBackup
from vard_http._backup.recovery.spool import Spool
from vard_http._migration.copy_v3 import join_by_key
from vard_http._undo.plan import (
    HIDDEN_NAME_START,
    CurrentKey,
    OldKey,
    Past,
    SkipReason,
    UndoPlan,
    Write,
    plan_undo,
)
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http._vardctl.api import needs_api
from vard_http._vardctl.apis.keyspace import Scope
from vard_http._vardctl.apis.subtree import Subtree, read_subtree
from vard_http._vardctl.apis.v3.history import subtree_hint
from vard_http._vardctl.apis.v3.ranges import KeyRange, Snapshot, directory_of
from vard_http._vardctl.output.console import CommandError, ExitCode, command_error, echo_error
from vard_http._vardctl.session import V3, Session
from vard_http.client import KeyNotFound, NotDirectory, v3
from vard_http.client._tree import TreeEntry, hidden_roots, path_of
from vard_http.client.requests import raw


class _SpooledWrites(Sequence[Write]):
    """Reads writes from a temporary file, because their values may be all of the store's."""

    def __init__(self, spool: Spool, positions: Sequence[int]) -> None:
        self._spool = spool
        self._positions = positions

    def __len__(self) -> int:
        return len(self._positions)

    def __getitem__(self, at: Any) -> Any:
        if isinstance(at, slice):
            return _SpooledWrites(self._spool, self._positions[at])
        return msgspec.msgpack.decode(self._spool[self._positions[at]], type=Write)


def plan_v3(
    session: Session, backup: OpenedBackup, key: str, scope: Scope, *, ignore_leases: bool
) -> tuple[UndoPlan, int]:
    """Returns the plan, and the revision of the keys that it was compared with."""
    present = Snapshot(session.v3)
    ranges = _select_ranges(backup, present, raw(key), scope)
    pairs = chain.from_iterable(
        join_by_key(backup.v3_keys(*each), present.keys(each)) for each in ranges
    )
    is_live = cache(lambda lease: bool(session.v3.time_to_live(lease)))
    spool = Spool(None)
    deletions: list[int] = []
    puts: list[int] = []
    skipped: dict[bytes, SkipReason] = {}
    has_keys = False
    for old, current in pairs:
        has_keys = True
        live_leases = [old.lease] if old and old.lease and is_live(old.lease) else []
        plan = plan_undo(*_one_key(old, current), live_leases, ignore_leases=ignore_leases)
        skipped |= plan.skipped
        for write in plan.writes:
            (deletions if write.value is None else puts).append(len(spool))
            spool.append(msgspec.msgpack.encode(write))
    if key and not has_keys:
        raise _no_such_key("v3")
    return UndoPlan(_SpooledWrites(spool, deletions + puts), skipped, ()), present.revision


def _one_key(
    old: v3.KeyValue | None, current: v3.KeyValue | None
) -> tuple[Past, dict[bytes, CurrentKey]]:
    """Returns the past and the present of a key that is on at least one side."""
    either = old or current
    assert either is not None
    is_recreated = old is not None and current is not None and old.created != current.created
    was = OldKey(old.value, old.lease, is_recreated=is_recreated) if old else OldKey()
    now = CurrentKey(current.value, current.revision, current.lease) if current else CurrentKey()
    return Past({either.key: was}), {either.key: now}


def _select_ranges(
    backup: OpenedBackup, present: Snapshot, root: bytes, scope: Scope
) -> list[KeyRange]:
    """Returns the ranges that an undo from the key history would select."""
    if scope is Scope.PREFIX:
        return [KeyRange.of_prefix(root)]
    ranges = present.subtree_ranges(root)
    if scope is Scope.KEY and len(ranges) > 1:
        own, below = ranges
        if _has_any(chain(backup.v3_keys(*own), present.keys(own, values=False))):
            if _has_any(backup.v3_keys(*below)):
                echo_error(subtree_hint(root))
            return [own]
    return ranges


def _has_any(keys: Iterable[v3.KeyValue]) -> bool:
    return next(iter(keys), None) is not None


def plan_v2(
    session: Session, backup: OpenedBackup, key: str, scope: Scope, *, ignore_leases: bool
) -> tuple[UndoPlan, int]:
    """Returns the plan, and the index of the keys that it was compared with."""
    if scope is Scope.PREFIX:
        raise needs_api(V3, "--prefix")
    if not session.options.api and _has_any(_v3_subtree(backup, raw(key))):
        reason = "the backup has v3 keys here, and an undo is of one API: give --v2 or --v3"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    if not backup.has_v2:
        raise command_error(ExitCode.SERVER_ERROR, "this backup has none of v2's data")
    root = path_of(key)
    nodes = list(backup.v2_nodes(root))
    hidden = hidden_roots(node.path for node in nodes)
    try:
        subtree = read_subtree(session.client, root, hidden=hidden)
    except KeyNotFound, NotDirectory:
        subtree = Subtree({}, 0)
    tree = subtree.tree
    if root != b"/" and not (nodes or tree):
        raise _no_such_key("v2")
    keys = {path: OldKey() for path, entry in tree.items() if not entry.is_directory}
    directories = {}
    directory_ttls = {}
    for node in nodes:
        entry = tree.get(node.path)
        # A key whose directory is gone comes back without that, so it needs the TTL itself.
        ttl = _seconds_left(node.expires) if node.has_own_ttl or entry is None else None
        if node.value is not None:
            # Every set creates a v2 key anew, so any change may be that of another holder.
            is_recreated = entry is not None and entry.modified != node.modified
            keys[node.path] = OldKey(node.value, 0, ttl, is_recreated)
        elif entry is None or not entry.is_directory:
            directories[node.path] = ttl
        elif node.has_own_ttl != (entry.ttl is not None):
            directory_ttls[node.path] = ttl
    is_directory = root == b"/" or (root in tree and tree[root].is_directory)
    hides_keys = subtree.inexact_reason and is_directory
    unknown = (root.rstrip(b"/") + HIDDEN_NAME_START,) if hides_keys else ()
    present = {path: _current_key(tree.get(path)) for path in keys}
    past = Past(keys, unknown, directories=directories, directory_ttls=directory_ttls)
    return plan_undo(past, present, (), ignore_leases=ignore_leases), subtree.index


def _v3_subtree(backup: OpenedBackup, root: bytes) -> Iterator[v3.KeyValue]:
    if root:
        yield from backup.v3_keys(root, b"")
    yield from backup.v3_keys(*KeyRange.of_prefix(b"" if root == b"/" else directory_of(root)))


def _current_key(entry: TreeEntry | None) -> CurrentKey:
    if entry is None:
        return CurrentKey()
    return CurrentKey(entry.value, entry.modified, 0, entry.ttl, entry.is_directory)


def _seconds_left(expires_ns: int) -> int | None:
    rounded_up = -((time.time_ns() - expires_ns) // NANOSECONDS_PER_SECOND)
    return max(0, rounded_up) if expires_ns else None


def _no_such_key(api: str) -> CommandError:
    reason = (
        f"neither the backup nor the cluster has that key in {api}; with --from, a moment is given"
        " as --at WHEN"
    )
    return command_error(ExitCode.SERVER_ERROR, reason)
