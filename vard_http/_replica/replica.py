"""`Replica`, which holds the components of a running member and answers for its Raft state.

A Replica appends commands to the Raft log, applies committed entries to its state machine, and
returns their outcomes. Its constructor creates and connects the components that do this work. Each
has its own module, and `loop` decides when they run.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from vard_http._peer import Handshake, InboundConnection, Transport, check
from vard_http._replica.clock import Clock
from vard_http._replica.cluster.components import Membership
from vard_http._replica.context import ReplicaContext
from vard_http._replica.cycle.loop import RaftLoop
from vard_http._replica.cycle.ready_handler import ReplicaReadyHandler
from vard_http._replica.disk.disk import Disk
from vard_http._replica.disk.snapshot_receiver import SnapshotReceiver
from vard_http._replica.disk.writer import StorageWriter
from vard_http._replica.leadership import Leadership
from vard_http._replica.metrics import Metrics, Traffic
from vard_http._replica.peer_clocks import PeerClocks
from vard_http._replica.requests.waiting import WaitingRequests
from vard_http._replica.scheduler import CycleScheduler
from vard_http._replica.settings import ReplicaSettings
from vard_http._statemachine import Cluster, Machine, decode_change_context
from vard_http._storage import Storage
from vard_http._util import clocks
from vard_http._util.logger import Logger
from vard_http.raft import CONFIGURATION, Entry, Raft, decode_data

log = Logger("node")

CATCH_UP_POLL_SECONDS: Final = 0.01


class Replica[M: Machine]:
    """A running member of the cluster. Use it only from within the event loop.

    The APIs write through `proposals` and read through `requests`. They do not use `raft`,
    `transport`, `storage` or `machine`, which are for `_server`, the features and the reports.

    The `finished` future completes when the replica stops by itself. Its result is None after the
    member's removal. Its exception is StorageFailed if the storage failed, UnknownCommand if this
    version is too old for the cluster, and anything else for a bug.
    """

    def __init__(
        self,
        settings: ReplicaSettings,
        raft: Raft,
        storage: Storage,
        machine: M,
        transport: Transport,
        applied: int,
        clock: Clock = clocks,
    ) -> None:
        """Assembles a replica, which does not run until `start`.

        `machine` must hold the state after the entry with the index `applied`.
        """
        self.settings = settings
        self.clock = clock
        self.peer_clocks = PeerClocks(clock)
        self.raft = raft
        self.storage = storage
        self.machine = machine
        self.transport = transport
        self.me = storage.identity.node_id
        self.cluster_id = storage.identity.cluster_id
        self.started = clock.time_ns()
        self.finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.has_started = False
        self.metrics = Metrics()
        self.traffic = Traffic(transport.active_since)

        self.writer = StorageWriter(
            storage, self.metrics, SnapshotReceiver(storage, machine, clock)
        )
        self.scheduler = CycleScheduler(self.writer)
        self.leadership = Leadership(
            clock=clock,
            raft=raft,
            transport=transport,
            metrics=self.metrics,
            schedule=self.scheduler.schedule,
            election_timeout=settings.election_timeout,
        )
        self._context = context = ReplicaContext(
            me=self.me,
            settings=settings,
            clock=clock,
            peer_clocks=self.peer_clocks,
            raft=raft,
            machine=machine,
            transport=transport,
            scheduler=self.scheduler,
            leadership=self.leadership,
            metrics=self.metrics,
            traffic=self.traffic,
            finished=self.finished,
        )
        self.requests = requests = WaitingRequests(context)
        self.disk = disk = Disk(
            context, storage, self.writer, requests.proposals.pending.total_bytes
        )
        membership = Membership(context, requests, lambda: self.applied)
        self.ready_handler = ReplicaReadyHandler(
            context, disk, requests, membership, applied, self.applies_need_storage
        )
        self.raft_loop = RaftLoop(context, disk, requests, membership, self.ready_handler)
        # A burst can start just before a heartbeat is due. The second interval is a margin.
        timing = raft.state.settings
        burst_ms = timing.election_timeout - 2 * timing.heartbeat_interval
        transport.bursts.set_max_delay(burst_ms / 1000)
        transport.register_callbacks(
            on_reply=self.raft_loop.receive, on_removed=membership.presence.on_removed
        )
        transport.has_sent_withdrawn = requests.proposals.has_sent_withdrawn

        # Other packages get these, and the components above, as they need them.
        self.quota = disk.quota
        self.key_memory = disk.key_memory
        self.proposals = requests.proposals
        self.reads = requests.reads
        self.reconfiguration = membership.reconfiguration
        self.quorum_check = membership.admission.quorum_check
        self.presence = membership.presence
        self.published = membership.presence.published

    def applies_need_storage(self) -> bool:
        """Returns whether the next entry may write to the storage itself when it is applied."""
        return False

    # The client APIs use these methods.

    def change_time_ns(self) -> int:
        """Returns the time to store with a change that is proposed now."""
        return self.peer_clocks.stamp(self.clock.time_ns())

    @property
    def cluster(self) -> Cluster:
        """Returns the membership as of the last applied entry."""
        return self.machine.cluster

    @property
    def applied(self) -> int:
        """Returns the index of the last entry that the state machine has applied."""
        return self.ready_handler.applied

    @property
    def leader(self) -> int:
        """Returns the leader's id as far as this member knows, or NOBODY during an election."""
        return self.raft.state.leader_id

    @property
    def is_leader(self) -> bool:
        return self.raft.is_leader

    @property
    def term(self) -> int:
        return self.raft.state.current_term

    @property
    def commit_index(self) -> int:
        return self.raft.state.commit_index

    def raft_position(self) -> tuple[int, int]:
        """Returns `commit_index` and `term` in one call, for the headers of every v2 response."""
        state = self.raft.state
        return state.commit_index, state.current_term

    @property
    def voters(self) -> tuple[int, ...]:
        """Returns the voters as of the last entry in the log, which may be ahead of `cluster`."""
        return self.raft.configuration.voters

    @property
    def learners(self) -> tuple[int, ...]:
        """Returns the learners as of the last entry in the log.

        Unlike `cluster`, this includes new voters until they have caught up.
        """
        return self.raft.configuration.learners

    @property
    def log_end(self) -> tuple[int, int]:
        """Returns the index and the term of the last entry, committed or not."""
        raft_log = self.raft.state.log
        return raft_log.last_index, raft_log.last_term

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if that is compacted or missing."""
        return self.raft.state.log.term_at(index)

    def entries_after(self, index: int) -> list[Entry]:
        """Returns the rest of the log, committed or not. `index` must not be below `applied`."""
        raft_log = self.raft.state.log
        return raft_log.slice(index + 1, raft_log.last_index + 1)

    def connected_since(self, member: int) -> float | None:
        """Returns the monotonic() time at which a peer became reachable, or None if it is not."""
        return self.transport.active_since(member)

    @property
    def is_current_leader(self) -> bool:
        """Returns whether this member leads, and has applied the entries of all earlier terms.

        It is false for a suspended leader.
        """
        is_leading = self.is_leader and not self.leadership.is_suspended
        return is_leading and self.raft.state.log.term_at(self.applied) == self.term

    @property
    def is_ready_leader(self) -> bool:
        """Works like `is_current_leader`, but is false while entries wait for a long command."""
        return self.ready_handler.is_ready_leader

    async def while_leading(self, job: Callable[[], Coroutine[Any, Any, object]]) -> None:
        """Starts `job` in each term that this member leads, and cancels it when that term ends.

        The entries of all earlier terms are applied by then. This runs until it is cancelled, or
        raises the job's exception.
        """
        changed = asyncio.Event()
        task: asyncio.Task[object] | None = None

        def on_change() -> None:
            # `task.cancelling()` would also be true for a timeout of the job, which it survives.
            if task is not None and not changed.is_set():
                task.cancel()  # At once, so that the job takes no further step.
            changed.set()

        with self.leadership.observing(on_change):
            while True:
                changed.clear()
                if self.leadership.leader == self.me:
                    task = asyncio.create_task(self._run_once_current(job))
                    try:
                        await asyncio.wait([task])
                    except asyncio.CancelledError:
                        on_change()
                        await asyncio.wait([task])
                        raise
                    if not task.cancelled():
                        task.result()
                await changed.wait()

    async def _run_once_current(self, job: Callable[[], Coroutine[Any, Any, object]]) -> None:
        # An event would cost every applied entry a check.
        while not self.is_current_leader:  # noqa: ASYNC110
            await asyncio.sleep(CATCH_UP_POLL_SECONDS)
        await job()

    @property
    def are_files_gone(self) -> bool:
        """Returns whether the database was deleted, so that it can only be read until the stop."""
        return self.storage.is_gone

    @property
    def is_writing(self) -> bool:
        """Returns whether the storage thread has a job, and thus the storage for itself."""
        return self.writer.busy

    @property
    def is_storage_busy(self) -> bool:
        """Returns whether the storage thread is running a job.

        Unlike `is_writing`, it is false as soon as the job has ended, before its callback runs.
        """
        return self.storage.worker.is_busy_in_other_thread

    @property
    def disk_failure(self) -> str | None:
        """Returns why the probes fail although reads may succeed.

        A member whose disk hangs counts toward no quorum, so a rolling restart must not go on.
        """
        settings = self.settings
        is_behind = self.raft.state.is_backlogged
        limit = settings.election_timeout if is_behind else settings.request_timeout
        if self.writer.stalled_seconds() > limit:
            return "the disk does not respond"
        if self.leadership.cannot_commit:
            return "no quorum has stored the latest write: its disks or links are too slow"
        return None

    async def write_pending_slice(self) -> None:
        """Writes some of what has been applied but not stored. Raises StorageError."""
        await self.disk.run_job(self.storage.write_slice)

    def after_slice(self, callback: Callable[[None], None]) -> None:
        """Calls `callback` once a long command has had the chance to continue."""
        if self.ready_handler.is_blocked:
            self.writer.when_free(callback)
        else:
            asyncio.get_running_loop().call_soon(callback, None)

    # The peer listener uses this method.

    def accept_peer(self, handshake: Handshake, connection: InboundConnection) -> None:
        """Checks and registers a peer's inbound connection. Raises HandshakeRejected."""
        check(handshake, cluster_id=self.cluster_id, me=self.me, removed=self.cluster.removed)
        if not handshake.is_offer:
            self.transport.register_inbound(handshake.source, handshake.urls, connection)

    # The server uses these methods.

    def known_peer_urls(self) -> list[tuple[str, ...]]:
        """Returns the others' URLs by the whole log, of which a start has applied nothing yet."""
        urls = {member.id: member.peer_urls for member in self.cluster.members.values()}
        for entry in self.entries_after(max(self.applied, self.raft.state.log.offset)):
            if entry.kind == CONFIGURATION and (change := decode_data(entry.data).change).context:
                urls[change.node] = decode_change_context(change.context).peer_urls
        return [each for member, each in urls.items() if each and member != self.me]

    def hold(self) -> None:
        """Queues the peers' messages until `start`, so that the member does not vote meanwhile."""
        self.scheduler.scheduled = True

    def start(self) -> None:
        """Starts the member. `published` completes when it is ready to serve clients."""
        self.has_started = True
        self.presence.update_peers()
        self.presence.publish()
        self.scheduler.wake()

    @property
    def is_halted(self) -> bool:
        return self.raft_loop.stopped

    def halt(self) -> None:
        """Stops writing, applying and sending immediately, as a crash does."""
        self.raft_loop.stop()

    async def stop(self) -> None:
        """Transfers leadership if possible, then closes the transport and the storage."""
        if not self.raft_loop.stopped:
            await self.leadership.transfer()
            await self._store_applied_entries()
            self.record_commit()
        self.raft_loop.stop()
        await self.transport.close()
        if not self.storage.close():
            log.error("storage unresponsive; exiting")

    def record_commit(self) -> None:
        """Makes later starts require all entries that are committed and on this member's disk."""
        state = self.raft.state
        # After an error in a cycle, or during an install, the core may be ahead of the disk.
        if self.is_halted or state.is_installing:
            return
        index = min(state.commit_index, state.log.durable_index)
        if (term := state.log.term_at(index)) is not None:
            self.storage.record_commit(index, term)

    async def _store_applied_entries(self) -> None:
        """Gives the disk a moment to catch up, so that the directory has all that clients saw."""
        applied = self.applied
        deadline = self.clock.monotonic() + self.settings.election_timeout
        raft_log = self.raft.state.log
        while raft_log.durable_index < applied and self.clock.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(CATCH_UP_POLL_SECONDS)
