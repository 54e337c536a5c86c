"""Uploads what a stopping member has applied, and no leader has shipped yet.

Every member does so, because the leader may have stopped first, and a write is acknowledged only by
a member that has applied it. Segments may overlap, so this needs no quorum.
"""

import asyncio
from functools import partial

from msgspec.structs import replace

from vard_http._backup.continuous.backlog import Backlog
from vard_http._backup.continuous.observer import observe
from vard_http._backup.continuous.pieces import SEGMENT, Piece, segments_after
from vard_http._backup.continuous.segment import VERSION, SegmentHeader, write_segment
from vard_http._backup.continuous.timeline import TimelineFiles
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.times import truncate_time
from vard_http._backup.locations.transfer import Destination
from vard_http._backup.recovery.write_times import write_time
from vard_http._backup.scheduled.threads import store_in_thread
from vard_http._backup.scheduled.unverified import listing_pauses
from vard_http._replica import ServerReplica
from vard_http._util import threads


async def ship_last_segment(
    replica: ServerReplica, backlog: Backlog, destination: Destination
) -> None:
    """Uploads the entries that a stopping member has and the backup still lacks.

    The member must have closed its clients' connections. Raises TransferError and OSError.
    """
    now = observe(replica, backlog)
    is_leader = replica.is_ready_leader
    progress = replica.machine.backup.progress
    if progress.index < backlog.after:
        raise TransferError(f"the entries after {progress.index} are no longer in memory")
    records = backlog.records_after(progress.index)
    # Even without a write, the leader's segment shows that there was none until now.
    if not any(is_leader or write_time(replica.machine, record) for record in records):
        return
    files = TimelineFiles(destination.location, progress.cluster_id, progress.timeline)
    last = await _last_piece(files)
    for seconds in listing_pauses(destination.location) if progress.fingerprint else ():
        if last and last.index >= progress.index:
            break
        await asyncio.sleep(seconds)
        last = await _last_piece(files)
    if last is None:
        raise TransferError("the backup location has no full backup")
    if last.index >= now.index:
        return
    if last.index < progress.index or backlog.contradicts(last.index, last.checksum):
        raise TransferError("the files in the backup location do not lead up to them")
    piece = replace(
        last,
        kind=SEGMENT,
        index=now.index,
        time_ns=now.time_ns if is_leader else truncate_time(records[-1].seen_ns),
        revision=now.revision,
        after=progress.index,
        checksum=now.checksum,
        is_first=False,
        is_encrypted=bool(destination.recipients.suffix),
    )
    header = SegmentHeader(
        VERSION,
        piece.stem,
        progress.checksum,
        replica.key_history.buffer.excluded,
        backlog.complete_ns,
    )
    await store_in_thread(write_segment(header, records), partial(destination.store, piece.name))


async def _last_piece(files: TimelineFiles) -> Piece | None:
    """Returns the end of the newest full backup and the segments that continue it."""
    full, segments = await threads.in_thread(files.newest)
    if full is None:
        return None
    *_, last = full, *segments_after(full.index, segments)
    return last
