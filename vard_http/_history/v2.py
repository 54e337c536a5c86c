"""Reads the values that v2 keys had at a past moment, and determines which of them are unknown.

The history table has an unbroken series of the latest changes, but does not record what it has
dropped. Three sources therefore check each other:

| source | shows |
| --- | --- |
| the table | the old values, and from which index on it has all changes |
| the last 1000 events, which watches use | which keys were changed before the table begins |
| the tree | keys that were modified after the moment, but have no recorded change |
"""

import asyncio
import math
from collections.abc import AsyncIterator, Container, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from vard_http._api.common.scans import flush_history, read_when_storage_idle
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._history.request import (
    TOO_MUCH,
    HistoryQuery,
    HistoryUnavailable,
    key_range,
)
from vard_http._replica import ServerReplica
from vard_http._statemachine.key_history import PERMANENT, V2, V2_DIRECTORY, Change
from vard_http._statemachine.v2 import Directory, Event, Node
from vard_http._statemachine.v2.event import DELETE, EXPIRE
from vard_http._statemachine.v2.snapshot import StoreSnapshot
from vard_http._statemachine.v2.tree import earliest, find
from vard_http._statemachine.v2.ttl import remaining_seconds
from vard_http._statemachine.v2_history import (
    USER_KEYS_PREFIX,
    changes_directory_expiry,
    is_recorded,
)
from vard_http._undo.moments import States, TimedChange
from vard_http._undo.plan import OldKey, Past

_MAX_FIRST_USER_INDEX: Final = 64
"""A new cluster uses its first indexes for its members, but no more than these."""

_SLICE_NODES: Final = 2000

_MAX_ADDED_BYTES: Final = 64 << 10
"""The list of added directories ends at this size, because it only informs the user."""

_REPLACED_MEANWHILE: Final = "The history was replaced while it was read: try again"
_NOT_STORED: Final = "This member cannot write its history to its disk: ask another member"


async def read_v2_past(
    replica: ServerReplica, query: HistoryQuery, unknown: tuple[bytes, ...]
) -> Past:
    """Returns the keys that have changed since the query's index. Raises HistoryUnavailable.

    The result says what is missing from it, apart from the keys with the `unknown` prefixes.
    """
    history = replica.key_history
    replacements = history.replacements
    state = replica.store.freeze()
    if not await flush_history(replica):
        raise HistoryUnavailable(_NOT_STORED)
    reading = _Reading(query, state)
    async for change in _selected_changes(replica, query):
        reading.add(change)
    directory_changes = await _first_directory_changes(replica, query, state)
    directories, directory_ttls = _changed_directories(replica, directory_changes, state)
    added = await _added_directories(query, state, directory_changes) if query.undo else ()
    is_too_old = await read_when_storage_idle(replica, history.age_check)
    # This comes second, because the oldest changes may have been dropped during the first read.
    incomplete_until = await _incomplete_until(replica, query, state.index)
    if history.replacements != replacements:
        raise HistoryUnavailable(_REPLACED_MEANWHILE)

    gaps = _check_events(query, state, reading.first_changes, incomplete_until)
    keys = dict.fromkeys(gaps.new_keys, OldKey())
    lost = gaps.lost_keys | await reading.unexplained(has_gap=gaps.is_unbounded)
    for key, change in reading.first_changes.items():
        # A key may have been deleted unnoticed before the change that creates it.
        may_have_existed = change.before is None and 0 < gaps.deletions_start < change.revision
        if may_have_existed or is_too_old(change):
            lost.add(key)
        elif key not in keys:
            keys[key] = OldKey(change.before, 0, _old_ttl(replica, change), key in reading.created)
    lost -= gaps.new_keys
    return Past(
        {key: keys[key] for key in sorted(keys.keys() - lost) if not key.startswith(unknown)},
        unknown,
        expired_keys=tuple(key for key in sorted(lost) if not key.startswith(unknown)),
        deletions_start=gaps.deletions_start,
        directories=directories,
        directory_ttls=directory_ttls,
        added_directories=added,
    )


