"""Compares the copy with the source by HashKV, which covers all uncompacted revisions."""

import asyncio
import time
from typing import Final

from vard_http.pb import administration as admin
from vard_http.pb import messages as pb
from vard_http.standby.errors import Diverged
from vard_http.standby.local import LocalCopy
from vard_http.standby.source import ALL_KEYS, MAX_MESSAGE_BYTES, Connection, header_of
from vard_http.statemachine.mvcc.keys.etcd_rows import hash_kv
from vard_http.statemachine.mvcc.keys.keyvalue import key_of
from vard_http.statemachine.mvcc.keys.stamps import count_fitting, numbers_of, sizes_of
from vard_http.statemachine.mvcc.standby import commands
from vard_http.statemachine.mvcc.standby.state import Phase
from vard_http.util.units import NANOSECONDS_PER_SECOND
from vard_http.web.scans import pinned, scan, timed

MIN_INTERVAL_SECONDS: Final = 5.0

HASHED_BYTES_PER_SECOND: Final = 512 << 10
"""The interval grows with the data, so that the source hashes no more than this on average."""

IDLE_INTERVAL_SECONDS: Final = 600.0
"""Data that has not changed is compared again after this much longer."""

MAX_NAMED_KEYS: Final = 20

_REST_FACTOR: Final = 3
_PAGE_KEYS: Final = 500
_PAGE_BYTES: Final = MAX_MESSAGE_BYTES // 64


async def verify_regularly(local: LocalCopy, connection: Connection) -> None:
    while True:
        state = local.state
        interval = MIN_INTERVAL_SECONDS + local.store.size / HASHED_BYTES_PER_SECOND
        is_idle = state.verified_revision == local.revision and not local.progress.hash_problem
        age = abs(local.now_ns() - state.verified_at_ns) / NANOSECONDS_PER_SECOND
        if state.phase is Phase.FOLLOWING and age >= interval + is_idle * IDLE_INTERVAL_SECONDS:
            await verify(local, connection, rest_factor=_REST_FACTOR)
            await asyncio.sleep(interval)
        else:
            await asyncio.sleep(MIN_INTERVAL_SECONDS / 10)


async def verify(
    local: LocalCopy, connection: Connection, revision: int = 0, *, rest_factor: int = 0
) -> None:
    """Compares at `revision`, or at the source's current one once the copy has reached that.

    Raises Diverged if keys differ. A difference in past revisions alone ends with the next
    compaction, so it is only reported.
    """
    with pinned(local.store):
        started_ns = local.now_ns()
        await local.observe(connection)
        timeout = await connection.scan_seconds()
        request = admin.HashKVRequest(revision)
        theirs = await connection.call("Maintenance/HashKV", request, admin.HashKVResponse, timeout)
        is_current = not revision
        revision = revision or header_of(theirs).revision
        await local.until(lambda: local.revision >= revision)
        checksum = 0
        slices = hash_kv(local.revisions, revision, theirs.compact_revision)
        async for running, seconds in scan(local.replica, timed(slices, time.monotonic)):
            checksum = running
            await asyncio.sleep(seconds * rest_factor)
        if checksum != theirs.hash:
            local.progress.hash_problem = f"the hashes differ at revision {revision}"
            await compare_keys(local, connection, revision)
            local.progress.hash_problem += ", but only in past values: compact the source"
            return
    local.progress.hash_problem = ""
    if theirs.compact_revision > local.revisions.compacted:
        await local.propose(commands.Compact(theirs.compact_revision))
    if is_current and revision >= local.state.verified_revision:
        await local.update(Phase.FOLLOWING, verified_revision=revision, verified_at_ns=started_ns)


async def compare_keys(local: LocalCopy, connection: Connection, revision: int) -> None:
    """Raises Diverged with the first keys that differ. The copy must keep `revision` meanwhile."""
    revisions = local.revisions
    different: list[bytes] = []
    first: bytes | None = ALL_KEYS
    while first is not None and len(different) < MAX_NAMED_KEYS:
        stamps, end = revisions.stamps_at(first, None, revision, _PAGE_KEYS)
        count = count_fitting(sizes_of(stamps), _PAGE_BYTES)
        if count < len(stamps):
            end = key_of(revisions.kv(stamps[count]))
        ours = set(revisions.rows.kvs(numbers_of(stamps[:count])))
        request = pb.RangeRequest(first, end or ALL_KEYS, count + MAX_NAMED_KEYS, revision)
        page = await connection.call("KV/Range", request, pb.RangeResponse)
        different += sorted({key_of(kv) for kv in ours.symmetric_difference(page.kvs)})
        first = end
    if different:
        reason = "the source was restored, or one side is damaged"
        raise Diverged(f"the keys differ at revision {revision}: {reason}", different)
