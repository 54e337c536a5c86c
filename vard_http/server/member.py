"""`Member`, which wires up the components of one cluster member.

A member affects nothing but its sockets and its data directory, so several can share a process or
an event loop. `server.standalone` adds what concerns a whole process, such as signals.

Besides etcd's APIs, a member can serve the protocol of vard, Verdi's key-value store.
"""

import asyncio
import importlib
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from vard_http.config import Config
from vard_http.config.model import MAX_REQUEST_BYTES
from vard_http.config.urls import UNIX_SCHEMES, address_of, scheme_of
from vard_http.httpapi.handler import serve_clients
from vard_http.httpapi.metrics import certificate_metrics
from vard_http.httpapi.peers import PeerHandler
from vard_http.httpapi.service import Service
from vard_http.monitoring.reports.endpoints import Insight
from vard_http.monitoring.reports.peers import CONFIRM_PATH as INSIGHT_CONFIRM_PATH
from vard_http.monitoring.reports.peers import PATH as INSIGHT_PATH
from vard_http.monitoring.reports.peers import PartCollector
from vard_http.monitoring.reports.statistics import ApiStatistics
from vard_http.net import BoundSocket, ConnectionLimiter, Http1Connection, MemoryBudget, bind, serve
from vard_http.net.limits import memory_budget, stream_limit
from vard_http.net.listeners import bound_urls
from vard_http.net.tls import TlsContexts, TlsSettings, client_settings, peer_settings
from vard_http.net.tls.server import max_handshakes
from vard_http.peer import HandshakeGuard, PeerListener
from vard_http.peer.http_client import PeerHttpClient
from vard_http.rejoin.detection import LossDetector
from vard_http.rejoin.repair import Repair, wait_until_rejoined
from vard_http.rejoin.report import PATH as REJOIN_PATH
from vard_http.rejoin.supervisor import Supervisor
from vard_http.replica import ServerReplica, StartError
from vard_http.replica.cluster.introduction import introduce_members
from vard_http.replica.cluster.join import SslContextFactory
from vard_http.replica.errors import DataLost
from vard_http.replica.maintenance.free_space import keep_file_small
from vard_http.replica.maintenance.history_erasure import HistoryEraser
from vard_http.replica.maintenance.indexing import keep_index_stored
from vard_http.replica.maintenance.log_gap import close_log_gap
from vard_http.replica.maintenance.scrub import scrub
from vard_http.replica.start import load_replica
from vard_http.server.backups import check_backup_settings, check_restored_members, make_backups
from vard_http.server.discovery import discover_cluster
from vard_http.server.process import max_connections
from vard_http.server.routes import member_routes, standby_route
from vard_http.server.stalls import StallMonitor
from vard_http.server.starting import add_gates, run_in_daemon_thread
from vard_http.server.v2_data import agree_on_v2_data
from vard_http.standby.messages import PATH as STANDBY_PATH
from vard_http.standby.service import StandbyService
from vard_http.standby.startup import (
    check_may_follow,
    check_standby_settings,
    once_seeded,
    serve_once_promoted,
)
from vard_http.storage import Identity, exists
from vard_http.storage.errors import is_damage
from vard_http.ui import WebUi
from vard_http.ui.peer_relay import PATH as UI_RELAY_PATH
from vard_http.ui.peer_relay import PeerRelay
from vard_http.util.logger import Logger
from vard_http.util.units import NANOSECONDS_PER_SECOND
from vard_http.v2.backend import MemberBackend
from vard_http.v2.execution import ClientLimits
from vard_http.v2.keys import MAX_FORM_BYTES
from vard_http.v3.assembly import V3Api
from vard_http.v3.backend.tokens import JwtTokens, SimpleTokens, make_tokens
from vard_http.v3.integrity.hash_check import HashCheck, Triggers
from vard_http.v3.integrity.peer_hashes import PATH as HASH_PATH
from vard_http.v3.integrity.peer_hashes import PeerHashes
from vard_http.v3.leases.lease_forwarding import PATH as LEASES_PATH
from vard_http.v3.rpc.grpc_only import GrpcOnlyHandler
from vard_http.vard import VardServer
from vard_http.web.accounting.recorder import Accounting
from vard_http.web.accounting.slow import SlowLog, Thresholds

