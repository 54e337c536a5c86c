"""Compares the copy with the source.

HashKV covers all uncompacted revisions, but blocks the member's writes while it runs, and cannot
be cancelled. So a large store has only its current keys compared, page by page.
"""

import asyncio
from typing import Final

from vard_http._api.common.scans import pinned, scan, timed
from vard_http._dial.grpc import CallFailed
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._standby.errors import Diverged
from vard_http._standby.local import LocalCopy
from vard_http._standby.progress import Comparison
from vard_http._standby.source import ALL_KEYS, SourceConnection, header_of
from vard_http._standby.tasks import now
from vard_http._statemachine.mvcc.keys.etcd_rows import hash_kv
from vard_http._statemachine.mvcc.keys.keyvalue import key_of
from vard_http._statemachine.mvcc.keys.stamps import count_fitting, numbers_of, sizes_of
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.state import Phase
from vard_http._util.units import NANOSECONDS_PER_SECOND

MIN_INTERVAL_SECONDS: Final = 5.0

HASHED_BYTES_PER_SECOND: Final = 512 << 10
"""The interval grows with the data, so that the source reads no more than this on average."""

IDLE_INTERVAL_SECONDS: Final = 600.0
"""Data that has not changed is compared again after this much longer."""

COMPARISON_INTERVAL_SECONDS: Final = 24 * 3600.0
"""A comparison of keys downloads the whole store, whereas a hash takes a few bytes."""

MAX_HASHED_BYTES: Final = 16 << 20
"""etcd hashes this much in under a tenth of a second."""

MAX_NAMED_KEYS: Final = 20

_REST_FACTOR: Final = 3
_PAGE_KEYS: Final = 500
_PAGE_BYTES: Final = 256 << 10


async def verify_regularly(local: LocalCopy, connection: SourceConnection) -> None:
    while True:
        state = local.state
        interval = MIN_INTERVAL_SECONDS + local.store.size / HASHED_BYTES_PER_SECOND
        is_idle = state.verified_revision == local.revision and not local.progress.hash_problem
        age = abs(local.now_ns() - state.verified_at_ns) / NANOSECONDS_PER_SECOND
        if state.phase is Phase.FOLLOWING and age >= interval + is_idle * IDLE_INTERVAL_SECONDS:
            if await is_cheap_to_hash(local, connection):
                await verify(local, connection, rest_factor=_REST_FACTOR)
            elif (
                age >= COMPARISON_INTERVAL_SECONDS
                or _has_compacted_mismatch(local)
                # A takeover would continue it, and rely on pages that were compared hours ago.
                or local.progress.comparison is not None
            ):
                await verify_keys(local, connection, valid_seconds=interval)
            await asyncio.sleep(interval)
        else:
            await asyncio.sleep(MIN_INTERVAL_SECONDS / 10)


def _has_compacted_mismatch(local: LocalCopy) -> bool:
    progress = local.progress
    return (
        bool(progress.hash_problem) and local.revisions.compacted >= progress.hash_problem_revision
    )


async def is_cheap_to_hash(local: LocalCopy, connection: SourceConnection) -> bool:
    if local.store.size > MAX_HASHED_BYTES:
        return False
    # The copy may be behind. bbolt's pages are about half full.
    return (await connection.status()).dbSizeInUse <= 2 * MAX_HASHED_BYTES


async def verify(
    local: LocalCopy, connection: SourceConnection, revision: int = 0, *, rest_factor: int = 0
) -> None:
    """Compares hashes at `revision`, or at the source's current one once the copy has that.

    Raises Diverged if keys differ. A difference in past revisions alone ends with the next
    compaction, so it is only reported.
    """
    with pinned(local.store):
        started_ns = local.now_ns()
        await local.observe(connection)
        timeout = await connection.scan_seconds()
        request = admin.HashKVRequest(revision)
        async with local.governor.step(connection):
            theirs = await connection.call(
                "Maintenance/HashKV", request, admin.HashKVResponse, timeout
            )
        is_current = not revision
        revision = revision or header_of(theirs).revision
        await local.until(lambda: local.revision >= revision)
        checksum = 0
        slices = hash_kv(local.revisions, revision, theirs.compact_revision)
        async for running, seconds in scan(
            local.replica, timed(slices, local.replica.clock.monotonic)
        ):
            checksum = running
            await asyncio.sleep(seconds * rest_factor)
        if checksum != theirs.hash:
            local.progress.hash_problem = f"the hashes differ at revision {revision}"
            local.progress.hash_problem_revision = revision
            await compare_keys(local, connection, revision)
            local.progress.hash_problem += ", but only in past values: compact the source"
            return
    local.progress.hash_problem = ""
    if theirs.compact_revision > local.revisions.compacted:
        await local.propose(commands.Compact(theirs.compact_revision))
    if is_current and revision >= local.state.verified_revision:
        await local.update(
            Phase.FOLLOWING,
            verified_revision=revision,
            verified_at_ns=started_ns,
            has_compared_keys_only=False,
        )


