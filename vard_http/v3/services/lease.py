"""The Lease service and its KeepAlive stream (contract 5)."""

import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.rpc.calls import Call, Method, Methods, Streaming, Unary
from vard_http.v3.services.authorizer import Authorizer
from vard_http.v3.services.lease_forwarding import LeaseForwarder
from vard_http.v3.services.lessor import LeaseQuery, Lessor
from vard_http.v3.services.member import MemberHost

MAX_RENEWALS_PER_STREAM: Final = 4096
"""Renewals of one stream that are in progress at a time.

A client renews all its leases on one stream, so this is also how many it gets per quorum round.
"""


@dataclass(slots=True)
class _Renewal:
    """A request in progress; its `outcome` is the TTL in seconds or an error, once known."""

    lease: int
    outcome: int | StatusError | None = None


class KeepAliveStream:
    """A stream of keepalives; see calls.Receiver.

    Responses leave in the order of the requests. The stream stops taking requests while
    MAX_RENEWALS are in progress, or the client does not read the responses. It starts none behind
    a request that has failed or whose permission is in doubt, so refused clients cost little.
    """

    request_type = pb.LeaseKeepAliveRequest

    def __init__(
        self, member: MemberHost, relay: LeaseForwarder, door: Authorizer, call: Call
    ) -> None:
        self._member = member
        self._relay = relay
        self._door = door
        self._call = call
        self._not_started: deque[int] = deque()
        """Lease ids of requests that the transport had already read when it was paused."""
        self._in_progress: deque[_Renewal] = deque()
        self._authorizing = False
        self._failed = False
        self._half_closed = False
        self._advancing = False

    def receive(self, request: pb.LeaseKeepAliveRequest) -> None:
        self._not_started.append(request.ID)
        self._advance()

    def half_close(self) -> None:
        self._half_closed = True
        self._advance()

    def resume(self) -> None:
        self._advance()

    def close(self) -> None:
        self._not_started.clear()
        self._in_progress.clear()

    def _advance(self) -> None:
        """Send the responses that are next in order, and start renewals while there is room."""
        if self._advancing:
            return  # a renewal has finished at once; the loop below finds it
        self._advancing = True
        call, in_progress = self._call, self._in_progress
        try:
            while not call.closed:
                outcome = in_progress[0].outcome if in_progress else None
                if outcome is not None and not call.busy:
                    self._respond(in_progress.popleft().lease, outcome)
                elif self._not_started and self._may_start():
                    self._start(self._not_started.popleft())
                elif self._half_closed and not (in_progress or self._not_started):
                    call.end()
                else:
                    call.pause_requests(bool(self._not_started))
                    break
        finally:
            self._advancing = False

    def _may_start(self) -> bool:
        blocked = self._authorizing or self._failed or self._call.busy
        return not blocked and len(self._in_progress) < MAX_RENEWALS_PER_STREAM

    def _start(self, lease: int) -> None:
        self._authorizing = True
        self._in_progress.append(renewal := _Renewal(lease))
        request = pb.LeaseKeepAliveRequest(ID=lease)
        self._door.check(self._call, request, partial(self._authorized, renewal))

    def _authorized(self, renewal: _Renewal, refusal: StatusError | None) -> None:
        self._authorizing = False
        if refusal is not None:
            self._finished(renewal, refusal)
            return
        try:
            user = self._door.caller(self._call)[0].encode("utf-8", "surrogateescape")
        except StatusError as error:
            self._finished(renewal, error)
        else:
            self._relay.submit(
                LeaseQuery(renewal.lease, True, user), partial(self._finished, renewal)
            )
            self._advance()

    def _finished(self, renewal: _Renewal, outcome: int | StatusError) -> None:
        renewal.outcome = outcome
        self._failed |= isinstance(outcome, StatusError)
        self._advance()

    def _respond(self, lease: int, outcome: int | StatusError) -> None:
        if isinstance(outcome, StatusError):
            self._call.end(outcome)
        else:
            header = self._member.header()
            self._call.send(pb.LeaseKeepAliveResponse(header=header, ID=lease, TTL=outcome))


class LeaseService:
    """Serves etcdserverpb.Lease."""

    def __init__(
        self,
        member: MemberHost,
        lessor: Lessor,
        relay: LeaseForwarder,
        door: Authorizer,
        propose: Callable[[Call, Message], None],
        shortest_ttl: int,
    ) -> None:
        """`propose` answers a call with its request's outcome; `shortest_ttl` is in seconds."""
        self._member = member
        self._lessor = lessor
        self._relay = relay
        self._door = door
        self._propose = propose
        self._shortest_ttl = shortest_ttl

    def methods(self) -> Methods:
        named: dict[str, Method] = {
            "LeaseGrant": Unary(pb.LeaseGrantRequest, self.grant),
            "LeaseRevoke": Unary(pb.LeaseRevokeRequest, self._propose),
            "LeaseTimeToLive": Unary(pb.LeaseTimeToLiveRequest, self.time_to_live),
            "LeaseLeases": Unary(pb.LeaseLeasesRequest, self.leases),
            "LeaseKeepAlive": Streaming(
                partial(KeepAliveStream, self._member, self._relay, self._door)
            ),
        }
        return {f"/etcdserverpb.Lease/{name}".encode(): method for name, method in named.items()}

    def grant(self, call: Call, request: pb.LeaseGrantRequest) -> None:
        self._member.check_space(request)
        request.ID = request.ID or self._new_id()
        request.TTL = max(request.TTL, self._shortest_ttl)
        self._lessor.prepare_grant()
        self._propose(call, request)

    def _new_id(self) -> int:
        """Make an id shaped like etcd's: 15 bits of the member's id, a 1, and 47 random bits."""
        member_bits = self._member.header().member_id >> 48 & 0x7FFF
        return member_bits << 48 | 1 << 47 | random.getrandbits(47)

    def time_to_live(self, call: Call, request: pb.LeaseTimeToLiveRequest) -> None:
        """Ask the leader for the time, and read the rest here once this member has caught up."""

        def got_time(seconds: int | StatusError) -> None:
            if isinstance(seconds, StatusError):
                call.end(seconds)
            else:
                self._member.read(partial(self._answer_time_to_live, call, request, seconds))

        question = LeaseQuery(request.ID, renew=False, user=b"")
        self._door.admit(call, request, partial(self._relay.submit, question, got_time))

    def _answer_time_to_live(
        self,
        call: Call,
        request: pb.LeaseTimeToLiveRequest,
        seconds: int,
        error: StatusError | None,
    ) -> None:
        store = self._member.store
        if error is None and store.revisions.is_writing and not call.closed:
            # A deletion is half applied, and so is the list of keys.
            self._member.when_free(partial(self._answer_time_to_live, call, request, seconds))
            return
        # The lease may have keys now that it did not have when the call was admitted.
        if (error := error or self._door.rejection(call, request)) is not None:
            call.end(error)
            return
        response = pb.LeaseTimeToLiveResponse(header=self._member.header(), ID=request.ID, TTL=-1)
        lease = store.leases.get(request.ID)
        if lease is not None and seconds >= 0:
            response.TTL, response.grantedTTL = seconds, lease.ttl
            response.keys = sorted(lease.keys) if request.keys else ()
        call.respond(response)

    def leases(self, call: Call, request: pb.LeaseLeasesRequest) -> None:
        def answer() -> None:
            leases = [pb.LeaseStatus(ID=lease.id) for lease in self._lessor.leases()]
            call.respond(pb.LeaseLeasesResponse(header=self._member.header(), leases=leases))

        self._door.admit(call, request, answer)
