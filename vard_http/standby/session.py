"""Follows one member of the source until anything fails.

Nothing is copied before the member has shown that it continues the copy's history.
"""

import asyncio
import time
from contextlib import aclosing
from typing import Final

from vard_http.dial.grpc import Call
from vard_http.pb import messages as pb
from vard_http.standby.errors import Diverged, Interrupted
from vard_http.standby.events import EventCopier
from vard_http.standby.fence import Fence, abort
from vard_http.standby.local import REPLACED, LocalCopy
from vard_http.standby.reconciler import POLL_SECONDS, Reconciler
from vard_http.standby.seeding import seed
from vard_http.standby.source import ALL_KEYS, Connection
from vard_http.standby.spool import Spool
from vard_http.standby.tasks import first_of
from vard_http.standby.verification import compare_keys, verify, verify_regularly
from vard_http.statemachine.mvcc.keys.revisions import FIRST_REVISION
from vard_http.statemachine.mvcc.standby import commands
from vard_http.statemachine.mvcc.standby.state import Phase
from vard_http.util.logger import Logger

log = Logger("standby")

SAMPLE_SECONDS: Final = 0.25
STALL_SECONDS: Final = 30.0

MAX_WATCHED_BACKLOG: Final = 50_000
"""More revisions come from a snapshot: etcd reads the whole backlog to send each 1,000."""

SMALL_STORE_BYTES: Final = 16 << 20
"""Such a store is hashed on every connection. Of a larger one, the last revision is compared."""


class Session:
    def __init__(self, local: LocalCopy, connection: Connection) -> None:
        self._local = local
        self._connection = connection
        self._reconciler = Reconciler(local, connection)
        self._fence = Fence(local, connection, self._reconciler)

    async def run(self, *, needs_snapshot: bool) -> None:
        local = self._local
        connection = self._connection
        if local.state.phase is Phase.ABORTING:
            await self._fence.remove()
            return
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
        compacted = await connection.compacted_beyond(FIRST_REVISION)
        if max(compacted, FIRST_REVISION) < local.revisions.compacted:
            raise Diverged(f"{REPLACED}: it has revisions that it had compacted")
        is_far_behind = header.revision - local.revision > MAX_WATCHED_BACKLOG
        needs_snapshot |= is_far_behind or compacted > local.revision or not local.state.is_seeded
        if needs_snapshot and local.state.phase is not Phase.FOLLOWING:
            await abort(local, "the standby has fallen too far behind")
            return
        is_compared = needs_snapshot or await self._compare(compacted)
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
                    await self._seed()
                events = EventCopier(local, connection)
                if is_compared:
                    events.has_compared.set()
                await first_of(
                    events.run(spool),
                    self._sample(watch, events.has_compared),
                    self._copy_the_rest(events.has_compared),
                )

    async def _compare(self, compacted: int) -> bool:
        """Returns False if the comparison is left to the first revision of the watch."""
        local = self._local
        if local.revision == compacted:
            # There, HashKV fails or describes an earlier compaction, and a watch is incomplete.
            await compare_keys(local, self._connection, local.revision)
        elif local.store.size <= SMALL_STORE_BYTES or not local.state.verified_revision:
            await verify(local, self._connection, local.revision)
        else:
            return False
        return True

    async def _seed(self) -> None:
        self._local.progress.is_seeding = True
        try:
            await seed(self._local, self._connection)
        finally:
            self._local.progress.is_seeding = False

    async def _sample(self, watch: Call[pb.WatchResponse], has_compared: asyncio.Event) -> None:
        """Measures the lag, and notices a member without a quorum and a watch that is stuck."""
        local = self._local
        previous = None
        moved_at = time.monotonic()
        while True:
            header = await local.observe(self._connection)
            position = (local.revision, local.revisions.staged, watch.unread_bytes)
            is_current = has_compared.is_set() and header.revision <= local.revision
            if is_current or position != previous:
                previous = position
                moved_at = time.monotonic()
            elif time.monotonic() - moved_at > STALL_SECONDS:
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
        while True:
            term = (await self._local.observe(self._connection)).raft_term
            members = await self._connection.members()
            await self._local.update(Phase.FOLLOWING, source_term=term, source_members=members)
            await self._fence.remove_if_late()
            await asyncio.sleep(POLL_SECONDS)
