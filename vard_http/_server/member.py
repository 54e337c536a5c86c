"""`Member`, which wires up the components of one cluster member.

A member affects nothing but its sockets and its data directory, so several can share a process or
an event loop. `_server.standalone` adds what concerns a whole process, such as signals.

Besides etcd's APIs, a member can serve the protocol of vard, Verdi's key-value store.
"""

import asyncio
import importlib
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import AsyncExitStack, ExitStack
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from vard_http._api.http.handler import ClientHandler, ConfigureApp, MakeHandler, serve_clients
from vard_http._api.http.peers import PeerHandler
from vard_http._api.http.service import Service
from vard_http._api.v3.assembly import V3Api
from vard_http._api.v3.backend.tokens import make_tokens
from vard_http._api.v3.rpc.grpc_only import GrpcOnlyHandler
from vard_http._api.vard import VardServer
from vard_http._config import Config
from vard_http._history.erasure import HistoryEraser
from vard_http._listener import BoundSocket, ConnectionLimiter, Http1Connection, bind, serve
from vard_http._listener.limits import memory_budget, stream_limit
from vard_http._listener.listeners import bound_urls
from vard_http._listener.tls import TlsContexts, TlsSettings, client_settings, peer_settings
from vard_http._peer import HandshakeGuard, PeerListener
from vard_http._peer.reverse import ReverseConnections
from vard_http._rejoin.detection import LossDetector
from vard_http._rejoin.forcing import may_force
from vard_http._rejoin.reading import read_flags
from vard_http._rejoin.repair import Repair, wait_until_rejoined
from vard_http._replica import ServerReplica, StartError
from vard_http._replica.errors import DataLost
from vard_http._replica.start import load_replica
from vard_http._resize.joining import become_voter, request_addition
from vard_http._server import features
from vard_http._server.after_etcd import AfterEtcd
from vard_http._server.backups import check_backup_settings, expect_old_backups
from vard_http._server.discovery import discover_cluster
from vard_http._server.features import BackgroundJob
from vard_http._server.first_start import (
    backup_search,
    enable_auth,
    enable_auth_after_takeover,
    find_etcd_files,
    read_root_password,
    restore_as_only_member,
)
from vard_http._server.http_service import make_service
from vard_http._server.peer_port import PeerHttpConnection, make_peer_handler
from vard_http._server.ports import VARD_CONNECTION_DIVISOR as VARD_CONNECTION_DIVISOR
from vard_http._server.ports import (
    divide_connections,
    has_tls,
    log_listeners,
    log_readiness,
    log_ui,
)
from vard_http._server.process import max_connections
from vard_http._server.restored_counters import raise_restored_counters, raise_revision_after_alarm
from vard_http._server.starting import add_gates
from vard_http._server.v2_data import agree_on_v2_data
from vard_http._standby.service import StandbyService
from vard_http._standby.startup import (
    check_may_follow,
    check_standby_settings,
    serve_once_promoted,
)
from vard_http._storage import Identity, exists
from vard_http._storage.errors import StorageInDoubt, is_damage
from vard_http._storage.lock import locked_while_empty
from vard_http._storage.notes import Notes
from vard_http._storage.sql import require_sqlite
from vard_http._util import threads
from vard_http._util.futures import shielded
from vard_http._util.logger import Logger
from vard_http._util.memory_limit import USUAL_IDLE_BYTES

if TYPE_CHECKING:
    from vard_http._server.etcd_start import EtcdStart
    from vard_http._server.v2_on_v3 import V2OnV3

log = Logger("server")

MAX_AUXILIARY_CONNECTIONS: Final = 32
"""Limits the HTTP connections to the metrics port and to the peer port. The oldest is evicted."""

MAX_AUXILIARY_STREAMS: Final = 100
"""Limits the open requests on each of those connections that uses HTTP/2."""


