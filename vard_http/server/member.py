"""One member as a process: sockets, node, API, and an orderly end."""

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
from vard_http.server.v2_data import V2OnV3, agree_on_v2_data
from vard_http.storage import exists
from vard_http.ui import WebUi
from vard_http.v2.api.backend import MemberBackend
from vard_http.v2.api.execution import ClientLimits
from vard_http.v2.api.keys import MAX_FORM_BYTES
from vard_http.v2.api.service import Service
from vard_http.v3.services.api import NANOSECONDS_PER_SECOND, V3Api
from vard_http.v3.services.api import PREFIXES as V3_PREFIXES
from vard_http.v3.services.hash_check import HashCheck, Triggers
from vard_http.v3.services.lease_forwarding import PATH as LEASES
from vard_http.v3.services.peer_hashes import PATH as HASH
from vard_http.v3.services.peer_hashes import PeerHashes
from vard_http.v3.services.tokens import JwtTokens, SimpleTokens, make_tokens
from vard_http.vard import VardServer

log = structlog.get_logger("server")

RESERVED_FILES: Final = 150
"""Open files that are kept for the node itself, as in etcd."""

MAX_AUXILIARY_CONNECTIONS: Final = 32
"""Connections to the metrics port, and of HTTP clients to the peer port; beyond it old ones end."""

VARD_CONNECTION_DIVISOR: Final = 4
"""Of so many connections that are possible one is kept for vard's clients, if they are served."""


async def run_member(config: Config) -> signal.Signals | None:
    """Serve until a signal comes, which is returned, or until the member was removed.

    Raises OSError if an address cannot be used, ConfigError, TlsError, StartError,
    StorageError, DiscoveryError, Stopped, and StorageFailed when the disk fails at work.
    """
    possible = raise_open_file_limit()
    among_peers = TlsContexts(peer_settings(config))
    as_peer = among_peers.client_context
    # If all listeners are plain the files of TLS are ignored, missing ones too.
    for_clients = TlsContexts(client_settings(config) if _has_tls(config) else TlsSettings())
    tokens = make_tokens(config)
    memory = MemoryBudget()
    peer_side = bind(config.listen_peer_urls)
    client_side = bind(config.listen_client_urls)
    metrics_side = bind(config.listen_metrics_urls)
    vard_side = bind(config.listen_vard_urls)
    try:
        config = await _discover_if_new(config)
    except BaseException:
        for bound in (*peer_side, *client_side, *metrics_side, *vard_side):
            bound.socket.close()
        raise
    # The garbage collector passes over modules and what is loaded now: nothing of it becomes
    # garbage, but looking through it takes 40 ms and more, and under load that is due every second.
    gc.disable()
    try:
        node = start_replica(config, as_peer)
    finally:
        gc.freeze()
        gc.enable()
    stop = stop_signal()
    peers = PeerHandler(node)
    servers = await serve(peer_side, _peer_protocol_factory(node, peers, memory), among_peers)
    node.start()
    connections, for_vard = _divide_connections(possible, config)
    v3_data = V2OnV3(node, config.v2_data) if config.v2_data.startswith("v3:") else None
    service = _make_service(config, node, v3_data, for_clients, connections, tokens)
    passwords = service.authorizer.passwords
    v3 = V3Api(node, config, as_peer, passwords, service.client_cert_auth, memory, tokens)
    erasure = HistoryEraser(node)
    service.mount(purge.PATH, partial(purge.purge, erasure), purge.MAX_BODY_BYTES)
    _mount_v3(v3, service, peers)
    if v3_data is not None:
        v3_data.v3.api = v3
    hash_check = _mount_hash_check(config, node, as_peer, service, peers)
    aside = ConnectionLimiter(MAX_AUXILIARY_CONNECTIONS, evict_oldest=True, memory=memory)
    monitoring = await serve_clients(service, metrics_side, for_clients, aside, monitoring_route)
    for url in config.listen_metrics_urls:
        log.info(f"listening for metrics on {url}")
    frontend = AsyncExitStack()
    vard_clients = VardServer(node, ConnectionLimiter(for_vard, memory=memory))
    stalls = StallMonitor()
    service.metric_sources.append(stalls.metrics)
    background = (
        run_watchdog(),
        stalls.watch(),
        close_log_gap(node),
        hash_check.run(),
        erasure.run(),
    )
    watching = [asyncio.ensure_future(work) for work in background]
    ready = asyncio.ensure_future(_prepare_v2_keys(node, config, v3_data))
    try:
        notify("STATUS=waiting for a quorum of the members")
        await asyncio.wait((ready, node.finished, stop), return_when=asyncio.FIRST_COMPLETED)
        if not ready.cancel():
            ready.result()
            clients = ConnectionLimiter(service.limits.connections, memory=memory)
            frontend = await serve_clients(
                service, client_side, for_clients, clients, http2_factory=v3.make_connection
            )
            servers += await serve(vard_side, vard_clients.make_session, for_clients)
            _log_listeners(config)
            notify("READY=1\nSTATUS=serving clients")
            await asyncio.wait((node.finished, stop), return_when=asyncio.FIRST_COMPLETED)
        if node.finished.done():
            node.finished.result()
            return None
        received = stop.result()
        log.info("stopping", signal=received.name)
        return received
    finally:
        notify("STOPPING=1\nSTATUS=stopping")
        for work in watching:
            work.cancel()
        await monitoring.aclose()
        vard_clients.limiter.close()
        if v3_data is not None:
            v3_data.close()
        await v3.close()
        await frontend.aclose()
        passwords.close()
        await node.stop()
        for server in servers:
            server.close()


