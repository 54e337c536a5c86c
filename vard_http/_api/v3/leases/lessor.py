"""Renews and expires leases on the leader, and triggers auto-compaction there.

Only the leader knows when a lease expires. The following rules guarantee that a lease lives for its
TTL from the moment the client sent a keepalive that was acknowledged:

- The leader responds only after a quorum has confirmed its term since the query arrived. Any
  later leader is elected after that, and gives every lease its full TTL again, or the time of a
  checkpoint that was measured after the keepalive (`lease_checkpoints`).
- It does not respond while a grant or revocation in its log could change the result. Other
  unapplied entries do not matter, so a long apply does not delay keepalives.
- It appends a revocation only to its own log, in the term of the decision, and only if the lease
  is still expired at that moment.
- Leases age on a `LeaseClock`, which stops while the leader cannot complete a quorum round or is
  applying a long entry.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

import msgspec

from vard_http._api.v3.leases.lease_checkpoints import LeaseCheckpointer
from vard_http._api.v3.leases.unapplied_leases import UnappliedLeaseChanges
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import Message
from vard_http._replica import ReplicaError, ServerReplica
from vard_http._statemachine import ApplierCommand, UnsupportedByCluster
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.keys.retention import Retention
from vard_http._statemachine.mvcc.lease.lease_expiry import Deadlines, LeaseClock
from vard_http._statemachine.mvcc.lease.leases import Lease
from vard_http._statemachine.mvcc.log import commands
from vard_http._util.periods import seconds_to_next
from vard_http._util.units import NANOSECONDS_PER_SECOND

LEASE_CHECK_INTERVAL_SECONDS: Final = 0.25
"""The leader checks for expired leases at this interval."""

SUSPENDED_CHECK_INTERVAL_SECONDS: Final = 0.05
"""A check that found the leader suspended is repeated this soon, before the next pause can begin.

It is not repeated at once, so that the keepalives that waited during the pause are read first.
"""

MAX_CLOCK_STEP_SECONDS: Final = 0.5
"""Leases age by at most this much between two checks, however long the leader is stalled."""

MAX_SLOW_STEP_ELECTION_TIMEOUTS: Final = 3
"""That limit can rise to this while one round after another is slow."""

TTL_NOT_FOUND: Final = -1
"""As in etcd, this is the remaining time of a lease that does not exist."""

UNDECIDED: Final = -2
"""A query gets this result if it depends on unapplied entries. It must then be repeated."""

DENIED: Final = -3
"""A query gets this result if the user may not renew the lease."""


ResultsCallback = Callable[[list[int] | None], None]


class LeaseQuery(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Requests a lease's renewal or its remaining time. Members exchange it as a JSON array.

    `user` is the user who requests the renewal, and is empty for an anonymous client. It is None if
    there is nothing to authorize.
    """

    lease: int
    renew: bool
    user: bytes | None = None


class _Term(NamedTuple):
    """Holds the lease state for one term in which this member is the leader."""

    number: int
    clock: LeaseClock
    deadlines: Deadlines
    unapplied: UnappliedLeaseChanges
    checkpointer: LeaseCheckpointer
    is_standby: bool
    """Nothing ages on a standby. Its promotion restarts the leases, as an election does."""


