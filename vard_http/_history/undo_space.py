"""Tells `vardctl undo` before its first write whether all of its writes will fit.

A deleted value counts toward the quota until it is compacted, so an undo may need a compaction. But
an interrupted undo can be repeated only if the key history keeps what that compaction frees.
"""

import asyncio
from typing import Any, Final

from msgspec.structs import replace

from vard_http._api.http.service import Service
from vard_http._history.queries import revision_of_query
from vard_http._history.request import HistoryQuery, key_range
from vard_http._protobuf.messages import AlarmType
from vard_http._replica import ServerReplica
from vard_http._replica.maintenance.history_limits import spare_disk_bytes
from vard_http._statemachine.key_history import DeletionLimits
from vard_http._statemachine.mvcc.bulk_writes import BulkWrite, Fit
from vard_http._statemachine.mvcc.keys.ages import OldRows
from vard_http._statemachine.mvcc.keys.key_index import bounds
from vard_http._statemachine.mvcc.keys.obsolete import ROW_OVERHEAD_BYTES
from vard_http._statemachine.mvcc.keys.stamps import (
    is_deletion,
    revision_of,
    size_of,
    start_of,
)

_SLICE_ROWS: Final = 2000


async def check_space(service: Service, query: HistoryQuery, writes: BulkWrite) -> dict[str, Any]:
    """Checks whether `writes` fit, and returns the body of the response.

    The body has the `obstacle`, if any, and the store's `size`.
    """
    return {"obstacle": await _obstacle(service, query, writes), "size": service.replica.mvcc.size}


async def _obstacle(service: Service, query: HistoryQuery, writes: BulkWrite) -> str | None:
    replica = service.replica
    fit = await service.v3_fit(query.key, writes)
    if writes.added > replica.quota.disk_room_bytes:
        return "disk"
    if fit is Fit.EXCEEDS_MEMORY:
        return "memory"
    if fit is Fit.EXCEEDS_QUOTA:
        return "quota"
    if fit is not Fit.FITS and not await _survives_compaction(replica, query, writes):
        return "memory" if fit is Fit.COMPACTS_FOR_MEMORY else "quota"
    if fit is Fit.NEEDS_COMPACTION:
        return "old-revisions"
    return "alarm" if replica.mvcc.alarms.has(AlarmType.NOSPACE) else None


async def _last_older_than(replica: ServerReplica, age_ns: int) -> int:
    revisions = replica.mvcc.revisions
    now = replica.clock.time_ns()
    old = OldRows()
    while old.advance(revisions.rows, revisions.next_number, now, age_ns, _SLICE_ROWS):  # noqa: ASYNC110
        await asyncio.sleep(0)
    return old.revision


async def _survives_compaction(
    replica: ServerReplica, query: HistoryQuery, writes: BulkWrite
) -> bool:
    """Returns True only if the history would keep every old value that the query finds now.

    Unprotected rows are dropped oldest first, so it has to hold those of all keys since then.
    """
    revisions = replica.mvcc.revisions
    rules = replica.v3.history_rules
    then = revision_of_query(revisions, query)
    first, end = bounds(*key_range(query))
    expired = await _last_older_than(replica, rules.max_age_ns)
    unprotected = await _last_older_than(replica, rules.deletion_age_ns)
    if spare_disk_bytes(replica, writes.added) < 0:
        rules = replace(rules, deletions=DeletionLimits())

    size = max(0, writes.added - writes.growth)  # The undo makes old revisions too.
    count = 0
    needs_unprotected = False
    for number, row in enumerate(revisions.obsolete.after_compaction(rules, unprotected)):
        if number % _SLICE_ROWS == 0:
            await asyncio.sleep(0)
        if row is None or row.changed_at <= then:
            continue
        key = row.item.key
        # A later row of such a key counts too, because it takes the old value with it.
        existed = not is_deletion(row.item.before(start_of(then + 1)))
        is_needed = existed and first <= key and (end is None or key < end)
        if rules.hides(key, row.changed_at):
            if is_needed and max(revisions.compacted, revision_of(row.stamp)) <= then:
                return False
        elif is_needed and row.revision <= expired:
            return False
        else:
            size += size_of(row.stamp) + ROW_OVERHEAD_BYTES
            count += 1
            needs_unprotected |= is_needed
    return not needs_unprotected or rules.holds(size, count)
