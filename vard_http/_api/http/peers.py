"""Serves the plain HTTP endpoints of the peer port (v2 contract 15, last bullet)."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import msgspec
import orjson

from vard_http._api.common.request import (
    CONTENT_JSON,
    Response,
    method_not_allowed,
    not_found,
    plain_error,
)
from vard_http._api.common.scans import scan
from vard_http._api.http.diagnostics import version_response
from vard_http._api.http.sites import Reach, SitePolicy
from vard_http._config.identity import format_id
from vard_http._listener import BrokenBody, Head, RequestHandler, ResponseWriter
from vard_http._replica import ServerReplica
from vard_http._replica.cluster.quorum_check import CHECK_CHANGE, CheckReply
from vard_http._replica.peer_calls import CONFIRM_PATH, TIME_HEADER
from vard_http._statemachine.mvcc.errors import StatusError

MAX_POST_BODY_BYTES: Final = 1 << 20
"""Limits the body that another member may POST."""

PostHandler = Callable[[bytes], Awaitable[Response]]


async def confirm(replica: ServerReplica, body: bytes) -> Response:
    """Serves CONFIRM_PATH."""
    if not replica.calls.is_pending(body):
        time = TIME_HEADER.encode(), b"%d" % replica.clock.time_ns()
        return plain_error(403, b"this query is not pending", time)
    return Response(200, ())


async def check_change(replica: ServerReplica, body: bytes) -> Response:
    """Serves CHECK_CHANGE."""
    request = CHECK_CHANGE.decode_query(body)
    if request is None:
        return plain_error(400, b"Bad Request")
    reply = CheckReply(replica.quorum_check.judge(request))
    return Response(200, (CONTENT_JSON,), msgspec.json.encode(reply))


class PeerHandler(RequestHandler):
    """Serves /members, /version, /vard/state and mounted POST handlers. A route is a path."""

    def __init__(self, replica: ServerReplica, sites: SitePolicy, plain: Reach) -> None:
        super().__init__(sites.cors)
        self._sites = sites
        self._plain = plain
        self._replica = replica
        self._digest_lock = asyncio.Lock()
        self._get_handlers = {
            b"/members": self._members,
            b"/version": self._version,
            b"/vard/state": self._state,
        }
        self._post_handlers: dict[bytes, PostHandler] = {
            CONFIRM_PATH: partial(confirm, replica),
            CHECK_CHANGE.path: partial(check_change, replica),
        }

    def mount(self, path: bytes, handler: PostHandler) -> None:
        """Registers `handler` for POST requests to `path`."""
        self._post_handlers[path] = handler

    def find_route(self, head: Head, *, secure: bool) -> Response | bytes:
        path = head.target.partition(b"?")[0]
        if path in self._post_handlers:
            # A browser's POST always has this. So a proxy between members may send any Host.
            if head.fields.origin:
                return plain_error(403, b"the peer port does not serve web pages")
            if not self._replica.calls.is_addressee(head.fields.headers):
                return plain_error(421, b"this is another member")
            return path if head.method == b"POST" else method_not_allowed(b"POST")
        reach = Reach.TLS if secure else self._plain
        if refusal := self._sites.refusal(head.method, b"", head.fields.headers, reach):
            return refusal
        if path not in self._get_handlers:
            return not_found()
        return path if head.method in (b"GET", b"HEAD") else method_not_allowed(b"GET")

    def body_limit(self, head: Head, route: bytes) -> int:
        return MAX_POST_BODY_BYTES if route in self._post_handlers else 0

    def serve(
        self, head: Head, route: bytes, body: bytes | BrokenBody, writer: ResponseWriter
    ) -> None:
        if isinstance(body, BrokenBody):
            writer.respond(plain_error(400, f"failed to read request body: {body.error}".encode()))
        else:
            self.spawn(self._respond(route, body, writer), writer)

    async def _respond(self, route: bytes, body: bytes, writer: ResponseWriter) -> None:
        if route in self._post_handlers:
            response = await self._post_handlers[route](body)
        else:
            response = await self._get_handlers[route]()
        writer.respond(response)

    async def serve_query(self, path: bytes, body: bytes) -> tuple[int, bytes]:
        """Serves a POST that has come on Raft's connection, whose handshake names the addressee."""
        handler = self._post_handlers.get(path)
        response = not_found() if handler is None else await handler(body)
        return response.status, bytes(response.body)

    async def _members(self) -> Response:
        members = []
        for member in self._replica.cluster.members.values():
            entry: dict[str, object] = {"id": member.id, "peerURLs": member.peer_urls}
            if member.name:
                entry |= {"name": member.name, "clientURLs": member.client_urls}
            members.append(entry)
        cluster = (b"X-Etcd-Cluster-Id", format_id(self._replica.cluster_id).encode())
        return Response(200, (CONTENT_JSON, cluster), orjson.dumps(members) + b"\n")

    async def _version(self) -> Response:
        return version_response(self._replica.settings.claim, self._replica.cluster)

    async def _state(self) -> Response:
        """Returns a digest of the state machine, and the position at which it was taken."""
        replica = self._replica
        async with self._digest_lock:
            raft = {"raft_index": replica.applied, "raft_term": replica.term}
            position = {**raft, "etcd_index": replica.store.index}
            try:
                slices = scan(replica, replica.machine.digest_in_slices())
                digest = "".join([part async for part in slices])
            except StatusError as error:
                return plain_error(503, error.text.encode())
        return Response(200, (CONTENT_JSON,), orjson.dumps({**position, "digest": digest}))
