"""Changes of members that this member's clients ask for: from the request to its end."""

import asyncio
import contextlib
import random
from typing import TYPE_CHECKING, Final

import structlog

from vard_http.config.identity import format_id, member_id
from vard_http.raft import Change, ChangeRefused, Operation
from vard_http.replica.errors import MembershipError, ReplicaError
from vard_http.replica.membership import check_add, check_remove, validate
from vard_http.statemachine import (
    ChangeContext,
    Machine,
    Member,
    decode_change_context,
    encode_change_context,
)

if TYPE_CHECKING:
    from vard_http.replica.replica import Replica

log = structlog.get_logger("membership")

_NOT_IN_SYNC: Final = "etcdserver: can only promote a learner member which is in sync with leader"

HEALTH_INTERVAL_SECONDS: Final = 5.0
"""For how long a member must have been connected to count as healthy (etcd's HealthInterval)."""

RETRY_SECONDS: Final = 0.2

PROMOTE_TIMEOUT_SECONDS: Final = 3.0
"""For how long a leader elsewhere may find that a learner is not in sync: it drops the change."""


class Reconfiguration:
    """Adding, removing and updating members, whoever leads.

    A change is validated against the members as they stand after all that was acknowledged
    before, and proposed on that basis. The leader drops it if the members have changed meanwhile,
    or if another change is on its way: then it is validated and proposed again.

    All raise MembershipError: MemberConflict, MemberRemoved, MemberUnknown, or else if the guard
    (contract 13.2, step 3) refuses or no answer came in time.
    """

    def __init__(self, replica: "Replica[Machine]", *, strict: bool) -> None:
        self._replica = replica
        self._strict = strict
        self._waiting: dict[int, asyncio.Future[None]] = {}
        self._own_removal: asyncio.Future[None] | None = None
        """Who waits here for the removal of this very member."""

    async def add(self, peer_urls: tuple[str, ...], *, learner: bool = False) -> Member:
        """A new member, which has not started yet.

        It becomes a learner, whom no quorum counts, so that the members there are can commit that.
        Unless it shall be a `learner` until `promote`, the leader then makes it a voter at once.
        """
        seconds = self._replica.clock.time_ns() // 1_000_000_000
        added = Member(member_id(peer_urls, str(seconds)), peer_urls, learner=learner)
        if self._strict:
            check_add(self._replica.cluster, self._connected, learner=learner)
        await self._change("learn", added.id, peer_urls, learner=learner)
        return added

    async def remove(self, member: int) -> None:
        """Remove a member for ever; it may be this one."""
        if self._strict:
            replica = self._replica
            reached = replica.transport.active_since(member) is not None
            reachable = reached or member == replica.me
            check_remove(replica.cluster, member, self._connected, reachable=reachable)
        await self._change("remove", member, ())

    async def update(self, member: int, peer_urls: tuple[str, ...]) -> None:
        """Give a member other peer URLs."""
        await self._change("update", member, peer_urls)

    async def promote(self, member: int) -> None:
        """Let a learner vote once it is in sync with the leader, for which there is little time."""
        await self._change("add", member, ())

    def on_applied(self, change: Change) -> None:
        """A change was applied; its requester may be waiting here."""
        if not change.context:
            return
        waiting = self._waiting.get(decode_change_context(change.context).request_id)
        if waiting is not None and not waiting.done():
            waiting.set_result(None)

    def on_removed(self) -> None:
        """This member was removed, as others have applied."""
        if self._own_removal is not None and not self._own_removal.done():
            self._own_removal.set_result(None)

    def on_snapshot_installed(self) -> None:
        """A snapshot has come: nobody knows any more which changes are in it."""
        for waiting in self._waiting.values():
            if not waiting.done():
                waiting.set_exception(MembershipError("etcdserver: overtaken by a snapshot"))

    def auto_promote(self) -> bool:
        """As leader, let members vote that are learners only to get into the cluster.

        Whether the core now has something to do.
        """
        raft, members = self._replica.raft, self._replica.cluster.members
        learners = raft.configuration.learners
        if learners:
            learners = tuple(id for id in learners if id not in members or not members[id].learner)
        if learners and raft.is_leader and not raft.change_pending:
            with contextlib.suppress(ChangeRefused):
                raft.propose_change(Change("add", learners[0]))
                return True
        return False

    def _connected(self, member: int) -> bool:
        if member == self._replica.me:
            return True
        since = self._replica.transport.active_since(member)
        return (
            since is not None and self._replica.clock.monotonic() - since > HEALTH_INTERVAL_SECONDS
        )

    async def _change(
        self, operation: Operation, member: int, peer_urls: tuple[str, ...], learner: bool = False
    ) -> None:
        """Have a change made and applied here."""
        number = random.getrandbits(63) + 1
        applied = self._waiting[number] = asyncio.get_running_loop().create_future()
        replica = self._replica
        if operation == "remove" and member == replica.me:
            self._own_removal = applied
        try:
            patience = replica.settings.request_timeout
            async with asyncio.timeout(PROMOTE_TIMEOUT_SECONDS if operation == "add" else patience):
                await replica.read_barrier()
                while not applied.done():
                    if (known := replica.cluster.members.get(member)) is not None:
                        learner = known.learner and operation != "add"
                        peer_urls = known.peer_urls if operation == "add" else peer_urls
                    reason = ChangeContext(peer_urls, replica.cluster.changed_at, number, learner)
                    change = Change(operation, member, encode_change_context(reason))
                    validate(replica.cluster, change)
                    lags = replica.is_leader and not replica.raft.is_in_sync(member)
                    if operation == "add" and lags:
                        raise MembershipError(_NOT_IN_SYNC)
                    replica.propose_change(change)
                    await asyncio.wait((applied,), timeout=RETRY_SECONDS)
                applied.result()
        except TimeoutError:
            if operation == "add":
                raise MembershipError(_NOT_IN_SYNC) from None
            raise MembershipError("etcdserver: request timed out") from None
        except ReplicaError as error:
            raise MembershipError(str(error)) from None
        finally:
            applied.cancel()
            del self._waiting[number]
        log.info("applied a change of members", change=operation, member=format_id(member))
