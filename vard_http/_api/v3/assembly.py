"""Assembles a member's v3 API from its services.

The server mounts a `V3Api`. It accepts HTTP/2 connections for gRPC, serves the JSON gateway under
/v3/ and /v3beta/, and handles lease queries from other members.
"""

import math
import sys
from collections.abc import Awaitable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from vard_http._api.common.accounting.recorder import Accounting
from vard_http._api.common.passwords import PasswordChecker
from vard_http._api.common.request import JSON, Request, Response, not_found, plain_error
from vard_http._api.common.route_table import Shortcut
from vard_http._api.http.metrics import family, feature_metrics
from vard_http._api.http.routing import redirect
from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.backend.executor import RequestExecutor
from vard_http._api.v3.backend.quota_recovery.monitor import ResourceMonitor
from vard_http._api.v3.backend.tokens import JwtTokens, SimpleTokens
from vard_http._api.v3.leases.lease_forwarding import (
    LeaseForwarder,
    PeerClient,
    decode_queries,
    encode_results,
)
from vard_http._api.v3.leases.lessor import Lessor
from vard_http._api.v3.rpc import json_errors, json_gateway, json_websocket
from vard_http._api.v3.rpc.calls import LocalCall, Methods, Streaming, Unary
from vard_http._api.v3.rpc.grpc import GrpcLimits, GrpcServer
from vard_http._api.v3.rpc.grpc_connection import GrpcConnection
from vard_http._api.v3.rpc.json_limit import GatewayLimit
from vard_http._api.v3.rpc.json_shortcut import SHORTCUT_PATHS, JsonShortcut
from vard_http._api.v3.rpc.local_stream import LocalStream
from vard_http._api.v3.rpc.metering import CallMeter
from vard_http._api.v3.rpc.metrics import call_metrics, duration_metrics, store_metrics
from vard_http._api.v3.services.auth import AuthService
from vard_http._api.v3.services.catalog import PATHS, WAITING_PATHS
from vard_http._api.v3.services.cluster import ClusterService
from vard_http._api.v3.services.health import HealthService
from vard_http._api.v3.services.interceptors import intercept
from vard_http._api.v3.services.kv import KvService
from vard_http._api.v3.services.lease import LeaseService
from vard_http._api.v3.services.limits import GRPC_OVERHEAD_BYTES, ServiceLimits, max_json_bytes
from vard_http._api.v3.services.locks import LockService
from vard_http._api.v3.services.maintenance import MaintenanceService
from vard_http._api.v3.services.watch import WatchService
from vard_http._config import Config
from vard_http._config.claim import claim_of
from vard_http._config.setting import Nanoseconds
from vard_http._listener.addresses import host_of
from vard_http._listener.fairness.shares import Budget
from vard_http._listener.handler import RequestHandler
from vard_http._listener.limits import (
    ConnectionLimiter,
    UpgradedProtocol,
    affordable_bytes,
    limits_streams,
)
from vard_http._listener.memory import MemoryBudget
from vard_http._listener.websocket import WebSocket
from vard_http._protobuf.messages import TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest
from vard_http._replica import ServerReplica
from vard_http._statemachine.mvcc.auth.auth_store import ROOT
from vard_http._statemachine.mvcc.errors import TIMED_OUT
from vard_http._statemachine.mvcc.keys.retention import (
    HOUR_SECONDS,
    PeriodicRetention,
    Retention,
    RevisionRetention,
)
from vard_http._util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from prometheus_client import Metric


PREFIXES: Final = (b"/v3", b"/v3beta")

DEFAULT_QUOTA_BYTES: Final = 2 << 30
"""As in etcd, a --quota-backend-bytes of 0 means this size."""

_MIN_TTL_ELECTION_TIMEOUTS: Final = 1.5
"""As in etcd, a lease lasts at least this many election timeouts."""

_AS_ROOT: Final = (ROOT.encode(),)
"""A call with these certificate names has all permissions."""

_COMMON_NAME_ERROR: Final = (
    b"CommonName of client sending a request against gateway will be ignored"
    b" and not used as expected"
)