def _has_tls(config: Config) -> bool:
    """Whether any port for clients is served with TLS."""
    urls = (*config.listen_client_urls, *config.listen_metrics_urls, *config.listen_vard_urls)
    return any(scheme_of(url) in ("https", "unixs", "tls") for url in urls)


def _divide_connections(possible: int, config: Config) -> tuple[int, int]:
    """How many of the `possible` connections are for HTTP clients, and how many for vard's."""
    for_vard = max(1, possible // VARD_CONNECTION_DIVISOR) if config.listen_vard_urls else 0
    connections = possible - for_vard
    if _has_tls(config):
        # A handshake under way has two files, and its connection is not counted yet.
        connections -= min(2 * MAX_HANDSHAKES, connections // 4)
    return min(config.max_connections or connections, connections), for_vard


def _make_service(
    config: Config,
    node: ServerReplica,
    v3_data: V2OnV3 | None,
    tls: TlsContexts,
    connections: int,
    tokens: SimpleTokens | JwtTokens,
) -> Service:
    """The v2 API, and the page if it is wanted."""
    asked = config.max_request_bytes
    make = partial(Service, MemberBackend(node)) if v3_data is None else v3_data.make_service
    service = make(
        node,
        cors=config.cors,
        host_whitelist=config.host_whitelist,
        v2=config.enable_v2,
        client_cert_auth=tls.settings.client_cert_auth,
        user_of_token=lambda access, token: tokens.caller(access, token)[0],
        limits=ClientLimits(
            form_bytes=MAX_FORM_BYTES if asked == MAX_REQUEST_BYTES else min(asked, MAX_FORM_BYTES),
            connections=connections,
            watchers=config.max_watchers,
        ),
    )
    if config.enable_ui:
        WebUi(service.hosts, tls).mount(service)
    return service


async def _prepare_v2_keys(node: ServerReplica, config: Config, v3_data: V2OnV3 | None) -> None:
    """Once the cluster knows this member, find them where all do. Raises StartError."""
    await asyncio.shield(node.presence.published)
    await agree_on_v2_data(node, config.v2_data)
    if v3_data is not None:
        await v3_data.start()


def _mount_v3(v3: V3Api, service: Service, peers: PeerHandler) -> None:
    """Have `v3` answer its JSON requests, and what other members ask about leases."""
    peers.mount(LEASES, v3.handle_lease_queries)
    service.metric_sources.append(v3.metrics)
    service.fast_paths.update(v3.fast_handlers)
    for prefix in V3_PREFIXES:
        service.mount(prefix + b"/kv", v3.handle, v3.max_body, direct=True)
        service.mount(prefix, v3.handle, v3.max_body)


def _mount_hash_check(
    config: Config,
    node: ServerReplica,
    as_peer: SslContextFactory,
    service: Service,
    peers: PeerHandler,
) -> HashCheck:
    """Answer the leader's questions about the v3 data; return the check that runs as leader."""
    hashes = PeerHashes(node, as_peer)
    peers.mount(HASH, hashes.handle)
    triggers = Triggers(
        after_start=config.experimental_initial_corrupt_check,
        after_compaction=config.experimental_compact_hash_check_enabled,
        period_seconds=config.experimental_corrupt_check_time / NANOSECONDS_PER_SECOND,
    )
    check = HashCheck(node, hashes.query, triggers)
    service.metric_sources.append(check.metrics)
    return check


async def _discover_if_new(config: Config) -> Config:
    """`config` with its cluster; one that is to be discovered only while there is no data."""
    if not exists(Path(config.data_dir)):
        return await unless_stopped(discover_cluster(config))
    if config.discovery:
        log.warning("discovery token ignored: there is data of this member already")
    return config


def raise_open_file_limit() -> int:
    """Raise the limit of open files as far as it goes, as Go programs do.

    Returns how many connections of clients that allows. Raises StartError if it is none.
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
    log.info("ready to serve client requests")
    for url in config.listen_client_urls:
        plain = scheme_of(url) in ("http", "unix")
        insecure, warning = ("insecure ", ", this is strongly discouraged!") if plain else ("", "")
        log.info(f"serving {insecure}client requests on {address_of(url)}{warning}", notice=plain)
    for url in config.listen_vard_urls:
        log.info(f"serving vard's clients on {address_of(url)}")


def _peer_protocol_factory(
    node: ServerReplica, site: PeerHandler, memory: MemoryBudget
) -> Callable[[], PeerListener]:
    answer = partial(
        Http1Connection,
        site,
        ConnectionLimiter(MAX_AUXILIARY_CONNECTIONS, evict_oldest=True, memory=memory),
    )
    count = node.transport.count_received
    return partial(PeerListener, node.receive, node.accept_peer, answer, HandshakeGuard(), count)
