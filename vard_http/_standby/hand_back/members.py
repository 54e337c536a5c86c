"""Reads members of both sides, which may follow each other at the same addresses."""

import asyncio
import ssl
import tempfile
from collections.abc import AsyncIterator, Container, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import lru_cache
from http import HTTPStatus
from pathlib import Path
from typing import BinaryIO, Final

from msgspec import structs

from vard_http._dial.grpc import CallFailed
from vard_http._dial.reloading_context import ReloadingContext
from vard_http._dial.tls import Tls
from vard_http._protobuf import administration as admin
from vard_http._standby.errors import Interrupted
from vard_http._standby.hand_back.decision import Endpoint, Side
from vard_http._standby.hand_back.journal import AuthState, Fingerprint
from vard_http._standby.messages import PATH
from vard_http._standby.probing import failed_probe
from vard_http._standby.snapshot import Snapshot, receive_database
from vard_http._standby.source import Source, SourceConnection, header_of
from vard_http._standby.tasks import all_of, now

CALL_ERRORS: Final = (CallFailed, Interrupted)

_SIDE_BY_STATUS: Final[dict[int | None, Side]] = {
    HTTPStatus.OK: Side.OLD,
    HTTPStatus.UNAUTHORIZED: Side.OLD,
    HTTPStatus.FORBIDDEN: Side.OLD,
    HTTPStatus.NOT_FOUND: Side.ETCD,
}
"""How each program responds to a route that only vard_http has."""

_SAME_ID: Final = "it serves only gRPC; if it is etcd, restore with another --initial-cluster-token"


class _CachedTls(Tls):
    """Shares one context among the connections of a second.

    The system's authorities take up to 0.1 s to load. Doing that for each URL of each poll would
    block the event loop, and so prolong the pause of writes. A longer cache
    would ignore a file that the operator corrects while the hand-back waits.
    """

    def context(self) -> ssl.SSLContext:
        shared = _load_context(self, second=int(now()))
        # The wrapper keeps gRPC's ALPN protocol from the HTTP requests.
        return ReloadingContext(lambda: shared)


@lru_cache(maxsize=1)
def _load_context(tls: Tls, *, second: int) -> ssl.SSLContext:
    """Loads the files of `tls`. `second` is only a part of the cache's key."""
    return Tls.context(tls)


class Members:
    def __init__(self, source: Source, old_id: int = 0) -> None:
        """Takes the URLs to visit from `source`.

        Without `old_id`, any vard_http counts as the old cluster.
        """
        tls = source.tls
        self._source = replace(source, tls=_CachedTls(tls.ca, tls.cert, tls.key, tls.verify))
        self._old_id = old_id

    async def survey(self) -> list[Endpoint]:
        """Visits the source's URLs, and then those that the members there advertise."""
        found = await all_of(map(self._visit, self._source.urls))
        advertised = (
            url for endpoint in found for member in endpoint.members for url in member.client_urls
        )
        cluster_ids = {0, *(endpoint.cluster_id for endpoint in found)}
        others = await all_of(
            self._visit(url, cluster_ids) for url in self._unvisited(advertised, found)
        )
        return found + [endpoint for endpoint in others if endpoint.cluster_id in cluster_ids]

    def _unvisited(self, urls: Iterable[str], found: list[Endpoint]) -> list[str]:
        """Returns those of `urls` that are trusted and still have to be visited.

        Skips further URLs of an etcd member that was reached: a silent one costs a timeout.
        """
        skipped = set(self._source.urls)
        for endpoint in found:
            for member in endpoint.members:
                if endpoint.side is Side.ETCD and member.id == endpoint.member_id:
                    skipped.update(member.client_urls)
        return [
            url for url in dict.fromkeys(urls) if url not in skipped and self._source.trusts(url)
        ]

    @asynccontextmanager
    async def connect(self, url: str, side: Side) -> AsyncIterator[SourceConnection]:
        """Yields a connection to the member of `side` at `url`.

        The member has applied every write so far. Raises CALL_ERRORS, also for another side.
        """
        async with self._without_tokens().connect(url) as connection:
            if await self._side_of(connection, await self._program_at(url)) is not side:
                raise Interrupted(f"another server has taken the place of {url}")
            yield connection

    def _without_tokens(self) -> Source:
        """Returns the source without its cached tokens.

        etcd may hang on a token that the old cluster has issued at the same URL.
        """
        return replace(self._source, tokens={})

    async def _visit(self, url: str, cluster_ids: Container[int] | None = None) -> Endpoint:
        """Finds out what serves at `url`. With `cluster_ids`, only those get the password."""
        side = Side.NOBODY
        try:
            async with self._without_tokens().connect(url) as connection:
                side = await self._program_at(url)
                if cluster_ids is not None and self._source.user:
                    cluster_id = await connection.anonymous_cluster_id()
                    if cluster_id not in cluster_ids:
                        return Endpoint(url, side, cluster_id=cluster_id)
                side = await self._side_of(connection, side)
                if side is Side.UNKNOWN:
                    return Endpoint(url, side, _SAME_ID)
                header = await connection.header()
                return Endpoint(
                    url,
                    side,
                    cluster_id=header.cluster_id,
                    member_id=header.member_id,
                    alarms=frozenset(await connection.alarms()),
                    members=await connection.members(),
                )
        except CallFailed as error:
            if side in (Side.NOBODY, Side.UNKNOWN):
                found = failed_probe(url, error, is_connected=side is Side.UNKNOWN)
                side = Side.UNKNOWN if found.responds else Side.NOBODY
            return Endpoint(url, side, str(error))

    async def _program_at(self, url: str) -> Side:
        status, _ = await self._source.anonymous().try_get(url, PATH)
        return _SIDE_BY_STATUS.get(status, Side.UNKNOWN)

    async def _side_of(self, connection: SourceConnection, program: Side) -> Side:
        """Returns the side that the connected member belongs to.

        `program` decides between equal IDs, which the same peer URLs and token give etcd. That was
        asked while this connection was open, so the read shows that it is of this process.
        """
        cluster_id = (await connection.header()).cluster_id
        return program if self._old_id in (0, cluster_id) else Side.ETCD


