"""The leader's questions about a member's v3 data, and that member's answers.

They go to the peer port, where members trust each other:

    POST /vard/hash   Question as JSON  ->  Reply as JSON

Status 409 means that the member cannot answer this question now; 404 comes from a version that does
not know it.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing
from http import HTTPStatus
from ssl import SSLContext
from typing import Final

import aiohttp
import msgspec

from vard_http.httpapi.scans import scan
from vard_http.replica import ServerReplica
from vard_http.v2.api.request import CONTENT_JSON, Response, plain_error
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.etcd_rows import checksums, stored_pairs

PATH: Final = b"/vard/hash"

CATCH_UP_TIMEOUT_SECONDS: Final = 5.0
"""How long a member that lags is waited for."""

POLL_INTERVAL_SECONDS: Final = 0.05
CONNECT_TIMEOUT_SECONDS: Final = 5.0

REST_FACTOR: Final = 9
"""After each slice of a hash a member rests so many times as long: it takes a tenth of its time."""

_MAX_REPLY_BYTES: Final = 4096


class HashQuery(msgspec.Struct, frozen=True):
    """Asks `member` of `cluster` where its store is, once that has applied log entry `applied`.

    With a `revision` it asks for the hash, too: that of the changes up to there which a compaction
    at `compacted` leaves. This is etcd's HashKV, but it covers all values at `compacted`: HashKV
    leaves out those that were replaced or deleted by `revision`.
    """

    cluster: int
    member: int
    applied: int
    revision: int = 0
    compacted: int = -1


class HashReply(msgspec.Struct, frozen=True):
    """Where a store is. `hash` is None if none was asked for, or if the revision is not reached."""

    applied: int
    revision: int
    compacted: int
    hash: int | None = None


class NoReply(Exception):
    """The member may answer a later question, but not this one."""


class Unsupported(NoReply):
    """The member's version does not know the question."""


class PeerHashes:
    """Answers for this member, and asks the others."""

    def __init__(self, node: ServerReplica, make_context: Callable[[], SSLContext]) -> None:
        """`make_context` gives the TLS context for calls to other members."""
        self._node = node
        self._make_context = make_context
        self._hashing = asyncio.Lock()

    async def query(self, question: HashQuery) -> HashReply:
        """Put a question to its member, which may be this one. Raises NoReply."""
        if question.member == self._node.me:
            return await self.reply(question)
        member = self._node.cluster.members.get(question.member)
        reason = "it is no member"
        for url in member.peer_urls if member is not None else ():
            try:
                return await self._post(url, question)
            except (aiohttp.ClientError, OSError, msgspec.MsgspecError) as error:
                reason = f"{url}: {error!r}"
        raise NoReply(reason)

    async def _post(self, url: str, question: HashQuery) -> HashReply:
        timeout = aiohttp.ClientTimeout(connect=CONNECT_TIMEOUT_SECONDS)
        async with (
            aiohttp.ClientSession(timeout=timeout) as session,
            session.post(
                url + PATH.decode(),
                data=msgspec.json.encode(question),
                ssl=self._make_context() if url.startswith("https") else True,
                allow_redirects=False,
            ) as response,
        ):
            if response.status == HTTPStatus.NOT_FOUND:
                raise Unsupported("its version has no hash check")
            try:
                body = await response.content.readexactly(_MAX_REPLY_BYTES)
            except asyncio.IncompleteReadError as shorter:
                body = shorter.partial
        if response.status != HTTPStatus.OK:
            raise NoReply(f"status {response.status}: {body.strip()!r}")
        return msgspec.json.decode(body, type=HashReply)

    async def handle(self, body: bytes) -> Response:
        """Answer a question that was posted to PATH."""
        try:
            reply = await self.reply(msgspec.json.decode(body, type=HashQuery))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return plain_error(HTTPStatus.BAD_REQUEST, b"Bad Request")
        except NoReply as refusal:
            return plain_error(HTTPStatus.CONFLICT, str(refusal).encode())
        return Response(HTTPStatus.OK, (CONTENT_JSON,), msgspec.json.encode(reply))

    async def reply(self, question: HashQuery) -> HashReply:
        """Answer a question to this member. Raises NoReply."""
        node = self._node
        if (question.cluster, question.member) != (node.cluster_id, node.me):
            raise NoReply("another member answers at its URL")
        deadline = node.clock.monotonic() + CATCH_UP_TIMEOUT_SECONDS
        while node.v3.store.applied < question.applied:
            if node.clock.monotonic() > deadline:
                raise NoReply("it lags")
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
        if not question.revision:
            return self._position()
        async with self._hashing:
            position = self._position()
            if position.compacted > question.compacted:
                raise NoReply("it has compacted meanwhile")
            if position.revision < question.revision:
                return position
            try:
                return msgspec.structs.replace(position, hash=await self._hash(question))
            except StatusError as error:
                raise NoReply(error.text) from None

    def _position(self) -> HashReply:
        store = self._node.v3.store
        return HashReply(store.applied, store.revisions.revision, store.revisions.compacted)

    async def _hash(self, question: HashQuery) -> int:
        """Raises StatusError if the store is replaced, or the compactor will not wait longer."""
        clock, revisions = self._node.clock, self._node.v3.store.revisions
        reader = revisions.readers.open(question.compacted)
        running = checksums(stored_pairs(revisions, question.revision, question.compacted))

        def timed_slices() -> Iterator[tuple[int, float]]:
            while True:
                reader.check()
                began = clock.monotonic()
                if (crc := next(running, None)) is None:
                    return
                yield crc, clock.monotonic() - began

        found = 0
        with closing(reader):
            async for crc, seconds in scan(self._node, timed_slices()):
                found = crc
                # A later compaction waits for this hash, so there is no rest once one has come.
                if revisions.compacted <= question.compacted:
                    await asyncio.sleep(seconds * REST_FACTOR)
        return found
