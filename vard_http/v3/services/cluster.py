"""The service Cluster, as far as it changes members."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from vard_http.config.urls import parse_urls
from vard_http.replica import MembershipError, ServerReplica
from vard_http.statemachine import UnsupportedByCluster
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.commands import KIND_ACCESS
from vard_http.v3.mvcc.errors import FAILED_PRECONDITION, INVALID_ARGUMENT, UNAVAILABLE, StatusError
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb import messages
from vard_http.v3.pb.messages import ResponseHeader
from vard_http.v3.rpc.calls import Call, Methods, Unary, task_handler
from vard_http.v3.services.authorizer import Authorizer

_REFUSALS: Final = {
    "membership: ID exists": (FAILED_PRECONDITION, "member ID already exist"),
    "membership: peerURL exists": (FAILED_PRECONDITION, "Peer URLs already exists"),
    "membership: ID removed": (errors.NOT_FOUND, "member not found"),
    "membership: ID not found": (errors.NOT_FOUND, "member not found"),
}
"""What v3 says for v2's reasons."""

_CODES: Final = {
    "re-configuration failed due to not enough started members": errors.UNKNOWN,
    "can only promote a learner member": FAILED_PRECONDITION,
    "can only promote a learner member which is in sync with leader": FAILED_PRECONDITION,
    "too many learner members in cluster": FAILED_PRECONDITION,
}
"""The codes of other reasons; any that is not listed is temporary: UNAVAILABLE."""

T = TypeVar("T")


@dataclass(eq=False)
class ClusterService:
    """Each method answers with all members once the change is applied here."""

    node: ServerReplica
    door: Authorizer
    members: Callable[[], Sequence[messages.Member]]
    header: Callable[[], ResponseHeader]

    def methods(self) -> Methods:
        named = {
            "MemberAdd": Unary(pb.MemberAddRequest, task_handler(self.add)),
            "MemberRemove": Unary(pb.MemberRemoveRequest, task_handler(self.remove)),
            "MemberUpdate": Unary(pb.MemberUpdateRequest, task_handler(self.update)),
            "MemberPromote": Unary(pb.MemberPromoteRequest, task_handler(self.promote)),
        }
        return {f"/etcdserverpb.Cluster/{name}".encode(): one for name, one in named.items()}

    async def add(self, call: Call, request: pb.MemberAddRequest) -> pb.MemberAddResponse:
        urls = _parsed(request.peerURLs)
        await self.door.authorize(call, request)
        if request.isLearner:
            try:
                self.node.machine.require_supported(KIND_ACCESS)
            except UnsupportedByCluster:
                raise errors.NOT_CAPABLE.error() from None
        added = await _made(self.node.reconfiguration.add(urls, learner=request.isLearner))
        member = messages.Member(ID=added.id, peerURLs=urls, isLearner=added.learner)
        return pb.MemberAddResponse(header=self._short(), member=member, members=self.members())

    async def remove(self, call: Call, request: pb.MemberRemoveRequest) -> pb.MembersResponse:
        await self.door.authorize(call, request)
        answer = await self._listed(self.node.reconfiguration.remove(request.ID))
        # This member still has itself on its list if others told it that it was removed.
        answer.members = [member for member in answer.members if member.ID != request.ID]
        return answer

    async def update(self, call: Call, request: pb.MemberUpdateRequest) -> pb.MembersResponse:
        await self.door.authorize(call, request)
        _parsed(request.peerURLs)  # etcd keeps their order, and dies of what is no URL
        change = self.node.reconfiguration.update(request.ID, tuple(request.peerURLs))
        return await self._listed(change)

    async def promote(self, call: Call, request: pb.MemberPromoteRequest) -> pb.MembersResponse:
        await self.door.authorize(call, request)
        return await self._listed(self.node.reconfiguration.promote(request.ID))

    async def _listed(self, change: Awaitable[None]) -> pb.MembersResponse:
        await _made(change)
        return pb.MembersResponse(header=self._short(), members=self.members())

    def _short(self) -> ResponseHeader:
        """A header as this service has them, without a revision."""
        header = self.header()
        header.revision = 0
        return header


def _parsed(urls: Iterable[str]) -> tuple[str, ...]:
    try:
        return parse_urls(urls)
    except ValueError:
        raise StatusError(INVALID_ARGUMENT, "etcdserver: given member URLs are invalid") from None


async def _made(change: Awaitable[T]) -> T:
    """What comes of a change. Raises StatusError."""
    try:
        return await change
    except MembershipError as error:
        reason = str(error)
        code, text = _REFUSALS.get(reason, (UNAVAILABLE, reason.removeprefix("etcdserver: ")))
        raise StatusError(_CODES.get(text, code), f"etcdserver: {text}") from None
