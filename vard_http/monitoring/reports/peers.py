"""Collects the members' parts of a report. Each member knows only its own clients.

The member that a client calls authenticates it, and passes on what that client may see. A part
names keys and users, and without peer TLS anyone may reach the peer port. A member therefore serves
a query only after the query's source has confirmed it, at a peer URL from the log:

    POST /vard/insight           PartQuery as JSON  ->  Part as JSON, or status 403
    POST /vard/insight/confirm   the same query     ->  status 200 if it is pending, or else 403

Each query has a random nonce, which is sent only to the peer URLs of the queried member. Nobody
else can thus write a query that would be confirmed.

Status 404 comes from a version without this endpoint.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Callable
from http import HTTPStatus
from ssl import SSLContext
from typing import Annotated, Final, Literal

import msgspec

from vard_http.config.identity import format_id
from vard_http.httpapi.service import Service
from vard_http.monitoring.reports.messages import MAX_ROWS, Contributor
from vard_http.monitoring.reports.traffic import MemberTraffic, local_traffic
from vard_http.monitoring.reports.watchers import WatcherList, list_watchers
from vard_http.peer.http_client import PeerHttpClient
from vard_http.raft import NOBODY
from vard_http.web.accounting.model import Scope, Visibility
from vard_http.web.accounting.slow import SlowRequest
from vard_http.web.request import CONTENT_JSON, Response, plain_error

PATH: Final = b"/vard/insight"
CONFIRM_PATH: Final = b"/vard/insight/confirm"

PEER_TIMEOUT_SECONDS: Final = 2.0

_MAX_RESPONSE_BYTES: Final = 8 << 20

_NONCE_BYTES: Final = 16

Topic = Literal["traffic", "slow", "watchers"]


class PartQuery(msgspec.Struct, frozen=True):
    """Requests the part of `member` for `source`, with the caller's visibility in each API."""

    cluster: int
    member: int
    topic: Topic
    v2: Visibility
    v3: Visibility
    limit: Annotated[int, msgspec.Meta(ge=1, le=MAX_ROWS)]
    seconds: float
    source: int = NOBODY
    nonce: str = ""


class Part(msgspec.Struct):
    """Holds one member's part of a report. Only the field of the query's topic is filled."""

    traffic: MemberTraffic = msgspec.field(default_factory=lambda: MemberTraffic(0.0, {}))
    slow: list[SlowRequest] = []
    watchers: WatcherList = msgspec.field(default_factory=WatcherList)


class PartCollector:
    """Serves this member's parts, and requests those of the other members."""

    def __init__(self, service: Service, make_context: Callable[[], SSLContext]) -> None:
        """`make_context` returns the TLS context for requests to other members."""
        self._service = service
        self._client = PeerHttpClient(make_context, service.replica.connect_reverse)
        self._listing_watchers = asyncio.Lock()
        self._pending: set[bytes] = set()
        """The encoded queries for whose parts this member is waiting."""

    async def aclose(self) -> None:
        """Closes the connections to the other members."""
        await self._client.aclose()

    async def collect(
        self, topic: Topic, scope: Scope, limit: int, seconds: float = 0.0
    ) -> tuple[list[Contributor], list[Part]]:
        """Returns all members by name, and the parts of those that have responded."""
        replica = self._service.replica
        members = sorted(replica.cluster.members.items(), key=lambda entry: entry[1].name)
        queries = [
            PartQuery(
                cluster=replica.cluster_id,
                member=id,
                topic=topic,
                v2=scope["v2"],
                v3=scope["v3"],
                limit=limit,
                seconds=seconds,
                source=replica.me,
                nonce=secrets.token_hex(_NONCE_BYTES),
            )
            for id, _ in members
        ]
        results = await asyncio.gather(*map(self._fetch, queries))
        contributors = [
            Contributor(format_id(id), member.name, result if isinstance(result, str) else None)
            for (id, member), result in zip(members, results, strict=True)
        ]
        return contributors, [result for result in results if isinstance(result, Part)]

    async def _fetch(self, query: PartQuery) -> Part | str:
        """Returns a member's part, or the reason why there is none."""
        if query.member == self._service.replica.me:
            return await self._local_part(query)
        encoded = msgspec.json.encode(query)
        self._pending.add(encoded)
        try:
            status, body = await self._post(query.member, PATH, encoded)
        finally:
            self._pending.remove(encoded)
        if status == HTTPStatus.NOT_FOUND:
            return "runs a version before 0.7.0"
        if status == HTTPStatus.FORBIDDEN:
            return "cannot confirm that the query comes from a member"
        if status == HTTPStatus.OK:
            with contextlib.suppress(msgspec.DecodeError):
                return msgspec.json.decode(body, type=Part)
        return "does not respond"

    async def _post(self, member_id: int, path: bytes, body: bytes) -> tuple[int | None, bytes]:
        """Returns the status and body of a member's response. Without one, the status is None."""
        member = self._service.replica.cluster.members.get(member_id)
        urls = () if member is None else member.peer_urls
        for url in urls:
            with contextlib.suppress(OSError):
                async with asyncio.timeout(PEER_TIMEOUT_SECONDS / len(urls)):
                    status, response = await self._client.post(
                        url + path.decode(), body, _MAX_RESPONSE_BYTES
                    )
                if status in (HTTPStatus.OK, HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
                    return status, response
        return None, b""

    async def handle(self, body: bytes) -> Response:
        """Serves a query that was posted to PATH."""
        try:
            query = msgspec.json.decode(body, type=PartQuery)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
            return plain_error(HTTPStatus.BAD_REQUEST, b"Bad Request")
        replica = self._service.replica
        if (query.cluster, query.member) != (replica.cluster_id, replica.me):
            return plain_error(HTTPStatus.CONFLICT, b"this is another member")
        status, _ = await self._post(query.source, CONFIRM_PATH, body)
        if status != HTTPStatus.OK:
            return plain_error(HTTPStatus.FORBIDDEN, b"no member has confirmed this query")
        part = await self._local_part(query)
        return Response(200, (CONTENT_JSON,), msgspec.json.encode(part))

    async def confirm(self, body: bytes) -> Response:
        """Serves a query that was posted to CONFIRM_PATH."""
        if body not in self._pending:
            return plain_error(HTTPStatus.FORBIDDEN, b"this query is not pending")
        return Response(200, ())

    async def _local_part(self, query: PartQuery) -> Part:
        scope: Scope = {"v2": query.v2, "v3": query.v3}
        accounting = self._service.accounting
        if query.topic == "traffic":
            return Part(traffic=local_traffic(accounting, scope, query.seconds))
        if query.topic == "slow":
            requests = accounting.slow.requests
            visible = [slow for slow in requests if scope[slow.api].includes(slow.client)]
            return Part(slow=visible[-query.limit :])
        async with self._listing_watchers:
            return Part(watchers=await list_watchers(self._service, scope, query.limit))