class Member:
    """Runs one member of a cluster.

    It runs once, within one event loop. `start` is short for the steps `bind`, `discover`, `load`
    and `serve`. Call `stop` even if one of them has failed. `async with Member(config)` does all of
    this.
    """

    # `bind` sets these attributes.
    client_tls: TlsContexts
    peer_tls: TlsContexts

    # `load` sets these attributes.
    replica: ServerReplica
    service: Service
    """Serves v2 and the other HTTP endpoints of the client ports."""
    v3: V3Api
    eraser: HistoryEraser
    peers: PeerHandler
    """Serves the HTTP endpoints of the peer ports."""

    def __init__(
        self,
        config: Config,
        idle_bytes: int = USUAL_IDLE_BYTES,
        *,
        configure_app: ConfigureApp | None = None,
        may_be_called: bool = True,
    ) -> None:
        """`configure_app` may extend the aiohttp application before that starts.

        Without `may_be_called`, only the members of --initial-cluster know the peer URLs.
        """
        self.config = config
        self._may_be_called = may_be_called
        self._configure_app = configure_app
        self._idle_bytes = idle_bytes
        self.memory = memory_budget(config)
        self.sockets: dict[str, list[BoundSocket]] = {}
        """Maps the kinds of listeners, such as "client" and "peer", to their sockets."""
        self._cleanup = AsyncExitStack()
        self._peer_cleanup = ExitStack()
        self._is_loaded = False
        self._former_peers: Sequence[Sequence[str]] | None = None
        """Set if the data must not be used. These are the peer URLs that it had."""
        self._former_notes: Notes | None = None
        """Stands in for the notes of the unusable data, if those are what is damaged."""
        self._doubt = ""
        """Says how the unusable data could be used after all, if it may be intact."""
        self._identity: Identity | None = None
        self._jobs: list[BackgroundJob] = []
        self._client_limiters: list[ConnectionLimiter] = []
        self._tasks: list[asyncio.Task[object]] = []

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def client_urls(self) -> list[str]:
        """Returns the client URLs that are bound, with the actual port in place of a port 0."""
        return bound_urls(self.sockets["client"])

    @property
    def peer_urls(self) -> list[str]:
        """Returns the peer URLs that are bound, with the actual port in place of a port 0."""
        return bound_urls(self.sockets["peer"])

    @property
    def finished(self) -> asyncio.Future[None]:
        """Returns a future that completes if the member cannot continue. Do not cancel it.

        Its result is None after the member's removal from the cluster. Its exception is
        StorageFailed if the disk has failed, or UnknownCommand if this version is too old.
        """
        return self.replica.finished

    async def start(self) -> None:
        """Starts the member and waits until it serves clients, which takes a quorum.

        If a step fails, it stops the member and raises that step's error.
        """
        try:
            self.bind()
            await self.discover()
            self.load()
            if not await self.serve():
                raise StartError("the member has been permanently removed from the cluster")
        except BaseException:
            await self.stop()
            raise

    @cached_property
    def etcd_start(self) -> EtcdStart | None:
        """Is set if the member is to start on etcd's data. Raises StartError or StorageError."""
        found = find_etcd_files(self.config)
        return found if found is not None and found.is_due else None

    def bind(self) -> None:
        """Reads the certificates and keys, and binds all ports.

        Raises OSError, ConfigError, StorageError or TlsError.
        """
        config = self.config
        require_sqlite()
        check_backup_settings(config)
        check_standby_settings(config)
        self.peer_tls = TlsContexts(peer_settings(config))
        self.peer_tls.report_unusable_client_certificate()
        # Without a TLS listener the certificate files are ignored, even if they are missing.
        self.client_tls = TlsContexts(client_settings(config) if has_tls(config) else TlsSettings())
        self._root_password = read_root_password(config)
        self._tokens = make_tokens(config)
        if config.http_server == "aiohttp":
            # The import takes long enough to delay heartbeats, so it precedes the start of Raft.
            importlib.import_module("vard_http._api.aiohttp_app.app")
        self._bind("peer", config.listen_peer_urls)
        self._bind("client", config.listen_client_urls)
        self._bind("client-http", config.listen_client_http_urls)
        self._bind("grpc", config.listen_grpc_urls)
        self._bind("metrics", config.listen_metrics_urls)
        self._bind("vard", config.listen_vard_urls)

    @property
    def is_loaded(self) -> bool:
        return self._is_loaded

    @property
    def is_new(self) -> bool:
        """Returns whether the member has no data yet, or none that it may use."""
        return self._former_peers is not None or not exists(Path(self.config.data_dir))

    @property
    def may_wait_for_peers(self) -> bool:
        """Returns whether `discover` can need other members to run."""
        config = self.config
        has_peers = len(config.initial_cluster) > 1
        return self.is_new and (has_peers or config.auto_rejoin or bool(self.etcd_start))

    async def discover(self) -> None:
        """Finds the cluster of a new member, and waits until that member may start.

        Raises ConfigError, DiscoveryError, StartError or StorageError.
        """
        if self.etcd_start:
            await self.etcd_start.run(self.sockets["peer"], self.peer_tls)
        elif self.is_new:
            with locked_while_empty(Path(self.config.data_dir)):
                # A restore may have ended just before the lock was taken.
                is_first_start = self.is_new and await self._find_identity()
            if is_first_start and self.config.initial_restore:
                await restore_as_only_member(self.config)
        elif self.config.discovery or self.config.discovery_token:
            log.warning("discovery token ignored: this member already has data")

    async def _find_identity(self) -> bool:
        """Waits until this member may start empty. Returns whether it founds the cluster."""
        config = self.config = await discover_cluster(self.config)
        request = None
        if config.auto_resize:
            request = partial(request_addition, config, self.peer_tls.client_context)
        peers = self._former_peers or ()
        repair = Repair(
            config,
            self.peer_tls,
            peers,
            request,
            backup_search(config),
            self._former_notes,
            self._doubt,
            may_be_called=self._may_be_called,
        )
        self._identity = await repair.run(self.sockets["peer"])
        return repair.is_first_start

    def load(self) -> None:
        """Opens the data directory and builds the APIs. It blocks the event loop meanwhile.

        Raises ConfigError, StartError or StorageError.
        """
        self._assemble(self._read_data())

    async def load_in_thread(self) -> None:
        """Works like `load` without blocking. If it is cancelled, the process has to exit."""
        self._assemble(await threads.in_thread(self._read_data))

    async def answer_probes(self) -> None:
        """Answers probes on the bound ports from now on, until `serve` takes them over."""
        await add_gates(self.config, self.sockets, self.client_tls, self.on_stop)

    def _read_data(self) -> Callable[[], ServerReplica]:
        config = self.config
        self._connections, self._vard_connections = divide_connections(max_connections(), config)
        make_context = self.peer_tls.client_context
        decide_force = partial(may_force, make_context, flags=read_flags(config))
        return load_replica(config, make_context, self._identity, decide_force, self._idle_bytes)

    def _assemble(self, make_replica: Callable[[], ServerReplica]) -> None:
        self.replica = make_replica()
        # The transfer of leadership needs the peers' connections, so they outlive the replica.
        self.on_stop(self._peer_cleanup.close)
        self._cleanup.push_async_callback(self.replica.stop)
        self._is_loaded = True
        self.peers = make_peer_handler(self.config, self.replica, self.sockets["peer"])
        self._build_apis()
        self._add_features()

    async def serve(self) -> bool:
        """Joins the cluster, and accepts clients once the member has published its attributes.

        Returns False if the member was removed before that. Raises StartError, or the exception of
        `finished`.
        """
        self._loss_detector.check_verdict()
        self.replica.hold()
        await self._serve_peers()
        await self._loss_detector.check_before_start()
        self.replica.start()
        await self._serve_metrics()
        self.spawn(self.replica.compare_clocks())
        for job in self._jobs:
            self.spawn(job())
        ready = self.spawn(self._prepare_for_clients())
        await asyncio.wait((ready, self.finished), return_when=asyncio.FIRST_COMPLETED)
        if not ready.done():
            self.finished.result()
            if self.config.auto_resize:  # A successor joins, without the backoff of a restart.
                me = f"{self.replica.me:x}"
                urls = self.config.initial_advertise_peer_urls
                raise DataLost(f"member {me} was removed", me, self.config.name, urls)
            return False
        ready.result()
        await self._serve_clients()
        await self._serve_vard()
        self._cleanup.push_async_callback(self._drain)
        log_readiness(self.client_tls, self.peer_tls)
        log_listeners(self.sockets)
        log.info("serving HTTP", server=self.config.http_server)
        log_ui(self.config, self.sockets)
        return True

    def successor(self, error: Exception) -> Member | None:
        """Returns the member to start after this one has stopped, if that can repair `error`."""
        config = self.config
        if not (config.auto_rejoin and (isinstance(error, DataLost) or is_damage(error))):
            return None
        peers = self.replica.known_peer_urls() if self._is_loaded else []
        # A learner that was removed before its first entry knows no member, not even itself.
        knows_members = self._is_loaded and bool(peers or self.replica.raft.state.log.last_index)
        has_others = bool(peers) if knows_members else len(config.initial_cluster) > 1
        if not (has_others or config.discovery_srv):
            return None
        cause = error.cause if isinstance(error, DataLost) else str(error)
        log.error("this member's data cannot be used; it will rejoin the cluster", cause=cause)
        successor = Member(
            config,
            self._idle_bytes,
            configure_app=self._configure_app,
            may_be_called=self._may_be_called,
        )
        successor._former_peers = peers
        successor._doubt = str(error) if isinstance(error, StorageInDoubt) else ""
        if self._is_loaded:
            successor._former_notes = Notes(self.replica.incarnation_guard.claim().incarnation)
        return successor

    def halt(self) -> None:
        """Ends Raft and the clients' connections at once, so that `stop` looks like a crash."""
        if self._is_loaded:
            self.replica.halt()
        for limiter in self._client_limiters:
            limiter.close()

    async def stop(self) -> None:
        """Transfers the leadership if possible, and closes all connections and the data directory.

        Calling it again does nothing.
        """
        tasks = self._tasks
        self._tasks = []
        for task in tasks:
            task.cancel()
        await self._cleanup.aclose()
        if tasks:
            await asyncio.wait(tasks)

    def spawn(self, job: Coroutine[Any, Any, object]) -> asyncio.Task[object]:
        """Runs `job` in a task that `stop` cancels."""
        task = asyncio.create_task(job)
        self._tasks.append(task)
        return task

    def on_stop(self, close: Callable[[], object]) -> None:
        """Registers a function for `stop` to call. The one registered last is called first."""
        self._cleanup.callback(close)

    def _bind(self, kind: str, urls: Iterable[str]) -> None:
        self.sockets[kind] = bind(urls, reuse_port=self.config.socket_reuse_port)
        for bound in self.sockets[kind]:
            self.on_stop(bound.socket.close)

    def _build_apis(self) -> None:
        """Builds the v2 service and the v3 API."""
        config = self.config
        replica = self.replica
        self._v2_on_v3 = None
        if config.v2_data.startswith("v3:"):
            # The import is late, because it loads the whole client.
            from vard_http._server.local_upstream import LocalUpstream
            from vard_http._server.v2_on_v3 import V2OnV3

            self._v2_on_v3 = V2OnV3(replica, config.v2_data, LocalUpstream(lambda: self.v3))
        self.service = make_service(
            config,
            replica,
            self._v2_on_v3,
            self.client_tls,
            self._connections,
            self._tokens,
            self.memory,
        )
        passwords = self.service.v2_api.authorizer.passwords
        passwords.set_cost(config.bcrypt_cost)
        self.on_stop(self.service.close)
        expect_old_backups(replica, config)
        self.v3 = V3Api(
            replica,
            config,
            passwords,
            self.service.client_cert_auth,
            self.memory,
            self._tokens,
            self.service.accounting,
        )
        self._cleanup.push_async_callback(self.v3.close)
        if self._v2_on_v3 is not None:
            self.on_stop(self._v2_on_v3.close)

    def _add_features(self) -> None:
        config = self.config
        replica = self.replica
        after_etcd = AfterEtcd(replica, config)
        after_etcd.block_etcd()
        self.eraser = HistoryEraser(replica, after_etcd.erase_files)
        self._standby = StandbyService(replica, config, self.v3.quota_bytes)
        self._loss_detector = LossDetector(
            replica,
            replica.raft,
            config.initial_advertise_peer_urls,
            [urls for name, urls in config.initial_cluster.items() if name != config.name],
            self.peer_tls.client_context,
            read_flags(config),
        )
        self._install(features.v3_api(self.v3))
        self._install(features.client_shares(self.memory.shares))
        self._install(
            features.fairness(replica, self.service.fairness, enabled=self.config.enable_fairness)
        )
        self._install(features.storage_maintenance(replica, self.eraser))
        self._install(features.hash_check(replica, config))
        self._install(features.certificate_expiry(self.client_tls, self.peer_tls))
        self._install(features.peer_certificate_test(replica, self.peer_tls))
        self._install(features.membership_report(replica, config))
        self._install(features.settings_report(config))
        self._install(features.stall_detection())
        self._install(features.backups(replica, config, self._standby))
        self._install(features.rejoin(replica, config, self.peer_tls, self._loss_detector))
        self._install(features.after_etcd(after_etcd))
        self._install(features.resize(replica, config))
        self._install(features.standby(self._standby))
        self._install(
            features.http_api(self.service, config, self.v3, self.eraser, self.client_tls)
        )

    def _install(self, feature: features.Feature) -> None:
        if feature.routes:
            self.service.mount(*feature.routes)
        for path, handler in feature.peer_methods.items():
            self.peers.mount(path, handler)
        self.service.metric_sources += feature.metrics
        self._jobs += feature.jobs
        for job in feature.last_jobs:
            self._cleanup.push_async_callback(job)
        for close in feature.on_stop:
            self.on_stop(close)

    async def _prepare_for_clients(self) -> None:
        await _wait_until_ready(self.replica, self.config, self._v2_on_v3)
        self.spawn(raise_revision_after_alarm(self.replica))
        if self.config.auto_resize:
            await become_voter(self.replica)
        if self._root_password:
            await enable_auth(self.replica, self.v3, self._root_password)
            self.spawn(enable_auth_after_takeover(self.replica, self.v3, self._root_password))

    async def _serve_peers(self) -> None:
        """Serves the peer ports, which carry Raft traffic and plain HTTP."""
        replica = self.replica
        limiter = self._auxiliary_limiter()
        guard = HandshakeGuard()

        def make_listener(reverse: ReverseConnections | None = None) -> PeerListener:
            return PeerListener(
                replica.raft_loop.receive,
                self._loss_detector.accept_peer,
                partial(PeerHttpConnection, self.peers, limiter, partial(make_listener, reverse)),
                guard,
                replica.transport.count_received,
                reverse,
                self.peers.serve_query,
            )

        replica.transport.reverse.register_listener(make_listener)
        make_protocol = partial(make_listener, replica.transport.reverse)
        self._peer_cleanup.callback(limiter.close)
        self._peer_cleanup.callback(guard.close)
        sockets = self.sockets["peer"]
        for listener in await serve(sockets, make_protocol, self.peer_tls, one_at_a_time=True):
            self._peer_cleanup.callback(listener.close)
        for url in self.peer_urls:
            log.info(f"listening for peers on {url}")

    async def _serve_metrics(self) -> None:
        limiter = self._auxiliary_limiter()
        frontend = await serve_clients(
            self.service, self.sockets["metrics"], self.client_tls, limiter, monitoring=True
        )
        self._cleanup.push_async_callback(frontend.aclose)
        for url in bound_urls(self.sockets["metrics"]):
            log.info(f"listening for metrics on {url}")

    async def _serve_clients(self) -> None:
        """Serves HTTP and gRPC. They share the client ports, unless HTTP has ports of its own."""
        self._make_handler = await self._start_application()
        limiter = ConnectionLimiter(
            self.service.limits.connections,
            memory=self.memory,
            max_streams=stream_limit(self.config),
            fairness=self.service.fairness,
        )
        self._client_limiters.append(limiter)
        if self.sockets["client-http"]:
            await self._serve_http(self.sockets["client-http"], limiter, with_grpc=False)
            await self._serve_grpc(self.sockets["client"], limiter)
        else:
            await self._serve_http(self.sockets["client"], limiter, with_grpc=True)
        await self._serve_grpc(self.sockets["grpc"], limiter)
        if urls := self.config.takeover_client_urls:
            listen = partial(self._serve_takeover_urls, limiter)
            self.spawn(serve_once_promoted(self.replica, self._standby, urls, listen))

    async def _serve_takeover_urls(self, limiter: ConnectionLimiter) -> None:
        """Serves HTTP and gRPC together, as the source did. Raises OSError."""
        self._bind("takeover", self.config.takeover_client_urls)
        await self._serve_http(self.sockets["takeover"], limiter, with_grpc=True)

    async def _serve_http(
        self, sockets: Iterable[BoundSocket], limiter: ConnectionLimiter, *, with_grpc: bool
    ) -> None:
        frontend = await serve_clients(
            self.service,
            sockets,
            self.client_tls,
            limiter,
            http2_factory=self.v3.make_connection if with_grpc else None,
            make_handler=self._make_handler,
        )
        self._cleanup.push_async_callback(frontend.aclose)

    async def _start_application(self) -> MakeHandler:
        """Returns what passes the listener's HTTP requests to their handlers."""
        if self.config.http_server == "builtin":
            return ClientHandler
        # Without this import, a member starts 0.1 s sooner.
        from vard_http._api.aiohttp_app.app import run_on_listener

        application = run_on_listener(self.service, self._configure_app)
        return await self._cleanup.enter_async_context(application)

    async def _serve_grpc(self, sockets: Iterable[BoundSocket], limiter: ConnectionLimiter) -> None:
        """Serves nothing but gRPC on `sockets`."""
        make_protocol = partial(Http1Connection, GrpcOnlyHandler(self.v3.make_connection), limiter)
        for listener in await serve(sockets, make_protocol, self.client_tls):
            self.on_stop(listener.close)

    async def _serve_vard(self) -> None:
        limiter = ConnectionLimiter(self._vard_connections, memory=self.memory)
        self._client_limiters.append(limiter)
        self.on_stop(limiter.close)
        vard = VardServer(self.replica, limiter)
        for listener in await serve(self.sockets["vard"], vard.make_session, self.client_tls):
            self.on_stop(listener.close)

    async def _drain(self) -> None:
        """Is the first step of `stop`, so that clients turn to other members only after it."""
        if not (self.replica.is_halted or self.finished.done()):
            await self.v3.drain()

    def _auxiliary_limiter(self) -> ConnectionLimiter:
        return ConnectionLimiter(
            MAX_AUXILIARY_CONNECTIONS,
            evict_oldest=True,
            memory=self.memory,
            max_streams=min(MAX_AUXILIARY_STREAMS, stream_limit(self.config)),
        )


async def _wait_until_ready(
    replica: ServerReplica, config: Config, v2_on_v3: V2OnV3 | None
) -> None:
    """Waits until this member is published and v2's keys can be served. Raises StartError."""
    await shielded(replica.published)
    await replica.incarnation_guard.settled.wait()
    if replica.voters != (replica.me,):
        await replica.peer_clocks.compared.wait()
    await wait_until_rejoined(replica)
    check_may_follow(replica)
    await raise_restored_counters(replica)
    await agree_on_v2_data(replica, config.v2_data)
    if v2_on_v3 is not None:
        await v2_on_v3.start()
