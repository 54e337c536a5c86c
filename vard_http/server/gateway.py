"""`vard-http gateway`: etcd's v2 API in front of an etcd that has only the v3 one."""

import asyncio
import re
import signal
from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import Final

import msgspec
import orjson
import structlog

from vard_http.client.v3 import AsyncClient
from vard_http.config import Config
from vard_http.config.identity import format_id, member_id
from vard_http.httpapi.handler import serve_clients
from vard_http.httpapi.routes import EndpointRoute, Route, route
from vard_http.net import BoundSocket, ConnectionLimiter, bind
from vard_http.net.tls import TlsContexts, client_settings, peer_settings
from vard_http.server.member import raise_open_file_limit
from vard_http.server.process import notify, run_watchdog, stop_signal, unless_stopped
from vard_http.statemachine import Cluster, Member
from vard_http.v2.api.execution import ClientLimits
from vard_http.v2.api.request import CONTENT_JSON, Request, Response, not_found
from vard_http.v2.api.service import Service
from vard_http.v2.on_v3.backend import GatewayBackend
from vard_http.v2.on_v3.upstream import UpstreamWatcher
from vard_http.v2.on_v3.users import GatewayService

log = structlog.get_logger("gateway")

_SERVED: Final = re.compile(
    rb"(?s)/v2/(auth/.*|machines|members(/.*)?|stats/store)|/version|/health|/config/local/log"
)
"""The endpoints beside /v2/keys that a gateway has."""


class UpstreamConfig(msgspec.Struct, frozen=True):
    """The etcd behind a gateway; `prefix` has no final slash."""

    endpoints: Sequence[str]
    prefix: bytes
    user: str | None
    password: str | None


def parse_prefix(option: str) -> bytes:
    """Without a final slash."""
    return option.rstrip("/").encode(errors="surrogateescape")


async def run_gateway(config: Config, behind: UpstreamConfig) -> signal.Signals:
    """Serve until a signal comes, which is returned.

    Raises OSError, StartError, TlsError and Stopped.
    """
    listening = bind(config.listen_client_urls)
    async with AsyncExitStack() as stack:
        tls = TlsContexts(peer_settings(config)).client_context()
        client = AsyncClient(
            behind.endpoints, username=behind.user, password=behind.password, tls=tls
        )
        following = UpstreamWatcher(await stack.enter_async_context(client), behind.prefix)
        notify("STATUS=waiting for the etcd behind")
        await unless_stopped(serve(stack, following, config, listening))
        stack.callback(asyncio.ensure_future(run_watchdog()).cancel)
        for url in config.listen_client_urls:
            log.info(f"serving v2 clients on {url}")
        notify("READY=1\nSTATUS=serving clients")
        stop = await stop_signal()
        notify("STOPPING=1")
        return stop


async def serve(
    stack: AsyncExitStack,
    following: UpstreamWatcher,
    config: Config,
    listening: Sequence[BoundSocket],
) -> None:
    """Wait for the keys, then serve them until `stack` is closed. Raises TlsError."""
    connections = raise_open_file_limit()
    connections = min(config.max_connections or connections, connections)
    for_clients = TlsContexts(client_settings(config))
    stack.callback(asyncio.ensure_future(following.run()).cancel)
    await following.start()
    backend = GatewayBackend(following, _gateways(config), config.claim_version)
    for work in (backend.run_expiry(), following.probe()):
        stack.callback(asyncio.ensure_future(work).cancel)
    service = GatewayService(
        backend,
        backend,
        None,
        cors=config.cors,
        host_whitelist=config.host_whitelist,
        v2=True,
        client_cert_auth=for_clients.settings.client_cert_auth,
        limits=ClientLimits(connections=connections, watchers=config.max_watchers),
    )
    stack.callback(service.authorizer.passwords.close)
    frontend = await serve_clients(
        service, listening, for_clients, ConnectionLimiter(connections), _route
    )
    stack.push_async_callback(frontend.aclose)


def _gateways(config: Config) -> Cluster:
    """One member for each URL that is advertised, as other gateways may be among them."""
    members = {}
    for number, url in enumerate(config.advertise_client_urls or config.listen_client_urls):
        one = member_id([url], "gateway")
        members[one] = Member(one, (url,), f"gateway-{number}", (url,))
    major, minor, _ = config.claim_version.split(".", 2)
    return Cluster(members, version=f"{major}.{minor}.0")


async def _statistics(service: Service, request: Request) -> Response:
    """GET /v2/stats/self and /v2/stats/leader, by which clients find the leader."""
    leader = format_id(service.backend.leader)
    led = {"leader": leader}
    if request.path == b"/v2/stats/leader":
        return Response(200, (CONTENT_JSON,), orjson.dumps({**led, "followers": {}}))
    told = {"name": "gateway", "id": leader, "state": "StateLeader", "leaderInfo": led}
    return Response(200, (CONTENT_JSON,), orjson.dumps(told))


def _route(service: Service, method: bytes, target: bytes, host: bytes | None) -> Route:
    to = route(service, method, target, host)
    if not isinstance(to, EndpointRoute) or _SERVED.fullmatch(to.path):
        return to
    if to.path in (b"/v2/stats/self", b"/v2/stats/leader"):
        return EndpointRoute(_statistics, to.path, to.query)
    return not_found()
