"""Reads the values that many keys had at a past time.

The history has two sources. v2 changes are written to the history table as they are applied, and
_history/v2.py reads them. v3 changes are rows of the MVCC store, which stay after a
compaction. The table also has the v3 changes that version 0.6 or older has compacted.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import closing
from functools import partial
from typing import Final

from msgspec.structs import replace

from vard_http._api.common.scans import read_when_storage_idle
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._history.request import (
    MAX_POINT_IN_TIME_BYTES,
    NO_END,
    TOO_MUCH,
    HistoryQuery,
    HistoryUnavailable,
    key_range,
)
from vard_http._history.times import at_revision
from vard_http._history.v2 import oldest_change, read_v2_past
from vard_http._replica import ServerReplica
from vard_http._statemachine.key_history import (
    V2,
    V3,
    Change,
    Span,
)
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.key_index import bounds
from vard_http._statemachine.mvcc.keys.keyvalue import Fields, fields_of, key_of
from vard_http._statemachine.mvcc.keys.past import changed_since, revision_at
from vard_http._statemachine.mvcc.keys.readers import Pause
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION, Revisions
from vard_http._statemachine.mvcc.keys.stamps import (
    ABSENT,
    is_deletion,
    revision_of,
    size_of,
    start_of,
    total_size,
)
from vard_http._statemachine.mvcc.reads.deferred import read_batches
from vard_http._statemachine.v2 import Node
from vard_http._undo.plan import OldKey, Past, join_pasts

# A page of `read_past` visits this many keys, and ends with the one that takes it past this size.
_PAGE_KEYS: Final = 4000
_PAGE_BYTES: Final = 4 << 20

_BEGINS_AT: Final = "The history does not go back that far: it begins at {}"
_KEYS_BEGIN_LATER: Final = "The history does not go back that far for all of these keys"
_COMPACTED_MEANWHILE: Final = "The keys were compacted while their history was read: try again"


async def stored_changes(replica: ServerReplica, query: HistoryQuery) -> AsyncIterator[Change]:
    """Yields the changes of the query's keys from the history table, last stored first.

    Only v2's are in the order of their revisions. The compactions that stored v3's took the rows in
    memory before the older ones on disk.
    """
    history = replica.key_history
    directory = query.key.rstrip(b"/") + b"/"
    first, end = key_range(query)

    def read(span: Span) -> list[Change]:
        if query.below and end == NO_END:
            changes = history.read(span)
            return [change for change in changes if change.api == query.api and change.key >= first]
        return history.read(span, query.api, first, end)

    for span in reversed(await read_when_storage_idle(replica, history.spans)):
        for change in await read_when_storage_idle(replica, partial(read, span)):
            if query.api == V3:
                yield change
            elif change.key != query.key and not change.key.startswith(directory):
                continue  # /ab is in the range of the prefix /a, but is not below it.
            elif not query.omitted_prefix(change.key):
                yield change
        await asyncio.sleep(0)


def order_of_change(change: Change) -> tuple[int, int]:
    """Sorts the changes of one key, oldest first.

    A transaction can delete a key, create it and delete it again. The table may have these in any
    order, but each shows its place by the value that it replaced.
    """
    if change.api == V2 or 0 < change.since < change.revision:
        return change.revision, 0
    return change.revision, 2 if change.since else 1


def revision_of_query(revisions: Revisions, query: HistoryQuery) -> int:
    if query.then is None and query.api == V3:
        return revision_at(revisions, query.time_ns)
    return query.then or 0


async def read_past(replica: ServerReplica, query: HistoryQuery) -> Past:
    """Returns the keys that have changed since the query's revision or time, as they were.

    Raises HistoryUnavailable if none of them can be determined, or if some are missing and the
    query has neither `partial` nor `start`.
    """
    query = await at_revision(replica, query)
    if query.api == V2:
        past = await read_v2_past(replica, query, _require_history(replica, query))
        past = _without_hidden_keys(past, query)
    elif query.start is None:
        past = await _all_v3_pages(replica, query)
    else:
        past = await _read_v3_page(replica, query)
    if not query.below and (past.keys or past.expired_keys or _is_unchanged(replica, query)):
        past = past._replace(deletions_start=0)  # The deletions of other keys do not matter.
    if (past.expired_keys or past.deletions_start) and not query.partial and query.start is None:
        if query.api == V3:
            raise HistoryUnavailable(
                _BEGINS_AT.format(replica.mvcc.revisions.obsolete.history_start)
            )
        oldest = await oldest_change(replica, V2)
        if oldest and not query.precedes(oldest.revision, oldest.at):
            raise HistoryUnavailable(_KEYS_BEGIN_LATER)
        raise HistoryUnavailable(
            _BEGINS_AT.format(oldest.revision if oldest else replica.store.index)
        )
    return past


def _without_hidden_keys(past: Past, query: HistoryQuery) -> Past:
    """Replaces the keys that the client may not list by unknown prefixes that name none of them."""
    if query.hidden:
        return past
    omitted = query.omitted_prefix
    unknown = {omitted(prefix) or prefix for prefix in past.unknown_prefixes}
    changed = (*past.keys, *past.expired_keys, *past.directories, *past.directory_ttls)
    unknown.update(filter(None, map(omitted, changed)))
    return past._replace(
        keys={key: old for key, old in past.keys.items() if not omitted(key)},
        expired_keys=tuple(key for key in past.expired_keys if not omitted(key)),
        unknown_prefixes=tuple(sorted(unknown)),
        directories={key: ttl for key, ttl in past.directories.items() if not omitted(key)},
        directory_ttls={key: ttl for key, ttl in past.directory_ttls.items() if not omitted(key)},
    )


def _is_unchanged(replica: ServerReplica, query: HistoryQuery) -> bool:
    """Returns whether the query's key exists. It is meant for one that is not listed as changed."""
    if query.api == V2:
        return isinstance(replica.store.peek(KEYS_PREFIX + query.key), Node)
    return replica.mvcc.revisions.get(query.key) is not None


