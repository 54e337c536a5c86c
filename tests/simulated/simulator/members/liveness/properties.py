"""Checks what an `Observer` has recorded during a situation. Times are in seconds."""

from itertools import pairwise

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.liveness.observer import WRITE_INTERVAL_SECONDS
from tests.simulated.simulator.members.liveness.situation import FLOOD

ELECTION_TIMEOUT = 1.0
RECOVERY_SECONDS = 10 * ELECTION_TIMEOUT

SETTLED_SECONDS = 40
"""No failure may cost an election in this last part of a situation."""

ELECTIONS_PER_CAUSE = 5
"""A member that keeps failing may cost this many terms, and so may the other faults together."""

_SYNCS_PER_PAUSE = 8
"""A write may have to wait for a checkpoint, or for a transfer of the leadership."""


class Properties:
    """`sync_seconds` has the time of a commit for each slow disk. The situation lasted `end`."""

    def __init__(self, situation, observer, sync_seconds, end):
        self._situation = situation
        self._observer = observer
        self._sync_seconds = sync_seconds
        self._end = end
        self._successes = [write for write in observer.writes if write.has_succeeded]

    def check(self):
        """Raises Violation."""
        situation = self._situation
        if situation.has_working_majority:
            self._check_majority_serves()
        self._check_transfers_do_no_harm()
        if situation.has_working_majority or not situation.periodic:
            self._check_terms_settle()
        if situation.has_working_majority:
            self._check_no_client_starves()

    def _check_majority_serves(self):
        """Each gap between two successful writes is short, and has a cause.

        A flood's writes count too. Whether small ones get their turn is `no_client_starves`.
        """
        ends = [time for time in self._observer.acknowledged if time < self._end]
        usual = ELECTION_TIMEOUT + _SYNCS_PER_PAUSE * max(self._sync_seconds.values())
        for start, end in pairwise([0, *ends, self._end]):
            if end - start <= usual or end <= RECOVERY_SECONDS:
                continue
            causes = self._leader_failures(start - WRITE_INTERVAL_SECONDS, end)
            gap = f"no write has succeeded from {start:.1f} s to {end:.1f} s"
            require(causes or self._is_leader_full(start, end), "a_majority_serves", gap)
            require(end - max([start, *causes]) <= RECOVERY_SECONDS, "a_majority_serves", gap)

    def _leader_failures(self, start, end):
        """Returns when a leader has failed, or a member without which it has no quorum."""
        situation = self._situation

        def depends_on_periodic_members(leader):
            reached = [each for each in situation.working if situation.are_linked(leader, each)]
            return not situation.is_majority(reached)

        return [
            failure.time
            for failure in self._observer.failures
            if start <= failure.time <= end and failure.leader
            if failure.member == failure.leader or depends_on_periodic_members(failure.leader)
        ]

    def _is_leader_full(self, start, end):
        """A leader whose disk hangs fails only once a flood has filled its memory."""
        is_possible = self._situation.having(FLOOD) and self._situation.having("hung")
        return is_possible and any(start < each.time < end for each in self._observer.transfers)

    def _check_transfers_do_no_harm(self):
        """A member that served up to a transfer serves again before the next failure."""
        for transfer in self._observer.transfers:
            later = [failure.time for failure in self._observer.failures]
            deadline = transfer.time + 2 * RECOVERY_SECONDS
            has_cause = any(
                transfer.time < time < transfer.time + ELECTION_TIMEOUT for time in later
            )
            if deadline > self._end or has_cause:
                continue
            for member in sorted(transfer.followers & self._able_to_serve()):
                writes = [write for write in self._successes if write.member == member]
                served = any(
                    max(0, transfer.time - 2 * WRITE_INTERVAL_SECONDS) < write.sent
                    and write.ended < transfer.time
                    for write in writes
                )
                serves = any(transfer.time < write.sent < deadline for write in writes)
                harm = f"{member} takes no writes after the transfer at {transfer.time:.1f} s"
                require(serves or not served, "a_transfer_does_no_harm", harm)

    def _able_to_serve(self):
        """A member whose disk hangs serves until its memory is full, and cannot start again."""
        situation = self._situation
        hung = situation.having("hung")
        lost = hung if situation.having(FLOOD) else hung & situation.having("crashes")
        return set(situation.members) - lost

    def _check_terms_settle(self):
        elections = self._observer.elections
        times = [round(time, 1) for time, _ in elections]
        limit = ELECTIONS_PER_CAUSE * (1 + len(self._situation.periodic))
        require(len(elections) <= limit, "it_settles", f"new terms at {times}")
        late = [time for time, is_transfer in elections if not is_transfer]
        is_settled = max(late, default=0) < self._end - SETTLED_SECONDS
        require(is_settled, "it_settles", f"new terms at {times}")

    def _check_no_client_starves(self):
        """Since the last election, no write has failed on a working member beside the leader."""
        situation = self._situation
        leader = self._observer.leader
        require(leader, "a_majority_serves", "nobody leads at the end")
        beside = {each for each in situation.working if situation.are_linked(leader, each)}
        if not situation.is_majority(beside):
            return
        since = max([0, *(time for time, _ in self._observer.elections)]) + RECOVERY_SECONDS
        failed = [
            f"{write.member} at {write.sent:.1f} s"
            for write in self._observer.writes
            if write.member in beside and write.sent > since and not write.has_succeeded
        ]
        require(not failed, "no_client_starves", f"{len(failed)} writes failed: {failed[:5]}")
