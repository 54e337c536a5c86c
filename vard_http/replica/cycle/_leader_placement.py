"""Measures this member's disk for `_leader_choice`, and starts the transfers that it chooses."""

from collections import deque
from collections.abc import Callable, Iterator
from statistics import median
from typing import Final

from vard_http.config.identity import format_id
from vard_http.raft import NOBODY, FollowerStatus
from vard_http.replica._leader_choice import (
    Candidate,
    Cause,
    Leader,
    Transfer,
    choose_transfer,
    sustained,
)
from vard_http.replica.context import ReplicaContext
from vard_http.replica.disk.writer import StorageWriter
from vard_http.replica.metrics import RECENT_APPENDS
from vard_http.replica.settings import DEFAULT_LEADER_PRIORITY
from vard_http.util.logger import Logger

log = Logger("node")

CHECK_INTERVAL_SECONDS: Final = 0.1

_CATCH_UP_CHECKS: Final = 5
"""A follower is caught up if it has stored what was committed this many checks ago."""

_RETRY_ELECTION_TIMEOUTS: Final = {Cause.HANGS: 2, Cause.SLOW: 30, Cause.PRIORITY: 30}
"""A transfer that fails has blocked writes for up to one election timeout."""

_REPORTED_HANG_SECONDS: Final = 2.0

PROBATION_SECONDS: Final = 300.0
"""After its disk has cost it the leadership, a member reports no raised priority for this long.

If it is elected nevertheless, it stays unless its disk hangs for long; see `_leader_choice`.
"""


class LeaderPlacement:
    """The Raft loop calls `check` whenever `next_check` has passed."""

    def __init__(
        self, context: ReplicaContext, writer: StorageWriter, applied: Callable[[], int]
    ) -> None:
        self.next_check = 0.0
        self._raft = context.raft
        self._settings = context.settings
        self._transport = context.transport
        self._leadership = context.leadership
        self._appends = context.metrics.last_appends
        self._writer = writer
        self._applied = applied
        self._committed_at = 0.0
        self._commit_indexes: deque[int] = deque(maxlen=_CATCH_UP_CHECKS)
        self._attempted_at = 0.0
        self._attempted_term = 0
        self._probation_until = 0.0
        self._probation_term = 0
        self._has_reported_hang = False

    def check(self, now: float) -> None:
        """Updates the status that a follower reports, and lets a leader decide whether to stay."""
        self.next_check = now + CHECK_INTERVAL_SECONDS
        state = self._raft.state
        self._watch_commits(now)
        self._report_hang()
        self._raft.set_status(self._status(now))
        if state.is_leader and state.transferee == NOBODY:
            candidates = list(self._candidates(now))
            transfer = choose_transfer(
                self._leader(now), candidates, self._settings.election_timeout
            )
            if transfer is not None and self._may_attempt(transfer.cause, now):
                self._start(transfer, now)

    def _watch_commits(self, now: float) -> None:
        """Members whose disks hang still respond, so the leader never misses its quorum."""
        state = self._raft.state
        indexes = self._commit_indexes
        is_waiting = state.is_leader and state.commit_index < state.log.last_index
        if not (is_waiting and indexes and indexes[-1] == state.commit_index):
            self._committed_at = now
        indexes.append(state.commit_index)
        self._leadership.cannot_commit = now - self._committed_at > self._settings.request_timeout

    def _report_hang(self) -> None:
        """The member goes on serving, so nothing else in its log would show the cause."""
        hangs = self._writer.stalled_seconds() > _REPORTED_HANG_SECONDS
        if hangs and not self._has_reported_hang:
            log.warning("the disk does not complete a write: this member counts toward no quorum")
        elif self._has_reported_hang and not hangs:
            log.info("the disk completes writes again")
        self._has_reported_hang = hangs

    def _status(self, now: float) -> FollowerStatus:
        """Errs on the slow side, so that a disk which has just turned slow attracts no transfer."""
        appends = [append.seconds for append in self._appends.copy()] or [0.0]
        seconds = max(median(appends), appends[-1], self._writer.stalled_seconds())
        priority = self._settings.leader_priority
        if now < self._probation_until:
            priority = min(priority, DEFAULT_LEADER_PRIORITY)
        if self._applied() < self._commit_indexes[0]:
            priority = 0  # As the leader, it could renew no lease until it has applied its log.
        return FollowerStatus(priority, int(seconds * 1000))

    def _leader(self, now: float) -> Leader:
        # While the processor is busy, an append may wait for the GIL and not for the disk.
        waits = [max(0.0, each.seconds - each.cpu_seconds) for each in self._appends.copy()]
        return Leader(
            priority=self._settings.leader_priority,
            led_seconds=now - self._leadership.elected_at,
            stalled_seconds=self._writer.stalled_seconds(),
            sustained_write_seconds=sustained(waits, RECENT_APPENDS),
            voters=len(self._raft.configuration.voters),
            was_transferred=self._leadership.was_transferred,
            was_reelected=now < self._probation_until and self._probation_term != self._raft.term,
        )

    def _candidates(self, now: float) -> Iterator[Candidate]:
        state = self._raft.state
        for node, progress in state.progress.items():
            connected_since = self._transport.active_since(node)
            is_responding = (
                2 * (state.now - progress.last_contact) < state.settings.election_timeout
            )
            if (
                node not in state.configuration.voters
                or connected_since is None
                or not is_responding
            ):
                continue
            status = progress.status
            yield Candidate(
                id=node,
                priority=DEFAULT_LEADER_PRIORITY if status is None else status.priority,
                write_seconds=None if status is None else status.write_ms / 1000,
                match_index=progress.match_index,
                is_caught_up=progress.match_index >= max(1, self._commit_indexes[0]),
                is_ahead=progress.match_index > state.log.durable_index,
                connected_seconds=now - connected_since,
            )

    def _may_attempt(self, cause: Cause, now: float) -> bool:
        if cause is Cause.SLOW and not self._settings.replaces_slow_leader:
            return False
        pause = _RETRY_ELECTION_TIMEOUTS[cause] * self._settings.election_timeout
        return self._attempted_term != self._raft.term or now - self._attempted_at >= pause

    def _start(self, transfer: Transfer, now: float) -> None:
        self._attempted_at = now
        self._attempted_term = self._raft.term
        to = format_id(transfer.to)
        if transfer.cause is Cause.PRIORITY:
            log.info(f"transferring leadership: {transfer.cause.value}", to=to)
        else:
            self._probation_until = now + PROBATION_SECONDS
            self._probation_term = self._raft.term
            log.warning(f"transferring leadership: {transfer.cause.value}", to=to)
        self._raft.transfer_leadership(transfer.to)
        self._raft.tick(self._raft.state.now)  # It sends TimeoutNow if the log is complete there.
