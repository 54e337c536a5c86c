"""The v3 API of a member, over gRPC and as JSON below /v3/."""

import sys
from collections.abc import Callable, Iterable
from ssl import SSLContext
from typing import Final

import msgspec
from prometheus_client.core import Metric

from vard_http.config import Config
from vard_http.config.setting import Nanoseconds
from vard_http.httpapi.metrics import family
from vard_http.httpapi.routes import redirect
from vard_http.net.limits import ConnectionLimiter, UpgradedProtocol
from vard_http.net.memory import MemoryBudget
from vard_http.replica import ServerReplica
from vard_http.v2.api.passwords import PasswordChecker
from vard_http.v2.api.request import JSON, Request, Response, not_found, plain_error
from vard_http.v2.api.service import Service
from vard_http.v3.mvcc.auth_store import ROOT
from vard_http.v3.mvcc.retention import (
    HOUR_SECONDS,
    PeriodicRetention,
    Retention,
    RevisionRetention,
)
from vard_http.v3.rpc import json_gateway
from vard_http.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http.v3.rpc.grpc_connection import GrpcConnection
from vard_http.v3.rpc.metrics import call_metrics, store_metrics
from vard_http.v3.services.auth import AuthService
from vard_http.v3.services.authorizer import Authorizer
from vard_http.v3.services.cluster import ClusterService
from vard_http.v3.services.interceptors import intercept
from vard_http.v3.services.kv import GRPC_OVERHEAD_BYTES, ServiceLimits, Services
from vard_http.v3.services.lease import LeaseService
from vard_http.v3.services.lease_forwarding import (
    LeaseForwarder,
    PeerClient,
    decode_queries,
    encode_results,
)
from vard_http.v3.services.lessor import Lessor
from vard_http.v3.services.locks import LockService
from vard_http.v3.services.maintenance import MaintenanceService
from vard_http.v3.services.member import MemberHost
from vard_http.v3.services.tokens import JwtTokens, SimpleTokens

NANOSECONDS_PER_SECOND: Final = 1e9
"""Nanoseconds, in which settings have durations."""

PREFIXES: Final = (b"/v3", b"/v3beta")

DEFAULT_QUOTA_BYTES: Final = 2 << 30
"""etcd's default."""

_COMMON_NAME_ERROR: Final = (
    b"CommonName of client sending a request against gateway will be ignored"
    b" and not used as expected"
)


