"""The part of a standby that every member runs: its endpoint, and following while it leads.

The other members pass each query to the leader, in a confirmed call
(`_replica/peer_calls.py`).
"""

import asyncio
import contextlib
import importlib
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from vard_http._api.common.request import (
    CONTENT_JSON,
    Request,
    Response,
    message_response,
    without_cors,
)
from vard_http._api.http.service import Service
from vard_http._api.v2.admin_access import require_administrator
from vard_http._config import Config
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._protobuf.messages import AlarmType
from vard_http._replica import ReplicaError, ServerReplica
from vard_http._replica.peer_calls import (
    CallFailed,
    PeerMethod,
    Rejected,
    new_nonce,
)
from vard_http._standby.errors import Interrupted, Refused
from vard_http._standby.member_settings import MemberSettings
from vard_http._standby.messages import PATH, STANDBY_ACTIONS, Query, Status
from vard_http._standby.progress import Progress
from vard_http._standby.status import (
    NO_LEADER,
    START_MEMBERS,
    metrics_of,
    status_of,
    with_old_source,
)
from vard_http._standby.tasks import first_of
from vard_http._statemachine.mvcc.standby.state import Phase
from vard_http._statemachine.v2 import Directory
from vard_http._util.futures import shielded
from vard_http._util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from prometheus_client import Metric

    from vard_http._standby.source import Source

POLL_SECONDS: Final = 0.1
REFRESH_SECONDS: Final = 1.0
"""A member that does not lead fetches the leader's status this often, for its metrics."""

_STATUS_TIMEOUT_SECONDS: Final = 3.0
_QUORUM_TIMEOUT_SECONDS: Final = 1.5
"""Together with the one above, this stays below the 5 s for which `vardctl` waits."""
_STATUS: Final = Query("status")


class _Forwarded(msgspec.Struct):
    cluster: int
    query: Query
    sender: int
    nonce: str


_FORWARD: Final = PeerMethod(PATH.encode(), _Forwarded, Status, is_confirmed=True)


class _Rejection(msgspec.Struct):
    message: str


def has_own_data(replica: ServerReplica) -> bool:
    """Returns whether a cluster cannot become a standby. A fenced one may be a former source."""
    store = replica.mvcc
    if store.standby or store.alarms.has(AlarmType.CORRUPT):
        return False
    v2_keys = replica.store.peek(KEYS_PREFIX)
    return not store.is_empty or (isinstance(v2_keys, Directory) and bool(v2_keys.children))


async def authorize(service: Service, request: Request) -> Response | None:
    rejection = await require_administrator(service.v2_api, request)
    return None if rejection is None else without_cors(rejection)


