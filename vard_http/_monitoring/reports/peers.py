"""Collects the members' parts of a report. Each member knows only its own clients.

The member that a client calls authenticates it, and passes on what that client may see. A part
names keys and users, so the call is confirmed (`_replica/peer_calls.py`):

    POST /vard/insight   PartQuery as JSON  ->  Part as JSON, or status 403
"""

import asyncio
from http import HTTPStatus
from typing import Annotated, Final, Literal

import msgspec

from vard_http._api.common.accounting.model import Scope, Visibility
from vard_http._api.common.accounting.slow import SlowRequest
from vard_http._api.common.request import CONTENT_JSON, Response, plain_error
from vard_http._api.http.service import Service
from vard_http._config.identity import format_id
from vard_http._listener.fairness.shares import ScanLock
from vard_http._monitoring.reports.messages import MAX_ROWS, Contributor
from vard_http._monitoring.reports.traffic import (
    MemberTraffic,
    local_held_back,
    local_traffic,
)
from vard_http._monitoring.reports.watchers import WatcherList, list_watchers
from vard_http._replica.peer_calls import CONFIRM_PATH as CONFIRM_PATH
from vard_http._replica.peer_calls import (
    CallFailed,
    PeerMethod,
    Rejected,
    new_nonce,
)
from vard_http.raft import NOBODY

PATH: Final = b"/vard/insight"

PEER_TIMEOUT_SECONDS: Final = 2.0

_MAX_RESPONSE_BYTES: Final = 8 << 20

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


PARTS: Final = PeerMethod(
    PATH, PartQuery, Part, _MAX_RESPONSE_BYTES, PEER_TIMEOUT_SECONDS, is_confirmed=True
)


class PartCollector:
    """Serves this member's parts, and requests those of the other members."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._listing_watchers = ScanLock(service.memory.shares)

    async def collect(
        self, topic: Topic, scope: Scope, limit: int, seconds: float = 0.0, address: str = ""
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
                nonce=new_nonce(),
            )
            for id, _ in members
        ]
        results = await asyncio.gather(*(self._fetch(query, address) for query in queries))
        contributors = [
            Contributor(format_id(id), member.name, result if isinstance(result, str) else None)
            for (id, member), result in zip(members, results, strict=True)
        ]
        return contributors, [result for result in results if isinstance(result, Part)]

    async def _fetch(self, query: PartQuery, address: str) -> Part | str:
        """Returns a member's part, or the reason why there is none."""
        if query.member == self._service.replica.me:
            return await self._local_part(query, address)
        try:
            return await self._service.replica.calls.call(query.member, PARTS, query)
        except CallFailed as error:
            if isinstance(error, Rejected) and error.status == HTTPStatus.FORBIDDEN:
                return "cannot confirm that the query comes from a member"
            return "does not respond"

    async def handle(self, body: bytes) -> Response:
        """Serves a query that was posted to PATH."""
        if (query := PARTS.decode_query(body)) is None:
            return plain_error(HTTPStatus.BAD_REQUEST, b"Bad Request")
        replica = self._service.replica
        if (query.cluster, query.member) != (replica.cluster_id, replica.me):
            return plain_error(HTTPStatus.CONFLICT, b"this is another member")
        if not await replica.calls.is_confirmed_by(query.source, body):
            return plain_error(HTTPStatus.FORBIDDEN, b"no member has confirmed this query")
        part = await self._local_part(query)
        return Response(200, (CONTENT_JSON,), msgspec.json.encode(part))

    async def _local_part(self, query: PartQuery, address: str = "peers") -> Part:
        """Returns this member's part of a report.

        The queries of other members count as those of one client.
        """
        scope: Scope = {"v2": query.v2, "v3": query.v3}
        accounting = self._service.accounting
        if query.topic == "traffic":
            traffic = local_traffic(accounting, scope, query.seconds)
            traffic.held_back = local_held_back(self._service, scope)
            return Part(traffic=traffic)
        if query.topic == "slow":
            requests = accounting.slow.requests
            visible = [slow for slow in requests if scope[slow.api].includes(slow.client)]
            return Part(slow=visible[-query.limit :])
        async with self._listing_watchers.hold(address):
            return Part(watchers=await list_watchers(self._service, scope, query.limit))