class V3Api:
    """Owns the v3 services of one member and exposes them over gRPC and JSON."""

    def __init__(
        self,
        replica: ServerReplica,
        config: Config,
        passwords: PasswordChecker,
        by_certificate: bool,
        memory: MemoryBudget,
        tokens: SimpleTokens | JwtTokens,
        accounting: Accounting,
    ) -> None:
        """Builds the v3 services of `replica`.

        `by_certificate` is true if client certificates authenticate users.
        """
        self._config = config
        self._memory = memory
        self._quota_bytes = config.quota_backend_bytes or DEFAULT_QUOTA_BYTES
        """As in etcd, a negative quota means no limit."""
        store_limit = self._quota_bytes if self._quota_bytes > 0 else sys.maxsize
        self._backend = V3Backend(replica, config.max_request_bytes, store_limit, memory)
        self.fit = self._backend.fit
        readers = self._backend.store.revisions.readers
        readers.max_memory_bytes = affordable_bytes(config, config.max_read_memory_bytes)
        readers.has_shares = memory.shares.is_enabled
        readers.on_share_reached = partial(memory.shares.record, Budget.READ_MEMORY)
        _record_logins(replica, tokens)
        self._lessor = Lessor(
            replica, _retention(config), writes_checkpoints=config.enable_lease_checkpoint
        )
        self.lease_forwarder = LeaseForwarder(
            replica, self._lessor, PeerClient(replica).send_queries, memory.shares
        )
        meter = CallMeter(accounting)
        self._methods = meter.track_streams(self._build_methods(replica, config, passwords, tokens))
        grpc_limits = _grpc_limits(config, by_certificate)
        self._server = GrpcServer(self._methods, grpc_limits, meter.observer)
        self.counters = self._server.counters

        self.gateway_enabled = config.enable_grpc_gateway
        self._gateway_limit = (
            GatewayLimit(config.max_concurrent_streams, memory.shares)
            if limits_streams(config)
            else None
        )
        self._gateway_paths = {
            b"%b/%b" % (prefix, path.encode()): f"/{name}".encode()
            for prefix in PREFIXES
            for path, name in PATHS.items()
        }
        """Maps the paths of the JSON gateway to gRPC paths."""
        self._waiting_methods = {f"/{PATHS[path]}".encode() for path in WAITING_PATHS}
        self.max_body = max_json_bytes(config.max_request_bytes, config.max_txn_ops)

    def _build_methods(
        self,
        replica: ServerReplica,
        config: Config,
        passwords: PasswordChecker,
        tokens: SimpleTokens | JwtTokens,
    ) -> Methods:
        """Creates all services, and returns their methods behind the interceptors."""
        backend = self._backend
        progress_interval = config.watch_progress_notify_interval
        limits = ServiceLimits(
            txn_ops=config.max_txn_ops,
            request_bytes=config.max_request_bytes,
            watch_bytes=affordable_bytes(config, config.max_watch_bytes),
            progress_seconds=progress_interval / NANOSECONDS_PER_SECOND,
        )
        election_timeout = config.election_timeout / 1000  # The flag is in milliseconds.
        min_ttl = math.ceil(_MIN_TTL_ELECTION_TIMEOUTS * config.election_timeout / 1000)
        authorizer = Authorizer(backend, tokens, passwords)
        executor = RequestExecutor(backend, authorizer)
        kv = KvService(backend, authorizer, executor, limits)
        watch = WatchService(backend, authorizer, limits)
        lease = LeaseService(
            backend, authorizer, executor, self._lessor, self.lease_forwarder, min_ttl
        )
        locks = LockService(kv, watch, lease, replica.settings.request_timeout)
        self._lock_queue = locks.queue
        methods = {
            **kv.methods(),
            **watch.methods(),
            **HealthService().methods(),
            **lease.methods(),
            **locks.methods(),
            **AuthService(authorizer, executor, passwords, backend.claim).methods(),
            **ClusterService(replica, backend, authorizer).methods(),
            **MaintenanceService(
                replica, backend, authorizer, executor, self._quota_bytes
            ).methods(),
        }
        return intercept(
            methods,
            lambda: backend.has_leader,
            election_timeout,
            backend.is_learner,
            backend.claim,
            lambda: replica.is_standby,
        )

    @property
    def quota_bytes(self) -> int:
        """Returns the quota of the v3 store, or 0 if it has none."""
        return max(0, self._quota_bytes)

    async def drain(self) -> None:
        """Fails the calls that wait for a lock or an election, and deletes their keys."""
        await self._lock_queue.drain()

    async def close(self) -> None:
        """Aborts all gRPC connections and stops the background work."""
        self._lock_queue.close()
        self._server.close()
        self._backend.close()
        self._lessor.close()
        self.lease_forwarder.close()

    def metrics(self) -> Iterable[Metric]:
        """Yields the v3 metrics for /metrics."""
        yield family("etcd_server_quota_backend_bytes", self._quota_bytes)
        yield from _space_metrics(self._backend.space_monitors)
        yield from store_metrics(self._backend.applier)
        yield from call_metrics(self._methods, self.counters)
        extensive = self._config.metrics == "extensive"
        yield from duration_metrics(self._methods, self.counters, extensive=extensive)
        yield from feature_metrics(self._config)

    def make_connection(
        self, limiter: ConnectionLimiter, handler: RequestHandler | None = None
    ) -> UpgradedProtocol:
        """Returns the protocol for an HTTP/2 connection. `handler` serves what is not gRPC."""
        return GrpcConnection(self._server, limiter, handler)

    def is_streaming(self, path: str) -> bool:
        """Returns whether a path of the gateway, such as `watch`, calls a streaming method."""
        return isinstance(self._methods[f"/{PATHS[path]}".encode()], Streaming)

    async def authorize(self, _: object, request: Request) -> Response | None:
        """Guards the gateway, which as in etcd identifies users by tokens, not by certificates."""
        return None if self._is_allowed(request) else plain_error(400, _COMMON_NAME_ERROR)

    def _is_allowed(self, request: Request) -> bool:
        if not request.peer_names:
            return True
        return not (self._backend.store.auth.enabled or self._backend.protection.v3_needs_v2_root())

    def timeout_response(self) -> Response:
        return json_errors.method_error(self._backend.claim, TIMED_OUT.error())

    def shortcut(self, path: str) -> Shortcut | None:
        """Returns the faster way to serve a path of the gateway, if it has one."""
        if path not in SHORTCUT_PATHS or self._gateway_limit is not None:
            return None
        name = f"/{PATHS[path]}".encode()
        method = self._methods[name]
        assert isinstance(method, Unary)
        claim = self._backend.claim
        return JsonShortcut(
            method, self.counters[name], self._memory, claim, self._is_allowed
        ).start

    async def handle(self, _: object, request: Request) -> Response:
        """Serves a JSON gateway request under one of PREFIXES.

        The web UI and the key history call it without `authorize`, as the certificate's user.
        """
        if request.path == b"/v3":
            return redirect(request.method, request.prefix + b"/v3/", b"")
        claim = self._backend.claim
        path = self._gateway_paths.get(request.path)
        if path is None:
            # etcd's gateway and its outer router word their 404 responses differently.
            in_gateway = request.path.startswith((b"/v3/", b"/v3beta/"))
            return json_errors.unknown_path(claim) if in_gateway else not_found()
        if request.method != b"POST":
            return json_errors.not_a_post(claim)
        if self._gateway_limit is not None:
            call = partial(self._call_gateway, path, request)
            return await self._gateway_limit.serve(request.address, call)
        return await self._call_gateway(path, request)

    async def _call_gateway(self, path: bytes, request: Request) -> Response:
        response = await json_gateway.handle_request(
            self._methods[path],
            request.headers,
            request.body,
            request.address or "unix",
            request.peer_names,
            memory=self._memory,
            claim=self._backend.claim,
            counters=self.counters[path],
            certificate_names=request.peer_names,
            ticket=request.ticket,
            read_part=request.read_part,
            max_request_bytes=self.max_body,
            departure=request.departure,
        )
        if response.lines is not None and path not in self._waiting_methods:
            response.finite = True  # It ends with its requests, so a half-close must not cut it.
        return response

    async def serve_websocket(self, request: Request, socket: WebSocket) -> None:
        """Serves a WebSocket on the gateway's path of a streaming method."""
        path = self._gateway_paths[request.path]
        method = self._methods[path]
        assert isinstance(method, Streaming)
        if self._gateway_limit is not None:
            await self._gateway_limit.admit(request.address)
        peer = request.address or "unix"
        await json_websocket.serve_websocket(
            method,
            request.headers,
            socket,
            peer,
            self._memory,
            self._backend.claim,
            self.counters[path],
        )

    async def call_in_process(self, path: str, body: bytes, token: str) -> Response:
        """Serves a gateway request, such as `kv/range`, for a caller in this process.

        Without a token, the request runs as root.
        """
        headers = {b"authorization": token.encode()} if token else {}
        method = self._methods[f"/{PATHS[path]}".encode()]
        return await json_gateway.handle_request(method, headers, body, "", _AS_ROOT)

    def txn_as_root(self, request: TxnRequest) -> Awaitable[TxnResponse]:
        """Executes a Txn for a caller in this process. Raises StatusError."""
        method = self._methods[b"/etcdserverpb.KV/Txn"]
        assert isinstance(method, Unary)
        return LocalCall({}, "", _AS_ROOT).run(method.handle, request)

    def watch_as_root(self, request: WatchCreateRequest) -> LocalStream:
        """Opens a watch for a caller in this process, who must close it. Raises StatusError."""
        method = self._methods[b"/etcdserverpb.Watch/Watch"]
        assert isinstance(method, Streaming)
        return LocalStream(method, WatchRequest(create_request=request), _AS_ROOT)

    async def handle_lease_queries(self, body: bytes) -> Response:
        """Serves the lease queries that another member has forwarded (see `lease_forwarding`)."""
        try:
            results = await self.lease_forwarder.serve_peer(decode_queries(body))
        except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
            return plain_error(400, b"Bad Request")
        if results is None:
            return plain_error(409, b"not the leader")
        return Response(200, ((b"Content-Type", JSON),), encode_results(results))


