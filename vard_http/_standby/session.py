"""Follows one member of the source until anything fails.

Nothing is copied before the member has shown that it continues the copy's history.
"""

import asyncio
from contextlib import aclosing
from typing import Final

from vard_http._dial.grpc import Call
from vard_http._protobuf import messages as pb
from vard_http._standby import backlog
from vard_http._standby.errors import Diverged, Interrupted
from vard_http._standby.events import EventCopier
from vard_http._standby.fence import Fence, abort
from vard_http._standby.local import REPLACED, LocalCopy
from vard_http._standby.reconciler import POLL_SECONDS, Reconciler
from vard_http._standby.seeding import seed
from vard_http._standby.source import ALL_KEYS, SourceConnection, header_of
from vard_http._standby.spool import Spool
from vard_http._standby.tasks import first_of, now
from vard_http._standby.verification import (
    compare_keys,
    is_cheap_to_hash,
    verify,
    verify_regularly,
)
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.state import Phase
from vard_http._util.logger import Logger

log = Logger("standby")

SAMPLE_SECONDS: Final = 0.25
STALL_SECONDS: Final = 30.0


class StandbySession:
    def __init__(self, local: LocalCopy, connection: SourceConnection) -> None:
        self._local = local
        self._connection = connection
        self._reconciler = Reconciler(local, connection)
        self._fence = Fence(local, connection, self._reconciler)

    async def run(self, *, needs_snapshot: bool) -> None:
        local = self._local
        connection = self._connection
        header = await local.observe(connection)
        if header.cluster_id == local.replica.cluster_id:
            # Patroni, for one, rejects a lower term under the same ID.
            raise Interrupted(
                "it has the standby's own cluster ID: create the standby again, with another"
                " --initial-cluster-token"
            )
        # After this entry, no proposal of an earlier session can still take effect.
        await local.propose(commands.Discard())
        await local.update(source_id=header.cluster_id)
        await self._fence.remove_if_late()
        compacted = await connection.compacted_beyond(FIRST_REVISION)
        if max(compacted, FIRST_REVISION) < local.revisions.compacted:
            raise Diverged(f"{REPLACED}: it has revisions that it had compacted")
        needs_snapshot |= compacted > local.revision or not local.state.is_seeded
        needs_snapshot = needs_snapshot or await backlog.is_too_large(local, connection, compacted)
        if needs_snapshot and local.is_in_takeover:
            await abort(local, "the standby has fallen too far behind")
            return
        local.progress.is_seeding = needs_snapshot
        if needs_snapshot and now() < local.progress.next_snapshot_at:
            local.progress.problem = "the standby waits before it takes a snapshot"
            await first_of(local.governor.until_snapshot_is_due(), self._measure_lag())
        # Short calls would time out behind the events on a slow link.
        async with connection.source.connect(connection.url) as bulk:
            current = (await local.observe(bulk)).revision
            start = current + 1 if needs_snapshot else local.revision
            async with (
                bulk.stream("Watch/Watch", pb.WatchResponse) as watch,
                aclosing(Spool(watch, local.replica)) as spool,
            ):
                await watch.send(pb.WatchRequest(pb.WatchCreateRequest(ALL_KEYS, ALL_KEYS, start)))
                if needs_snapshot:
                    # Once the watch exists, whatever it might omit is in the snapshot.
                    await watch.receive()
                spool.start()
                await first_of(
                    self._copy(watch, spool, compacted, needs_snapshot=needs_snapshot),
                    backlog.limit(local, connection, spool, start),
                )

    async def _measure_lag(self) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            await self._local.observe(self._connection)

    async def _copy(
        self, watch: Call[pb.WatchResponse], spool: Spool, compacted: int, *, needs_snapshot: bool
    ) -> None:
        if needs_snapshot:
            await seed(self._local, self._connection)
            self._local.progress.is_seeding = False
        events = EventCopier(self._local, self._connection)
        if needs_snapshot or await self._compare(compacted):
            events.has_compared.set()
        await first_of(
            events.run(spool),
            self._sample(watch, events.has_compared),
            self._copy_the_rest(events.has_compared),
        )

    async def _compare(self, compacted: int) -> bool:
        """Compares the copy with the source, by hash or key by key.

        Returns False if the comparison is left to the first revision of the watch.
        """
        local = self._local
        connection = self._connection
        # There, HashKV fails or describes an earlier compaction, and a watch is incomplete.
        is_at_compaction = local.revision == compacted
        was_resumed = not local.state.source_term
        has_no_event = local.revision == FIRST_REVISION
        if not is_at_compaction and await is_cheap_to_hash(local, connection):
            await verify(local, connection, local.revision)
        elif is_at_compaction or was_resumed or has_no_event:
            local.progress.problem = "the standby is being compared with the source"
            await compare_keys(local, connection, local.revision)
        else:
            return False
        return True

    async def _sample(self, watch: Call[pb.WatchResponse], has_compared: asyncio.Event) -> None:
        """Measures the lag, and notices a member without a quorum and a watch that is stuck."""
        local = self._local
        previous = None
        moved_at = now()
        while True:
            header = await local.observe(self._connection)
            position = (local.revision, local.revisions.staged, watch.unread_bytes)
            is_current = has_compared.is_set() and header.revision <= local.revision
            if is_current or position != previous:
                previous = position
                moved_at = now()
            elif now() - moved_at > STALL_SECONDS:
                raise Interrupted("the watch delivers no events")
            await asyncio.sleep(SAMPLE_SECONDS)

    async def _copy_the_rest(self, has_compared: asyncio.Event) -> None:
        await has_compared.wait()
        self._local.progress.problem = ""
        log.info("following", source=self._connection.url, revision=self._local.revision)
        await first_of(
            verify_regularly(self._local, self._connection),
            self._reconciler.run(),
            self._fence.run(),
            self._track_cluster(),
        )

    async def _track_cluster(self) -> None:
        local = self._local
        connection = self._connection
        was_follower = False
        while True:
            term = (await local.observe(connection)).raft_term
            members = await connection.members()
            await local.update(Phase.FOLLOWING, source_term=term, source_members=members)
            await self._fence.remove_if_late()
            status = await connection.status()
            is_leader = status.leader == header_of(status).member_id
            if is_leader and was_follower and len(members) > 1 and not local.is_in_takeover:
                return  # The next session prefers a follower.
            was_follower = not is_leader
            await asyncio.sleep(POLL_SECONDS)
