"""What anybody may ask on the peer port (contract 15, last bullet)."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

import orjson

from vard_http.config.identity import format_id
from vard_http.httpapi.scans import scan
from vard_http.net import BrokenBody, Cors, Head, Reply, Site
from vard_http.replica import ServerReplica
from vard_http.v2.api.request import (
    CONTENT_JSON,
    Answer,
    method_not_allowed,
    not_found,
    plain_error,
)
from vard_http.v3.mvcc.errors import StatusError

MAX_POSTED: Final = 1 << 20
"""Bytes of what a member may post."""

Taker = Callable[[bytes], Awaitable[Answer]]


class PeerSite(Site):
    """Who is a member, versions, and the state's digest. Its places are paths."""

    def __init__(self, node: ServerReplica) -> None:
        super().__init__(Cors(()))
        self._node = node
        self._one_at_a_time = asyncio.Lock()
        self._places = {
            b"/members": self._members,
            b"/version": self._version,
            b"/vard/state": self._state,
        }
        self._takers: dict[bytes, Taker] = {}

    def mount(self, path: bytes, taker: Taker) -> None:
        """Have `taker` answer what is posted to `path`."""
        self._takers[path] = taker

    def find(self, head: Head, *, secure: bool) -> Answer | bytes:
        path = head.target.partition(b"?")[0]
        if path in self._takers:
            return path if head.method == b"POST" else method_not_allowed(b"POST")
        if path not in self._places:
            return not_found()
        return path if head.method in (b"GET", b"HEAD") else method_not_allowed(b"GET")

    def wants(self, head: Head, place: bytes) -> int:
        return MAX_POSTED if place in self._takers else 0

    def serve(self, head: Head, place: bytes, body: bytes | BrokenBody, reply: Reply) -> None:
        self.work(self._answer(place, b"" if isinstance(body, BrokenBody) else body, reply), reply)

    async def _answer(self, place: bytes, body: bytes, reply: Reply) -> None:
        taker = self._takers.get(place)
        reply.respond(await (self._places[place]() if taker is None else taker(body)))

    async def _members(self) -> Answer:
        listed = []
        for member in self._node.cluster.members.values():
            entry: dict[str, object] = {"id": member.id, "peerURLs": member.peer_urls}
            if member.name:
                entry |= {"name": member.name, "clientURLs": member.client_urls}
            listed.append(entry)
        cluster = (b"X-Etcd-Cluster-Id", format_id(self._node.cluster_id).encode())
        return Answer(200, (CONTENT_JSON, cluster), orjson.dumps(listed) + b"\n")

    async def _version(self) -> Answer:
        cluster = self._node.cluster.version or "not_decided"
        version = self._node.settings.claimed_version
        body = orjson.dumps({"etcdserver": version, "etcdcluster": cluster})
        return Answer(200, (CONTENT_JSON,), body)

    async def _state(self) -> Answer:
        node = self._node
        async with self._one_at_a_time:
            raft = {"raft_index": node.applied, "raft_term": node.term}
            position = {**raft, "etcd_index": node.store.index}
            try:
                digest = "".join(
                    [part async for part in scan(node, node.machine.digest_in_slices())]
                )
            except StatusError as error:
                return plain_error(503, error.text.encode())
        return Answer(200, (CONTENT_JSON,), orjson.dumps({**position, "digest": digest}))