def _space_metrics(monitors: Sequence[ResourceMonitor]) -> Iterable[Metric]:
    levels: dict[tuple[str, ...], float] = {}
    seconds: dict[tuple[str, ...], float] = {}
    for monitor in monitors:
        limit = monitor.resource.value
        levels[limit,] = monitor.usage().level
        for prefix, client, seconds_left in monitor.forecasts():
            _, _, address = client.rpartition("@")
            seconds[limit, prefix, host_of(address)] = seconds_left
    yield family("vard_live_data_ratio", levels, "limit")
    yield family("vard_live_data_seconds_left", seconds, "limit", "prefix", "client")


def _record_logins(replica: ServerReplica, tokens: SimpleTokens | JwtTokens) -> None:
    """Adds the token of each login to `tokens` when its log entry is applied.

    As in etcd, that includes the logins that this member has missed while it was down. Those that
    it only replays ended with the previous process, in which they may have expired.
    """
    stored_index, stored_term = replica.log_end

    def on_login(user: str, token: str) -> None:
        index = replica.applied + 1
        # A later leader may have replaced the end of the stored log.
        if index > stored_index or (replica.term_at(index) or 0) > stored_term:
            tokens.add(replica.mvcc.auth, user, token)

    replica.v3.set_login_listener(on_login)


def _grpc_limits(config: Config, by_certificate: bool) -> GrpcLimits:
    return GrpcLimits(
        max_message_bytes=config.max_request_bytes + GRPC_OVERHEAD_BYTES,
        min_ping_time=config.grpc_keepalive_min_time / NANOSECONDS_PER_SECOND,
        ping_after=config.grpc_keepalive_interval / NANOSECONDS_PER_SECOND,
        ping_timeout=config.grpc_keepalive_timeout / NANOSECONDS_PER_SECOND,
        by_certificate=by_certificate,
        deadline_code=claim_of(config.claim_version).deadline_code,
    )


def _retention(config: Config) -> Retention | None:
    """Returns the auto-compaction policy, or None if auto-compaction is off."""
    retention = config.auto_compaction_retention
    if not retention:
        return None
    if config.auto_compaction_mode == "revision":
        return RevisionRetention(retention)
    if isinstance(retention, Nanoseconds):
        return PeriodicRetention(retention / NANOSECONDS_PER_SECOND)
    return PeriodicRetention(retention * HOUR_SECONDS)  # A number without a unit means hours.
