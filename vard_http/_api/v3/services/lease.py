"""The Lease service (v3 contract 5).

Grants and revocations go through the Raft log. Renewals and remaining times do not: only the leader
tracks expiry (`lessor`), so those requests are forwarded to it (`lease_forwarding`).
"""

from functools import partial
from typing import Final

from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.backend.executor import RequestExecutor
from vard_http._api.v3.leases.lease_forwarding import LeaseForwarder
from vard_http._api.v3.leases.lease_keepalive import KeepAliveStream
from vard_http._api.v3.leases.lessor import TTL_NOT_FOUND, LeaseQuery, Lessor
from vard_http._api.v3.rpc.calls import Call
from vard_http._api.v3.services.declaration import Allow, OnStandby, Rpc, RpcService, Shape
from vard_http._listener.addresses import host_of
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._util.randomness import rng

# A generated lease id is shaped like etcd's: 15 bits of the member's id, a 1, and 47 random bits.
_ID_MEMBER_MASK: Final = 0x7FFF << 48
_ID_RANDOM_BITS: Final = 47


class LeaseService(RpcService):
    name = "etcdserverpb.Lease"

    def __init__(
        self,
        member: V3Backend,
        authorizer: Authorizer,
        executor: RequestExecutor,
        lessor: Lessor,
        forwarder: LeaseForwarder,
        min_ttl_seconds: int,
    ) -> None:
        self._backend = member
        self._authorizer = authorizer
        self._executor = executor
        self._lessor = lessor
        self._forwarder = forwarder
        self._min_ttl_seconds = min_ttl_seconds

    @Rpc("LeaseGrant", pb.LeaseGrantRequest, "lease/grant", Allow.PER_REQUEST)
    def grant(self, call: Call, request: pb.LeaseGrantRequest) -> None:
        """Proposes a lease. Its id and TTL are fixed here, so that all members apply the same."""
        if not self._backend.has_space(request):
            self._executor.retry_if_space(call, request, self.grant)
            return
        request.ID = request.ID or self._new_id()
        request.TTL = max(request.TTL, self._min_ttl_seconds)
        self._lessor.prepare_grant()
        self._executor.propose(call, request)

    @Rpc(
        "LeaseRevoke",
        pb.LeaseRevokeRequest,
        "lease/revoke",
        Allow.PER_REQUEST,
        json_alias="kv/lease/revoke",
    )
    def revoke(self, call: Call, request: pb.LeaseRevokeRequest) -> None:
        self._executor.propose(call, request)

    @Rpc(
        "LeaseKeepAlive",
        pb.LeaseKeepAliveRequest,
        "lease/keepalive",
        Allow.PER_REQUEST,
        shape=Shape.STREAM_HANDLER,
    )
    def keep_alive(self, call: Call) -> KeepAliveStream:
        return KeepAliveStream(self._backend, self._forwarder, self._authorizer, call)

    def _new_id(self) -> int:
        member_bits = self._backend.header().member_id & _ID_MEMBER_MASK
        return member_bits | 1 << _ID_RANDOM_BITS | rng.getrandbits(_ID_RANDOM_BITS)

    @Rpc(
        "LeaseTimeToLive",
        pb.LeaseTimeToLiveRequest,
        "lease/timetolive",
        Allow.PER_REQUEST,
        on_standby=OnStandby.SERVE_IF_STALE,
        json_alias="kv/lease/timetolive",
    )
    def time_to_live(self, call: Call, request: pb.LeaseTimeToLiveRequest) -> None:
        """Gets the remaining time from the leader, and the rest from a linearizable local read."""

        def got_time(seconds: int | StatusError) -> None:
            if isinstance(seconds, StatusError):
                call.end(seconds)
            else:
                self._backend.read(partial(self._finish_time_to_live, call, request, seconds))

        query = LeaseQuery(request.ID, renew=False, user=b"")
        self._authorizer.admit(
            call, request, partial(self._forwarder.submit, query, got_time, host_of(call.peer))
        )

    def _finish_time_to_live(
        self,
        call: Call,
        request: pb.LeaseTimeToLiveRequest,
        seconds: int,
        error: StatusError | None,
    ) -> None:
        store = self._backend.store
        if error is None and store.revisions.is_writing and not call.closed:
            # A large deletion is half applied, so the lease's set of keys is inconsistent.
            self._backend.after_slice(partial(self._finish_time_to_live, call, request, seconds))
            return
        if error is None:
            # The lease may have keys now that it did not have when the call was authorized.
            error = self._authorizer.rejection(call, request)
        if error is not None:
            call.end(error)
            return
        header = self._backend.header()
        response = pb.LeaseTimeToLiveResponse(header=header, ID=request.ID, TTL=TTL_NOT_FOUND)
        lease = store.leases.get(request.ID)
        if lease is not None and seconds >= 0:
            response.TTL = seconds
            response.grantedTTL = lease.ttl
            if request.keys:
                response.keys = sorted(lease.keys)
        call.respond(response)

    @Rpc(
        "LeaseLeases",
        pb.LeaseLeasesRequest,
        "lease/leases",
        Allow.PER_REQUEST,
        on_standby=OnStandby.SERVE_IF_STALE,
        json_alias="kv/lease/leases",
    )
    def leases(self, call: Call, request: pb.LeaseLeasesRequest) -> None:
        """Lists the leases from local state."""

        def respond() -> None:
            leases = [pb.LeaseStatus(ID=lease.id) for lease in self._lessor.leases()]
            call.respond(pb.LeaseLeasesResponse(header=self._backend.header(), leases=leases))

        self._authorizer.admit(call, request, respond)
