"""A fake member without a disk or peers, for the fuzz targets."""

from dataclasses import replace
from typing import cast

from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._api.common.request import Response
from vard_http._api.http.handler import ClientHandler
from vard_http._api.http.service import Service, serve_keys
from vard_http._api.http.sites import SitePolicy
from vard_http._api.v2.backend import MemberBackend
from vard_http._listener.render import DateClock
from vard_http._replica import ServerReplica
from vard_http._replica.callbacks import Callback
from vard_http._replica.disk.quota import Quota
from vard_http._replica.key_memory import KeyMemory
from vard_http._replica.peer_clocks import PeerClocks
from vard_http._replica.requests.reads import ReadCallback
from vard_http._replica.settings import ReplicaSettings
from vard_http._server.routes import PROCESS_ROUTES, REPLICA_ROUTES, V2_AUTH_ROUTES, V2_ROUTES
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.protection import Protection
from vard_http._statemachine.v2 import Command
from vard_http._storage import FreeSpace

NOW = 1_700_000_000 * 1_000_000_000


class StoppedTime:
    """Stands in for the module `clocks`."""

    @staticmethod
    def time_ns() -> int:
        return NOW

    @staticmethod
    def monotonic() -> float:
        return 0.0

    perf_counter = monotonic


class _StoppedClock(DateClock):
    def date(self) -> bytes:
        return b"Mon, 24 Nov 2025 16:00:00 GMT"


class Member:
    """Implements the part of ServerReplica that the v2 keys API needs.

    Proposals and reads are queued until `apply_pending` is called.
    """

    cluster_id = 0xC1
    is_standby = False
    settings = ReplicaSettings("m", (), snapshot_count=1, election_timeout=1.0)

    def __init__(self) -> None:
        self.machine = ServerMachine()
        self.store = self.machine.store
        self.v3 = V3Applier(MemoryRows())
        self.protection = Protection(self.store, self.v3)
        self.quota = Quota(self.machine, 0, lambda: 1 << 40, lambda: FreeSpace(0, 0))
        self.key_memory = KeyMemory(self.machine, ReplicaSettings("fuzz", (), 1, 1.0))
        self.peer_clocks = PeerClocks(StoppedTime)
        self.proposals = self.requests = self
        self.commands: list[Command] = []
        self._proposed: list[tuple[Command, Callback]] = []
        self._reads: list[ReadCallback] = []

    def raft_position(self) -> tuple[int, int]:
        return 7, 2

    async def read_barrier(self) -> None:
        """Returns immediately, because this member never lags."""

    def propose(self, command: Command, done: Callback) -> None:
        self._proposed.append((command, done))

    def read(self, done: ReadCallback) -> None:
        self._reads.append(done)

    def apply_pending(self) -> bool:
        """Applies the queued proposals and confirms the reads. Returns whether there were any."""
        proposed = self._proposed
        self._proposed = []
        reads = self._reads
        self._reads = []
        for command, done in proposed:
            self.commands.append(command)
            done(self.machine.apply(0, command))
        for read in reads:
            read(None)
        return bool(proposed or reads)


async def _elsewhere(*_: object) -> Response:
    """Stands in for the handlers of all routes but /v2/keys."""
    return Response(200, (), b"elsewhere")


ROUTES = [
    route if route.handler is serve_keys else replace(route, handler=_elsewhere, guard=None)
    for route in (*V2_ROUTES, *V2_AUTH_ROUTES, *PROCESS_ROUTES, *REPLICA_ROUTES)
]


def service_of(member: Member) -> Service:
    """Returns the v2 API of that member, with a stopped clock."""
    replica = cast(ServerReplica, member)
    service = Service(
        MemberBackend(replica),
        replica,
        sites=SitePolicy(["*"]),
        v2=True,
        client_cert_auth=False,
    )
    service.clock = _StoppedClock()
    return service


def handler_of(member: Member) -> ClientHandler:
    """Returns a handler that serves /v2/keys from that member."""
    service = service_of(member)
    service.mount(*ROUTES)
    return ClientHandler(service)