async def _added_directories(
    query: HistoryQuery, state: StoreSnapshot, existed: Container[bytes]
) -> tuple[bytes, ...]:
    """Returns some of a Past's `added_directories`. Those that `existed` were created again."""
    added: list[bytes] = []
    size = 0
    for number, (key, node) in enumerate(_nodes(query, state.root), 1):
        is_new = node.value is None and node.created > (query.then or 0) and key not in existed
        is_outermost = is_new and not (added and key.startswith(added[-1] + b"/"))
        if is_outermost and not query.omitted_prefix(key):
            added.append(key)
            size += len(key)
        if size >= _MAX_ADDED_BYTES:
            break
        if number % _SLICE_NODES == 0:
            await asyncio.sleep(0)
    return tuple(sorted(added))


def _changed_directories(
    replica: ServerReplica, changes: Mapping[bytes, Change], state: StoreSnapshot
) -> tuple[dict[bytes, int | None], dict[bytes, int | None]]:
    """Returns a Past's `directories` and `directory_ttls`."""
    deleted = {}
    ttls = {}
    for key, change in changes.items():
        ttl = 0 if change.action == EXPIRE else seconds_left(replica, change.expires)
        current = find(state.root, KEYS_PREFIX + key)
        # A deletion records when the directory would have expired with those above it.
        may_be_inherited = change.action in (DELETE, EXPIRE) and ttl is not None
        if not isinstance(current, Directory):
            deleted[key] = ttl
        elif (ttl is not None) != bool(current.node.expires) and not may_be_inherited:
            ttls[key] = ttl
    return deleted, ttls


async def _first_directory_changes(
    replica: ServerReplica, query: HistoryQuery, state: StoreSnapshot
) -> dict[bytes, Change]:
    """Returns the first change after the query's index of each directory that existed then."""
    changes = [change async for change in _selected_changes(replica, query, V2_DIRECTORY)]
    # The events can reach further back than the table.
    for event in filter(changes_directory_expiry, state.history):
        key = event.path.removeprefix(KEYS_PREFIX)
        if event.prev and event.path.startswith(USER_KEYS_PREFIX) and _selects(query, key):
            old = (key, event.prev.created, None, event.prev.expires)
            changes.append(Change(V2_DIRECTORY, event.index, event.now, "", event.action, *old))
    return {
        change.key.rstrip(b"/"): change
        for change in sorted(changes, key=lambda change: -change.revision)
        if change.since <= (query.then or 0) < change.revision <= state.index
    }


async def v2_changes_between(
    replica: ServerReplica, query: HistoryQuery, states: States
) -> set[int]:
    """Returns the indexes that have changed the query's keys, unless all `states` are alike."""
    state = replica.store.freeze()
    if not await flush_history(replica):
        raise HistoryUnavailable(_NOT_STORED)
    between = range(states.first + 1, states.last + 1)
    changed_at = set()
    differs = False
    # For each key, this has the hash of its value and whether it had a TTL, after the next change.
    following: dict[bytes, tuple[int, bool]] = {}
    async for change in _selected_changes(replica, query):
        if not states.first < change.revision <= state.index or query.omitted_prefix(change.key):
            continue
        old = (hash(change.before), change.expires > 0)
        if change.revision in between:
            changed_at.add(change.revision)
            differs |= old != (following.get(change.key) or _content(state, change.key))
        following[change.key] = old
    async for change in _selected_changes(replica, query, V2_DIRECTORY):
        if indexes := [index for index in (change.since, change.revision) if index in between]:
            changed_at.update(indexes)
            differs = True
    # An undo also acts on the events, which can reach further back than the table.
    from_first = replace(query, then=states.first, at=None)
    lacking = range(between.start, await _incomplete_until(replica, from_first, state.index) + 1)
    for event in filter(is_recorded, state.history):
        if event.index in lacking and event.index in between and _concerns(query, event):
            changed_at.add(event.index)
            differs = True
    return changed_at if differs else set()


def _content(state: StoreSnapshot, key: bytes) -> tuple[int, bool]:
    node = find(state.root, KEYS_PREFIX + key)
    return (hash(node.value), node.expires > 0) if isinstance(node, Node) else (hash(None), False)


