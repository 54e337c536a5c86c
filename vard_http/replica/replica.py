"""A member at work: what it is asked goes into the log, the log into the machine, answers come out.

Its parts have a file each; `loop` tells when they do something.
"""

import asyncio
import functools
import random
import time
from collections.abc import Callable
from typing import Generic, TypeVar

import structlog

from vard_http.peer import Handshake, InboundConnection, Transport, check
from vard_http.raft import Raft
from vard_http.replica.admission import Admission
from vard_http.replica.leadership import Leadership
from vard_http.replica.loop import RaftLoop
from vard_http.replica.metrics import Metrics, Traffic
from vard_http.replica.presence import Presence
from vard_http.replica.proposals import Callback, Proposals, await_callback
from vard_http.replica.quota import Quota, free_bytes
from vard_http.replica.reads import LinearizableReads, ReadCallback
from vard_http.replica.reconfiguration import Reconfiguration
from vard_http.replica.settings import Clock, ReplicaSettings
from vard_http.replica.snapshotter import Snapshotter
from vard_http.statemachine import Cluster, M
from vard_http.storage import Storage

log = structlog.get_logger("node")

T = TypeVar("T")


class Replica(Generic[M]):
    """A member of the cluster at work, to be used from within the event loop only.

    `finished` ends when the replica has to stop by itself: with None after its removal from the
    cluster, with StorageFailed if its storage failed, with UnknownCommand if this version is too
    old for the cluster, with any other exception for a bug.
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
        """`machine` holds the state after entry `applied`."""
        self.settings = settings
        self.clock = clock
        self.raft = raft
        """The core; for others to read only."""
        self.transport = transport
        """The peers; for others to read only."""
        self.machine = machine
        self.me = storage.identity.node_id
        self.cluster_id = storage.identity.cluster_id
        self.started = clock.time_ns()
        self.traffic = Traffic(transport.active_since)
        self.metrics = Metrics()
        self.storage = storage
        """The data directory; for others to read only."""
        free = functools.partial(free_bytes, settings.data_dir)
        self.quota = Quota(machine, settings.quota_bytes, free, storage.space)
        self._snapshotter = Snapshotter(self)
        self._raft_loop = turns = RaftLoop(self, applied, self._snapshotter)
        self.schedule = turns.schedule
        self.leadership = Leadership(self)
        self.presence = Presence(self)
        self.reconfiguration = Reconfiguration(self, strict=settings.strict_reconfig_check)
        self.admission = Admission(self, hold_seconds=2 * settings.election_timeout)
        self.proposals = proposals = Proposals(self, random.getrandbits(48))
        self.reads = LinearizableReads(random.getrandbits(63))

        # What others call often goes straight to the part that does it.
        self.propose, self.propose_as_leader = proposals.propose, proposals.propose_as_leader
        self.propose_change = self.admission.propose_change
        self.receive = transport.on_reply = turns.receive
        self.raft_time_ms = turns.raft_time_ms
        self.finished = turns.finished

    # What clients' side uses.

    @property
    def cluster(self) -> Cluster:
        return self.machine.cluster

    @property
    def applied(self) -> int:
        """The index of the last entry that the machine holds."""
        return self._raft_loop.handler.applied

    @property
    def leader(self) -> int:
        """The id of the leader this member follows or is; NOBODY during an election."""
        return self.raft.leader_id

    @property
    def is_leader(self) -> bool:
        return self.raft.is_leader

    @property
    def term(self) -> int:
        return self.raft.term

    @property
    def is_ready_leader(self) -> bool:
        """Whether this member leads, and its machine has all that earlier leaders decided."""
        return self._raft_loop.is_ready_leader

    def read(self, done: ReadCallback) -> None:
        """Call `done` when the machine may be read linearizably, or with a ReplicaError."""
        self.reads.add(done, now := self.clock.monotonic())
        if self.reads.due(now):
            self.schedule()

    def confirm_quorum(self, done: ReadCallback) -> None:
        """As `read`, without waiting for entries to be applied.

        If this member leads the same term before and after, a quorum has followed it in between.
        """
        self.reads.add(done, now := self.clock.monotonic(), needs_apply=False)
        if self.reads.due(now):
            self.schedule()

    def when_free(self, callback: Callable[[None], None]) -> None:
        """Call `callback` once the storage may be read, which was Busy."""
        self._raft_loop.writer.when_free(callback)

    async def defragment(self) -> None:
        """Give back the disk's room that is not needed. Raises StorageError.

        Reads go on meanwhile, but this member takes no part in the cluster.
        """
        await self.run_storage_job(self.storage.defragment)

    async def run_storage_job(self, job: Callable[[], T]) -> T:
        """Run `job` in the storage's thread while no turn runs. Raises StorageError."""
        in_loop = asyncio.get_running_loop().call_soon_threadsafe

        def ask(done: Callback) -> None:
            self._snapshotter.submit(job, lambda outcome: in_loop(done, outcome))
            self.schedule()

        result: T = await await_callback(ask)
        return result

    def request_snapshot(self, index: int) -> None:
        """Have a snapshot taken once entry `index` is applied, unless the last one covers it."""
        self._snapshotter.requested_index = index
        self.schedule()

    async def read_barrier(self) -> None:
        """Wait until all that was acknowledged anywhere is applied here. Raises ReplicaError."""
        await await_callback(self.read)

    # What the transport uses.

    def accept_peer(self, handshake: Handshake, connection: InboundConnection) -> None:
        """Whether another server may talk to us over `connection`. Raises HandshakeRefused."""
        check(handshake, cluster_id=self.cluster_id, me=self.me, removed=self.cluster.removed)
        self.transport.register_inbound(handshake.source, handshake.urls, connection)

    # Life.

    def start(self) -> None:
        """Join the cluster; `presence.published` ends when it takes part in it."""
        self.members_changed()
        self.presence.publish()
        self.schedule()

    async def stop(self) -> None:
        """Hand over leadership if there is somebody to take it, then close everything."""
        if not self._raft_loop.stopped:
            await self.leadership.transfer()
        self._raft_loop.stop()
        await self.transport.close()
        if not self.storage.close():
            log.error("the disk does not answer: ending without it")

    def members_changed(self) -> None:
        """Follow the machine; a leader may have to propose something on that."""
        self.presence.update_peers()
        self._raft_loop.next_leader_tick = 0.0
        self.schedule()
