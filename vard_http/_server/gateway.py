"""Runs `vard-http gateway`, which serves the v2 API in front of a v3-only etcd."""

import asyncio
import signal
from collections.abc import Sequence
from contextlib import AsyncExitStack

import msgspec
import orjson

from vard_http._api.common.request import CONTENT_JSON, Request, Response, not_found
from vard_http._api.common.route_table import Route
from vard_http._api.http.handler import serve_clients
from vard_http._api.http.service import Service
from vard_http._api.http.sites import client_policy
from vard_http._api.v2.execution import ClientLimits
from vard_http._api.v2_gateway.backend import GatewayBackend
from vard_http._api.v2_gateway.remote import RemoteUpstream
from vard_http._api.v2_gateway.upstream import UpstreamWatcher
from vard_http._api.v2_gateway.users import GatewayService
from vard_http._config import Config
from vard_http._config.identity import format_id, member_id
from vard_http._listener import BoundSocket, ConnectionLimiter, bind
from vard_http._listener.limits import memory_budget, stream_limit, watch_limit
from vard_http._listener.listeners import bound_urls
from vard_http._listener.tls import ReloadingContext, TlsContexts, client_settings, peer_settings
from vard_http._server.process import (
    max_connections,
    notify,
    prepare_process,
    run_watchdog,
    stop_signal,
    unless_stopped,
)
from vard_http._server.routes import PROCESS_ROUTES, V2_ROUTES
from vard_http._statemachine import Cluster, MemberRecord
from vard_http._util.logger import Logger
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.v3 import AsyncClient

log = Logger("gateway")


class UpstreamConfig(msgspec.Struct, frozen=True):
    """Says how to reach the upstream etcd. `prefix` has no final slash."""

    endpoints: Sequence[str]
    prefix: bytes
    user: str | None
    password: str | None


def parse_prefix(option: str) -> bytes:
    """Returns the value of --prefix as bytes, without a final slash."""
    return option.rstrip("/").encode(errors="surrogateescape")


async def run_gateway(config: Config, upstream_config: UpstreamConfig) -> signal.Signals:
    """Runs the gateway and returns the signal that stopped it.

    Raises OSError, StartError, TlsError or Stopped during startup.
    """
    prepare_process(config)
    listening = bind(config.listen_client_urls, reuse_port=config.socket_reuse_port)
    async with AsyncExitStack() as stack:
        peer_tls = TlsContexts(peer_settings(config))
        stack.callback(asyncio.ensure_future(peer_tls.watch_expiry()).cancel)
        tls = ReloadingContext(peer_tls.client_context)
        uses_tls = bool(
            config.peer_trusted_ca_file or config.peer_cert_file or config.peer_client_cert_file
        )
        client = AsyncClient(
            Endpoints(upstream_config.endpoints, tls=uses_tls).urls,
            username=upstream_config.user,
            password=upstream_config.password,
            tls=tls,
        )
        remote = RemoteUpstream.of(await stack.enter_async_context(client))
        upstream = UpstreamWatcher(remote, upstream_config.prefix)
        notify("STATUS=waiting for the upstream etcd")
        await unless_stopped(serve(stack, upstream, config, listening))
        stack.callback(asyncio.ensure_future(run_watchdog()).cancel)
        for url in bound_urls(listening):
            log.info(f"serving v2 clients on {url}")
        notify("READY=1\nSTATUS=serving clients")
        stop = await stop_signal()
        notify("STOPPING=1")
        return stop


async def serve(
    stack: AsyncExitStack,
    upstream: UpstreamWatcher,
    config: Config,
    listening: Sequence[BoundSocket],
) -> None:
    """Loads the mirror and starts serving clients until `stack` is closed. Raises TlsError."""
    connections = max_connections()
    connections = min(config.max_connections or connections, connections)
    client_tls = TlsContexts(client_settings(config))
    stack.callback(asyncio.ensure_future(client_tls.watch_expiry()).cancel)
    stack.callback(asyncio.ensure_future(upstream.run()).cancel)
    await upstream.start()
    backend = GatewayBackend(upstream, _gateway_cluster(config), config.claim_version)
    for job in (backend.run_expiry(), upstream.leases.run(), upstream.probe(), upstream.audit()):
        stack.callback(asyncio.ensure_future(job).cancel)
    service = GatewayService(
        backend,
        backend,
        None,
        sites=client_policy(config, client_tls.settings.requires_client_cert),
        v2=True,
        client_cert_auth=client_tls.settings.client_cert_auth,
        limits=ClientLimits(connections=connections, watchers=watch_limit(config)),
        memory=memory_budget(config),
    )
    stack.callback(service.close)
    rechecks = service.users.recheck_watches(service.v2_api.open_watches)
    stack.callback(asyncio.ensure_future(rechecks).cancel)
    service.mount(
        *V2_ROUTES,
        *PROCESS_ROUTES,
        Route("GET", "/v2/stats/self", _statistics),
        Route("GET", "/v2/stats/leader", _statistics),
        Route("GET", "/debug/vars", _debug_variables),
    )
    limiter = ConnectionLimiter(
        connections, memory=service.memory, max_streams=stream_limit(config)
    )
    frontend = await serve_clients(service, listening, client_tls, limiter)
    stack.push_async_callback(frontend.aclose)


def _gateway_cluster(config: Config) -> Cluster:
    """Returns a cluster with one member per advertised URL, since each may be another gateway."""
    members = {}
    for number, url in enumerate(config.advertise_client_urls or config.listen_client_urls):
        gateway_id = member_id([url], "gateway")
        members[gateway_id] = MemberRecord(gateway_id, (url,), f"gateway-{number}", (url,))
    major, minor, _ = config.claim_version.split(".", 2)
    return Cluster(members, version=f"{major}.{minor}.0")


async def _debug_variables(service: Service, request: Request) -> Response:
    """Handles GET /debug/vars, which a gateway lacks. As in etcd, other methods get status 405."""
    return not_found()


async def _statistics(service: Service, request: Request) -> Response:
    """Handles GET /v2/stats/self and /v2/stats/leader, which clients use to find the leader."""
    leader = format_id(service.backend.leader)
    leader_info = {"leader": leader}
    if request.path == b"/v2/stats/leader":
        return Response(200, (CONTENT_JSON,), orjson.dumps({**leader_info, "followers": {}}))
    body = {"name": "gateway", "id": leader, "state": "StateLeader", "leaderInfo": leader_info}
    return Response(200, (CONTENT_JSON,), orjson.dumps(body))