async def verify_keys(
    local: LocalCopy, connection: SourceConnection, *, valid_seconds: float
) -> None:
    """Compares all current keys, unless that was done in the last `valid_seconds`.

    Each page is read at the copy's revision of that moment, so no compaction makes it start again.
    Raises Diverged.
    """
    progress = local.progress
    asked_at = now()
    async with local.comparison_lock:
        if progress.compared_at is not None and asked_at - progress.compared_at < valid_seconds:
            return
        comparison = progress.comparison or Comparison(local.now_ns(), local.revision, ALL_KEYS)
        while end := await _verify_page(local, connection, comparison.next_key):
            progress.comparison = comparison = comparison._replace(next_key=end)
        progress.comparison = None
        await local.update(
            Phase.FOLLOWING,
            verified_revision=comparison.revision,
            verified_at_ns=comparison.started_ns,
            has_compared_keys_only=local.is_upgraded,
        )
        progress.compared_at = now()
        if _has_compacted_mismatch(local):
            progress.hash_problem = ""


async def _verify_page(
    local: LocalCopy, connection: SourceConnection, first: bytes
) -> bytes | None:
    """Compares one page of keys, and raises Diverged if any differ.

    Returns the key to continue from, or None after the last page.
    """
    await local.until(lambda: not local.is_in_takeover)
    revision = local.revision
    try:
        different, end = await _compare_page(local, connection, revision, first)
    except CallFailed as error:
        if "required revision" not in str(error):
            raise
        # The copy is behind the member's compaction, or the member is behind the copy.
        current = (await local.observe(connection)).revision
        await local.until(lambda: local.revision >= current)
        return first
    _require_none(different, revision)
    return end


async def compare_keys(local: LocalCopy, connection: SourceConnection, revision: int) -> None:
    """Raises Diverged with the first keys that differ. The copy must keep `revision` meanwhile."""
    different: list[bytes] = []
    first: bytes | None = ALL_KEYS
    while first is not None and len(different) < MAX_NAMED_KEYS:
        found, first = await _compare_page(local, connection, revision, first)
        different += found
    _require_none(different, revision)


async def _compare_page(
    local: LocalCopy, connection: SourceConnection, revision: int, first: bytes
) -> tuple[list[bytes], bytes | None]:
    """Returns the keys that differ in the page from `first` on, and where the next page begins.

    The copy's keys bound the page, because etcd visits a whole range in spite of a limit.
    """
    revisions = local.revisions
    stamps, end = revisions.stamps_at(first, None, revision, _PAGE_KEYS)
    count = count_fitting(sizes_of(stamps), _PAGE_BYTES)
    if count < len(stamps):
        end = key_of(revisions.kv(stamps[count]))
    ours = set(revisions.rows.kvs(numbers_of(stamps[:count])))
    limit = count + MAX_NAMED_KEYS
    request = pb.RangeRequest(first, end or ALL_KEYS, limit, revision, serializable=True)
    async with local.governor.step(connection):
        page = await connection.call("KV/Range", request, pb.RangeResponse)
    return sorted({key_of(kv) for kv in ours.symmetric_difference(page.kvs)}), end


def _require_none(different: list[bytes], revision: int) -> None:
    if different:
        reason = "the source was restored, or one side is damaged"
        raise Diverged(f"the keys differ at revision {revision}: {reason}", different)
