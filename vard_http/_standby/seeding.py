"""Brings the copy to the state of a snapshot, in one step as far as any reader can tell.

Only the rows after the copy's revision go through the log. The earlier ones are compared, which
shows whether the snapshot continues the copy's history.
"""

import asyncio
from collections.abc import AsyncIterator, Container
from typing import Final

from vard_http._standby.errors import Diverged
from vard_http._standby.local import REPLACED, LocalCopy, in_entries
from vard_http._standby.snapshot import Snapshot, download
from vard_http._standby.source import SourceConnection
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION, Revisions
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.commands import Change
from vard_http._util.logger import Logger

log = Logger("standby")

_KEYS_PER_SLICE: Final = 2000


async def seed(local: LocalCopy, connection: SourceConnection) -> None:
    after = local.revision
    is_first = after == FIRST_REVISION
    at_ns = 0 if is_first else local.replica.change_time_ns()
    staged = 0

    async def stage(entries: AsyncIterator[list[Change]]) -> None:
        nonlocal staged
        async for changes in entries:
            await local.propose(commands.Stage(after, staged, at_ns, changes))
            staged += len(changes)
            local.progress.problem = "the source's snapshot is being loaded"

    term = (await local.observe(connection)).raft_term
    log.info("seeding from a snapshot", source=connection.url, after_revision=after)
    local.progress.problem = "the source's snapshot is being downloaded"
    async with download(local, connection) as snapshot:
        if not is_first:
            survivors = await _compare(local.revisions, snapshot)
            if snapshot.compacted > after:
                await stage(_deletions(local.revisions, survivors))
            del survivors
        await stage(snapshot.changes(after))
        # No key may become readable before the permissions that protect it.
        await local.propose(await asyncio.to_thread(snapshot.accounts))
        await local.set_leases(await asyncio.to_thread(snapshot.ttls))
    local.progress.comparison = local.progress.compared_at = None
    await local.update(verified_at_ns=0)
    await local.commit(
        commands.Commit(after, staged, snapshot.revision, snapshot.compacted, snapshot.bumped_to)
    )
    await local.update(is_seeded=True, source_term=term)
    log.info("seeded", revision=snapshot.revision, rows=staged)


async def _compare(revisions: Revisions, snapshot: Snapshot) -> set[bytes]:
    """Returns the copy's keys that have a row up to the snapshot's compaction. Raises Diverged."""
    after = revisions.revision
    survivors = set()
    different = set()
    async for changes in snapshot.changes(0):
        revisions.preload_keys(change.key for change in changes if change.revision <= after)
        for change in changes:
            item = revisions.get_live(change.key)
            if item is not None and change.revision <= snapshot.compacted:
                survivors.add(item.key)
            if change.revision <= after:
                # Only a key's last such row counts. A compaction never leaves earlier ones alone.
                if revisions.newest(item) == change.kv if item else not change.version:
                    different.discard(change.key)
                else:
                    different.add(change.key)
            elif change.version and change.created <= after:
                is_same_key = item is not None and item.created == change.created
                if not (item and is_same_key and item.version < change.version):
                    different.add(change.key)
    if snapshot.bumped_to > revisions.bumped_to:
        raise Diverged(f"{REPLACED}: its revision was raised to {snapshot.bumped_to}")
    if different or snapshot.revision < after:
        reason = f"{REPLACED}: its snapshot does not continue revision {after}"
        raise Diverged(reason, sorted(different))
    return survivors


async def _deletions(
    revisions: Revisions, survivors: Container[bytes]
) -> AsyncIterator[list[Change]]:
    """Yields the deletions that the source has compacted away, at the first missed revision."""
    first: bytes | None = b""
    while first is not None:
        items, first = revisions.visit(first, None, revisions.end, _KEYS_PER_SLICE)
        keys = [item.key for item in items if item.key not in survivors]
        for changes in in_entries(Change(key, revisions.revision + 1) for key in keys):
            yield changes
        await asyncio.sleep(0)