class StandbyService:
    def __init__(self, replica: ServerReplica, config: Config, quota_bytes: int) -> None:
        self.own_problem = ""
        """Why this member does not serve its --takeover-client-urls."""
        self._replica = replica
        self._config = config
        self._quota_bytes = quota_bytes
        self._settings = MemberSettings.of(config, quota_bytes)
        self._progress: Progress | None = None
        self._perform: Callable[[Query], Awaitable[Status]] | None = None
        self._leaders_status: Status | None = None
        self._caught_up_ns = 0
        """When the copy was complete, by the last lag that a leader has reported."""

    async def run(self) -> None:
        replica = self._replica
        await shielded(replica.published)
        # A member without the flag may still belong to a standby.
        while not (self._config.standby_of or replica.is_standby):  # noqa: ASYNC110
            await asyncio.sleep(REFRESH_SECONDS)
        if has_own_data(replica):
            return  # The member is about to exit, and must not record the role before that.
        # The gRPC client takes long enough to import to delay heartbeats.
        await asyncio.to_thread(importlib.import_module, "vard_http._standby.takeover")
        from vard_http._standby.source import Source

        follow = partial(self._follow, Source.of(self._config))
        await first_of(replica.while_leading(follow), self._refresh())

    async def _follow(self, source: Source) -> None:
        from vard_http._standby.follower import Follower
        from vard_http._standby.local import LocalCopy
        from vard_http._standby.takeover import Takeover

        local = LocalCopy(self._replica, is_throttled=self._config.standby_throttle)
        local.progress.inherit(self._caught_up_ns)
        self._progress = local.progress
        self._perform = Takeover(local, source, self._quota_bytes, self._settings).answer
        try:
            await Follower(local, source).run()
        finally:
            self._progress = self._perform = None

    async def _until_leader_changes(self, leader: int, term: int) -> None:
        while (self._replica.leader, self._replica.term) == (leader, term):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)

    async def _refresh(self) -> None:
        while True:
            await self._fetch_status()
            await asyncio.sleep(REFRESH_SECONDS)

    async def _fetch_status(self) -> None:
        status = None
        asked_at_ns = self._replica.clock.time_ns()
        has_source = self._replica.is_standby or self._config.standby_of
        if has_source and not self._replica.is_leader:
            with contextlib.suppress(Interrupted, Refused, TimeoutError):
                async with asyncio.timeout(_STATUS_TIMEOUT_SECONDS):
                    status = await self._forward(_STATUS)
        self._leaders_status = status
        if self._replica.is_standby and (known := status or self._progress):
            self._caught_up_ns = asked_at_ns - int(known.lag_seconds * NANOSECONDS_PER_SECOND)

    def copied_until_ns(self) -> int:
        """Returns up to when the copy has all writes of the source, or 0 if that is unknown."""
        return self._progress.reached_ns if self._progress else 0

    def status(self) -> Status:
        if self._leaders_status and self._replica.is_standby and not self._replica.is_leader:
            return self._leaders_status
        status = status_of(self._replica, self._progress, self._caught_up_ns)
        if leaders := self._leaders_status:
            status = with_old_source(status, leaders.old_source, leaders.old_source_comparison)
        if self.own_problem and (status.healthy or self._replica.is_standby):
            return replace(status, healthy=False, problem=self.own_problem)
        return status

    def metrics(self) -> Iterator[Metric]:
        return metrics_of(self.status())

    async def handle(self, _: Service, request: Request) -> Response:
        """Serves GET, and POST with a Query. A refusal is 409, and 503 is worth another try."""
        if request.method == b"GET":
            return await _respond(self._answer(_STATUS))
        # This prevents cross-site requests: a browser sends this type only after a CORS preflight.
        if not request.headers.get(b"content-type", b"").startswith(b"application/json"):
            return message_response(415, "The Content-Type must be application/json")
        try:
            query = msgspec.json.decode(request.body, type=Query)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            return message_response(400, f"Invalid request: {error}")
        return await _respond(self._answer(query))

    async def handle_peer(self, body: bytes) -> Response:
        if (forwarded := _FORWARD.decode_query(body)) is None:
            return message_response(400, "Bad Request")
        if forwarded.cluster != self._replica.cluster_id:
            return message_response(503, "another cluster is listening at the leader's peer URL")
        if not await self._replica.calls.is_confirmed_by(forwarded.sender, body):
            return message_response(403, "no member has confirmed this query")
        return await _respond(self._answer_as_leader(forwarded.query))

    async def handle_settings(self, _: bytes) -> Response:
        return Response(200, (CONTENT_JSON,), msgspec.json.encode(self._settings), cors=False)

    async def _answer(self, query: Query) -> Status:
        replica = self._replica
        if query.action == "status":
            await self._fetch_status()
            return await self._confirmed(self.status())
        if not replica.is_standby:
            if replica.mvcc.standby is None:
                raise Refused("this cluster is not a standby")
            if query.action in STANDBY_ACTIONS:
                raise Refused("the cluster has been promoted")
            # "Promoted" promises that the cluster accepts writes.
            await replica.requests.read_barrier()
            status = self.status()
            if status.state == "fenced":
                raise Refused(f"{status.problem}: {status.advice}")
            return status
        if replica.is_leader:
            return await self._answer_as_leader(query)
        status = await self._forward(query)
        # Whoever is told of the promotion can write here at once.
        await replica.requests.read_barrier()
        return status

    async def _confirmed(self, status: Status) -> Status:
        """Returns `status`, but with a problem if it says "promoted" and writes would fail."""
        if status.state != Phase.PROMOTED:
            return status
        try:
            async with asyncio.timeout(_QUORUM_TIMEOUT_SECONDS):
                await self._replica.requests.read_barrier()
        except ReplicaError, TimeoutError:
            return replace(status, healthy=False, problem=NO_LEADER, advice=START_MEMBERS)
        if self._replica.mvcc.alarms.has(AlarmType.NOSPACE):
            problem = "the NOSPACE alarm makes the cluster reject writes"
            return replace(
                status, healthy=False, problem=problem, advice="see `vardctl alarm list`"
            )
        return self.status()

    async def _answer_as_leader(self, query: Query) -> Status:
        if self._perform is None:
            raise Interrupted("the standby's leader is not ready, or lacks --standby-of")
        return await self._perform(query)

    async def _forward(self, query: Query) -> Status:
        """Passes a query to the leader, and returns its reply.

        A check may take minutes, so it is not a timeout that ends the wait, but an election.
        """
        replies = []

        async def ask() -> None:
            replies.append(await self._post_to_leader(query))

        await first_of(ask(), self._until_leader_changes(self._replica.leader, self._replica.term))
        if not replies:
            raise Interrupted("the standby's leader has changed")
        return replies[0]

    async def _post_to_leader(self, query: Query) -> Status:
        replica = self._replica
        forwarded = _Forwarded(replica.cluster_id, query, replica.me, new_nonce())
        with contextlib.suppress(CallFailed, msgspec.DecodeError):
            try:
                return await replica.calls.call(replica.leader, _FORWARD, forwarded)
            except Rejected as error:
                reason = msgspec.json.decode(error.body, type=_Rejection).message
                failure = Refused if error.status == HTTPStatus.CONFLICT else Interrupted
                raise failure(reason) from None
        raise Interrupted("the standby's leader cannot be reached")


async def _respond(answer: Awaitable[Status]) -> Response:
    try:
        body = msgspec.json.encode(await answer)
    except Refused as error:
        return without_cors(message_response(409, str(error)))
    except (Interrupted, ReplicaError) as error:
        return without_cors(message_response(503, str(error)))
    return Response(200, ((b"Cache-Control", b"no-store"), CONTENT_JSON), body, cors=False)
