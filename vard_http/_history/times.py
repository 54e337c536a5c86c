"""Turns the time in a history query into a revision, from the times of all changes of its API.

_undo/moments.py makes the decision. This module collects the changes and the clocks for it, and
checks whether the query's keys differ between the states that remain.
"""

import asyncio
import heapq
import math
from collections.abc import AsyncIterator, Iterable, Iterator
from functools import partial
from itertools import chain, islice, pairwise
from typing import Final

from msgspec.structs import replace

from vard_http._api.common.scans import read_when_storage_idle
from vard_http._history.request import (
    HistoryQuery,
    HistoryUnavailable,
    key_range,
)
from vard_http._history.v2 import complete_since, v2_changes_between
from vard_http._replica import ServerReplica
from vard_http._statemachine.key_history import V2, V3
from vard_http._statemachine.mvcc.keys.key_index import Item, bounds
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.past import row_times
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION, Revisions
from vard_http._statemachine.mvcc.keys.stamps import is_deletion, revision_of, start_of
from vard_http._statemachine.v2_history import USER_KEYS_PREFIX
from vard_http._undo.moments import (
    Clocks,
    States,
    StateSearch,
    TimedChange,
    describe_choices,
    outermost,
)
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND

# A step of the event loop takes this many changes or keys, which is a few milliseconds.
_SLICE_CHANGES: Final = 1000
_SLICE_KEYS: Final = 1000
"""A search pauses after this many changes or keys, so that other requests are served."""

_MAX_COMPARED_CHANGES: Final = 200
"""A comparison reads from the disk. Beyond this many changes, keys count as different."""

_REPLACED_MEANWHILE: Final = "The history was replaced while it was read: try again"


async def at_revision(replica: ServerReplica, query: HistoryQuery) -> HistoryQuery:
    """Returns the query with a revision in place of its time, if it has one.

    Raises HistoryUnavailable if its keys differ between the states that the time can stand for.
    """
    if query.then is not None or query.at is None:
        return query
    states = await states_of(replica, query)
    # The caller of `space` has already chosen its writes.
    if not query.space and (choices := await changes_between(replica, query, states)):
        raise HistoryUnavailable(describe_choices(states.first, choices))
    return replace(query, then=states.first, at=None)


async def states_of(replica: ServerReplica, query: HistoryQuery) -> States:
    """Returns the states that the query's time can stand for. Raises HistoryUnavailable."""
    revisions = replica.mvcc.revisions
    history = replica.key_history
    replacements = history.replacements
    # The changes that a purge has removed were made before it.
    others = [TimedChange(purge.last(query.api), purge.at, math.inf) for purge in history.purges]
    if query.api == V2:
        whole = States(0, replica.store.index)
        # A member's own records, such as its name at a start, are made without a doubt.
        others += [
            TimedChange(event.index, event.now)
            for event in replica.store.history.since(0)
            if event.path.startswith(USER_KEYS_PREFIX)
        ]
        others += await complete_since(replica)
        parts = _table_times(replica, V2)
    else:
        whole = States(FIRST_REVISION, revisions.revision)
        if _needs_table(revisions):
            others += [change async for part in _table_times(replica, V3) for change in part]
        parts = _row_times(replica, revisions)
    search = StateSearch(query.time_ns, _clocks(replica, query), whole, is_rough=query.rough)
    others.sort(reverse=True)
    async for part in parts:
        due = []
        while part and others and others[-1].revision <= part[-1].revision:
            due.append(others.pop())
        search.add(_up_to(whole.last, heapq.merge(part, due)))
    search.add(_up_to(whole.last, reversed(others)))
    if history.replacements != replacements:
        raise HistoryUnavailable(_REPLACED_MEANWHILE)
    return search.states


def _up_to(last: int, changes: Iterable[TimedChange]) -> Iterator[TimedChange]:
    return (change for change in changes if change.revision <= last)


