"""Lists the latest writes below a prefix, with one item for all keys that a write has changed."""

import asyncio
from heapq import nlargest
from itertools import chain
from typing import Any, Final

import msgspec

from vard_http._history.queries import stored_changes
from vard_http._history.request import (
    HistoryQuery,
    Summary,
    key_range,
)
from vard_http._replica import ServerReplica
from vard_http._statemachine.key_history import V2
from vard_http._statemachine.mvcc.keys.key_index import Item, bounds
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import (
    ABSENT,
    is_deletion,
    number_of,
    revision_of,
    start_of,
)
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND

_SLICE_KEYS: Final = 1000
_V2_DELETIONS: Final = ("delete", "compareAndDelete", "expire")


class _Write(msgspec.Struct):
    """Describes one write, with the number of keys that it has changed.

    `key` is the first of `count` keys. `at` is in milliseconds since 1970, or 0 if unknown.
    """

    revision: int
    action: str
    key: bytes
    count: int = 0
    at: int = 0
    by: str = ""


async def summarize(
    replica: ServerReplica, query: HistoryQuery, summary: Summary
) -> dict[str, Any]:
    """Returns the body of the response, with the newest write first."""
    read = _v2_writes if query.api == V2 else _v3_writes
    return {"writes": await read(replica, query, summary)}


async def _v2_writes(replica: ServerReplica, query: HistoryQuery, summary: Summary) -> list[_Write]:
    writes: list[_Write] = []
    keys: set[bytes] = set()  # A restart can record a part of the last write again.
    async for change in stored_changes(replica, query):
        if summary.deleted and change.action not in _V2_DELETIONS:
            continue
        if not writes or writes[-1].revision != change.revision:
            if len(writes) == summary.count:
                break
            at = change.at // NANOSECONDS_PER_MILLISECOND
            writes.append(_Write(change.revision, change.action, change.key, 0, at, change.by))
            keys.clear()
        keys.add(change.key)
        writes[-1].count = len(keys)
        writes[-1].key = min(writes[-1].key, change.key)
    return writes


async def _v3_writes(replica: ServerReplica, query: HistoryQuery, summary: Summary) -> list[_Write]:
    """Returns the latest v3 writes in the query's range, newest first.

    It visits the index, which is much faster than reading the rows of a mass deletion.
    """
    end_stamp = replica.mvcc.revisions.committed_end
    writes: dict[tuple[int, str], tuple[_Write, int]] = {}
    oldest = 0
    next_key: bytes | None
    next_key, end = bounds(*key_range(query))
    while next_key is not None:
        revisions = replica.mvcc.revisions
        rules = replica.v3.history_rules
        items, next_key = revisions.visit(next_key, end, 0, _SLICE_KEYS)
        for item in items:
            for stamp in _latest_stamps(item, range(start_of(oldest), end_stamp), summary):
                revision = revision_of(stamp)
                if revision <= revisions.compacted and rules.hides(item.key, revision):
                    break
                action = "delete" if is_deletion(stamp) else "put"
                first = (_Write(revision, action, item.key), stamp)
                write, _ = writes.setdefault((revision, action), first)
                write.count += 1
        if len(writes) >= summary.count:
            writes = {write_id: writes[write_id] for write_id in nlargest(summary.count, writes)}
            oldest, _ = min(writes)
        await asyncio.sleep(0)
    for write, stamp in writes.values():
        _add_author(replica.mvcc.revisions, write, stamp)
        await asyncio.sleep(0)
    return [write for _, (write, _) in sorted(writes.items(), reverse=True)]


def _latest_stamps(item: Item, wanted: range, summary: Summary) -> list[int]:
    stamps: list[int] = []
    for stamp in chain((item.last,), reversed(item.older_stamps)):
        if stamp == ABSENT or stamp < wanted.start or len(stamps) == summary.count:
            break
        if stamp < wanted.stop and (is_deletion(stamp) or not summary.deleted):
            stamps.append(stamp)
    return stamps


def _add_author(revisions: Revisions, write: _Write, stamp: int) -> None:
    """Copies the time and the author from the row of `stamp` to `write`, if that row exists.

    The row may have been dropped during the visit.
    """
    item = revisions.get(write.key)
    if item is not None and item.before(stamp + 1) == stamp:
        row = revisions.rows.row(number_of(stamp))
        write.at = row.at // NANOSECONDS_PER_MILLISECOND
        write.by = row.by
