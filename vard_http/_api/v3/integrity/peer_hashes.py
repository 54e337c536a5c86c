"""The peer protocol with which the leader compares v3 data.

`hash_check` decides when to compare. Queries go to the peer port, where members trust each other:

    POST /vard/hash   HashQuery as JSON  ->  HashReply as JSON

Status 409 means that the member cannot serve this query now. Status 404 comes from a version
without this endpoint.
"""

import asyncio
from contextlib import closing
from http import HTTPStatus
from typing import Final

import msgspec

from vard_http._api.common.request import CONTENT_JSON, Response, plain_error
from vard_http._api.common.scans import scan, timed
from vard_http._replica import ServerReplica, peer_calls
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.etcd_rows import checksums, stored_pairs

PATH: Final = b"/vard/hash"

CATCH_UP_TIMEOUT_SECONDS: Final = 5.0
"""A lagging member waits this long to apply the requested entry before it gives up."""

POLL_INTERVAL_SECONDS: Final = 0.05

REST_FACTOR: Final = 9
"""After each slice, hashing sleeps this many times as long, so it takes a tenth of the time."""

_MAX_REPLY_BYTES: Final = 4096


class HashQuery(msgspec.Struct, frozen=True):
    """Requests the position of `member` in `cluster` once it has applied log entry `applied`.

    With a `revision`, it also requests the hash of the changes up to that revision that survive a
    compaction at `compacted`. This is etcd's HashKV, except that it covers all values at
    `compacted`. HashKV omits those that were replaced or deleted by `revision`.
    """

    cluster: int
    member: int
    applied: int
    revision: int = 0
    compacted: int = -1


class HashReply(msgspec.Struct, frozen=True):
    """Reports a store's position. `hash` is None unless its revision was requested and reached."""

    applied: int
    revision: int
    compacted: int
    hash: int | None = None


HASHES: Final = peer_calls.PeerMethod(PATH, HashQuery, HashReply, _MAX_REPLY_BYTES)


class NoReply(Exception):
    """The member did not serve this query, but may serve a later one."""


class PeerHashes:
    """Serves hash queries for this member, and sends them to other members."""

    def __init__(self, replica: ServerReplica) -> None:
        self._replica = replica
        self._hashing = asyncio.Lock()

    async def query(self, query: HashQuery) -> HashReply:
        """Returns the reply of the query's member, which may be this one. Raises NoReply."""
        if query.member == self._replica.me:
            return await self.reply(query)
        try:
            return await self._replica.calls.call(query.member, HASHES, query)
        except peer_calls.CallFailed as error:
            raise NoReply(str(error)) from None

    async def handle(self, body: bytes) -> Response:
        """Serves a query that was posted to PATH."""
        if (query := HASHES.decode_query(body)) is None:
            return plain_error(HTTPStatus.BAD_REQUEST, b"Bad Request")
        try:
            reply = await self.reply(query)
        except NoReply as error:
            return plain_error(HTTPStatus.CONFLICT, str(error).encode())
        return Response(HTTPStatus.OK, (CONTENT_JSON,), msgspec.json.encode(reply))

    async def reply(self, query: HashQuery) -> HashReply:
        """Computes this member's reply. Raises NoReply."""
        replica = self._replica
        if (query.cluster, query.member) != (replica.cluster_id, replica.me):
            raise NoReply("a different member is listening at this URL")
        deadline = replica.clock.monotonic() + CATCH_UP_TIMEOUT_SECONDS
        while replica.mvcc.applied < query.applied:
            if replica.clock.monotonic() > deadline:
                raise NoReply("the member is lagging")
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
        if not query.revision:
            return self._position()
        async with self._hashing:
            position = self._position()
            if position.compacted > query.compacted:
                raise NoReply("the member has compacted since the check began")
            if position.revision < query.revision:
                return position
            try:
                return msgspec.structs.replace(position, hash=await self._hash(query))
            except StatusError as error:
                raise NoReply(error.text) from None

    def _position(self) -> HashReply:
        store = self._replica.mvcc
        return HashReply(store.applied, store.revisions.revision, store.revisions.compacted)

    async def _hash(self, query: HashQuery) -> int:
        """Returns the hash. Raises StatusError if the store is replaced or compaction aborts it."""
        clock = self._replica.clock
        revisions = self._replica.mvcc.revisions
        reader = revisions.readers.open(query.compacted)
        # A member that got its data in a snapshot from 0.7 lacks the row of a bump.
        pairs = stored_pairs(revisions, query.revision, query.compacted, with_bump=False)
        slices = timed(checksums(pairs), clock.monotonic)
        checksum = 0
        with closing(reader):
            async for crc, seconds in scan(self._replica, slices):
                reader.check()
                checksum = crc
                # A newer compaction has to wait for this hash, so it then runs at full speed.
                if revisions.compacted <= query.compacted:
                    await asyncio.sleep(seconds * REST_FACTOR)
        return checksum
