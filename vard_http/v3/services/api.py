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
from vard_http.net.limits import Crowd, Successor
from vard_http.net.memory import Memory
from vard_http.replica import ServerReplica
from vard_http.v2.api.passwords import Passwords
from vard_http.v2.api.request import JSON, Answer, Request, not_found, plain_error
from vard_http.v2.api.service import Service
from vard_http.v3.mvcc.auth_store import ROOT
from vard_http.v3.mvcc.retention import HOUR, KeepRevisions, KeepTime, Retention
from vard_http.v3.rpc import json_gateway
from vard_http.v3.rpc.grpc import GrpcLimits, Server
from vard_http.v3.rpc.grpc_connection import Grpc
from vard_http.v3.rpc.metrics import of_calls, of_store
from vard_http.v3.services.auth import Auth
from vard_http.v3.services.authorizer import Door
from vard_http.v3.services.cluster import ClusterService
from vard_http.v3.services.interceptors import guarded
from vard_http.v3.services.kv import MORE_THAN_REQUEST, ServiceLimits, Services
from vard_http.v3.services.lease import LeaseService
from vard_http.v3.services.lease_forwarding import (
    PeerClient,
    Relay,
    decode_questions,
    encode_answers,
)
from vard_http.v3.services.lessor import Lessor
from vard_http.v3.services.locks import Locks
from vard_http.v3.services.maintenance import Maintenance
from vard_http.v3.services.member import MemberHost
from vard_http.v3.services.tokens import Signed, Tokens

SECOND: Final = 1e9
"""Nanoseconds, in which settings have durations."""

PREFIXES: Final = (b"/v3", b"/v3beta")

QUOTA_BYTES: Final = 2 << 30
"""etcd's default."""

_NO_NAMES: Final = (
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
        passwords: Passwords,
        by_certificate: bool,
        memory: Memory,
        tokens: Tokens | Signed,
    ) -> None:
        """`make_context` gives the TLS context for calls to other members.

        `by_certificate`: whether certificates prove who clients are.
        """
        size = config.max_request_bytes
        limits = ServiceLimits(
            txn_ops=config.max_txn_ops,
            request_bytes=size,
            progress_seconds=config.experimental_watch_progress_notify_interval / SECOND,
        )
        self._quota = config.quota_backend_bytes or QUOTA_BYTES
        """As etcd means it: less than 0 is no limit."""
        self._member = member = MemberHost(
            node,
            size,
            self._quota if self._quota > 0 else sys.maxsize,
            memory,
        )
        door = Door(member, tokens)
        member.hear_of_sessions(tokens)
        services = Services(member, limits, door)
        self._lessor = Lessor(node, _retention(config))
        self._peer_client = PeerClient(node, make_context)
        self._relay = Relay(node, self._lessor, self._peer_client.ask)
        shortest_ttl = -(-3 * config.election_timeout // 2000)  # 1.5 election timeouts, as in etcd
        leases = LeaseService(
            member, self._lessor, self._relay, door, services.propose, shortest_ttl
        )
        self._methods = guarded(
            {
                **services.methods(),
                **leases.methods(),
                **Locks(services, leases.grant).methods(),
                **Auth(services, door, passwords).methods(),
                **ClusterService(node, door, member.members, member.header).methods(),
                **Maintenance(
                    node, door, member.part, member.header, member.when_compacted
                ).methods(),
            },
            lambda: self._member.has_leader,
            config.election_timeout / 1000,
            member.is_learner,
        )
        self._server = Server(
            self._methods,
            GrpcLimits(
                message=size + MORE_THAN_REQUEST,
                min_ping_time=config.grpc_keepalive_min_time / SECOND,
                ping_after=config.grpc_keepalive_interval / SECOND,
                ping_timeout=config.grpc_keepalive_timeout / SECOND,
                by_certificate=by_certificate,
            ),
            member.usual,
        )
        self._server.quick = member.usual.methods() if limits.txn_ops > 0 else {}
        self._memory = memory
        self._gateway = config.enable_grpc_gateway
        targets = [prefix + path for prefix in PREFIXES for path in (b"/kv/put", b"/kv/range")]
        self.quick = dict.fromkeys(targets if self._gateway else (), member.usual.json)
        self._by_path = {
            b"%b/%b" % (prefix, path.encode()): self._methods[f"/{name}".encode()]
            for prefix in PREFIXES
            for path, name in json_gateway.PATHS.items()
        }
        self.max_body = 2 * size + MORE_THAN_REQUEST
        """Bytes of JSON; its base64 is a third longer than a request."""

    def metrics(self) -> Iterable[Metric]:
        yield family("etcd_server_quota_backend_bytes", self._quota)
        yield from of_store(self._member.part)
        yield from of_calls(self._methods, self._server.calls)

    def make_connection(self, crowd: Crowd) -> Successor:
        """For a client that speaks HTTP/2, one of the `crowd`."""
        return Grpc(self._server, crowd)

    async def answer_member(self, body: bytes) -> Answer:
        """Answer another member that asks about leases."""
        try:
            answers = await self._relay.answer_member(decode_questions(body))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return plain_error(400, b"Bad Request")
        if answers is None:
            return plain_error(409, b"not the leader")
        return Answer(200, ((b"Content-Type", JSON),), encode_answers(answers))

    async def close(self) -> None:
        self._server.close()
        self._member.close()
        self._lessor.close()
        self._relay.close()
        await self._peer_client.close()

    async def ask(self, path: str, body: bytes, token: str) -> Answer:
        """What a method such as `kv/range` answers to a part of this process.

        Without a token that is root, who may do all.
        """
        headers = {b"authorization": token.encode()} if token else {}
        method = self._methods[f"/{json_gateway.PATHS[path]}".encode()]
        return await json_gateway.carry_out(method, headers, body, "", (ROOT.encode(),))

    async def answer(self, _: Service, request: Request) -> Answer:
        """Answer a request below one of PREFIXES."""
        if request.method == b"OPTIONS":
            return Answer(200, ())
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
        if request.peer_names and self._member.store.access.enabled:
            return plain_error(400, _NO_NAMES)
        peer = request.address or "unix"
        return await json_gateway.carry_out(
            method, request.headers, request.body, peer, memory=self._memory
        )


def _retention(config: Config) -> Retention | None:
    """What --auto-compaction-retention means: a plain number is hours, or revisions."""
    kept = config.auto_compaction_retention
    if not kept:
        return None
    if config.auto_compaction_mode == "revision":
        return KeepRevisions(kept)
    return KeepTime(kept / SECOND if isinstance(kept, Nanoseconds) else kept * HOUR)
