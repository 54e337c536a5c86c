"""This module runs one cluster member: it wires up its components, serves, and shuts down.

`run_member` binds all ports, starts the replica and the peer listener, and builds the v2 and v3
APIs. Clients are accepted only after the member has published its attributes to the cluster.

Besides etcd's APIs, a member can serve the protocol of vard, Verdi's key-value store.
"""

import asyncio
import gc
import resource
import signal
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Final

import structlog

from vard_http.config import Config
from vard_http.config.model import MAX_REQUEST_BYTES
from vard_http.config.urls import address_of, scheme_of
from vard_http.httpapi import purge
from vard_http.httpapi.handler import serve_clients
from vard_http.httpapi.peers import PeerHandler
from vard_http.httpapi.routes import monitoring_route
from vard_http.net import ConnectionLimiter, Http1Connection, MemoryBudget, bind, serve
from vard_http.net.tls import TlsContexts, TlsSettings, client_settings, peer_settings
from vard_http.net.tls.server import MAX_HANDSHAKES
from vard_http.peer import HandshakeGuard, PeerListener
from vard_http.replica import ServerReplica, StartError, start_replica
from vard_http.replica.history_erasure import HistoryEraser
from vard_http.replica.join import SslContextFactory
from vard_http.replica.log_gap import close_log_gap
from vard_http.server.discovery import discover_cluster
from vard_http.server.process import notify, run_watchdog, stop_signal, unless_stopped
from vard_http.server.stalls import StallMonitor
from vard_http.server.v2_data import LocalV3Client, V2OnV3, agree_on_v2_data
from vard_http.storage import exists
from vard_http.ui import WebUi
from vard_http.v2.api.backend import MemberBackend
from vard_http.v2.api.execution import ClientLimits
from vard_http.v2.api.keys import MAX_FORM_BYTES
from vard_http.v2.api.service import Service
from vard_http.v3.services.api import NANOSECONDS_PER_SECOND, V3Api
from vard_http.v3.services.api import PREFIXES as V3_PREFIXES
from vard_http.v3.services.hash_check import HashCheck, Triggers
from vard_http.v3.services.lease_forwarding import PATH as LEASES_PATH
from vard_http.v3.services.peer_hashes import PATH as HASH_PATH
from vard_http.v3.services.peer_hashes import PeerHashes
from vard_http.v3.services.tokens import JwtTokens, SimpleTokens, make_tokens
from vard_http.vard import VardServer

log = structlog.get_logger("server")

RESERVED_FILES: Final = 150
"""The member reserves this many file descriptors for its own use, as etcd does."""

MAX_AUXILIARY_CONNECTIONS: Final = 32
"""Limits the HTTP connections to the metrics port and to the peer port. The oldest is evicted."""

VARD_CONNECTION_DIVISOR: Final = 4
"""If vard's protocol is served, it gets this fraction (1/n) of all possible connections."""