class Lessor:
    """Renews and expires leases while this member leads."""

    def __init__(
        self,
        replica: ServerReplica,
        retention: Retention | None,
        *,
        writes_checkpoints: bool = False,
    ) -> None:
        self._writes_checkpoints = writes_checkpoints
        self._replica = replica
        self._retention = retention
        self._term: _Term | None = None
        self._closed = False
        self._loop = asyncio.get_running_loop()
        self._schedule_check()

    def close(self) -> None:
        self._closed = True
        self._timer.cancel()

    def prepare_grant(self) -> None:
        """Starts this term's clock, so that a lease granted now gets no new-leader extension."""
        self._current_term()

    def leases(self) -> Iterable[Lease]:
        """Returns all leases that this member knows. The leader sorts them by expiry."""
        term = self._current_term()
        leases = self._replica.mvcc.leases
        return leases if term is None else term.deadlines.in_order(leases)

    # Queries.

    def resolve(self, queries: Sequence[LeaseQuery], done: ResultsCallback) -> None:
        """Calls `done` with a result for each query, or with None if this member is not the leader.

        A result is a number of seconds, UNDECIDED or DENIED. For a lease that does not exist, it is
        0 for a renewal and TTL_NOT_FOUND otherwise.
        """
        term = self._current_term()
        if term is None:
            done(None)
            return

        def confirmed(is_leader: bool) -> None:
            done(self._resolve_all(term, queries) if is_leader else None)

        self._confirm(term, confirmed)

    def _resolve_all(self, term: _Term, queries: Sequence[LeaseQuery]) -> list[int]:
        now = term.clock.read(self._monotonic_ns())
        has_changes = not term.unapplied.is_empty()
        return [self._resolve_one(term, query, now, has_changes) for query in queries]

    def _resolve_one(self, term: _Term, query: LeaseQuery, now: int, has_changes: bool) -> int:
        store = self._replica.mvcc
        lease = store.leases.get(query.lease)
        if lease is None:
            if term.unapplied.grants(query.lease):
                return UNDECIDED
            return 0 if query.renew else TTL_NOT_FOUND
        if query.renew:
            if store.auth.enabled and not self._may_renew(query):
                # A committed entry that is not applied yet may grant the permission.
                is_lagging = self._replica.applied < self._replica.commit_index
                return UNDECIDED if is_lagging else DENIED
            # This happens even if the result is UNDECIDED, because the revocation may be rejected.
            term.deadlines.renew(lease, now)
            if not term.checkpointer.confirm_renewal(lease):
                return UNDECIDED
        if has_changes and term.unapplied.revokes(lease.id):
            return UNDECIDED
        if query.renew:
            store.counters.renewed += 1
            return lease.ttl
        return term.deadlines.remaining(lease, now)

    def _may_renew(self, query: LeaseQuery) -> bool:
        """Checks permissions on the leader, because a follower may not know the latest keys."""
        store = self._replica.mvcc
        if query.user is None:
            return True
        user = query.user.decode("utf-8", "surrogateescape")
        try:
            store.auth.check(user, pb.LeaseKeepAliveRequest(ID=query.lease), store.leases)
        except StatusError:
            return False
        return True

    # Periodic decisions.

    def _schedule_check(self, seconds: float = LEASE_CHECK_INTERVAL_SECONDS) -> None:
        if not self._closed:
            self._timer = self._loop.call_later(seconds, self._check)

    def _check(self) -> None:
        """Starts a quorum round if a lease may expire or a compaction is due."""
        term = self._current_term()
        if term is None or term.is_standby:
            self._schedule_check(seconds_to_next(LEASE_CHECK_INTERVAL_SECONDS))
            return
        compact_to = self._compaction_due()
        if compact_to or len(self._replica.mvcc.leases):
            began = term.clock.read(self._monotonic_ns())
            self._timer = self._loop.call_later(
                LEASE_CHECK_INTERVAL_SECONDS, self._keep_clock_running, term
            )
            self._confirm(term, partial(self._decide, term, began, compact_to))
        else:
            term.clock.advance(self._monotonic_ns())
            self._schedule_check(seconds_to_next(LEASE_CHECK_INTERVAL_SECONDS))

    def _keep_clock_running(self, term: _Term) -> None:
        """Starts further quorum rounds while a check waits for its own.

        Slow rounds then overlap and complete at short intervals, which distinguishes them from a
        stall.
        """

        def confirmed(is_leader: bool) -> None:
            if is_leader and self._replica.is_ready_leader:
                term.clock.advance(self._monotonic_ns())

        if self._current_term() is term:
            self._timer = self._loop.call_later(
                LEASE_CHECK_INTERVAL_SECONDS, self._keep_clock_running, term
            )
            self._confirm(term, confirmed)

    def _compaction_due(self) -> int:
        """Returns the revision to compact to, or 0 if no compaction is due."""
        if self._retention is None:
            return 0
        revisions = self._replica.mvcc.revisions
        due = self._retention.due(self._replica.clock.monotonic(), revisions.revision)
        return due if due > max(0, revisions.compacted) else 0

    def _decide(self, term: _Term, began: int, compact_to: int, is_leader: bool) -> None:
        """Finishes the check whose quorum round started at `began` on the lease clock."""
        self._timer.cancel()
        if self._replica.leadership.is_suspended:
            self._schedule_check(SUSPENDED_CHECK_INTERVAL_SECONDS)
            return
        self._schedule_check()
        if not is_leader:
            return
        # The clock stops during a long apply, because it also delays renewals on the followers.
        if self._replica.is_ready_leader:
            # Keepalives that arrived after this round began are still waiting for their own round.
            cutoff = min(began, term.clock.advance(self._monotonic_ns()))
            leases = self._replica.mvcc.leases
            if not self._replica.mvcc.alarms.has(pb.AlarmType.CORRUPT):
                for lease_id in term.deadlines.due(cutoff):
                    self._expire(term, leases.find(lease_id), cutoff)
            if self._writes_checkpoints:
                term.checkpointer.write_due(term.clock.read(self._monotonic_ns()))
        if compact_to:
            with contextlib.suppress(UnsupportedByCluster):
                command = self._command(pb.CompactionRequest(revision=compact_to))
                self._replica.proposals.propose_as_leader(
                    command, lambda _: None, partial(self._may_change_data, term)
                )

    def _may_change_data(self, term: _Term) -> bool:
        """Returns whether the leader may propose a command that changes data.

        It may not on a standby, or if an entry that is appended now could be applied under a
        CORRUPT alarm. The cluster's own commands bypass alarms when they are applied, so this is
        the only check.
        """
        if self._replica.is_standby:
            return False
        corrupt = pb.AlarmType.CORRUPT
        return not (self._replica.mvcc.alarms.has(corrupt) or term.unapplied.raises(corrupt))

    def _expire(self, term: _Term, lease: Lease, cutoff: int) -> None:
        """Proposes to revoke a lease. If that fails, a later check finds the lease again."""
        store = self._replica.mvcc

        def still_expired() -> bool:
            # A client may have revoked the lease and granted the same id again. That lease stays.
            return (
                store.leases.get(lease.id) is lease
                and term.deadlines.is_expired(lease, cutoff)
                and not term.unapplied.revokes(lease.id)
                and self._may_change_data(term)
            )

        def done(outcome: object) -> None:
            if isinstance(outcome, pb.LeaseRevokeResponse):
                store.counters.expired += 1
            else:
                term.deadlines.requeue(lease)

        try:
            command = self._command(pb.LeaseRevokeRequest(ID=lease.id))
            self._replica.proposals.propose_as_leader(command, done, still_expired)
        except UnsupportedByCluster as error:
            done(error)

    def _command(self, request: Message) -> ApplierCommand:
        """Returns a command of the cluster itself, which has no client and needs no permission."""
        body = commands.encode_command(request, self._replica.change_time_ns(), "")
        return ApplierCommand(commands.KIND_V3, body)

    # Leadership.

    def _confirm(self, term: _Term, done: Callable[[bool], None]) -> None:
        """Calls `done` with whether a quorum has confirmed `term` after this call."""

        def confirmed(error: ReplicaError | None) -> None:
            done(error is None and self._current_term() is term)

        self._replica.requests.confirm_quorum(confirmed)

    def _current_term(self) -> _Term | None:
        """Returns the lessor's state for the current term, and creates it if necessary.

        Returns None unless this member is the leader and has applied earlier terms' entries.
        """
        replica = self._replica
        term = self._term
        role = (replica.term, replica.is_standby)
        if term is not None and not (replica.is_leader and role == (term.number, term.is_standby)):
            replica.mvcc.leases.clear_listeners()
            self._term = None
        if self._term is None and replica.is_ready_leader:
            self._term = self._begin_term()
        return self._term

    def _begin_term(self) -> _Term:
        replica = self._replica
        leases = replica.mvcc.leases
        max_step_ns = int(MAX_CLOCK_STEP_SECONDS * NANOSECONDS_PER_SECOND)
        slow_step = MAX_SLOW_STEP_ELECTION_TIMEOUTS * replica.settings.election_timeout
        slow_step_ns = int(slow_step * NANOSECONDS_PER_SECOND)
        clock = LeaseClock(self._monotonic_ns(), max_step_ns, slow_step_ns)
        # As in etcd, clients get one extra election timeout to find the new leader.
        extension_ns = int(replica.settings.election_timeout * NANOSECONDS_PER_SECOND)
        deadlines = Deadlines(leases, 0, extension_ns)
        unapplied = UnappliedLeaseChanges(replica)
        checkpointer = LeaseCheckpointer(replica, deadlines, unapplied)

        def forget(lease: Lease) -> None:
            deadlines.forget(lease)
            checkpointer.forget(lease)

        leases.set_listeners(
            on_grant=lambda lease: deadlines.renew(lease, clock.read(self._monotonic_ns())),
            on_end=forget,
        )
        return _Term(replica.term, clock, deadlines, unapplied, checkpointer, replica.is_standby)

    def _monotonic_ns(self) -> int:
        return int(self._replica.clock.monotonic() * NANOSECONDS_PER_SECOND)
