"""Implements the Cluster service, which lists and changes the cluster's members.

A change responds with the list of all members once it has been applied on this member.
"""

from collections.abc import Awaitable, Sequence
from functools import partial
from typing import Final

from vard_http._api.v3.backend.authorizer import Authorizer
from vard_http._api.v3.backend.backend import V3Backend
from vard_http._api.v3.rpc.calls import Call
from vard_http._api.v3.services.declaration import Allow, OnStandby, Rpc, RpcService
from vard_http._config.urls import parse_peer_urls
from vard_http._protobuf import administration as pb
from vard_http._protobuf.messages import (
    Member,
    MemberListRequest,
    MemberListResponse,
    ResponseHeader,
)
from vard_http._replica import MembershipError, ServerReplica, await_callback
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.errors import (
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    UNAVAILABLE,
    Status,
    StatusError,
)

_NEEDS_V2_ROOT: Final = Status(
    errors.PERMISSION_DENIED,
    "permission denied: a member gets v2's keys and users, although v2 is switched off; log in with"
    " the name and password or the certificate of v2's root, or set --unauthenticated-api=v3",
)

_TRANSLATED_ERRORS: Final = {
    "membership: ID exists": (FAILED_PRECONDITION, "member ID already exist"),
    "membership: peerURL exists": (FAILED_PRECONDITION, "Peer URLs already exists"),
    "membership: ID removed": (errors.NOT_FOUND, "member not found"),
    "membership: ID not found": (errors.NOT_FOUND, "member not found"),
}
"""Maps the replica's error texts, which are those of etcd's v2 API, to v3 codes and texts."""

_ERROR_CODES: Final = {
    "re-configuration failed due to not enough started members": errors.UNKNOWN,
    "can only promote a learner member": FAILED_PRECONDITION,
    "can only promote a learner member which is in sync with leader": FAILED_PRECONDITION,
    "too many learner members in cluster": FAILED_PRECONDITION,
}
"""Maps other error texts to their codes. An unlisted error is temporary, and so UNAVAILABLE."""


class ClusterService(RpcService):
    name = "etcdserverpb.Cluster"

    def __init__(self, replica: ServerReplica, member: V3Backend, authorizer: Authorizer) -> None:
        self._replica = replica
        self._backend = member
        self._authorizer = authorizer

    @Rpc(
        "MemberList",
        MemberListRequest,
        "cluster/member/list",
        Allow.USERS,
        on_standby=OnStandby.SERVE,
    )
    async def list_members(self, call: Call, request: MemberListRequest) -> MemberListResponse:
        if request.linearizable:
            await await_callback(self._backend.read)
        return MemberListResponse(header=self._header(), members=self._members())

    @Rpc(
        "MemberAdd",
        pb.MemberAddRequest,
        "cluster/member/add",
        Allow.ROOT,
        on_standby=OnStandby.SERVE,
        precheck=lambda request: _parse_peer_urls(request.peerURLs),
    )
    async def add(self, call: Call, request: pb.MemberAddRequest) -> pb.MemberAddResponse:
        urls = _parse_peer_urls(request.peerURLs)
        self._protect_v2(call)
        is_withdrawn = partial(self._backend.is_withdrawn, call)
        change = self._replica.reconfiguration.add(
            urls, learner=request.isLearner, is_withdrawn=is_withdrawn
        )
        added = await _await_change(change)
        member = Member(ID=added.id, peerURLs=urls, isLearner=added.learner)
        return pb.MemberAddResponse(header=self._header(), member=member, members=self._members())

    @Rpc(
        "MemberRemove",
        pb.MemberRemoveRequest,
        "cluster/member/remove",
        Allow.ROOT,
        on_standby=OnStandby.SERVE,
    )
    async def remove(self, call: Call, request: pb.MemberRemoveRequest) -> pb.MembersResponse:
        is_withdrawn = partial(self._backend.is_withdrawn, call)
        change = self._replica.reconfiguration.remove(request.ID, is_withdrawn=is_withdrawn)
        response = await self._members_after(change)
        # A member that learned of its own removal from its peers still lists itself.
        response.members = [member for member in response.members if member.ID != request.ID]
        return response

    @Rpc(
        "MemberUpdate",
        pb.MemberUpdateRequest,
        "cluster/member/update",
        Allow.ROOT,
        on_standby=OnStandby.SERVE,
    )
    async def update(self, call: Call, request: pb.MemberUpdateRequest) -> pb.MembersResponse:
        _parse_peer_urls(request.peerURLs)  # etcd crashes on invalid ones.
        self._protect_v2(call)
        # They are normalized one by one, because etcd keeps their order.
        urls = tuple(_parse_peer_urls([url])[0] for url in request.peerURLs)
        is_withdrawn = partial(self._backend.is_withdrawn, call)
        change = self._replica.reconfiguration.update(request.ID, urls, is_withdrawn=is_withdrawn)
        return await self._members_after(change)

    @Rpc(
        "MemberPromote",
        pb.MemberPromoteRequest,
        "cluster/member/promote",
        Allow.ROOT,
        on_standby=OnStandby.SERVE,
    )
    async def promote(self, call: Call, request: pb.MemberPromoteRequest) -> pb.MembersResponse:
        is_withdrawn = partial(self._backend.is_withdrawn, call)
        change = self._replica.reconfiguration.promote(request.ID, is_withdrawn=is_withdrawn)
        return await self._members_after(change)

    def _protect_v2(self, call: Call) -> None:
        """Raises StatusError unless the caller may have v2's data sent to a peer URL."""
        is_protected = self._backend.protection.new_members_need_v2_root()
        if is_protected and not self._authorizer.may_read_all_of_v2(call):
            raise _NEEDS_V2_ROOT.error()

    async def _members_after(self, change: Awaitable[None]) -> pb.MembersResponse:
        await _await_change(change)
        return pb.MembersResponse(header=self._header(), members=self._members())

    def _members(self) -> list[Member]:
        """Returns all members, ordered by id."""
        return [
            Member(
                ID=member.id,
                name=member.name,
                peerURLs=member.peer_urls,
                clientURLs=member.client_urls,
                isLearner=member.learner,
            )
            for _, member in sorted(self._replica.cluster.members.items())
        ]

    def _header(self) -> ResponseHeader:
        """Returns a header without a revision, as etcd's Cluster service sends it."""
        header = self._backend.header()
        header.revision = 0
        return header


def _parse_peer_urls(urls: Sequence[str]) -> tuple[str, ...]:
    try:
        return parse_peer_urls(urls)
    except ValueError:
        raise StatusError(INVALID_ARGUMENT, "etcdserver: given member URLs are invalid") from None


async def _await_change[T](change: Awaitable[T]) -> T:
    """Returns the result of a membership change, translating its failure into a StatusError."""
    try:
        return await change
    except MembershipError as error:
        reason = str(error)
        if reason in _TRANSLATED_ERRORS:
            code, text = _TRANSLATED_ERRORS[reason]
        else:
            text = reason.removeprefix("etcdserver: ")
            code = _ERROR_CODES.get(text, UNAVAILABLE)
        raise StatusError(code, f"etcdserver: {text}") from None
