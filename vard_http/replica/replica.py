"""`Replica`, through which the APIs propose commands and read linearizably.

A Replica appends commands to the Raft log, applies committed entries to its state machine, and
returns their outcomes. Its constructor creates and connects the components that do this work. Each
has its own module, and `loop` decides when they run.
"""

import asyncio
import contextlib
import functools
import time
from collections.abc import Callable, Sequence
from typing import Final, Generic, TypeVar

from vard_http.peer import Handshake, InboundConnection, Transport, check
from vard_http.raft import Raft
from vard_http.replica.callbacks import Callback, await_callback
from vard_http.replica.clock import Clock
from vard_http.replica.cluster.admission import Admission
from vard_http.replica.cluster.presence import Presence
from vard_http.replica.cluster.reconfiguration import Reconfiguration
from vard_http.replica.cycle.full_disk import FullDiskHandler
from vard_http.replica.cycle.loop import RaftLoop
from vard_http.replica.cycle.ready_handler import ReplicaReadyHandler
from vard_http.replica.disk.quota import Quota, free_bytes
from vard_http.replica.disk.snapshotter import Snapshotter
from vard_http.replica.disk.writer import StorageWriter
from vard_http.replica.leadership import Leadership
from vard_http.replica.metrics import Metrics, Traffic
from vard_http.replica.requests.proposals import COUNTER_BITS, PendingProposals, Proposals
from vard_http.replica.requests.reads import LinearizableReads, ReadCallback
from vard_http.replica.scheduler import CycleScheduler
from vard_http.replica.settings import ReplicaSettings
from vard_http.statemachine import Cluster, M
from vard_http.storage import Storage
from vard_http.util.logger import Logger
from vard_http.util.randomness import rng

log = Logger("node")

T = TypeVar("T")

_READ_CONTEXT_BITS: Final = 63