def _clocks(replica: ServerReplica, query: HistoryQuery) -> Clocks:
    """Compares the members' clocks with the client's.

    A change records no doubt if all of them are equally wrong, or if it is from before 0.13.
    """
    behind_ns = query.behind * NANOSECONDS_PER_MILLISECOND
    clocks = Clocks(replica.clock.time_ns() + behind_ns).with_offset(-behind_ns, -behind_ns)
    for offset in replica.peer_clocks.offsets(clocks.now_ns):
        clocks = clocks.with_offset(*offset)
    return clocks


def _needs_table(revisions: Revisions) -> bool:
    """Returns whether the table may continue v3's rows, as after version 0.6 or older."""
    return revisions.obsolete.history_start > FIRST_REVISION and not revisions.obsolete.has_expired


async def _table_times(replica: ServerReplica, api: int) -> AsyncIterator[list[TimedChange]]:
    history = replica.key_history
    for span in await read_when_storage_idle(replica, history.spans):
        yield await read_when_storage_idle(replica, partial(history.tables.times, span, api))
        await asyncio.sleep(0)


async def _row_times(
    replica: ServerReplica, revisions: Revisions
) -> AsyncIterator[list[TimedChange]]:
    changes = row_times(revisions)
    while True:
        if replica.mvcc.revisions is not revisions:
            raise HistoryUnavailable(_REPLACED_MEANWHILE)
        if not (part := list(islice(changes, _SLICE_CHANGES))):
            return
        yield list(dict.fromkeys(part))
        await asyncio.sleep(0)


async def changes_between(
    replica: ServerReplica, query: HistoryQuery, states: States
) -> tuple[int, ...]:
    """Returns revisions that have changed the query's keys, unless these are equal in all `states`.

    Of many revisions, it returns the outermost. Raises HistoryUnavailable.
    """
    if states.first >= states.last:
        return ()
    if query.api == V2:
        return outermost(await v2_changes_between(replica, query, states))
    changed_at = await _v3_changes_between(replica, query, states)
    if _needs_table(replica.mvcc.revisions):
        history = replica.key_history
        for span in await read_when_storage_idle(replica, history.spans):
            for change in await read_when_storage_idle(replica, partial(history.read, span)):
                is_between = change.api == V3 and states.first < change.revision <= states.last
                if is_between and _selects(query, change.key):
                    changed_at.add(change.revision)
            await asyncio.sleep(0)
    return outermost(changed_at)


async def _v3_changes_between(
    replica: ServerReplica, query: HistoryQuery, states: States
) -> set[int]:
    revisions = replica.mvcc.revisions
    changed_at: set[int] = set()
    count = 0
    differs = False
    next_key: bytes | None
    next_key, end = bounds(*key_range(query))
    while next_key is not None:
        if replica.mvcc.revisions is not revisions:
            raise HistoryUnavailable(_REPLACED_MEANWHILE)
        items, next_key = revisions.visit(next_key, end, 0, _SLICE_KEYS)
        for item in items:
            if revision_of(item.last) > states.first and _selects(query, item.key):
                stamps = _stamps_in(item, states)
                changed_at.update(map(revision_of, stamps[1:]))
                count += len(stamps) - 1
                differs = differs or count > _MAX_COMPARED_CHANGES or _differ(revisions, stamps)
        await asyncio.sleep(0)
    return changed_at if differs else set()


def _selects(query: HistoryQuery, key: bytes) -> bool:
    if query.scan and not (query.scan.contains in key and key.endswith(query.scan.suffix)):
        return False
    return key.startswith(query.key) if query.below else key == query.key


def _stamps_in(item: Item, states: States) -> list[int]:
    """Returns a key's stamp in the first state, followed by those of its changes up to the last."""
    later = range(start_of(states.first + 1), start_of(states.last + 1))
    stamps = chain(item.older_stamps, (item.last,))
    return [item.before(later.start), *(stamp for stamp in stamps if stamp in later)]


def _differ(revisions: Revisions, stamps: list[int]) -> bool:
    def content(stamp: int) -> tuple[bytes, int] | None:
        if is_deletion(stamp):
            return None
        fields = fields_of(revisions.kv(stamp))
        return fields.value, fields.lease

    return len(stamps) > 1 and any(old != new for old, new in pairwise(map(content, stamps)))
