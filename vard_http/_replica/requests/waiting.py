"""Completes the requests that wait for Raft: when they may be served, or when they time out."""

from collections.abc import Callable
from typing import Final

from vard_http._replica.callbacks import await_callback, run_callback
from vard_http._replica.context import ReplicaContext
from vard_http._replica.errors import LeaderChanged, ReplicaError
from vard_http._replica.requests.proposals import Proposals
from vard_http._replica.requests.reads import LinearizableReads, ReadCallback
from vard_http._util.randomness import rng
from vard_http.raft import NOBODY

TIMEOUT_CHECK_INTERVAL_SECONDS: Final = 0.1

_READ_CONTEXT_BITS: Final = 63


class WaitingRequests:
    """The proposals and reads of this member's clients. No callback is called twice."""

    def __init__(self, context: ReplicaContext) -> None:
        self.proposals = Proposals(context)
        self.reads = LinearizableReads(rng.getrandbits(_READ_CONTEXT_BITS))
        self.next_timeout_check = 0.0
        self._clock = context.clock
        self._leadership = context.leadership
        self._metrics = context.metrics
        self._schedule = context.scheduler.schedule
        self._timeout_seconds = context.settings.request_timeout
        self._leadership.add_observer(self._on_leader_change)

    def read(self, done: ReadCallback, fail_on_leader_change: bool = False) -> None:
        """Calls `done` with None once a read of the machine is linearizable, or with an error.

        A read is safe across an election. `fail_on_leader_change` exists because etcd fails v3
        reads then. It does not apply to a transfer of leadership, which clients should not notice.
        """
        if self.reads.add(done, self._clock.monotonic(), True, fail_on_leader_change):
            self._schedule()

    def confirm_quorum(self, done: ReadCallback) -> None:
        """Works like `read`, but does not wait for entries to be applied.

        If this member is the leader of the same term before and after, then a quorum has confirmed
        its leadership in between.
        """
        if self.reads.add(done, self._clock.monotonic(), needs_apply=False):
            self._schedule()

    async def read_barrier(self) -> None:
        """Waits until every write acknowledged by any member is applied. Raises ReplicaError."""
        await await_callback(self.read)

    def serve_reads(self, applied: int) -> None:
        """Serves the reads that are confirmed for an index up to `applied`."""
        for read in self.reads.pop_ready(applied):
            run_callback(read.done, LeaderChanged() if read.has_failed else None)

    def expire(self, now: float) -> None:
        """Fails what has exceeded the request timeout. Such a proposal may still be committed."""
        self.next_timeout_check = now + TIMEOUT_CHECK_INTERVAL_SECONDS
        before = now - self._timeout_seconds
        self.fail_proposals(before, self._leadership.timeout_error)
        self.fail_reads(before, self._leadership.timeout_error)

    def fail_proposals(self, before: float, error_for: Callable[[float], ReplicaError]) -> None:
        """Fails those that started no later than `before`. `error_for` receives that start."""
        for proposal in self.proposals.pop_expired(before):
            self._metrics.proposals_failed += 1
            run_callback(proposal.done, error_for(proposal.started))

    def fail_reads(self, before: float, error_for: Callable[[float], ReplicaError]) -> None:
        """Works like `fail_proposals`."""
        for read in list(self.reads.pop_expired(before)):
            self._metrics.reads_failed += 1
            run_callback(read.done, error_for(read.started))

    def _on_leader_change(self) -> None:
        if self._leadership.leader == NOBODY:
            return
        if not self._leadership.was_transferred:
            self.reads.record_new_leader()
        if self.reads.are_waiting():
            # The previous leader has dropped the requests that it had not confirmed.
            self.reads.request_again()
            self._schedule()