def _require_history(replica: ServerReplica, query: HistoryQuery) -> tuple[bytes, ...]:
    """Returns the prefixes without a history. Raises HistoryUnavailable if no key has one."""
    unknown = prefixes_without_history(replica, query)
    if query.key.startswith(unknown):
        raise HistoryUnavailable(
            "The history of this key was purged, or is not kept: see --history-exclude"
        )
    if not replica.key_history.is_enabled:
        raise HistoryUnavailable("This member keeps no history: see --history-bytes")
    return unknown


async def _all_v3_pages(replica: ServerReplica, query: HistoryQuery) -> Past:
    pages = []
    size = 0
    start: bytes | None = b""
    while start is not None:
        page = await _read_v3_page(replica, replace(query, start=start))
        size += sum(len(key) + len(old.value or b"") for key, old in page.keys.items())
        if size + sum(map(len, page.expired_keys)) > query.max_bytes:
            raise HistoryUnavailable(TOO_MUCH)
        pages.append(page)
        start = page.next_key
        await asyncio.sleep(0)
    return join_pasts(pages)


async def _read_v3_page(replica: ServerReplica, query: HistoryQuery) -> Past:
    revisions = replica.mvcc.revisions
    revision = revision_of_query(revisions, query)
    # The MVCC store alone covers every revision that has not been compacted.
    unknown = () if revision >= revisions.compacted else _require_history(replica, query)
    if revision < revisions.obsolete.history_start and not revisions.obsolete.has_expired:
        return await _v3_past_from_table(replica, query, revision, unknown)
    return await _v3_page(revisions, query, revision, unknown)