if TYPE_CHECKING:
    from vard_http.server.v2_on_v3 import V2OnV3

log = Logger("server")

MAX_AUXILIARY_CONNECTIONS: Final = 32
"""Limits the HTTP connections to the metrics port and to the peer port. The oldest is evicted."""

MAX_AUXILIARY_STREAMS: Final = 100
"""Limits the open requests on each of those connections that uses HTTP/2."""

VARD_CONNECTION_DIVISOR: Final = 4
"""If vard's protocol is served, it gets this fraction (1/n) of all possible connections."""

BackgroundJob = Callable[[], Coroutine[Any, Any, object]]


class Member:
    """One member of a cluster. It runs once, within one event loop.

    `start` is short for the steps `bind`, `discover`, `load` and `serve`. Call `stop` even if one
    of them has failed. `async with Member(config)` does all of this.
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

    def __init__(self, config: Config) -> None:
        self.config = config
        self.memory = memory_budget(config)
        self.sockets: dict[str, list[BoundSocket]] = {}
        """Maps the kinds of listeners, such as "client" and "peer", to their sockets."""
        self._cleanup = AsyncExitStack()
        self._peer_cleanup = ExitStack()
        self._is_loaded = False
        self._former_peers: Sequence[Sequence[str]] | None = None
        """Set if the data must not be used. These are the peer URLs that it had."""
        self._identity: Identity | None = None
        self._jobs: list[BackgroundJob] = []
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
    def grpc_urls(self) -> list[str]:
        """The URLs that serve nothing but gRPC, or else `client_urls`."""
        return bound_urls(self.sockets["grpc"] or self.sockets["client"])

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

    def bind(self) -> None:
        """Reads the certificates and keys, and binds all ports.

        Raises OSError, ConfigError or TlsError.
        """
        config = self.config
        check_backup_settings(config)
        check_standby_settings(config)
        self.peer_tls = TlsContexts(peer_settings(config))
        # Without a TLS listener the certificate files are ignored, even if they are missing.
        self.client_tls = TlsContexts(
            client_settings(config) if _has_tls(config) else TlsSettings()
        )
        self._tokens = make_tokens(config)
        if config.http_server == "aiohttp":
            # The import takes long enough to delay heartbeats, so it precedes the start of Raft.
            importlib.import_module("vard_http.httpapi.aiohttp_server")
        self._bind("peer", config.listen_peer_urls)
        self._bind("client", config.listen_client_urls)
        self._bind("client-http", config.listen_client_http_urls)
        self._bind("grpc", _grpc_only_urls(config))
        self._bind("metrics", config.listen_metrics_urls)
        self._bind("vard", config.listen_vard_urls)

    @property
    def is_loaded(self) -> bool:
        return self._is_loaded

    @property
    def is_new(self) -> bool:
        """Returns whether the member has no data yet, or none that it may use."""
        return self._former_peers is not None or not exists(Path(self.config.data_dir))

    async def discover(self) -> None:
        """Finds the cluster, if the member is new and uses discovery or --auto-rejoin.

        Raises ConfigError, DiscoveryError or StorageError.
        """
        if self.is_new:
            self.config = await discover_cluster(self.config)
            if self.config.auto_rejoin:
                repair = Repair(self.config, self.peer_tls, self._former_peers or ())
                self._identity = await repair.run(self.sockets["peer"])
        elif self.config.discovery or self.config.discovery_token:
            log.warning("discovery token ignored: this member already has data")

    def load(self) -> None:
        """Opens the data directory and builds the APIs. It blocks the event loop meanwhile.

        Raises ConfigError, StartError or StorageError.
        """
        self._assemble(self._read_data())

    async def load_in_thread(self) -> None:
        """Works like `load` without blocking. If it is cancelled, the process has to exit."""
        self._assemble(await run_in_daemon_thread(self._read_data))

    async def answer_probes(self) -> None:
        """Answers probes on the bound ports from now on, until `serve` takes them over."""
        await add_gates(self.config, self.sockets, self.client_tls, self.on_stop)

    def _read_data(self) -> Callable[[], ServerReplica]:
        config = self.config
        self._connections, self._vard_connections = _divide_connections(max_connections(), config)
        return load_replica(config, self.peer_tls.client_context, self._identity)

    def _assemble(self, make_replica: Callable[[], ServerReplica]) -> None:
        self.replica = make_replica()
        # The transfer of leadership needs the peers' connections, so they outlive the replica.
        self.on_stop(self._peer_cleanup.close)
        self._cleanup.push_async_callback(self.replica.stop)
        self._is_loaded = True
        check_restored_members(self.replica, self.config)
        self.peers = PeerHandler(self.replica)
        self._build_apis()
        self._add_maintenance()
        self._add_rejoin()
        self._add_standby()
        self._mount_routes()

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
        for job in self._jobs:
            self.spawn(job())
        ready = self.spawn(_prepare_v2_keys(self.replica, self.config, self._v2_on_v3))
        await asyncio.wait((ready, self.finished), return_when=asyncio.FIRST_COMPLETED)
        if not ready.done():
            self.finished.result()
            return False
        ready.result()
        await self._serve_clients()
        await self._serve_vard()
        _log_readiness(self.client_tls, self.peer_tls)
        _log_listeners(self.sockets)
        return True

    def successor(self, error: Exception) -> "Member | None":
        """Returns the member to start after this one has stopped, if that can repair `error`."""
        config = self.config
        if not (config.auto_rejoin and (isinstance(error, DataLost) or is_damage(error))):
            return None
        peers = self.replica.known_peer_urls() if self._is_loaded else []
        has_others = bool(peers) if self._is_loaded else len(config.initial_cluster) > 1
        if not (has_others or config.discovery_srv):
            return None
        cause = error.cause if isinstance(error, DataLost) else str(error)
        log.error("this member's data cannot be used; it will rejoin the cluster", cause=cause)
        successor = Member(config)
        successor._former_peers = peers
        return successor

    def halt(self) -> None:
        """Ends the member's part in Raft immediately, so that `stop` then looks like a crash."""
        if self._is_loaded:
            self.replica.halt()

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
            from vard_http.server.local_upstream import LocalUpstream
            from vard_http.server.v2_on_v3 import V2OnV3

            self._v2_on_v3 = V2OnV3(replica, config.v2_data, LocalUpstream(lambda: self.v3))
        self.service = _make_service(
            config,
            replica,
            self._v2_on_v3,
            self.client_tls,
            self._connections,
            self._tokens,
            self.memory,
        )
        passwords = self.service.authorizer.passwords
        passwords.set_cost(config.bcrypt_cost)
        self.on_stop(self.service.close)
        self.v3 = V3Api(
            replica,
            config,
            self.peer_tls.client_context,
            passwords,
            self.service.client_cert_auth,
            self.memory,
            self._tokens,
            self.service.accounting,
        )
        self._cleanup.push_async_callback(self.v3.close)
        if self._v2_on_v3 is not None:
            self.on_stop(self._v2_on_v3.close)
        _mount_v3(self.v3, self.service, self.peers)

    def _add_maintenance(self) -> None:
        """Builds the components that work in the background."""
        self.eraser = HistoryEraser(self.replica)
        self._jobs.append(self.eraser.run)

        hash_check = _mount_hash_check(
            self.config, self.replica, self.peer_tls.client_context, self.service, self.peers
        )
        self._jobs.append(hash_check.run)

        self.service.metric_sources.append(
            partial(certificate_metrics, self.client_tls, self.peer_tls)
        )
        self._jobs += (self.client_tls.watch_expiry, self.peer_tls.watch_expiry)

        stalls = StallMonitor()
        self.service.metric_sources.append(stalls.metrics)
        self._jobs.append(stalls.watch)

        initial = self.config.initial_cluster
        urls = [url for name in initial if name != self.config.name for url in initial[name]]
        make_context = self.peer_tls.client_context
        self._jobs.append(partial(introduce_members, self.replica, urls, make_context))
        self._jobs.append(partial(close_log_gap, self.replica))
        self._jobs.append(partial(keep_file_small, self.replica))
        self._jobs.append(partial(keep_index_stored, self.replica))
        self._jobs.append(partial(scrub, self.replica))

        if self.config.backup_dir:
            backups = make_backups(self.replica, self.config)
            self.service.metric_sources.append(backups.metrics)
            self._jobs.append(partial(once_seeded, self.replica, backups.run))

    def _add_rejoin(self) -> None:
        replica = self.replica
        config = self.config
        supervisor = Supervisor(
            replica,
            replica.raft,
            replaces_members=config.auto_rejoin,
            make_context=self.peer_tls.client_context,
        )
        self.peers.mount(REJOIN_PATH, supervisor.handle)
        self.service.metric_sources.append(supervisor.metrics)
        self._loss_detector = LossDetector(
            replica,
            replica.raft,
            config.initial_advertise_peer_urls,
            [urls for name, urls in config.initial_cluster.items() if name != config.name],
            self.peer_tls.client_context,
        )
        self._jobs += (supervisor.run, self._loss_detector.run, self._establish_history)

    async def _establish_history(self) -> None:
        await self.replica.history_guard.establish()
        if self.config.auto_rejoin:
            self._loss_detector.note_history()

    def _add_standby(self) -> None:
        peers = PeerHttpClient(self.peer_tls.client_context, self.replica.connect_reverse)
        self._standby = StandbyService(self.replica, self.config, peers, self.v3.quota_bytes)
        self.peers.mount(STANDBY_PATH.encode(), self._standby.handle_peer)
        self.service.mount(standby_route(self._standby))
        self.service.metric_sources.append(self._standby.metrics)
        self._jobs.append(self._standby.run)

    def _mount_routes(self) -> None:
        """Builds the reports and the web UI, and mounts the whole HTTP API on the service."""
        statistics = ApiStatistics(self.service, self.v3.counters, self.v3.quota_bytes)
        self.service.metric_sources.append(statistics.metrics)
        self._jobs += (statistics.run, self.service.accounting.run)

        collector = PartCollector(self.service, self.peer_tls.client_context)
        self._cleanup.push_async_callback(collector.aclose)
        self.peers.mount(INSIGHT_PATH, collector.handle)
        self.peers.mount(INSIGHT_CONFIRM_PATH, collector.confirm)
        insight = Insight(self.service, collector, self.v3.quota_bytes)

        ui = None
        if self.config.enable_ui:
            relay = PeerRelay(self.service, self.peer_tls.client_context)
            self._cleanup.push_async_callback(relay.aclose)
            self.peers.mount(UI_RELAY_PATH, relay.handle)
            ui = WebUi(self.service, self.client_tls, statistics, relay)
            ui.sampler.start(self.service)
            self.on_stop(ui.sampler.stop)
        self.service.mount(*member_routes(self.service, self.v3, self.eraser, insight, ui))

    async def _serve_peers(self) -> None:
        """Serves the peer ports, which carry Raft traffic and plain HTTP."""
        replica = self.replica
        limiter = self._auxiliary_limiter()
        guard = HandshakeGuard()
        make_protocol = partial(
            PeerListener,
            replica.receive,
            self._loss_detector.accept_peer,
            partial(Http1Connection, self.peers, limiter),
            guard,
            replica.transport.count_received,
        )
        reverse = replica.transport.reverse
        reverse.register_listener(make_protocol)
        make_protocol = partial(make_protocol, reverse)
        self._peer_cleanup.callback(limiter.close)
        self._peer_cleanup.callback(guard.close)
        for listener in await serve(self.sockets["peer"], make_protocol, self.peer_tls):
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
        """Serves HTTP and gRPC.

        They share the client ports, unless HTTP has ports of its own or aiohttp serves it.
        """
        limiter = ConnectionLimiter(
            self.service.limits.connections,
            memory=self.memory,
            max_streams=stream_limit(self.config),
        )
        has_http_ports = bool(self.sockets["client-http"])
        http_sockets = self.sockets["client-http" if has_http_ports else "client"]
        if self.config.http_server == "aiohttp":
            # The default server starts faster because it does not import aiohttp.
            from vard_http.httpapi.aiohttp_server import serve_with_aiohttp

            frontend = await serve_with_aiohttp(self, http_sockets, self.client_tls, limiter)
        else:
            frontend = await serve_clients(
                self.service,
                http_sockets,
                self.client_tls,
                limiter,
                http2_factory=None if has_http_ports else self.v3.make_connection,
            )
        self._cleanup.push_async_callback(frontend.aclose)
        await self._serve_grpc(self.sockets["grpc"], limiter)
        if has_http_ports:
            await self._serve_grpc(self.sockets["client"], limiter)
        if urls := self.config.takeover_client_urls:
            listen = partial(self._serve_takeover_urls, limiter)
            self.spawn(serve_once_promoted(self.replica, self._standby, urls, listen))

    async def _serve_takeover_urls(self, limiter: ConnectionLimiter) -> None:
        """Serves HTTP and gRPC together, as the source did. Raises OSError."""
        self._bind("takeover", self.config.takeover_client_urls)
        frontend = await serve_clients(
            self.service,
            self.sockets["takeover"],
            self.client_tls,
            limiter,
            http2_factory=self.v3.make_connection,
        )
        self._cleanup.push_async_callback(frontend.aclose)

    async def _serve_grpc(self, sockets: Iterable[BoundSocket], limiter: ConnectionLimiter) -> None:
        """Serves nothing but gRPC on `sockets`."""
        make_protocol = partial(Http1Connection, GrpcOnlyHandler(self.v3.make_connection), limiter)
        for listener in await serve(sockets, make_protocol, self.client_tls):
            self.on_stop(listener.close)

    async def _serve_vard(self) -> None:
        limiter = ConnectionLimiter(self._vard_connections, memory=self.memory)
        self.on_stop(limiter.close)
        vard = VardServer(self.replica, limiter)
        for listener in await serve(self.sockets["vard"], vard.make_session, self.client_tls):
            self.on_stop(listener.close)

    def _auxiliary_limiter(self) -> ConnectionLimiter:
        return ConnectionLimiter(
            MAX_AUXILIARY_CONNECTIONS,
            evict_oldest=True,
            memory=self.memory,
            max_streams=min(MAX_AUXILIARY_STREAMS, stream_limit(self.config)),
        )


