"""What anybody may ask on the peer port (contract 15, last bullet)."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

import orjson

from vard_http.config.identity import format_id
from vard_http.httpapi.scans import scan
from vard_http.net import BrokenBody, Cors, Head, RequestHandler, ResponseWriter
from vard_http.replica import ServerReplica
from vard_http.v2.api.request import (
    CONTENT_JSON,
    Response,
    method_not_allowed,
    not_found,
    plain_error,
)
from vard_http.v3.mvcc.errors import StatusError

MAX_POST_BODY_BYTES: Final = 1 << 20
"""Bytes of what a member may post."""

PostHandler = Callable[[bytes], Awaitable[Response]]


class PeerHandler(RequestHandler):
    """Who is a member, versions, and the state's digest. Its places are paths."""

    def __init__(self, node: ServerReplica) -> None:
        super().__init__(Cors(()))
        self._replica = node
        self._digest_lock = asyncio.Lock()
        self._get_handlers = {
            b"/members": self._members,
            b"/version": self._version,
            b"/vard/state": self._state,
        }
        self._post_handlers: dict[bytes, PostHandler] = {}

    def mount(self, path: bytes, taker: PostHandler) -> None:
        """Have `taker` answer what is posted to `path`."""
        self._post_handlers[path] = taker

    def find_route(self, head: Head, *, secure: bool) -> Response | bytes:
        path = head.target.partition(b"?")[0]
        if path in self._post_handlers:
            return path if head.method == b"POST" else method_not_allowed(b"POST")
        if path not in self._get_handlers:
            return not_found()
        return path if head.method in (b"GET", b"HEAD") else method_not_allowed(b"GET")

    def body_limit(self, head: Head, place: bytes) -> int:
        return MAX_POST_BODY_BYTES if place in self._post_handlers else 0

    def serve(
        self, head: Head, place: bytes, body: bytes | BrokenBody, reply: ResponseWriter
    ) -> None:
        self.spawn(
            self._respond(place, b"" if isinstance(body, BrokenBody) else body, reply), reply
        )

    async def _respond(self, place: bytes, body: bytes, reply: ResponseWriter) -> None:
        taker = self._post_handlers.get(place)
        reply.respond(await (self._get_handlers[place]() if taker is None else taker(body)))

    async def _members(self) -> Response:
        listed = []
        for member in self._replica.cluster.members.values():
            entry: dict[str, object] = {"id": member.id, "peerURLs": member.peer_urls}
            if member.name:
                entry |= {"name": member.name, "clientURLs": member.client_urls}
            listed.append(entry)
        cluster = (b"X-Etcd-Cluster-Id", format_id(self._replica.cluster_id).encode())
        return Response(200, (CONTENT_JSON, cluster), orjson.dumps(listed) + b"\n")

    async def _version(self) -> Response:
        cluster = self._replica.cluster.version or "not_decided"
        version = self._replica.settings.claimed_version
        body = orjson.dumps({"etcdserver": version, "etcdcluster": cluster})
        return Response(200, (CONTENT_JSON,), body)

    async def _state(self) -> Response:
        node = self._replica
        async with self._digest_lock:
            raft = {"raft_index": node.applied, "raft_term": node.term}
            position = {**raft, "etcd_index": node.store.index}
            try:
                digest = "".join(
                    [part async for part in scan(node, node.machine.digest_in_slices())]
                )
            except StatusError as error:
                return plain_error(503, error.text.encode())
        return Response(200, (CONTENT_JSON,), orjson.dumps({**position, "digest": digest}))