async def _v3_past_from_table(
    replica: ServerReplica, query: HistoryQuery, revision: int, unknown: tuple[bytes, ...]
) -> Past:
    """Reads a revision that version 0.6 or older has compacted, as one page."""
    revisions = replica.mvcc.revisions
    await _require_table_from(replica, query)
    first_changes: dict[bytes, Change] = {}
    created: set[bytes] = set()
    size = 0
    async for change in stored_changes(replica, query):
        is_later = query.precedes(change.revision, change.at)
        if is_later and change.before is None:
            created.add(change.key)
        if is_later and order_of_change(change) <= order_of_change(
            first_changes.get(change.key, change)
        ):
            first_changes[change.key] = change
            size += len(change.key) + len(change.before or b"")
        if size > query.max_bytes:
            raise HistoryUnavailable(TOO_MUCH)

    keys = {
        key: OldKey(change.before, is_recreated=key in created)
        for key, change in first_changes.items()
    }
    needed = _last_change_not_undone(
        replica.mvcc.revisions, query, revision, first_changes, unknown
    )
    if needed > revision:
        raise HistoryUnavailable(_BEGINS_AT.format(needed))
    # A snapshot or the history's limits may have removed rows while the table was read.
    if revisions is not replica.mvcc.revisions or revisions.obsolete.has_expired:
        raise HistoryUnavailable(_COMPACTED_MEANWHILE)
    return await _v3_past(revisions, _changed(revisions, query, revision), revision, keys, unknown)


def _known_past(keys: dict[bytes, OldKey], unknown: tuple[bytes, ...]) -> Past:
    return Past({key: keys[key] for key in sorted(keys) if not key.startswith(unknown)}, unknown)


def _last_change_not_undone(
    revisions: Revisions,
    query: HistoryQuery,
    revision: int,
    first_changes: dict[bytes, Change],
    unknown: tuple[bytes, ...],
) -> int:
    """Returns the newest revision that remains when the known changes after `revision` are undone.

    A later result than `revision` reveals a gap. The table expires in the order of storing, so it
    can lose a v3 change before older ones.
    """
    remaining = {key: change.since for key, change in first_changes.items()}
    for key in _changed(revisions, query, revision):
        item = revisions.get(key)
        assert item is not None
        oldest = revision_of(item.oldest)
        if oldest <= revision:
            remaining[key] = oldest
        if key in remaining or oldest == item.created or oldest > revisions.obsolete.history_start:
            continue
        if is_deletion(item.oldest) or fields_of(revisions.kv(item.oldest)).version > 1:
            remaining[key] = oldest
    return max((last for key, last in remaining.items() if not key.startswith(unknown)), default=0)


def _changed(revisions: Revisions, query: HistoryQuery, revision: int) -> dict[bytes, int]:
    """Returns the keys that have changed after `revision`, with their stamps as of it."""
    return dict(changed_since(revisions, *bounds(*key_range(query)), revision))


async def _v3_page(
    revisions: Revisions, query: HistoryQuery, revision: int, unknown: tuple[bytes, ...]
) -> Past:
    """Before the history's start, a key that has a row up to `revision` is still known exactly.

    One without was new only if its oldest row has created it, and its directory lacks no deletion.
    """
    first, end = bounds(*key_range(query))
    items, next_key = revisions.visit(max(first, query.start or b""), end, 0, _PAGE_KEYS)
    obsolete = revisions.obsolete
    gaps = obsolete.deletion_gaps
    last_gap = gaps.last_below(query.key)
    deletions_start = last_gap if revision < last_gap else 0
    bound = start_of(revision + 1)
    stamps = {}
    doubtful = {}
    size = 0
    for item in items:
        if size >= _PAGE_BYTES:
            next_key = item.key
            break
        if item.last < bound or item.key.startswith(unknown):
            continue
        stamp = item.before(bound)
        # An earlier --history-exclude can have dropped rows after the history's start too.
        may_be_dropped = revision < revisions.compacted and revision_of(item.oldest) != item.created
        if stamp == ABSENT and (revision < obsolete.history_start or may_be_dropped):
            stamp = item.oldest
            doubtful[item.key] = stamp
        else:
            stamps[item.key] = stamp
        size += len(item.key) + size_of(stamp)
    with closing(revisions.readers.open(revision)) as reader:
        past = await _v3_past(revisions, stamps, revision, {}, unknown)
        if not reader.is_open:
            raise HistoryUnavailable(_COMPACTED_MEANWHILE)
        complete = [stamp for key, stamp in doubtful.items() if gaps.last_below(key) <= revision]
        oldest = await read_fields(revisions, revision, complete)
    new = {key: OldKey() for key, fields in oldest.items() if fields.version == 1}
    return past._replace(
        keys=dict(sorted({**past.keys, **new}.items())),
        expired_keys=tuple(key for key in doubtful if key not in new),
        deletions_start=deletions_start,
        next_key=next_key,
    )


