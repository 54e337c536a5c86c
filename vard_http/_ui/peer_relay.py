"""Reaches the other members for the web UI through their peer ports.

A member may lack a certificate that their client ports accept, but it can always reach its peers.

    POST /vard/ui   PeerQuery as JSON  ->  the response to that path on the client port

No credentials are passed on, so only paths that need none can be read. A leadership transfer, and
what the metrics show only to root, are authorized by the member that the browser has called. The
peer port may be open to clients, so that member is asked to confirm its query.
"""

from http import HTTPStatus
from typing import Final

import msgspec

from vard_http._api.common.request import Request, Response, message_response, not_found
from vard_http._api.http import metrics
from vard_http._api.http.service import Service
from vard_http._config.identity import format_id
from vard_http._dial import http
from vard_http._replica import ServerReplica
from vard_http._replica.peer_calls import (
    PeerMethod,
    Unreachable,
    new_nonce,
)
from vard_http._ui.access import uncached_json
from vard_http._util.logger import Logger

log = Logger("ui")

PATH: Final = b"/vard/ui"
LEADER_PATH: Final = "/ui/leader"
METRICS_PATH: Final = "/metrics"

_READABLE: Final = frozenset(
    {"/ui/status", "/ui/figures", "/debug/vars", METRICS_PATH, "/health", "/v2/members"}
)
_MAX_RESPONSE_BYTES: Final = 4 << 20


class PeerQuery(msgspec.Struct, frozen=True):
    cluster: int
    member: int
    path: str
    new_leader: int | None = None
    sender: int = 0
    nonce: str = ""
    """With `sender`, this lets the query be confirmed."""


RELAY: Final = PeerMethod(PATH, PeerQuery, bytes, _MAX_RESPONSE_BYTES, is_confirmed=True)


class PeerRelay:
    def __init__(self, service: Service) -> None:
        self._service = service

    async def query(
        self, member_id: int, path: str, new_leader: int | None = None
    ) -> tuple[http.Response, bytes] | None:
        """Returns a member's response and its body, or None. The caller limits the time."""
        replica = self._service.replica
        query = PeerQuery(replica.cluster_id, member_id, path, new_leader, replica.me, new_nonce())
        try:
            response, body = await replica.calls.exchange(member_id, RELAY, query)
        except Unreachable:
            return None
        return None if response.status == HTTPStatus.NOT_FOUND else (response, body)

    async def forward_transfer(self, to: int | None) -> tuple[http.Response, bytes] | None:
        """Queries the leader for a transfer that the caller has authorized."""
        return await self.query(self._service.replica.leader, LEADER_PATH, to)

    async def handle(self, body: bytes) -> Response:
        """Serves a query that was posted to PATH."""
        if (query := RELAY.decode_query(body)) is None:
            return message_response(400, "Bad Request")
        replica = self._service.replica
        if (query.cluster, query.member) != (replica.cluster_id, replica.me):
            return not_found()
        if query.path == LEADER_PATH:
            if not await replica.calls.is_confirmed_by(query.sender, body):
                return message_response(403, "No member has confirmed the leadership transfer")
            return await transfer_leadership(replica, query.new_leader)
        if query.path not in _READABLE:
            return not_found()
        has_names = query.path == METRICS_PATH and replica.protection.has_auth
        for_member = has_names and await replica.calls.is_confirmed_by(query.sender, body)
        return await read_locally(self._service, query.path, for_member=for_member)


async def read_locally(service: Service, path: str, *, for_member: bool) -> Response:
    """Returns this member's response to a GET without credentials. A member gets all metrics."""
    if for_member and path == METRICS_PATH:
        return metrics.render(service, is_public=False)
    route = service.internal_routes.find(b"GET", path.encode())
    assert route is not None
    return await route.call(service, Request(b"GET", path.encode(), b"", {}, b""))


async def transfer_leadership(replica: ServerReplica, to: int | None) -> Response:
    """Transfers the leadership.

    Returns 200 with the new leader, 409 if this member is not the leader, 503 on a timeout.
    """
    if not replica.is_leader:
        return message_response(409, "This member is not the leader")
    if to != replica.me and not await replica.leadership.transfer(to):
        return message_response(503, "The leadership transfer timed out")
    leader = format_id(replica.leader)
    log.info("leadership transferred at a client's request", to=leader)
    return uncached_json({"leader": leader})
