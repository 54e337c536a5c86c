"""Executes the requests of clients to add, remove, update and promote members."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from vard_http._config.identity import format_id, member_id
from vard_http._replica.cluster.admission import Admission
from vard_http._replica.cluster.membership import missing_promotion, validate
from vard_http._replica.cluster.quorum_check import NOT_IN_SYNC
from vard_http._replica.cluster.quorum_rule import ChangeRequest
from vard_http._replica.cluster.succession import rejoining, successor_id
from vard_http._replica.context import ReplicaContext
from vard_http._replica.errors import MembershipError, MemberUnknown, ReplicaError, Withdrawn
from vard_http._statemachine import (
    ChangeContext,
    MemberRecord,
    decode_change_context,
    encode_change_context,
)
from vard_http._util.logger import Logger
from vard_http._util.randomness import rng
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http.raft import Change, ChangeRejected, Configuration, Operation

log = Logger("membership")

RETRY_SECONDS: Final = 0.2
"""A change that is not applied within this time is validated and proposed again."""

PROMOTE_TIMEOUT_SECONDS: Final = 3.0
"""A promotion fails after this long: the leader silently drops it while the learner lags."""

_TIMED_OUT: Final = "etcdserver: request timed out"
_REQUEST_ID_BITS: Final = 63


def _never() -> bool:
    return False


class Reconfiguration:
    """Changes the membership of the cluster. It works on followers as well as on the leader.

    A change is validated against the membership after a linearizable read, and the proposal records
    which membership that was. The leader drops the change if the membership has changed since, or
    if another change is in progress. It is then validated and proposed again.

    `add`, `remove`, `update` and `promote` raise MemberConflict, MemberRemoved or MemberUnknown, or
    QuorumAtRisk if too few members respond, and ChangeRefused if too few have started (v2 contract
    13.2, step 3). They raise a plain MembershipError after a timeout. They propose nothing more
    once `is_withdrawn` returns true, and raise a MembershipError then too.
    """

    def __init__(
        self,
        context: ReplicaContext,
        admission: Admission,
        read_barrier: Callable[[], Awaitable[None]],
    ) -> None:
        self._me = context.me
        self._settings = context.settings
        self._strict = context.settings.strict_reconfig_check
        self._clock = context.clock
        self._raft = context.raft
        self._machine = context.machine
        self._transport = context.transport
        self._admission = admission
        self._read_barrier = read_barrier
        self.reconciled: Configuration | None = None
        """While this object is Raft's configuration, `auto_promote` has nothing to do."""
        self._waiting: dict[int, asyncio.Future[None]] = {}
        """Maps request ids to the futures that complete when their changes are applied."""
        self._own_removal: asyncio.Future[None] | None = None
        """The future of a request to remove this member itself."""

    async def add(
        self,
        peer_urls: tuple[str, ...],
        *,
        learner: bool = False,
        is_withdrawn: Callable[[], bool] = _never,
    ) -> MemberRecord:
        """Adds a member that has not started yet, and returns it.

        It always joins as a learner, which no quorum counts, so that the existing members can
        commit the change. The leader then promotes it immediately, unless `learner` is true.
        """
        seconds = self._clock.time_ns() // NANOSECONDS_PER_SECOND
        added = MemberRecord(member_id(peer_urls, str(seconds)), peer_urls, learner=learner)
        await self._change("learn", added.id, peer_urls, learner, is_withdrawn)
        return added

    async def remove(self, member: int, *, is_withdrawn: Callable[[], bool] = _never) -> None:
        """Removes a member permanently. It may be this member."""
        await self._change("remove", member, (), is_withdrawn=is_withdrawn)

    async def add_successor(self, lost: int) -> None:
        """Adds a learner at the URLs of a member that has lost its data."""
        cluster = self._machine.cluster
        old = cluster.members.get(lost)
        if old is None:
            raise MemberUnknown("membership: ID not found")
        if lost == self._me or self._transport.active_since(lost) is not None:
            raise MembershipError(f"member {format_id(lost)} is still connected to the leader")
        will_vote = not old.learner or old in rejoining(cluster)
        successor = successor_id(lost, will_vote=will_vote)
        await self._change("learn", successor, old.peer_urls, learner=True)

    async def remove_predecessor(self, member: int) -> None:
        """Removes a member that a successor replaces."""
        await self._change("remove", member, ())

    async def update(
        self, member: int, peer_urls: tuple[str, ...], *, is_withdrawn: Callable[[], bool] = _never
    ) -> None:
        """Replaces the peer URLs of a member."""
        await self._change("update", member, peer_urls, is_withdrawn=is_withdrawn)

    async def promote(self, member: int, *, is_withdrawn: Callable[[], bool] = _never) -> None:
        """Makes a learner a voter, if it has caught up with the leader."""
        await self._change("add", member, (), is_withdrawn=is_withdrawn)

    def on_applied(self, change: Change) -> None:
        """Completes the request that proposed `change`, if it is waiting on this member."""
        if not change.context:
            return  # No client requested it; see `auto_promote`.
        future = self._waiting.get(decode_change_context(change.context).request_id)
        if future is not None and not future.done():
            future.set_result(None)

    def on_removed(self) -> None:
        """Completes a request to remove this member, after a peer has reported the removal."""
        if self._own_removal is not None and not self._own_removal.done():
            self._own_removal.set_result(None)

    def on_snapshot_installed(self) -> None:
        """Fails all waiting requests, because a snapshot does not show which changes it covers."""
        for future in self._waiting.values():
            if not future.done():
                future.set_exception(MembershipError("etcdserver: overtaken by a snapshot"))

    def auto_promote(self) -> bool:
        """On the leader, completes a promotion that only Raft or only the member list has.

        Returns whether it proposed a change.
        """
        raft = self._raft
        if not raft.is_leader or self._admission.has_unapplied_change:
            return False
        change = missing_promotion(self._machine.cluster, raft.configuration)
        if change is None:
            self.reconciled = raft.configuration
            return False
        try:
            raft.propose_change(change)
        except ChangeRejected:
            return False
        return True

    def _situation(self) -> tuple[int, int]:
        """Identifies the leader and the members. An approval holds only while both stay."""
        return self._raft.term, self._machine.cluster.changed_at

    async def _check_quorum(self, request: ChangeRequest) -> None:
        try:
            async with asyncio.timeout(self._settings.request_timeout):
                await self._admission.quorum_check.check(request)
        except TimeoutError:
            raise MembershipError(_TIMED_OUT) from None

    async def _change(
        self,
        operation: Operation,
        member: int,
        peer_urls: tuple[str, ...],
        learner: bool = False,
        is_withdrawn: Callable[[], bool] = _never,
    ) -> None:
        """Proposes a change repeatedly, until this member has applied it."""
        is_promotion = operation == "add"  # Raft's "add" makes a voter, and "learn" a learner.
        timeout = PROMOTE_TIMEOUT_SECONDS if is_promotion else self._settings.request_timeout
        request_id = rng.getrandbits(_REQUEST_ID_BITS) + 1  # 0 means that there is no request.
        request = ChangeRequest(request_id, operation, member, learner, self._strict)
        # As in etcd, this comes before the validation. It also needs no quorum to reject a change.
        checked_for = self._situation()
        await self._check_quorum(request)
        applied: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting[request_id] = applied
        if operation == "remove" and member == self._me:
            self._own_removal = applied
        try:
            async with asyncio.timeout(timeout):
                await self._read_barrier()
                while not applied.done():
                    if is_withdrawn():
                        raise Withdrawn
                    cluster = self._machine.cluster
                    existing = cluster.members.get(member)
                    if existing is not None:
                        # The context replaces the member's record, so it repeats what is unchanged.
                        learner = existing.learner and not is_promotion
                        if is_promotion:
                            peer_urls = existing.peer_urls
                    context = ChangeContext(peer_urls, cluster.changed_at, request_id, learner)
                    change = Change(operation, member, encode_change_context(context))
                    validate(cluster, change, self._settings.max_learners)
                    if checked_for != self._situation():
                        checked_for = self._situation()
                        await self._check_quorum(request)
                        continue
                    self._admission.propose_change(change)
                    await asyncio.wait((applied,), timeout=RETRY_SECONDS)
                applied.result()
        except TimeoutError:
            if is_promotion:
                raise MembershipError(NOT_IN_SYNC) from None
            raise MembershipError(_TIMED_OUT) from None
        except ReplicaError as error:
            raise MembershipError(str(error)) from None
        finally:
            applied.cancel()
            del self._waiting[request_id]
        log.info("applied a membership change", change=operation, member=format_id(member))