async def _v3_past(
    revisions: Revisions,
    stamps: dict[bytes, int],
    revision: int,
    older: dict[bytes, OldKey],
    unknown: tuple[bytes, ...],
) -> Past:
    """Returns the keys at `revision` that the MVCC rows show. Raises HistoryUnavailable.

    `older` has what the history table shows, for keys whose rows begin later.
    """
    size = sum(map(len, stamps)) + total_size(stamps.values())
    size += sum(len(key) + len(old.value or b"") for key, old in older.items())
    if size > MAX_POINT_IN_TIME_BYTES:
        raise HistoryUnavailable(TOO_MUCH)
    created = {key: item.created for key in stamps if (item := revisions.get_live(key))}
    keys = dict.fromkeys(stamps, OldKey()) | older
    for key, fields in (await read_fields(revisions, revision, stamps.values())).items():
        keys[key] = OldKey(fields.value, fields.lease, is_recreated=created.get(key, 0) > revision)
    # These keys existed, but an earlier --history-exclude has dropped their rows. If they counted
    # as new, an undo would delete them.
    lost = [
        key
        for key in created
        if created[key] <= revision and keys[key].value is None and not key.startswith(unknown)
    ]
    for key in lost:
        del keys[key]
    return _known_past(keys, unknown)._replace(unknown_prefixes=(*unknown, *lost))


async def read_fields(
    revisions: Revisions, revision: int, stamps: Iterable[int]
) -> dict[bytes, Fields]:
    """Reads the puts among the keys' stamps as of `revision`. Raises HistoryUnavailable."""
    stored = [stamp for stamp in stamps if not is_deletion(stamp)]
    if total_size(stored) > MAX_POINT_IN_TIME_BYTES:
        raise HistoryUnavailable(TOO_MUCH)
    fields: dict[bytes, Fields] = {}
    # The open reader keeps these rows from being dropped, although they may be compacted.
    with closing(revisions.readers.open(revision)) as reader:
        try:
            for batch in read_batches(revisions, reader, stored):
                if isinstance(batch, Pause):
                    await asyncio.sleep(0)
                else:
                    fields.update((key_of(kv), fields_of(kv)) for kv in batch)
        except StatusError as error:
            raise HistoryUnavailable(_COMPACTED_MEANWHILE) from error
    return fields


async def _require_table_from(replica: ServerReplica, query: HistoryQuery) -> None:
    """Raises HistoryUnavailable unless v3's changes in the table go back to the query's moment."""
    oldest = await oldest_change(replica, V3)
    if oldest is None:
        start = replica.mvcc.revisions.obsolete.history_start
        raise HistoryUnavailable(_BEGINS_AT.format(start))
    if oldest.revision > FIRST_REVISION + 1 and query.precedes(oldest.revision - 1, oldest.at):
        raise HistoryUnavailable(_BEGINS_AT.format(oldest.revision))


def prefixes_without_history(replica: ServerReplica, query: HistoryQuery) -> tuple[bytes, ...]:
    """Returns the prefixes that overlap the query and are excluded, or were purged after it."""
    history = replica.key_history
    purges = [purge for purge in history.purges if query.precedes(purge.last(query.api), purge.at)]
    below = query.key.rstrip(b"/") + b"/" if query.api == V2 else query.key
    return tuple(
        prefix
        for prefix in (*history.buffer.excluded, *(purge.prefix for purge in purges))
        if query.key.startswith(prefix) or (query.below and prefix.startswith(below))
    )
