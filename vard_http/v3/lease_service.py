"""The Lease service and its KeepAlive stream (contract 5)."""

from collections.abc import Callable
from functools import partial

from vard_http.etcdpb import messages as pb
from vard_http.etcdpb.protobuf import Message
from vard_http.mvcc.errors import StatusError
from vard_http.v3.calls import Call, Method, Methods, Streaming, Unary
from vard_http.v3.door import Door
from vard_http.v3.lessor import Lessor
from vard_http.v3.member import MemberHost


class KeepAlive:
    """A stream of keepalives: each request is answered, in their order."""

    request = pb.LeaseKeepAliveRequest

    def __init__(self, member: MemberHost, lessor: Lessor, door: Door, call: Call) -> None:
        self._member = member
        self._lessor = lessor
        self._door = door
        self._call = call
        self._waiting = 0
        self._half_closed = False

    def receive(self, request: pb.LeaseKeepAliveRequest) -> None:
        self._waiting += 1
        renewed = partial(self._renewed, request.ID)
        self._door.admit(self._call, request, lambda: self._lessor.renew(request.ID, renewed))

    def _renewed(self, lease: int, seconds: int | StatusError) -> None:
        if isinstance(seconds, StatusError):
            self._call.end(seconds)
            return
        header = self._member.header()
        self._call.send(pb.LeaseKeepAliveResponse(header=header, ID=lease, TTL=seconds))
        self._waiting -= 1
        self._end_if_done()

    def half_close(self) -> None:
        self._half_closed = True
        self._end_if_done()

    def _end_if_done(self) -> None:
        if self._half_closed and not self._waiting:
            self._call.end()

    def resume(self) -> None:
        """Keepalives are sent however slowly they are read: each answers a request."""

    def close(self) -> None:
        """Nothing is kept for a stream."""


class LeaseService:
    """Serves etcdserverpb.Lease."""

    def __init__(
        self,
        member: MemberHost,
        lessor: Lessor,
        door: Door,
        propose: Callable[[Call, Message], None],
        shortest_ttl: int,
    ) -> None:
        """`propose` answers a call with its request's outcome; `shortest_ttl` is in seconds."""
        self._member = member
        self._lessor = lessor
        self._door = door
        self._propose = propose
        self._shortest_ttl = shortest_ttl

    def methods(self) -> Methods:
        lease = "etcdserverpb.Lease"
        named: dict[str, Method] = {
            f"{lease}/LeaseGrant": Unary(pb.LeaseGrantRequest, self.grant),
            f"{lease}/LeaseRevoke": Unary(pb.LeaseRevokeRequest, self._propose),
            f"{lease}/LeaseTimeToLive": Unary(pb.LeaseTimeToLiveRequest, self.time_to_live),
            f"{lease}/LeaseLeases": Unary(pb.LeaseLeasesRequest, self.leases),
            f"{lease}/LeaseKeepAlive": Streaming(
                partial(KeepAlive, self._member, self._lessor, self._door)
            ),
        }
        return {f"/{name}".encode(): method for name, method in named.items()}

    def grant(self, call: Call, request: pb.LeaseGrantRequest) -> None:
        self._member.check_space(request)
        request.ID = request.ID or self._lessor.new_lease()
        request.TTL = max(request.TTL, self._shortest_ttl)
        self._lessor.lead()  # so that a leader counts the TTL from the grant
        self._propose(call, request)

    def time_to_live(self, call: Call, request: pb.LeaseTimeToLiveRequest) -> None:
        def done(seconds: int | StatusError) -> None:
            if isinstance(seconds, StatusError):
                call.end(seconds)
                return
            response = pb.LeaseTimeToLiveResponse(
                header=self._member.header(), ID=request.ID, TTL=-1
            )
            lease = self._member.store.leases.get(request.ID)
            if lease is not None and seconds >= 0:
                response.TTL, response.grantedTTL = seconds, lease.ttl
                response.keys = sorted(lease.keys) if request.keys else ()
            call.answer(response)

        self._door.admit(call, request, lambda: self._lessor.remaining(request.ID, done))

    def leases(self, call: Call, request: pb.LeaseLeasesRequest) -> None:
        def answer() -> None:
            leases = [pb.LeaseStatus(ID=lease.id) for lease in self._lessor.leases()]
            call.answer(pb.LeaseLeasesResponse(header=self._member.header(), leases=leases))

        self._door.admit(call, request, answer)