async def run_member(config: Config) -> signal.Signals | None:
    """Runs a member. Returns the signal that stopped it, or None if it was removed.

    Raises OSError if an address cannot be bound, and ConfigError, TlsError, StartError,
    StorageError, DiscoveryError or Stopped during startup. Raises StorageFailed if the disk fails
    later.
    """
    max_connections = raise_open_file_limit()
    peer_tls = TlsContexts(peer_settings(config))
    peer_context = peer_tls.client_context
    # Without a TLS listener the certificate files are ignored, even if they are missing.
    client_tls = TlsContexts(client_settings(config) if _has_tls(config) else TlsSettings())
    tokens = make_tokens(config)
    memory = MemoryBudget()
    peer_sockets = bind(config.listen_peer_urls)
    client_sockets = bind(config.listen_client_urls)
    metrics_sockets = bind(config.listen_metrics_urls)
    vard_sockets = bind(config.listen_vard_urls)
    try:
        config = await _discover_if_new(config)
    except BaseException:
        for bound in (*peer_sockets, *client_sockets, *metrics_sockets, *vard_sockets):
            bound.socket.close()
        raise
    # Exempt the modules and the loaded data from garbage collection. They never become garbage,
    # but scanning them takes 40 ms or more, and under load a scan is due every second.
    gc.disable()
    try:
        replica = start_replica(config, peer_context)
    finally:
        gc.freeze()
        gc.enable()
    stop = stop_signal()
    peers = PeerHandler(replica)
    servers = await serve(peer_sockets, _peer_protocol_factory(replica, peers, memory), peer_tls)
    replica.start()
    connections, vard_connections = _divide_connections(max_connections, config)
    v2_on_v3 = None
    if config.v2_data.startswith("v3:"):
        v2_on_v3 = V2OnV3(replica, config.v2_data, LocalV3Client(lambda: v3))
    service = _make_service(config, replica, v2_on_v3, client_tls, connections, tokens)
    passwords = service.authorizer.passwords
    v3: V3Api = V3Api(
        replica, config, peer_context, passwords, service.client_cert_auth, memory, tokens
    )
    eraser = HistoryEraser(replica)
    service.mount(purge.PATH, partial(purge.purge, eraser), purge.MAX_BODY_BYTES)
    _mount_v3(v3, service, peers)
    hash_check = _mount_hash_check(config, replica, peer_context, service, peers)
    metrics_limiter = ConnectionLimiter(MAX_AUXILIARY_CONNECTIONS, evict_oldest=True, memory=memory)
    monitoring = await serve_clients(
        service, metrics_sockets, client_tls, metrics_limiter, monitoring_route
    )
    for url in config.listen_metrics_urls:
        log.info(f"listening for metrics on {url}")
    frontend = AsyncExitStack()
    vard = VardServer(replica, ConnectionLimiter(vard_connections, memory=memory))
    stalls = StallMonitor()
    service.metric_sources.append(stalls.metrics)
    background = (
        run_watchdog(),
        stalls.watch(),
        close_log_gap(replica),
        hash_check.run(),
        eraser.run(),
    )
    tasks = [asyncio.ensure_future(job) for job in background]
    ready = asyncio.ensure_future(_prepare_v2_keys(replica, config, v2_on_v3))
    try:
        notify("STATUS=waiting for a quorum of the members")
        await asyncio.wait((ready, replica.finished, stop), return_when=asyncio.FIRST_COMPLETED)
        # cancel() returns False if the task has finished, which means that startup is complete.
        if not ready.cancel():
            ready.result()
            client_limiter = ConnectionLimiter(service.limits.connections, memory=memory)
            frontend = await serve_clients(
                service,
                client_sockets,
                client_tls,
                client_limiter,
                http2_factory=v3.make_connection,
            )
            servers += await serve(vard_sockets, vard.make_session, client_tls)
            _log_listeners(config)
            notify("READY=1\nSTATUS=serving clients")
            await asyncio.wait((replica.finished, stop), return_when=asyncio.FIRST_COMPLETED)
        if replica.finished.done():
            replica.finished.result()
            return None
        received = stop.result()
        log.info("stopping", signal=received.name)
        return received
    finally:
        notify("STOPPING=1\nSTATUS=stopping")
        for job in tasks:
            job.cancel()
        await monitoring.aclose()
        vard.limiter.close()
        if v2_on_v3 is not None:
            v2_on_v3.close()
        await v3.close()
        await frontend.aclose()
        passwords.close()
        await replica.stop()
        for server in servers:
            server.close()


def _has_tls(config: Config) -> bool:
    """Returns whether any client-facing listener uses TLS."""
    urls = (*config.listen_client_urls, *config.listen_metrics_urls, *config.listen_vard_urls)
    return any(scheme_of(url) in ("https", "unixs", "tls") for url in urls)