async def save_snapshot(connection: SourceConnection, file: BinaryIO) -> AuthState:
    """Writes what `etcdctl snapshot save` would. Raises CALL_ERRORS and OSError."""
    file.write(await receive_database(connection, file.write))
    file.flush()
    accounts = await asyncio.to_thread(lambda: Snapshot(file).accounts())
    return AuthState(accounts.enabled, accounts.revision)


async def read_auth(connection: SourceConnection, scratch: Path) -> AuthState:
    """Returns whether the member has auth enabled, and its auth revision.

    etcd 3.4 without /metrics shows its auth revision only in a snapshot.
    """
    if status := await connection.auth_status():
        return AuthState(status.enabled, status.authRevision)
    if revision := await connection.exported_auth_revision():
        return AuthState(await connection.accepts_logins(), revision)
    with tempfile.TemporaryFile(dir=scratch) as file:
        return await save_snapshot(connection, file)


async def _read_hash(connection: SourceConnection, revision: int = 0) -> admin.HashKVResponse:
    timeout = await connection.scan_seconds()
    request = admin.HashKVRequest(revision=revision)
    return await connection.call("Maintenance/HashKV", request, admin.HashKVResponse, timeout)


async def has_history(connection: SourceConnection, saved: Fingerprint) -> bool | None:
    """Returns whether the member has the revisions up to `saved`.

    Returns None if a compaction may hide that.
    """
    if (await connection.header()).revision < saved.revision:
        return False
    try:
        hashed = await _read_hash(connection, saved.revision)
    except CallFailed:
        return None
    return None if hashed.compact_revision > saved.compact_revision else hashed.hash == saved.hash


async def read_fingerprint(connection: SourceConnection, scratch: Path) -> Fingerprint:
    hashed = await _read_hash(connection)
    return Fingerprint(
        revision=header_of(hashed).revision,
        compact_revision=hashed.compact_revision,
        hash=hashed.hash,
        lease_count=len(await connection.lease_ids()),
        auth=await read_auth(connection, scratch),
    )


async def save_with_fingerprint(
    connection: SourceConnection, file: BinaryIO, scratch: Path
) -> Fingerprint:
    """Saves a snapshot to `file`, and returns the fingerprint of its data.

    The hash is the member's own, so that a comparison with it covers the file's writer too.
    """
    fingerprint = await read_fingerprint(connection, scratch)
    return structs.replace(fingerprint, auth=await save_snapshot(connection, file))