async def complete_since(replica: ServerReplica) -> list[TimedChange]:
    """Returns the last change that the table lacks, if a time is known by which that was made."""
    oldest = await oldest_change(replica, V2)
    complete_after = await read_when_storage_idle(replica, replica.key_history.complete_after)
    if complete_after == math.inf:
        return []
    last_missing = oldest.revision - 1 if oldest else replica.store.index
    return [TimedChange(last_missing, int(complete_after), math.inf)]


class _Gaps(NamedTuple):
    """Holds what the events show about the changes that the table lacks."""

    new_keys: set[bytes]
    """These did not exist at the moment, whatever the table has."""
    lost_keys: set[bytes]
    deletions_start: int
    is_unbounded: bool
    """The events do not reach back far enough either, so any key may have changed."""


def _check_events(
    query: HistoryQuery,
    state: StoreSnapshot,
    first_changes: Mapping[bytes, Change],
    incomplete_until: int,
) -> _Gaps:
    has_events = _events_reach(query, state)
    deletions_start = 0 if has_events else incomplete_until
    first_events: dict[bytes, Event] = {}
    new_keys = set()
    for event in _later_events(query, state.history):
        key = event.path.removeprefix(KEYS_PREFIX)
        if event.removes_directory and _overlaps(query, key):
            if event.index <= incomplete_until:  # The event does not name the directory's keys.
                deletions_start = max(deletions_start, event.index)
        elif _selects(query, key) and key not in first_events and _changes_file(event):
            first_events[key] = event
            is_first = key not in first_changes or first_changes[key].revision >= event.index
            if is_first and has_events and not deletions_start and event.prev is None:
                new_keys.add(key)
    lost_keys = {
        key
        for key, event in first_events.items()
        if key not in first_changes or first_changes[key].revision > event.index
    }
    return _Gaps(new_keys, lost_keys, deletions_start, incomplete_until > 0 and not has_events)


class _Reading:
    """Collects the first change of each key after the moment, from changes in reverse order."""

    def __init__(self, query: HistoryQuery, state: StoreSnapshot) -> None:
        self._query = query
        self._state = state
        self.first_changes: dict[bytes, Change] = {}
        self.created: set[bytes] = set()
        self._size = 0
        self._then = query.then or 0

    def add(self, change: Change) -> None:
        """Takes the next older change. Raises HistoryUnavailable if the values are too large."""
        if not self._then < change.revision <= self._state.index:
            return
        if change.before is None:
            self.created.add(change.key)
        if (newer := self.first_changes.get(change.key)) is not None:
            self._size -= len(newer.key) + len(newer.before or b"")
        self.first_changes[change.key] = change
        self._size += len(change.key) + len(change.before or b"")
        if self._size > self._query.max_bytes:
            raise HistoryUnavailable(TOO_MUCH)

    async def unexplained(self, *, has_gap: bool) -> set[bytes]:
        """Returns the keys that would still be newer than the moment after undoing all changes.

        `has_gap` says that neither the table nor the events show what followed the moment. Without
        a gap, a newer key with a TTL has only been refreshed, which is not recorded.
        """

        def is_newer(modified: int, has_ttl: bool) -> bool:
            return modified > self._then and (has_gap or not has_ttl)

        keys = {
            key
            for key, change in self.first_changes.items()
            if is_newer(change.since, change.expires != PERMANENT)
        }
        for number, (key, node) in enumerate(_nodes(self._query, self._state.root), 1):
            is_unrecorded = node.value is not None and key not in self.first_changes
            if is_unrecorded and is_newer(node.modified, bool(node.expires)):
                keys.add(key)
            if number % _SLICE_NODES == 0:
                await asyncio.sleep(0)
        return keys


async def _selected_changes(
    replica: ServerReplica, query: HistoryQuery, api: int = V2
) -> AsyncIterator[Change]:
    """Yields the stored changes of the query's keys, newest first, including those too old."""
    history = replica.key_history
    for span in reversed(await read_when_storage_idle(replica, history.spans)):
        read = partial(history.read_with_expired, span, api, *key_range(query))
        for change in await read_when_storage_idle(replica, read):
            if _selects(query, change.key):
                yield change
        await asyncio.sleep(0)