def _divide_connections(max_connections: int, config: Config) -> tuple[int, int]:
    """Returns the connection limits for HTTP clients and for vard's clients."""
    vard_connections = (
        max(1, max_connections // VARD_CONNECTION_DIVISOR) if config.listen_vard_urls else 0
    )
    connections = max_connections - vard_connections
    if _has_tls(config):
        # A pending handshake uses two descriptors and is not yet counted as a connection.
        connections -= min(2 * MAX_HANDSHAKES, connections // 4)
    return min(config.max_connections or connections, connections), vard_connections


def _make_service(
    config: Config,
    replica: ServerReplica,
    v2_on_v3: V2OnV3 | None,
    tls: TlsContexts,
    connections: int,
    tokens: SimpleTokens | JwtTokens,
) -> Service:
    """Builds the v2 service and, if it is enabled, mounts the web UI on it."""
    # --max-request-bytes can only lower v2's limit, and does not apply at its default.
    form_bytes = MAX_FORM_BYTES
    if config.max_request_bytes != MAX_REQUEST_BYTES:
        form_bytes = min(config.max_request_bytes, MAX_FORM_BYTES)
    make = partial(Service, MemberBackend(replica)) if v2_on_v3 is None else v2_on_v3.make_service
    service = make(
        replica,
        cors=config.cors,
        host_whitelist=config.host_whitelist,
        v2=config.enable_v2,
        client_cert_auth=tls.settings.client_cert_auth,
        user_of_token=lambda access, token: tokens.caller(access, token)[0],
        limits=ClientLimits(
            form_bytes=form_bytes,
            connections=connections,
            watchers=config.max_watchers,
        ),
    )
    if config.enable_ui:
        WebUi(service, tls).mount()
    return service


async def _prepare_v2_keys(replica: ServerReplica, config: Config, v2_on_v3: V2OnV3 | None) -> None:
    """Waits until this member is published and v2's keys can be served. Raises StartError."""
    await asyncio.shield(replica.presence.published)
    await agree_on_v2_data(replica, config.v2_data)
    if v2_on_v3 is not None:
        await v2_on_v3.start()


def _mount_v3(v3: V3Api, service: Service, peers: PeerHandler) -> None:
    """Mounts v3's JSON gateway for clients, and its lease queries for peers."""
    peers.mount(LEASES_PATH, v3.handle_lease_queries)
    service.metric_sources.append(v3.metrics)
    service.fast_paths.update(v3.fast_handlers)
    for prefix in V3_PREFIXES:
        service.mount(prefix + b"/kv", v3.handle, v3.max_body, direct=True)
        service.mount(prefix, v3.handle, v3.max_body)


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
        after_start=config.experimental_initial_corrupt_check,
        after_compaction=config.experimental_compact_hash_check_enabled,
        period_seconds=config.experimental_corrupt_check_time / NANOSECONDS_PER_SECOND,
    )
    check = HashCheck(replica, hashes.query, triggers)
    service.metric_sources.append(check.metrics)
    return check


async def _discover_if_new(config: Config) -> Config:
    """Returns `config` with the discovered cluster. Discovery is skipped if the member has data."""
    if not exists(Path(config.data_dir)):
        return await unless_stopped(discover_cluster(config))
    if config.discovery:
        log.warning("discovery token ignored: this member already has data")
    return config


def raise_open_file_limit() -> int:
    """Raises the soft limit on open files to the hard limit, as Go programs do.

    Returns the number of client connections that this allows, or raises StartError if none.
    """
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    if hard <= RESERVED_FILES:
        raise StartError(
            f"file descriptor limit[{hard}] is too low, and should be set higher than"
            f" {RESERVED_FILES} to ensure internal usage"
        )
    return hard - RESERVED_FILES


def _log_listeners(config: Config) -> None:
    """Logs the client listeners in etcd's wording, which wrapper scripts wait for."""
    log.info("ready to serve client requests")
    for url in config.listen_client_urls:
        plain = scheme_of(url) in ("http", "unix")
        insecure = "insecure " if plain else ""
        warning = ", this is strongly discouraged!" if plain else ""
        log.info(f"serving {insecure}client requests on {address_of(url)}{warning}", notice=plain)
    for url in config.listen_vard_urls:
        log.info(f"serving vard's clients on {address_of(url)}")


def _peer_protocol_factory(
    replica: ServerReplica, handler: PeerHandler, memory: MemoryBudget
) -> Callable[[], PeerListener]:
    """Returns the protocol factory for the peer port, which carries Raft traffic and plain HTTP."""
    make_http_connection = partial(
        Http1Connection,
        handler,
        ConnectionLimiter(MAX_AUXILIARY_CONNECTIONS, evict_oldest=True, memory=memory),
    )
    count = replica.transport.count_received
    return partial(
        PeerListener,
        replica.receive,
        replica.accept_peer,
        make_http_connection,
        HandshakeGuard(),
        count,
    )