def _grpc_only_urls(config: Config) -> Sequence[str]:
    """Returns --listen-grpc-urls, or their default if aiohttp has taken the client URLs.

    That default is a free port beside each client URL. A fixed port would keep a second member from
    starting on the same machine.
    """
    if config.listen_grpc_urls or config.listen_client_http_urls or config.http_server != "aiohttp":
        return config.listen_grpc_urls
    return [
        f"{url}-grpc" if scheme_of(url) in UNIX_SCHEMES else f"{url.rpartition(':')[0]}:0"
        for url in config.listen_client_urls
    ]


def _has_tls(config: Config) -> bool:
    """Returns whether any client-facing listener uses TLS."""
    urls = (
        *config.listen_client_urls,
        *config.listen_client_http_urls,
        *config.listen_grpc_urls,
        *config.listen_metrics_urls,
        *config.listen_vard_urls,
        *config.takeover_client_urls,
    )
    return any(scheme_of(url) in ("https", "unixs", "tls") for url in urls)


def _divide_connections(available: int, config: Config) -> tuple[int, int]:
    """Returns the connection limits for HTTP clients and for vard's clients."""
    vard_connections = (
        max(1, available // VARD_CONNECTION_DIVISOR) if config.listen_vard_urls else 0
    )
    connections = available - vard_connections
    if _has_tls(config):
        # A pending handshake uses two descriptors and is not yet counted as a connection.
        connections -= min(2 * max_handshakes(), connections // 4)
    return min(config.max_connections or connections, connections), vard_connections


def _make_service(
    config: Config,
    replica: ServerReplica,
    v2_on_v3: "V2OnV3 | None",
    tls: TlsContexts,
    connections: int,
    tokens: SimpleTokens | JwtTokens,
    memory: MemoryBudget,
) -> Service:
    """Builds the v2 service, which has no routes yet."""
    # --max-request-bytes can only lower v2's limit, and does not apply at its default.
    form_bytes = MAX_FORM_BYTES
    if config.max_request_bytes != MAX_REQUEST_BYTES:
        form_bytes = min(config.max_request_bytes, MAX_FORM_BYTES)
    make = partial(Service, MemberBackend(replica)) if v2_on_v3 is None else v2_on_v3.make_service
    return make(
        replica,
        cors=config.cors,
        host_whitelist=config.host_whitelist,
        v2=config.enable_v2,
        client_cert_auth=tls.settings.client_cert_auth,
        requires_client_cert=tls.settings.requires_client_cert,
        caller_of_token=tokens.caller,
        limits=ClientLimits(
            form_bytes=form_bytes,
            connections=connections,
            watchers=config.max_watchers,
        ),
        memory=memory,
        accounting=_make_accounting(config, replica),
    )


def _make_accounting(config: Config, replica: ServerReplica) -> Accounting:
    thresholds = Thresholds(
        apply=config.warning_apply_duration / NANOSECONDS_PER_SECOND,
        request=config.warning_unary_request_duration / NANOSECONDS_PER_SECOND,
    )
    writing = replica.metrics.writing.seconds_between
    applying = replica.metrics.applying.seconds_between
    return Accounting(SlowLog(config.name, thresholds, writing, applying))


async def _prepare_v2_keys(
    replica: ServerReplica, config: Config, v2_on_v3: "V2OnV3 | None"
) -> None:
    """Waits until this member is published and v2's keys can be served. Raises StartError."""
    await asyncio.shield(replica.published)
    await replica.history_guard.settled.wait()
    await wait_until_rejoined(replica)
    check_may_follow(replica)
    await agree_on_v2_data(replica, config.v2_data)
    if v2_on_v3 is not None:
        await v2_on_v3.start()


def _mount_v3(v3: V3Api, service: Service, peers: PeerHandler) -> None:
    """Mounts v3's metrics, and its lease queries for peers."""
    peers.mount(LEASES_PATH, v3.handle_lease_queries)
    service.metric_sources.append(v3.metrics)


def _mount_hash_check(
    config: Config,
    replica: ServerReplica,
    peer_context: SslContextFactory,
    service: Service,
    peers: PeerHandler,
) -> HashCheck:
    """Mounts the endpoint for the leader's hash queries, and returns the leader's check."""
    hashes = PeerHashes(replica, peer_context)
    peers.mount(HASH_PATH, hashes.handle)
    triggers = Triggers(
        after_start=config.initial_corrupt_check,
        after_compaction=config.compact_hash_check_enabled,
        compaction_rest_seconds=config.compact_hash_check_time / NANOSECONDS_PER_SECOND,
        period_seconds=config.corrupt_check_time / NANOSECONDS_PER_SECOND,
    )
    check = HashCheck(replica, hashes.query, triggers)
    service.metric_sources.append(check.metrics)
    return check


def _log_readiness(*sides: TlsContexts) -> None:
    """The line always begins as etcd's does, because some wrapper scripts wait for it forever."""
    for side in sides:
        for path, validity in side.validities().items():
            if problem := validity.problem():
                log.error(
                    "ready to serve client requests only where this certificate is not needed:"
                    f" it {problem}, so TLS connections that use it fail",
                    path=path,
                )
                return
    log.info("ready to serve client requests")


def _log_listeners(sockets: Mapping[str, Sequence[BoundSocket]]) -> None:
    """Logs the client listeners in etcd's wording, which wrapper scripts wait for."""
    for url in bound_urls([*sockets["client"], *sockets["client-http"]]):
        plain = scheme_of(url) in ("http", "unix")
        insecure = "insecure " if plain else ""
        warning = ", this is strongly discouraged!" if plain else ""
        log.info(f"serving {insecure}client requests on {address_of(url)}{warning}", notice=plain)
    for url in bound_urls(sockets["grpc"]):
        log.info(f"serving gRPC requests on {url}")
    for url in bound_urls(sockets["vard"]):
        log.info(f"serving vard's clients on {address_of(url)}")