async def _incomplete_until(replica: ServerReplica, query: HistoryQuery, index: int) -> int:
    """Returns up to which index the table may lack changes after the query's moment, or 0."""
    history = replica.key_history
    oldest = await oldest_change(replica, V2)
    first = await read_when_storage_idle(replica, history.tables.first_recorded)
    is_too_old = await read_when_storage_idle(replica, history.age_check)
    if first and first.revision <= _MAX_FIRST_USER_INDEX and not is_too_old(first):
        return 0
    complete_after = await read_when_storage_idle(replica, history.complete_after)
    if oldest is None:
        last_missing = index
    else:
        # The deletion of a directory has a change for each key, and may have lost some of them.
        is_whole = oldest.action not in (DELETE, EXPIRE) or oldest.at > complete_after
        last_missing = oldest.revision - is_whole
    return 0 if (query.then or 0) >= last_missing else last_missing


async def oldest_change(replica: ServerReplica, api: int) -> Change | None:
    """Returns the oldest change of an API in the history table, or None if it has none."""
    history = replica.key_history
    for span in await read_when_storage_idle(replica, history.spans):
        changes = await read_when_storage_idle(replica, partial(history.read, span))
        for change in reversed(changes):
            if change.api == api:
                return change
        await asyncio.sleep(0)
    return None


def _events_reach(query: HistoryQuery, state: StoreSnapshot) -> bool:
    """Returns whether the store still has every event after the query's moment."""
    first = state.history[0].index if state.history else state.index + 1
    return first <= (query.then or 0) + 1


def _later_events(query: HistoryQuery, events: Sequence[Event]) -> Iterator[Event]:
    return (each for each in events if is_recorded(each) and query.precedes(each.index, each.now))


def _concerns(query: HistoryQuery, event: Event) -> bool:
    key = event.path.removeprefix(KEYS_PREFIX)
    is_selected = _overlaps(query, key) if event.removes_directory else _selects(query, key)
    return is_selected and not query.omitted_prefix(key)


def _changes_file(event: Event) -> bool:
    return any(node is not None and node.value is not None for node in (event.prev, event.node))


def _selects(query: HistoryQuery, key: bytes) -> bool:
    return key == query.key or (query.below and key.startswith(query.key.rstrip(b"/") + b"/"))


def _overlaps(query: HistoryQuery, directory: bytes) -> bool:
    """Returns whether a directory may have held one of the query's keys."""
    return _selects(query, directory) or query.key.startswith(directory + b"/")


def _nodes(query: HistoryQuery, root: Directory) -> Iterator[tuple[bytes, Node]]:
    """Yields the query's keys and directories that exist, depth first, with their nodes."""
    top = query.key.rstrip(b"/")
    stack = [iter([(top, find(root, KEYS_PREFIX + top))])]
    while stack:
        for key, entry in stack[-1]:
            if isinstance(entry, Node):
                yield key, entry
            elif entry is not None and query.below:
                yield key, entry.node
                stack.append(_children(key, entry))
                break
        else:
            stack.pop()


def _children(key: bytes, directory: Directory) -> Iterator[tuple[bytes, Node | Directory | None]]:
    return ((b"%b/%b" % (key, name), child) for name, child in directory.children.items())


def seconds_left(replica: ServerReplica, expires: int) -> int | None:
    """Returns what is left of a v2 TTL: 0 if it has ended, and None for a permanent key."""
    return max(0, remaining_seconds(expires, replica.clock.time_ns())) if expires else None


def _old_ttl(replica: ServerReplica, change: Change) -> int | None:
    """Returns what would be left of the TTL that a key had before `change`."""
    if change.action == EXPIRE:
        return 0  # This also holds for the records from before 0.9, which have no expiry times.
    expires = 0 if change.expires == PERMANENT else change.expires
    if change.before is not None and not change.expires:
        # The old TTL is unknown. Without its current one, a lock would never be released.
        current = replica.store.peek(KEYS_PREFIX + change.key)
        expires = current.expires if isinstance(current, Node) else 0
    if change.directory_expires:
        parent = replica.store.peek(KEYS_PREFIX + change.key.rpartition(b"/")[0])
        # An undo creates directories without a TTL, so the key takes over that of a lost one.
        if not (isinstance(parent, Directory) and parent.node.created <= change.since):
            expires = earliest(expires, change.directory_expires)
    return seconds_left(replica, expires)