class V3Api:
    """Takes connections that speak HTTP/2, and answers requests of the gateway."""

    def __init__(
        self,
        node: ServerReplica,
        config: Config,
        make_context: Callable[[], SSLContext],
        passwords: PasswordChecker,
        by_certificate: bool,
        memory: MemoryBudget,
        tokens: SimpleTokens | JwtTokens,
    ) -> None:
        """`make_context` gives the TLS context for calls to other members.

        `by_certificate`: whether certificates prove who clients are.
        """
        size = config.max_request_bytes
        limits = ServiceLimits(
            txn_ops=config.max_txn_ops,
            request_bytes=size,
            progress_seconds=config.experimental_watch_progress_notify_interval
            / NANOSECONDS_PER_SECOND,
        )
        self._quota = config.quota_backend_bytes or DEFAULT_QUOTA_BYTES
        """As etcd means it: less than 0 is no limit."""
        self._member = member = MemberHost(
            node,
            size,
            self._quota if self._quota > 0 else sys.maxsize,
            memory,
        )
        door = Authorizer(member, tokens)
        member.hear_of_sessions(tokens)
        services = Services(member, limits, door)
        self._lessor = Lessor(node, _retention(config))
        self._peer_client = PeerClient(node, make_context)
        self._relay = LeaseForwarder(node, self._lessor, self._peer_client.send_queries)
        shortest_ttl = -(-3 * config.election_timeout // 2000)  # 1.5 election timeouts, as in etcd
        leases = LeaseService(
            member, self._lessor, self._relay, door, services.propose, shortest_ttl
        )
        self._methods = intercept(
            {
                **services.methods(),
                **leases.methods(),
                **LockService(services, leases.grant).methods(),
                **AuthService(services, door, passwords).methods(),
                **ClusterService(node, door, member.members, member.header).methods(),
                **MaintenanceService(
                    node, door, member.part, member.header, member.when_compacted
                ).methods(),
            },
            lambda: self._member.has_leader,
            config.election_timeout / 1000,
            member.is_learner,
        )
        self._server = GrpcServer(
            self._methods,
            GrpcLimits(
                max_message_bytes=size + GRPC_OVERHEAD_BYTES,
                min_ping_time=config.grpc_keepalive_min_time / NANOSECONDS_PER_SECOND,
                ping_after=config.grpc_keepalive_interval / NANOSECONDS_PER_SECOND,
                ping_timeout=config.grpc_keepalive_timeout / NANOSECONDS_PER_SECOND,
                by_certificate=by_certificate,
            ),
            member.usual,
        )
        self._server.quick = member.usual.methods() if limits.txn_ops > 0 else {}
        self._memory = memory
        self._gateway = config.enable_grpc_gateway
        targets = [prefix + path for prefix in PREFIXES for path in (b"/kv/put", b"/kv/range")]
        self.fast_handlers = dict.fromkeys(targets if self._gateway else (), member.usual.json)
        self._by_path = {
            b"%b/%b" % (prefix, path.encode()): self._methods[f"/{name}".encode()]
            for prefix in PREFIXES
            for path, name in json_gateway.PATHS.items()
        }
        self.max_body = 2 * size + GRPC_OVERHEAD_BYTES
        """Bytes of JSON; its base64 is a third longer than a request."""

    def metrics(self) -> Iterable[Metric]:
        yield family("etcd_server_quota_backend_bytes", self._quota)
        yield from store_metrics(self._member.part)
        yield from call_metrics(self._methods, self._server.counters)

    def make_connection(self, crowd: ConnectionLimiter) -> UpgradedProtocol:
        """For a client that speaks HTTP/2, one of the `crowd`."""
        return GrpcConnection(self._server, crowd)

    async def handle_lease_queries(self, body: bytes) -> Response:
        """Answer another member that asks about leases."""
        try:
            answers = await self._relay.serve_peer(decode_queries(body))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return plain_error(400, b"Bad Request")
        if answers is None:
            return plain_error(409, b"not the leader")
        return Response(200, ((b"Content-Type", JSON),), encode_results(answers))

    async def close(self) -> None:
        self._server.close()
        self._member.close()
        self._lessor.close()
        self._relay.close()
        await self._peer_client.close()

    async def call_in_process(self, path: str, body: bytes, token: str) -> Response:
        """What a method such as `kv/range` answers to a part of this process.

        Without a token that is root, who may do all.
        """
        headers = {b"authorization": token.encode()} if token else {}
        method = self._methods[f"/{json_gateway.PATHS[path]}".encode()]
        return await json_gateway.handle_request(method, headers, body, "", (ROOT.encode(),))

    async def handle(self, _: Service, request: Request) -> Response:
        """Answer a request below one of PREFIXES."""
        if request.method == b"OPTIONS":
            return Response(200, ())
        if not self._gateway:
            return not_found()
        if request.path == b"/v3":
            return redirect(request.method, b"/v3/", b"")
        method = self._by_path.get(request.path)
        if method is None:
            known = request.path.startswith((b"/v3/", b"/v3beta/"))
            return plain_error(404, b"Not Found") if known else not_found()
        if request.method != b"POST":
            return plain_error(405, b"Method Not Allowed")
        if request.peer_names and self._member.store.auth.enabled:
            return plain_error(400, _COMMON_NAME_ERROR)
        peer = request.address or "unix"
        return await json_gateway.handle_request(
            method, request.headers, request.body, peer, memory=self._memory
        )


def _retention(config: Config) -> Retention | None:
    """What --auto-compaction-retention means: a plain number is hours, or revisions."""
    kept = config.auto_compaction_retention
    if not kept:
        return None
    if config.auto_compaction_mode == "revision":
        return RevisionRetention(kept)
    return PeriodicRetention(
        kept / NANOSECONDS_PER_SECOND if isinstance(kept, Nanoseconds) else kept * HOUR_SECONDS
    )
