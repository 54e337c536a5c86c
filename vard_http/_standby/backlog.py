"""Keeps the standby from watching revisions that are too expensive for the source to send.

For each 1,000 revisions of a watch that is behind, etcd reads its whole backlog into memory, under
the lock that writes need. A large backlog therefore comes from a snapshot. No RPC tells its size,
so that is estimated from how much the source has grown since the copy was last complete.
"""

import asyncio
from typing import Final

from vard_http._dial.grpc import CallFailed
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode
from vard_http._standby.errors import SnapshotNeeded
from vard_http._standby.local import LocalCopy
from vard_http._standby.source import ALL_KEYS, SourceConnection, header_of
from vard_http._standby.spool import Spool
from vard_http._statemachine.mvcc.standby.state import Phase, StandbyState

MAX_BYTES: Final = 48 << 20
"""etcd reads this much in about a tenth of a second."""

POLL_SECONDS: Final = 0.5

_REVISION_COST_BYTES: Final = 1 << 10
"""Decoding a revision takes as long as copying this many bytes."""

_LARGEST_REVISION_BYTES: Final = 2 << 20
_BUFFERED_REVISIONS: Final = 128
"""etcd queues this many responses for a watch before it has to read any again."""

_REVISIONS_PER_RESPONSE: Final = 1000
_SIZE_TOLERANCE_BYTES: Final = MAX_BYTES // 6


def expected_source_bytes(state: StandbyState, copy_bytes: int) -> int:
    """Returns a low estimate of what a copy of this size takes up in the source."""
    if copy_bytes < state.copy_bytes:
        return state.source_bytes * copy_bytes // state.copy_bytes
    return state.source_bytes + copy_bytes - state.copy_bytes


async def is_too_large(local: LocalCopy, connection: SourceConnection, compacted: int) -> bool:
    status = await connection.status()
    missed = max(0, header_of(status).revision - local.revision)
    growth = status.dbSizeInUse - expected_source_bytes(local.state, _size_at(local, compacted))
    size = min(max(0, growth), missed * _LARGEST_REVISION_BYTES)
    return size + missed * _REVISION_COST_BYTES > MAX_BYTES


def _size_at(local: LocalCopy, compacted: int) -> int:
    """Estimates the copy's size after a compaction that has made room for the backlog."""
    revisions = local.revisions
    if compacted <= max(0, revisions.compacted) or not revisions.readable_rows:
        return revisions.size
    obsolete = 1 - revisions.count(ALL_KEYS, ALL_KEYS) / revisions.readable_rows
    share = (compacted - revisions.compacted) / (revisions.revision - revisions.compacted)
    return int(revisions.size * (1 - obsolete * share))


async def record_sizes(local: LocalCopy, connection: SourceConnection) -> None:
    """Relates the sizes of both sides at one revision, for a later `is_too_large`."""
    status = await connection.status()
    if local.governor.is_taking_snapshot or not local.is_upgraded:
        return
    await local.until(lambda: local.revision >= header_of(status).revision)
    size = local.revisions.size
    if abs(status.dbSizeInUse - expected_source_bytes(local.state, size)) > _SIZE_TOLERANCE_BYTES:
        await local.update(Phase.FOLLOWING, source_bytes=status.dbSizeInUse, copy_bytes=size)


async def limit(local: LocalCopy, connection: SourceConnection, spool: Spool, start: int) -> None:
    """Ends the watch once it falls too far behind, as on a slow link. Runs until cancelled."""
    try:
        await _until_harmful(local, connection, spool, start)
        spool.end(SnapshotNeeded("the watch is so far behind that it would slow the source down"))
    except CallFailed as error:
        spool.end(error)  # A seeding in progress can still complete.
    await asyncio.Event().wait()


async def _until_harmful(
    local: LocalCopy, connection: SourceConnection, spool: Spool, start: int
) -> None:
    received = start - 1
    received_bytes = 0
    revision_bytes = 0
    while True:
        await asyncio.sleep(POLL_SECONDS)
        current = (await connection.header()).revision
        total_bytes = spool.received_bytes
        newest = local.revision
        if current - newest > _BUFFERED_REVISIONS:
            newest = await asyncio.to_thread(_last_revision_in, spool.newest)
        if newest > received:
            revision_bytes = (total_bytes - received_bytes) // (newest - received)
            received, received_bytes = newest, total_bytes
        behind = current - received - _BUFFERED_REVISIONS
        # The margin keeps a watch that `is_too_large` has just allowed.
        if behind * (revision_bytes + _REVISION_COST_BYTES) > 2 * MAX_BYTES:
            return
        if behind > _REVISIONS_PER_RESPONSE and await local.governor.is_stalled(connection):
            return


def _last_revision_in(message: bytes) -> int:
    events = decode(pb.WatchResponse, message).events
    return decode(pb.KeyValue, decode(pb.Event, events[-1]).kv or b"").mod_revision if events else 0
