"""Reads the values that many keys had at a past time.

The history has two sources. v2 changes are written to the history table as they are applied
(statemachine/key_history.py). v3 changes are rows of the MVCC store, which stay after a
compaction. The table also has the v3 changes that version 0.6 or older has compacted.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import closing
from functools import partial
from typing import Final

from vard_http._apis.httpapi.history_request import (
    NO_END,
    HistoryQuery,
    HistoryUnavailable,
    key_range,
)
from vard_http._apis.web.scans import read_when_storage_idle
from vard_http._base.gocompat.encoding import KEYS_PREFIX
from vard_http._base.undo import OldKey, Past
from vard_http._member.replica import ServerReplica
from vard_http._member.statemachine.mvcc.errors import StatusError
from vard_http._member.statemachine.mvcc.keys.key_history import (
    PERMANENT,
    V2,
    V3,
    Change,
    Span,
)
from vard_http._member.statemachine.mvcc.keys.key_index import bounds
from vard_http._member.statemachine.mvcc.keys.keyvalue import Fields, fields_of, key_of
from vard_http._member.statemachine.mvcc.keys.readers import Pause
from vard_http._member.statemachine.mvcc.keys.revisions import FIRST_REVISION, Revisions
from vard_http._member.statemachine.mvcc.keys.stamps import (
    ABSENT,
    is_deletion,
    revision_of,
    size_of,
    start_of,
    total_size,
)
from vard_http._member.statemachine.mvcc.reads.deferred import read_batches
from vard_http._member.statemachine.v2 import Directory, Event, Node
from vard_http._member.statemachine.v2.event import EXPIRE
from vard_http._member.statemachine.v2.tree import earliest
from vard_http._member.statemachine.v2.ttl import remaining_seconds

MAX_POINT_IN_TIME_BYTES: Final = 32 << 20
"""Limits the total size of the keys and values that `read_past` returns."""

# A page of `read_past` visits this many keys, and ends with the one that takes it past this size.
_PAGE_KEYS: Final = 4000
_PAGE_BYTES: Final = 4 << 20

_FIRST_USER_REVISION: Final = {V2: 64, V3: FIRST_REVISION + 1}
"""A history that starts no later than this is complete. v2 uses its first indexes for members."""

_TOO_MUCH: Final = "Too much has changed since"
_BEGINS_AT: Final = "The history does not go back that far: it begins at {}"
_UNDATED: Final = (
    "The changes up to revision {0} were copied without their times, and may be later than that:"
    " give a revision, such as {0} for the state that was copied"
)
_COMPACTED_MEANWHILE: Final = "The keys were compacted while their history was read: try again"
NANOSECONDS_PER_MILLISECOND: Final = 1_000_000


async def stored_changes(replica: ServerReplica, query: HistoryQuery) -> AsyncIterator[Change]:
    """Yields the changes of the query's keys from the history table, last stored first.

    Only v2's are in the order of their revisions. The compactions that stored v3's took the rows in
    memory before the older ones on disk.

    Raises HistoryUnavailable if a v2 change after `query.then` has expired.
    """
    history = replica.key_history
    directory = query.key.rstrip(b"/") + b"/"
    first, end = key_range(query)

    def read(span: Span) -> list[Change]:
        if query.api == V2:
            return history.read_with_expired(span, V2, first, end)
        if query.below and end == NO_END:
            changes = history.read(span)
            return [change for change in changes if change.api == query.api and change.key >= first]
        return history.read(span, query.api, first, end)

    # Clocks differ, so a change can expire before an earlier one, whose value only it holds.
    expired_keys: set[bytes] = set()
    for span in reversed(await read_when_storage_idle(replica, history.spans)):
        for change in await read_when_storage_idle(replica, partial(read, span)):
            if query.api == V3:
                yield change
            elif change.key != query.key and not change.key.startswith(directory):
                continue  # /ab is in the range of the prefix /a, but is not below it.
            elif change.at < history.expired_before:
                if query.then is not None and change.revision > query.then:
                    raise HistoryUnavailable(_BEGINS_AT.format(change.revision))
                expired_keys.add(change.key)
            elif change.key not in expired_keys:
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
        return revisions.revision_at((query.at or 0) * NANOSECONDS_PER_MILLISECOND)
    return query.then or 0


async def read_past(replica: ServerReplica, query: HistoryQuery) -> Past:
    """Returns the keys that have changed since the query's revision or time, as they were.

    Raises HistoryUnavailable if none of them can be determined.
    """
    is_v3 = query.api == V3
    by_time = query.then is None
    revisions = replica.mvcc.revisions
    time_ns = (query.at or 0) * NANOSECONDS_PER_MILLISECOND
    revision = revision_of_query(revisions, query)

    unknown: tuple[bytes, ...] = ()
    # The MVCC store alone covers every v3 revision that has not been compacted.
    if not (is_v3 and revision >= revisions.compacted):
        unknown = prefixes_without_history(replica, query)
        if query.key.startswith(unknown):
            raise HistoryUnavailable(
                "The history of this key was purged, or is not kept: see --history-exclude"
            )
        if not replica.key_history.is_enabled:
            raise HistoryUnavailable("This member keeps no history: see --history-bytes")
    if is_v3 and revision >= revisions.obsolete.history_start:
        # Rows that were copied from etcd have no times, so they seem older than any time.
        if by_time and revision > FIRST_REVISION:
            begins_ns = revisions.history_start_time()
            if not begins_ns or time_ns < begins_ns:
                raise HistoryUnavailable(_UNDATED.format(revision))
        if query.start is not None:
            return await _v3_page(revisions, query, revision, unknown)
        return await _v3_past(
            revisions, _changed(revisions, query, revision), revision, {}, unknown
        )
    if is_v3 and revisions.obsolete.has_expired:
        if query.start is None:
            raise HistoryUnavailable(_BEGINS_AT.format(revisions.obsolete.history_start))
        if by_time and revision > FIRST_REVISION and not next(revisions.since(revision)).at:
            raise HistoryUnavailable(_UNDATED.format(revision))
        return await _v3_page(revisions, query, revision, unknown)
    await _require_history_from(replica, query, time_ns)

    first_changes: dict[bytes, Change] = {}
    created: set[bytes] = set()
    size = 0
    async for change in stored_changes(replica, query):
        is_later = change.at > time_ns if by_time else change.revision > revision
        if is_later and change.before is None:
            created.add(change.key)
        if is_later and order_of_change(change) <= order_of_change(
            first_changes.get(change.key, change)
        ):
            first_changes[change.key] = change
            size += len(change.key) + len(change.before or b"")
        if size > MAX_POINT_IN_TIME_BYTES:
            raise HistoryUnavailable(_TOO_MUCH)

    keys = {
        key: OldKey(change.before, ttl=_old_ttl(replica, change), is_recreated=key in created)
        for key, change in first_changes.items()
    }
    if not is_v3:
        return _known_past(keys, unknown)
    needed = _last_change_not_undone(
        replica.mvcc.revisions, query, revision, first_changes, unknown
    )
    if needed > revision and not (by_time and await _had_reached(replica, needed, time_ns)):
        raise HistoryUnavailable(_BEGINS_AT.format(needed))
    # A snapshot or the history's limits may have removed rows while the table was read.
    if revisions is not replica.mvcc.revisions or revisions.obsolete.has_expired:
        raise HistoryUnavailable(_COMPACTED_MEANWHILE)
    return await _v3_past(revisions, _changed(revisions, query, revision), revision, keys, unknown)


def _known_past(keys: dict[bytes, OldKey], unknown: tuple[bytes, ...]) -> Past:
    return Past({key: keys[key] for key in sorted(keys) if not key.startswith(unknown)}, unknown)


def seconds_left(replica: ServerReplica, expires: int) -> int | None:
    """Returns what is left of a v2 TTL: 0 if it has ended, and None for a permanent key."""
    return max(0, remaining_seconds(expires, replica.clock.time_ns())) if expires else None


def _old_ttl(replica: ServerReplica, change: Change) -> int | None:
    """Returns what would be left of the TTL that a key had before `change`."""
    if change.action == EXPIRE:
        return 0  # This also holds for the records from before 0.9, which have no expiry times.
    expires = 0 if change.expires == PERMANENT else change.expires
    if change.api == V2 and change.before is not None and not change.expires:
        # The old TTL is unknown. Without its current one, a lock would never be released.
        current = replica.store.peek(KEYS_PREFIX + change.key)
        expires = current.expires if isinstance(current, Node) else 0
    if change.directory_expires:
        parent = replica.store.peek(KEYS_PREFIX + change.key.rpartition(b"/")[0])
        # An undo creates directories without a TTL, so the key takes over that of a lost one.
        if not (isinstance(parent, Directory) and parent.node.created <= change.since):
            expires = earliest(expires, change.directory_expires)
    return seconds_left(replica, expires)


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


async def _had_reached(replica: ServerReplica, revision: int, time_ns: int) -> bool:
    """Returns whether a purge or the table proves that a v3 revision existed at a time."""
    history = replica.key_history
    for purge in history.purges:
        if purge.v3_revision >= revision and purge.at <= time_ns:
            return True
    for span in await read_when_storage_idle(replica, history.spans):
        for change in await read_when_storage_idle(replica, partial(history.read, span)):
            if change.api == V3 and change.revision >= revision and change.at <= time_ns:
                return True
        await asyncio.sleep(0)
    return False


def _changed(revisions: Revisions, query: HistoryQuery, revision: int) -> dict[bytes, int]:
    """Returns the keys that have changed after `revision`, with their stamps as of it."""
    return dict(revisions.changed_since(*bounds(*key_range(query)), revision))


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
        if stamp == ABSENT and revision < obsolete.history_start:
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
        raise HistoryUnavailable(_TOO_MUCH)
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
        raise HistoryUnavailable(_TOO_MUCH)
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


async def _require_history_from(replica: ServerReplica, query: HistoryQuery, time_ns: int) -> None:
    """Raises HistoryUnavailable unless the history goes back to `query.then`, or else `time_ns`."""
    expired = _last_expired_event(replica) if query.api == V2 else None
    if expired and (expired.now > time_ns if query.then is None else expired.index > query.then):
        raise HistoryUnavailable(_BEGINS_AT.format(expired.index))
    oldest = await _oldest_change(replica, query.api)
    if oldest is None and query.api == V3:
        start = replica.mvcc.revisions.obsolete.history_start
        raise HistoryUnavailable(_BEGINS_AT.format(start))
    if oldest is None or oldest.revision <= _FIRST_USER_REVISION[query.api]:
        return
    has_gap = oldest.at > time_ns if query.then is None else oldest.revision > query.then + 1
    if has_gap:
        raise HistoryUnavailable(_BEGINS_AT.format(oldest.revision))


def _last_expired_event(replica: ServerReplica) -> Event | None:
    """Returns the last v2 change that is too old. An empty table cannot show that there was one."""
    expired_before = replica.key_history.expired_before
    last = None
    for event in replica.store.history.since(0):
        if event.now < expired_before and event.path.startswith(KEYS_PREFIX) and not event.refresh:
            last = event
    return last


async def _oldest_change(replica: ServerReplica, api: int) -> Change | None:
    """Returns the oldest change of an API in the history table, or None if it has none."""
    history = replica.key_history
    for span in await read_when_storage_idle(replica, history.spans):
        changes = await read_when_storage_idle(replica, partial(history.read, span))
        for change in reversed(changes):
            if change.api == api:
                return change
        await asyncio.sleep(0)
    return None


def prefixes_without_history(replica: ServerReplica, query: HistoryQuery) -> tuple[bytes, ...]:
    """Returns the prefixes that overlap the query and are excluded, or were purged after it."""
    history = replica.key_history
    if query.then is None:
        time_ns = (query.at or 0) * NANOSECONDS_PER_MILLISECOND
        purges = [purge for purge in history.purges if purge.at > time_ns]
    else:
        purges = [purge for purge in history.purges if purge.last(query.api) > query.then]
    below = query.key.rstrip(b"/") + b"/" if query.api == V2 else query.key
    return tuple(
        prefix
        for prefix in (*history.excluded, *(purge.prefix for purge in purges))
        if query.key.startswith(prefix) or (query.below and prefix.startswith(below))
    )