class Replica(Generic[M]):
    """A running member of the cluster. Use it only from within the event loop.

    Other packages may read `raft`, `transport` and `storage`, but must not modify them.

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
        clock: Clock = time,
    ) -> None:
        """`machine` must hold the state after the entry with the index `applied`."""
        self.settings = settings
        self.clock = clock
        self.raft = raft
        self.storage = storage
        self.machine = machine
        self.transport = transport
        self.me = storage.identity.node_id
        self.cluster_id = storage.identity.cluster_id
        self.started = clock.time_ns()
        self.finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.metrics = Metrics()
        self.traffic = Traffic(transport.active_since)

        # These components use the disk.
        free_disk_bytes = functools.partial(free_bytes, settings.data_dir)
        pending = PendingProposals(self.me, rng.getrandbits(COUNTER_BITS))
        self.quota = Quota(
            machine, settings.quota_bytes, free_disk_bytes, storage.space, pending.total_bytes
        )
        self._writer = StorageWriter(storage, self.metrics)
        self._snapshotter = Snapshotter(
            settings=settings,
            clock=clock,
            raft=raft,
            machine=machine,
            storage=storage,
            quota=self.quota,
            metrics=self.metrics,
        )

        # These components queue input for the Raft core, and request cycles from the scheduler.
        scheduler = CycleScheduler(self._writer)
        self.leadership = Leadership(
            me=self.me,
            clock=clock,
            raft=raft,
            transport=transport,
            metrics=self.metrics,
            schedule=scheduler.schedule,
            election_timeout=settings.election_timeout,
        )
        self.proposals = Proposals(
            pending=pending,
            clock=clock,
            raft=raft,
            machine=machine,
            leadership=self.leadership,
            schedule=scheduler.schedule,
        )
        self.reads = LinearizableReads(rng.getrandbits(_READ_CONTEXT_BITS))
        self.admission = Admission(
            me=self.me,
            raft=raft,
            machine=machine,
            leadership=self.leadership,
            schedule=scheduler.schedule,
            hold_seconds=2 * settings.election_timeout,
        )
        self.reconfiguration = Reconfiguration(
            me=self.me,
            settings=settings,
            clock=clock,
            raft=raft,
            machine=machine,
            transport=transport,
            admission=self.admission,
            read_barrier=self.read_barrier,
        )
        self.presence = Presence(
            me=self.me,
            settings=settings,
            clock=clock,
            raft=raft,
            machine=machine,
            transport=transport,
            traffic=self.traffic,
            scheduler=scheduler,
            proposals=self.proposals,
            reconfiguration=self.reconfiguration,
            get_applied=lambda: self.applied,
            finished=self.finished,
        )

        # These components run the cycles and process the core's output.
        self._handler = ReplicaReadyHandler(
            applied=applied,
            clock=clock,
            raft=raft,
            machine=machine,
            storage=storage,
            writer=self._writer,
            snapshotter=self._snapshotter,
            transport=transport,
            traffic=self.traffic,
            metrics=self.metrics,
            slow_apply_seconds=settings.slow_apply,
            proposals=self.proposals,
            reads=self.reads,
            presence=self.presence,
            reconfiguration=self.reconfiguration,
        )
        full_disk = FullDiskHandler(
            clock=clock,
            raft=raft,
            storage=storage,
            writer=self._writer,
            quota=self.quota,
            transport=transport,
            metrics=self.metrics,
            leadership=self.leadership,
            admission=self.admission,
            proposals=self.proposals,
            reads=self.reads,
            handler=self._handler,
            wake=scheduler.wake,
        )
        self._raft_loop = RaftLoop(
            settings=settings,
            clock=clock,
            raft=raft,
            machine=machine,
            scheduler=scheduler,
            writer=self._writer,
            handler=self._handler,
            full_disk=full_disk,
            snapshotter=self._snapshotter,
            quota=self.quota,
            transport=transport,
            traffic=self.traffic,
            metrics=self.metrics,
            leadership=self.leadership,
            admission=self.admission,
            proposals=self.proposals,
            reads=self.reads,
            reconfiguration=self.reconfiguration,
            finished=self.finished,
        )
        transport.register_callbacks(
            on_reply=self._raft_loop.receive, on_removed=self.presence.on_removed
        )

        # Binding these methods directly saves a call per request.
        self.schedule = scheduler.schedule
        self.propose = self.proposals.propose
        self.propose_as_leader = self.proposals.propose_as_leader
        self.receive = self._raft_loop.receive
        self.raft_time_ms = self._raft_loop.raft_time_ms

    # The client APIs use these methods.

    @property
    def cluster(self) -> Cluster:
        """Returns the membership as of the last applied entry."""
        return self.machine.cluster

    @property
    def applied(self) -> int:
        """Returns the index of the last entry that the state machine has applied."""
        return self._handler.applied

    @property
    def leader(self) -> int:
        """Returns the leader's id as far as this member knows, or NOBODY during an election."""
        return self.raft.leader_id

    @property
    def is_leader(self) -> bool:
        return self.raft.is_leader

    @property
    def term(self) -> int:
        return self.raft.term

    @property
    def is_ready_leader(self) -> bool:
        """Returns whether this member is the leader and has applied all earlier terms' entries."""
        return self._raft_loop.is_ready_leader

    def read(self, done: ReadCallback) -> None:
        """Calls `done` with None once a read of the machine is linearizable, or with an error."""
        now = self.clock.monotonic()
        self.reads.add(done, now)
        if self.reads.due(now):
            self.schedule()

    def confirm_quorum(self, done: ReadCallback) -> None:
        """Works like `read`, but does not wait for entries to be applied.

        If this member is the leader of the same term before and after, then a quorum has confirmed
        its leadership in between.
        """
        now = self.clock.monotonic()
        self.reads.add(done, now, needs_apply=False)
        if self.reads.due(now):
            self.schedule()

    async def read_barrier(self) -> None:
        """Waits until every write acknowledged by any member is applied. Raises ReplicaError."""
        await await_callback(self.read)

    @property
    def is_writing(self) -> bool:
        """Returns whether the storage thread has a job, during which only it may change data."""
        return self._writer.busy

    def when_free(self, callback: Callable[[None], None]) -> None:
        """Calls `callback` after the storage thread's current job, or soon if it has none."""
        self._writer.when_free(callback)

    def read_rows(self, numbers: Sequence[int], done: Callable[[list[bytes] | None], None]) -> None:
        """Reads the KeyValues of v3 rows in the reader thread. `done` gets None after an error."""
        loop = asyncio.get_running_loop()
        kvs: list[bytes] = []

        def on_read(error: BaseException | None) -> None:
            with contextlib.suppress(RuntimeError):  # The event loop may have been closed.
                loop.call_soon_threadsafe(done, kvs if error is None else None)

        self.storage.reader.run(lambda: kvs.extend(self.storage.revisions.kvs(numbers)), on_read)

    def submit_storage_job(self, job: Callable[[], object], done: Callback) -> None:
        """Runs `job` in the storage thread between two cycles.

        `done` receives its result or its StorageError, in the event loop.
        """
        loop = asyncio.get_running_loop()

        def on_done(outcome: object) -> None:
            with contextlib.suppress(RuntimeError):  # The event loop may have been closed.
                loop.call_soon_threadsafe(done, outcome)

        self._snapshotter.submit(job, on_done)
        self.schedule()

    async def run_storage_job(self, job: Callable[[], T]) -> T:
        """Works like `submit_storage_job`, and returns the result. Raises StorageError."""
        result: T = await await_callback(functools.partial(self.submit_storage_job, job))
        return result

    def request_snapshot(self, index: int) -> None:
        """Requests a snapshot once entry `index` is applied, unless the latest one covers it."""
        self._snapshotter.requested_index = index
        self.schedule()

    # The peer listener uses this method and `receive`.

    def accept_peer(self, handshake: Handshake, connection: InboundConnection) -> None:
        """Checks and registers a peer's inbound connection. Raises HandshakeRejected."""
        check(handshake, cluster_id=self.cluster_id, me=self.me, removed=self.cluster.removed)
        self.transport.register_inbound(handshake.source, handshake.urls, connection)

    # The server uses these methods.

    def start(self) -> None:
        """Starts the member. `presence.published` completes when it is ready to serve clients."""
        self.presence.update_peers()
        self.presence.publish()
        self.schedule()

    def halt(self) -> None:
        """Stops writing, applying and sending immediately, as a crash does."""
        self._raft_loop.stop()

    async def stop(self) -> None:
        """Transfers leadership if possible, then closes the transport and the storage."""
        if not self._raft_loop.stopped:
            await self.leadership.transfer()
        self._raft_loop.stop()
        await self.transport.close()
        if not self.storage.close():
            log.error("storage unresponsive; exiting")
