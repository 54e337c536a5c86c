"""Runs real replicas in one event loop, with real storage and an in-memory network."""

import asyncio
import random
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import until
from vard_http._peer import Transport
from vard_http._replica import ReplicaError, ServerReplica
from vard_http._replica.clock import Clock
from vard_http._replica.disk.quota import Quota
from vard_http._replica.disk.snapshotter import Snapshotter
from vard_http._replica.key_memory import KeyMemory
from vard_http._replica.replica import Replica
from vard_http._replica.settings import CATCH_UP_ENTRIES, ReplicaSettings
from vard_http._replica.start import bootstrap_entries
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2 import Command, Event, Set, StoreError
from vard_http._storage import Identity, Storage, open_storage
from vard_http.raft import (
    AnyMessage,
    Configuration,
    HardState,
    Raft,
    Recovered,
    Settings,
    SnapshotMeta,
)
from vard_http.raft.messages import TimeoutNow

CLUSTER = 0xC1
KEY = b"/1/k"
Outcome = Event | StoreError | ReplicaError | None
FAST_ELECTIONS = Settings(heartbeat_interval=10, election_timeout=50)
SLOW_ELECTIONS = Settings(heartbeat_interval=10, election_timeout=500)
"""With these settings a busy machine rarely causes an election.

Use `start_with_first_as_leader` to avoid waiting for the first one.
"""


class FixedTimeoutSettings(ReplicaSettings, frozen=True):
    """With these settings, requests time out after `timeout` seconds."""

    timeout: float = TIMEOUT_SECONDS

    @property
    def request_timeout(self) -> float:
        return self.timeout


class AdjustableClock:
    """Runs `ahead` seconds ahead of the real monotonic clock."""

    ahead = 0.0

    def monotonic(self) -> float:
        return time.monotonic() + self.ahead

    def time_ns(self) -> int:
        return time.time_ns()


class Network:
    """Delivers messages immediately and in order, except to or from members in `cut`."""

    def __init__(self) -> None:
        self.replicas: dict[int, Replica[Any]] = {}
        self.cut: set[int] = set()
        self.sent: list[tuple[int, int, AnyMessage]] = []

    def reaches(self, source: int, target: int) -> bool:
        return target in self.replicas and not self.cut & {source, target}

    def deliver(self, source: int, target: int, message: AnyMessage) -> None:
        self.sent.append((source, target, message))
        if self.reaches(source, target):
            asyncio.get_running_loop().call_soon(self._arrive, source, target, message)

    def _arrive(self, source: int, target: int, message: AnyMessage) -> None:
        if self.reaches(source, target):
            self.replicas[target].raft_loop.receive(source, message)


class InMemoryTransport(Transport):
    """Connects one replica to a `Network`."""

    def __init__(self, network: Network, me: int) -> None:
        super().__init__(CLUSTER, me)
        self.network = network
        self.me = me
        self.connected_at = time.monotonic()

    def set_peers(self, urls: Mapping[int, Sequence[str]], removed: Collection[int] = ()) -> None:
        """Does nothing, because the network already knows all replicas."""

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> int:
        for target, message in messages:
            self.network.deliver(self.me, target, message)
        return 0

    def active_since(self, member: int) -> float | None:
        return self.connected_at if self.network.reaches(self.me, member) else None

    def can_send(self, member: int) -> bool:
        return self.network.reaches(self.me, member)

    async def close(self) -> None:
        self.network.replicas.pop(self.me, None)


def new_storage(directory: Path, me: int = 1, members: int = 1) -> Storage:
    """Returns the storage of member `me` of a new cluster with this many `members`."""
    storage = open_storage(directory, Identity(CLUSTER, me, f"node{me}"))
    storage.recover()
    urls = {id: (f"http://127.0.0.1:{2380 + id}",) for id in range(1, members + 1)}
    entries = bootstrap_entries(urls)
    storage.append(entries, HardState(term=1, vote=0, commit=len(entries)))
    return storage


def make_replica(
    storage: Storage,
    network: Network | None = None,
    *,
    settings: Settings = FAST_ELECTIONS,
    timeout: float = TIMEOUT_SECONDS,
    snapshot_count: int = 100_000,
    catch_up_entries: int = CATCH_UP_ENTRIES,
    clock: Clock = time,
) -> ServerReplica:
    """Returns a replica that is restored from `storage` and has not been started."""
    network = network or Network()
    recovered = storage.recover()
    machine = ServerMachine((V3Applier(MemoryRows()),))
    snapshot = SnapshotMeta(0, 0, Configuration(()))
    if recovered.snapshot is not None:
        snapshot = recovered.snapshot
        machine.restore(storage.read_snapshot(snapshot))
    me = storage.identity.node_id
    replica = ServerReplica(
        FixedTimeoutSettings(
            name=storage.identity.name,
            client_urls=(f"http://127.0.0.1:{2378 + me}",),
            snapshot_count=snapshot_count,
            catch_up_entries=catch_up_entries,
            election_timeout=settings.election_timeout / 1000,
            timeout=timeout,
        ),
        Raft(
            me,
            Recovered(recovered.hard_state, snapshot, recovered.entries),
            settings,
            random.Random(me),
            int(clock.monotonic() * 1000),
            storage,
        ),
        storage,
        machine,
        InMemoryTransport(network, me),
        snapshot.index,
        clock,
    )
    network.replicas[me] = replica
    return replica


def make_snapshotter(replica: ServerReplica, quota: Quota, **settings: int) -> Snapshotter:
    """Returns a second snapshotter for `replica`, with `quota` and the changed `settings`."""
    context = replace(replica._context, settings=replace(replica.settings, **settings), clock=time)
    return Snapshotter(
        context, replica.storage, quota, KeyMemory(replica.machine, context.settings)
    )


async def wait_until_ready(*replicas: ServerReplica) -> None:
    """Waits until all replicas have published themselves and know the cluster version."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        await asyncio.gather(*(replica.presence.published for replica in replicas))
    await until(lambda: all(replica.cluster.version is not None for replica in replicas))


async def start_with_first_as_leader(replicas: Sequence[ServerReplica]) -> None:
    """Starts the replicas, makes the first one campaign, and waits until all are ready."""
    for replica in replicas:
        replica.start()
    replicas[0].raft_loop.receive(replicas[1].me, TimeoutNow(replicas[0].term))
    await wait_until_ready(*replicas)


def put(value: bytes = b"v", key: bytes = KEY) -> Command:
    """Returns a v2 command that sets `key` to `value`."""
    return Set(time.time_ns(), key, value)


def propose(replica: ServerReplica, command: Command | None = None) -> asyncio.Future[Outcome]:
    """Proposes `command`, by default `put()`, and returns a future of its outcome."""
    future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
    replica.proposals.propose(command or put(), future.set_result)
    return future


def read(replica: ServerReplica) -> asyncio.Future[ReplicaError | None]:
    """Starts a linearizable read. The future's result is None once the store may be read."""
    future: asyncio.Future[ReplicaError | None] = asyncio.get_running_loop().create_future()
    replica.requests.read(future.set_result)
    return future
