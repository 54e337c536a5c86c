"""Collects the facts for `leader_choice`, and starts the transfers that it chooses."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from statistics import median
from typing import Final

import msgspec

from vard_http._config.identity import format_id
from vard_http._replica.context import ReplicaContext
from vard_http._replica.cycle.peer_links import (
    PeerLinks,
    are_linked,
    has_wider_reach,
    unheard_by,
)
from vard_http._replica.disk.writer import StorageWriter
from vard_http._replica.leader_choice import (
    Cause,
    Follower,
    Leader,
    Transfer,
    choose_transfer,
)
from vard_http._replica.metrics import RECENT_APPENDS
from vard_http._replica.settings import DEFAULT_LEADER_PRIORITY
from vard_http._replica.transfer_backoff import TransferBackoff
from vard_http._util.logger import Logger
from vard_http.raft import NOBODY, FollowerStatus

log = Logger("node")

CHECK_INTERVAL_SECONDS: Final = 0.1

_CATCH_UP_CHECKS: Final = 5
"""A follower is caught up if it has stored what was committed this many checks ago."""

_MIN_SUSTAINED_WRITES: Final = 3
_SUSTAINED_SECONDS: Final = 2.0

_REPORTED_HANG_SECONDS: Final = 2.0


class LeaderPlacement:
    """Watches the members' disks and links, and transfers leadership to a better leader.

    The Raft loop calls `check` whenever `next_check` has passed.
    """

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
        silence = context.settings.election_timeout / 2 + CHECK_INTERVAL_SECONDS
        self._links = PeerLinks(context.transport, context.raft.state, silence)
        self._backoff = TransferBackoff()
        self._committed_at = 0.0
        self._commit_indexes: deque[int] = deque(maxlen=_CATCH_UP_CHECKS)
        self._steady_since: dict[int, float] = {}
        """The followers that respond to this leader, and since when they have without a break."""
        self._wider_reach_since: dict[int, float] = {}
        self._attempt: tuple[int, Transfer] | None = None
        """The latest transfer that this member has started, with the term in which it did."""
        self._has_reported_hang = False

    def check(self, now: float) -> None:
        """Updates the status that a follower reports, and lets a leader decide whether to stay."""
        # After a pause of this process, followers seem silent until their next replies.
        was_paused = now - self.next_check > self._settings.election_timeout / 2
        self.next_check = now + CHECK_INTERVAL_SECONDS
        state = self._raft.state
        self._watch_commits(now)
        self._watch_followers(now)
        self._report_hang()
        successor = state.voted_for if self._leadership.was_transferred else NOBODY
        self._backoff.observe(state.current_term, successor, now)
        self._raft.set_status(self._status(now))
        if was_paused or not state.is_leader or state.transferee != NOBODY:
            return
        if self._attempt is not None and self._attempt[0] == state.current_term:
            self._end_failed_attempt(self._attempt[1], now)
        elif (transfer := choose_transfer(self._leader(now))) is not None:
            self._start(transfer)

    def watch_links(self, now: float) -> None:
        """Replaces `check` while the disk is full. It sends no ping, to stay silent to peers."""
        if (status := self._raft.state.status) is not None:
            self._raft.set_status(msgspec.structs.replace(status, unheard=self._links.unheard(now)))

    def _watch_commits(self, now: float) -> None:
        """Notes when the leader last committed, or had nothing to commit.

        Members whose disks hang still respond, so Raft's own check of the quorum does not notice.
        """
        state = self._raft.state
        indexes = self._commit_indexes
        has_writes = state.commit_index < state.log.last_index or state.is_backlogged
        if not (state.is_leader and has_writes and indexes and indexes[-1] == state.commit_index):
            self._committed_at = now
        indexes.append(state.commit_index)
        self._leadership.cannot_commit = now - self._committed_at > self._settings.request_timeout

    def _watch_followers(self, now: float) -> None:
        """Notes which followers are connected and respond, and which of them reach more members."""
        state = self._raft.state
        earlier = self._steady_since
        self._steady_since = {}
        for member, progress in state.progress.items():
            connected_since = self._transport.active_since(member)
            is_silent = state.now - progress.last_contact >= state.settings.election_timeout
            if connected_since is not None and not is_silent:
                self._steady_since[member] = max(earlier.get(member, now), connected_since)
        self._wider_reach_since = {
            member: self._wider_reach_since.get(member, now)
            for member in self._steady_since
            if has_wider_reach(state, member)
        }

    def _report_hang(self) -> None:
        """Logs a hang. The member goes on serving, so nothing else in its log would show it."""
        hangs = self._writer.stalled_seconds() > _REPORTED_HANG_SECONDS
        if hangs and not self._has_reported_hang:
            log.warning("the disk does not complete a write: this member counts toward no quorum")
        elif self._has_reported_hang and not hangs:
            log.info("the disk completes writes again")
        self._has_reported_hang = hangs

    def _status(self, now: float) -> FollowerStatus:
        """Returns what this member reports to its leader.

        It errs on the slow side, so that a disk which has just turned slow attracts no transfer.
        But a single slow write soon stops counting, as a leader that cannot commit sends no other.
        """
        appends = [append.seconds for append in self._appends.copy()] or [0.0]
        latest = appends[-1] if self._writer.seconds_since_sync() < _SUSTAINED_SECONDS else 0.0
        seconds = max(median(appends), latest, self._writer.stalled_seconds())
        priority = self._settings.leader_priority
        if self._applied() < self._commit_indexes[0]:
            priority = 0  # As the leader, it could renew no lease until it has applied its log.
        return FollowerStatus(priority, int(seconds * 1000), self._links.refresh(now))

    def _leader(self, now: float) -> Leader:
        state = self._raft.state
        # While the processor is busy, an append may wait for the GIL and not for the disk.
        waits = [max(0.0, append.seconds - append.cpu_seconds) for append in self._appends.copy()]
        return Leader(
            id=state.me,
            priority=self._settings.leader_priority,
            configuration=state.configuration,
            followers={follower.id: follower for follower in self._followers(now)},
            election_timeout=self._settings.election_timeout,
            blocked_seconds=now - self._committed_at,
            stalled_seconds=self._writer.stalled_seconds(),
            is_behind=state.log.durable_index < state.commit_index,
            sustained_write_seconds=_sustained(waits),
            was_transferred=self._leadership.was_transferred,
            gives_way_if_slow=self._settings.replaces_slow_leader,
        )

    def _followers(self, now: float) -> Iterator[Follower]:
        state = self._raft.state
        members = [state.me, *state.progress]
        unheard = {
            member: unheard_by(state, member, is_new=now - since < self._settings.election_timeout)
            for member, since in self._steady_since.items()
        }
        for member in unheard:
            status = state.progress[member].status
            match_index = state.progress[member].match_index
            yield Follower(
                id=member,
                priority=DEFAULT_LEADER_PRIORITY if status is None else status.priority,
                write_seconds=None if status is None else status.write_ms / 1000,
                reached=[other for other in members if are_linked(member, other, unheard)],
                match_index=match_index,
                is_caught_up=match_index >= max(1, self._commit_indexes[0]),
                steady_seconds=now - max(self._steady_since[member], self._leadership.elected_at),
                backoff_seconds=self._backoff.seconds(member),
                wider_reach_seconds=now - self._wider_reach_since.get(member, now),
            )

    def _start(self, transfer: Transfer) -> None:
        self._attempt = (self._raft.term, transfer)
        report = log.info if transfer.cause is Cause.PRIORITY else log.warning
        report(f"transferring leadership: {transfer.cause.value}", to=format_id(transfer.to))
        self._raft.transfer_leadership(transfer.to)
        self._raft.tick(self._raft.state.now)  # It sends TimeoutNow if the log is complete there.

    def _end_failed_attempt(self, transfer: Transfer, now: float) -> None:
        """Backs off after a transfer that has timed out, as each one blocks writes meanwhile.

        A leader that still cannot commit steps down instead. Its successor may lack entries that
        this member's disk cannot provide.
        """
        self._attempt = None
        is_blocked = now - self._committed_at >= self._settings.election_timeout
        if transfer.cause is Cause.BLOCKED and is_blocked:
            log.warning(f"stepping down: {transfer.cause.value}")
            self._raft.step_down()
        else:
            self._backoff.record_failure(transfer.to)
            self._steady_since.pop(transfer.to, None)


def _sustained(write_seconds: Sequence[float]) -> float:
    """Returns the fastest of the latest writes, or 0 if they are too few to show a lasting state.

    `write_seconds` has the newest last.
    """
    total = 0.0
    for count, seconds in enumerate(reversed(write_seconds), start=1):
        total += seconds
        is_lasting = count >= _MIN_SUSTAINED_WRITES and total >= _SUSTAINED_SECONDS
        if is_lasting or count == RECENT_APPENDS:
            return min(write_seconds[-count:])
    return 0.0
