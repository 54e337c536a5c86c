"""The lessor: what the leader decides about leases, and its periodic compaction.

Only the leader knows when a lease expires. These rules keep a client's lease alive for its TTL
from the moment it sent an acknowledged keepalive:

- The leader answers only after a quorum has confirmed its term since the question arrived. Any
  later leader is elected after that, and gives every lease its full TTL again.
- It does not answer about a lease while a revocation or grant in its log could change the answer.
  Other unapplied entries do not matter, so a long apply does not delay keepalives.
- It appends a revocation only to its own log, in the term of the decision, and only if the lease
  is still expired at that moment.
- Leases age on a `LeaseClock`, which stops while the leader cannot complete a quorum round, or
  applies a long entry.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple

from vard_http.replica import ReplicaError, ServerReplica
from vard_http.statemachine import ApplierCommand, UnsupportedByCluster
from vard_http.v3.mvcc import commands
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.lease_expiry import Deadlines, LeaseClock
from vard_http.v3.mvcc.leases import Lease
from vard_http.v3.mvcc.retention import Retention
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.services.unapplied_leases import UnappliedLeaseChanges

LEASE_CHECK_INTERVAL_SECONDS: Final = 0.25
"""How often the leader checks for expired leases."""

MAX_CLOCK_STEP_SECONDS: Final = 0.5
"""Leases age by at most this much between two checks, however long the leader is stalled."""

UNDECIDED: Final = -2
"""An answer: it depends on entries that are not applied yet, so the question must be repeated."""

DENIED: Final = -3
"""An answer: the user may not renew this lease."""

ResultsCallback = Callable[[list[int] | None], None]


class LeaseQuery(NamedTuple):
    """A request to renew a lease, or to tell its remaining time.

    `user` asks for the renewal, and is empty for an anonymous client. It is None if there is
    nothing to authorize, and in questions from members before version 0.6.0.
    """

    lease: int
    renew: bool
    user: bytes | None = None


class _Term(NamedTuple):
    """The state of one term in which this member leads."""

    number: int
    clock: LeaseClock
    deadlines: Deadlines
    unapplied: UnappliedLeaseChanges


class Lessor:
    """Renews and expires leases while this member leads."""

    def __init__(self, node: ServerReplica, retention: Retention | None) -> None:
        self._node = node
        self._retention = retention
        self._term: _Term | None = None
        self._closed = False
        self._loop = asyncio.get_running_loop()
        self._schedule_check()

    def close(self) -> None:
        self._closed = True
        self._timer.cancel()

    def prepare_grant(self) -> None:
        """Make sure that a lease granted now does not get a new leader's extra time."""
        self._current_term()

    def leases(self) -> Iterable[Lease]:
        """Return all leases that this member knows; the leader sorts them by expiry."""
        term, leases = self._current_term(), self._node.v3.store.leases
        return leases if term is None else term.deadlines.in_order(leases)

    # Questions.

    def resolve(self, questions: Sequence[LeaseQuery], done: ResultsCallback) -> None:
        """Call `done` with an answer to each question, or with None if this member does not lead.

        An answer is a number of seconds, UNDECIDED or DENIED. For a lease that does not exist it
        is 0 after a renewal and -1 otherwise.
        """
        term = self._current_term()
        if term is None:
            done(None)
            return

        def confirmed(leads: bool) -> None:
            done([self._resolve_one(term, question) for question in questions] if leads else None)

        self._confirm(term, confirmed)

    def _resolve_one(self, term: _Term, question: LeaseQuery) -> int:
        store = self._node.v3.store
        lease = store.leases.get(question.lease)
        if lease is None:
            if term.unapplied.grants(question.lease):
                return UNDECIDED
            return 0 if question.renew else -1
        now = term.clock.read(self._monotonic_ns())
        if question.renew:
            if not self._may_renew(question):
                # An entry that is committed may already have given the permission.
                return UNDECIDED if self._node.applied < self._node.raft.commit_index else DENIED
            term.deadlines.renew(lease, now)  # also if undecided: the revocation may be refused
        if term.unapplied.revokes(lease.id):
            return UNDECIDED
        if question.renew:
            store.counters.renewed += 1
            return lease.ttl
        return term.deadlines.remaining(lease, now)

    def _may_renew(self, question: LeaseQuery) -> bool:
        """Check the user against the leader's state: a follower may not know all keys yet."""
        store = self._node.v3.store
        if question.user is None or not store.auth.enabled:
            return True
        user = question.user.decode("utf-8", "surrogateescape")
        try:
            store.auth.check(user, pb.LeaseKeepAliveRequest(ID=question.lease), store.leases)
        except StatusError:
            return False
        return True

    # Periodic decisions.

    def _schedule_check(self) -> None:
        if not self._closed:
            self._timer = self._loop.call_later(LEASE_CHECK_INTERVAL_SECONDS, self._check)

    def _check(self) -> None:
        """Start a quorum round if there may be something to decide; an idle leader needs none."""
        term = self._current_term()
        if term is None:
            self._schedule_check()
            return
        compact_to = self._compaction_due()
        if compact_to or len(self._node.v3.store.leases):
            began = term.clock.read(self._monotonic_ns())
            self._timer = self._loop.call_later(
                LEASE_CHECK_INTERVAL_SECONDS, self._keep_clock_running, term
            )
            self._confirm(term, partial(self._decide, term, began, compact_to))
        else:
            term.clock.advance(self._monotonic_ns())
            self._schedule_check()

    def _keep_clock_running(self, term: _Term) -> None:
        """Start more rounds while a check waits for its own.

        Slow rounds then overlap and complete at short intervals, which tells them from a stall.
        """

        def confirmed(leads: bool) -> None:
            if leads and self._node.is_ready_leader:
                term.clock.advance(self._monotonic_ns())

        if self._current_term() is term:
            self._timer = self._loop.call_later(
                LEASE_CHECK_INTERVAL_SECONDS, self._keep_clock_running, term
            )
            self._confirm(term, confirmed)

    def _compaction_due(self) -> int:
        """Return the revision to compact to, or 0."""
        if self._retention is None:
            return 0
        revisions = self._node.v3.store.revisions
        due = self._retention.due(self._node.clock.monotonic(), revisions.revision)
        return due if due > max(0, revisions.compacted) else 0

    def _decide(self, term: _Term, began: int, compact_to: int, leads: bool) -> None:
        """Finish the check whose round began at `began` on the lease clock."""
        self._timer.cancel()
        self._schedule_check()
        if not leads:
            return
        # During a long apply the clock stops: followers apply it too, and relay renewals slowly.
        if self._node.is_ready_leader:
            # Keepalives that have arrived since the round began still wait for theirs.
            cutoff = min(began, term.clock.advance(self._monotonic_ns()))
            leases = self._node.v3.store.leases
            for number in term.deadlines.due(cutoff):
                self._expire(term, leases.find(number), cutoff)
        if compact_to:
            with contextlib.suppress(UnsupportedByCluster):
                command = self._command(pb.CompactionRequest(revision=compact_to))
                self._node.propose_as_leader(command, lambda _: None)

    def _expire(self, term: _Term, lease: Lease, cutoff: int) -> None:
        """Propose to revoke a lease; if that fails, a later check finds it again."""
        store = self._node.v3.store

        def still_expired() -> bool:
            # After a client's revocation the same id may be granted again, and that lease lives.
            return (
                store.leases.get(lease.id) is lease
                and term.deadlines.is_expired(lease, cutoff)
                and not term.unapplied.revokes(lease.id)
            )

        def done(outcome: object) -> None:
            if isinstance(outcome, pb.LeaseRevokeResponse):
                store.counters.expired += 1
            else:
                term.deadlines.requeue(lease)

        try:
            command = self._command(pb.LeaseRevokeRequest(ID=lease.id))
            self._node.propose_as_leader(command, done, still_expired)
        except UnsupportedByCluster as error:
            done(error)

    def _command(self, request: Message) -> ApplierCommand:
        """Make a command of the cluster itself: it has no author, and needs no permission."""
        body = commands.encode_command(request, self._node.clock.time_ns(), "")
        return ApplierCommand(commands.KIND_V3, body)

    # Leadership.

    def _confirm(self, term: _Term, done: Callable[[bool], None]) -> None:
        """Tell `done` whether a quorum has confirmed, after this call, that `term` goes on."""

        def confirmed(error: ReplicaError | None) -> None:
            done(error is None and self._current_term() is term)

        self._node.confirm_quorum(confirmed)

    def _current_term(self) -> _Term | None:
        """Return None unless this member leads and has applied the entries of earlier terms."""
        node, term = self._node, self._term
        if term is not None and not (node.is_leader and node.term == term.number):
            node.v3.store.leases.clear_listeners()
            self._term = None
        if self._term is None and node.is_ready_leader:
            self._term = self._begin_term()
        return self._term

    def _begin_term(self) -> _Term:
        node, leases = self._node, self._node.v3.store.leases
        clock = LeaseClock(self._monotonic_ns(), int(MAX_CLOCK_STEP_SECONDS * 1e9))
        # Clients get an election timeout more to find the new leader, as in etcd.
        deadlines = Deadlines(leases, 0, int(node.settings.election_timeout * 1e9))
        leases.set_listeners(
            on_grant=lambda lease: deadlines.renew(lease, clock.read(self._monotonic_ns())),
            on_end=deadlines.forget,
        )
        return _Term(node.term, clock, deadlines, UnappliedLeaseChanges(node))

    def _monotonic_ns(self) -> int:
        return int(self._node.clock.monotonic() * 1e9)
