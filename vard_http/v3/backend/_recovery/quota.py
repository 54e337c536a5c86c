"""Carries out the policy's decisions: it queues and rejects writes, and proposes compactions."""

import asyncio
import contextlib
import math
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Final

from vard_http.pb.messages import AlarmRequest, AlarmType, CompactionRequest, LeaseGrantRequest
from vard_http.pb.protobuf import Message
from vard_http.replica import ReplicaError, ServerReplica, await_callback
from vard_http.replica.callbacks import run_callback
from vard_http.statemachine.mvcc import errors
from vard_http.statemachine.mvcc._bulk_writes import BulkWrite, Fit
from vard_http.statemachine.mvcc.auth.auth_store import ROOT
from vard_http.statemachine.mvcc.errors import StatusError
from vard_http.statemachine.mvcc.growth import ACCOUNT_ADDITIONS
from vard_http.statemachine.mvcc.log.commands import Outcome
from vard_http.util._memory_limit import index_capacity
from vard_http.util.logger import Logger
from vard_http.v3.backend._recovery import measuring, policy
from vard_http.v3.backend._recovery.monitor import ResourceMonitor, is_sweep_blocked
from vard_http.v3.backend._recovery.policy import Demand, Resource, Usage, Verdict
from vard_http.v3.backend.proposals import Proposer, ResponseCallback
from vard_http.v3.backend.quota import IN_FLIGHT_DIVISOR, DecisionCallback, SpaceQuota
from vard_http.v3.backend.write_errors import is_outcome_unknown, status_of_failed_write

log = Logger("quota")

MIN_REVISION_AGE_SECONDS: Final = 1.0
"""Younger revisions are not compacted, so that every member can send them to its watchers first."""

_MAX_COMPACTED_ROWS: Final = 50_000
"""Finding the revision for more rows would stall the event loop. The next tick continues."""

_RECENT_SECONDS: Final = 1.0
"""A state of this age may admit a large write. A longer election timeout implies slow links."""

_SLICE_SECONDS: Final = 0.01
"""Judging a large Txn takes milliseconds, and many of them may wait."""

_LOG_INTERVAL_SECONDS: Final = 600

_PROPOSER_ADDRESS: Final = "quota"
"""With an address, a compaction is applied as a client's: not on a standby, nor behind a fence."""

_Totals = tuple[int, int]
"""The most that this member's writes so far may add to each resource, in the monitors' order."""


@dataclass(slots=True)
class _Write:
    request: Message
    done: DecisionCallback
    deadline: float
    is_confirmed: bool = False
    """The member has caught up with the leader since this write arrived."""


class RecoveringQuota(SpaceQuota):
    """Never raises the alarm. Far from the limits, writes only draw on the policy's allowance."""

    def __init__(
        self, replica: ServerReplica, proposer: Proposer, quota_bytes: int, max_value_bytes: int
    ) -> None:
        super().__init__(replica, proposer, quota_bytes, max_value_bytes)
        self.monitors = [ResourceMonitor(replica, Resource.QUOTA, quota_bytes)]
        if limit := replica.settings.memory_limit_bytes:
            capacity = index_capacity(limit)
            self.monitors.append(ResourceMonitor(replica, Resource.MEMORY, capacity))
        self._proposed: _Totals = (0, 0)
        self._proposed_by_last_tick = self._proposed
        self._settled = self._proposed
        """The totals up to the last write that was applied. The rest is in flight.

        The proposals of earlier cycles are then applied too, or lost. Those of its own cycle may
        still follow, which admits one further window once. A timeout settles nothing: the others
        may have applied that write while this member lags.
        """
        self._allowance = 0
        self._caught_up_at = -math.inf
        """This member has applied all that was committed at this time."""
        self._next_decision: asyncio.Handle | None = None
        self._small: deque[_Write] = deque()
        self._large: deque[_Write] = deque()
        self._overtaking = 0
        """This many small writes have waited for a large one, and go before the next."""
        self._unconfirmed: list[_Write] = []
        """These would be rejected, by a state that may be outdated."""
        self._awaiting_sweep: list[_Write] = []
        """These are judged again at the next tick. Meanwhile they hold up no other write."""
        self._revisions: deque[tuple[float, int]] = deque()
        """The time and the revision of each recent tick."""
        self._old_enough = 0
        """The last revision that may be compacted."""
        self._compaction: asyncio.Task[None] | None = None
        self._next_log_at = 0.0

    def close(self) -> None:
        super().close()
        for pending in (self._compaction, self._next_decision):
            if pending is not None:
                pending.cancel()
        for monitor in self.monitors:
            monitor.close()

    def tick(self) -> None:
        now = self._replica.clock.monotonic()
        self._revisions.append((now, self._replica.mvcc.revisions.revision))
        while self._revisions[0][0] <= now - MIN_REVISION_AGE_SECONDS:
            _, self._old_enough = self._revisions.popleft()
        for monitor in self.monitors:
            monitor.tick()
        for write in self._awaiting_sweep:
            self._enqueue(write)
        self._awaiting_sweep.clear()
        self._decide_waiting()
        self._settle_overdue()
        if self._compaction is None and self._revision_to_compact():
            self._compaction = asyncio.create_task(self._compact())
        self._disarm()

    # Writes.

    def confirm_space(self, request: Message, done: DecisionCallback) -> None:
        replica = self._replica
        deadline = replica.clock.monotonic() + replica.settings.request_timeout
        if len(self._enqueue(_Write(request, done, deadline))) == 1:
            self._decide_waiting()

    def propose(self, request: Message, peer: str, done: ResponseCallback, user: str = "") -> None:
        if type(request) in ACCOUNT_ADDITIONS:
            self._check_account(request)
        size, memory = measuring.max_added(request, self._max_value_bytes)
        total_size, total_memory = self._proposed
        totals = (total_size + size, total_memory + memory)
        self._proposer.propose(request, peer, partial(self._settle, totals, done), user)
        self._proposed = totals
        self._allowance -= size if size > memory else memory  # Cheaper than max().

    async def fit(self, prefix: bytes, writes: BulkWrite) -> Fit:
        await self._update_size()
        fit = Fit.FITS
        for monitor in self.monitors:
            await monitor.refresh()
            usage = monitor.usage()
            demand = measuring.bulk_demand(writes, monitor.resource)
            is_quota = monitor.resource is Resource.QUOTA
            largest = measuring.largest_write(writes, monitor.resource)
            filling = monitor.filling.keys()
            if demand.growth > policy.assured_growth(usage, prefix, filling, largest):
                return Fit.EXCEEDS_QUOTA if is_quota else Fit.EXCEEDS_MEMORY
            if policy.causes_compaction(usage, demand):
                fit = Fit.COMPACTS_FOR_QUOTA if is_quota else Fit.COMPACTS_FOR_MEMORY
        return fit

    def _fits_in_flight(self, size: int) -> bool:
        return size <= self._allowance

    def _in_flight(self) -> list[int]:
        return [total - part for total, part in zip(self._proposed, self._settled, strict=True)]

    def _settle(self, totals: _Totals, done: ResponseCallback, outcome: Outcome) -> None:
        is_unknown = type(outcome) is StatusError and is_outcome_unknown(outcome)
        if totals > self._settled and not is_unknown:
            self._settled = totals
            if self._has_waiting:
                self._decide_soon()
        done(outcome)

    def _settle_overdue(self) -> None:
        """Writes that were lost or have timed out hold the window until a later entry is applied.

        Listing the alarms is an entry that changes nothing.
        """
        overdue = self._proposed_by_last_tick
        self._proposed_by_last_tick = self._proposed
        if self._has_waiting and overdue > self._settled:
            settle = partial(self._settle, overdue, lambda _: None)
            with contextlib.suppress(StatusError):  # An older member may not support alarms.
                self._proposer.propose(AlarmRequest(), "", settle)

    def _enqueue(self, write: _Write) -> deque[_Write]:
        """Returns the queue that it has joined."""
        _, memory = measuring.max_added(write.request, self._max_value_bytes)
        sizes = zip(self.monitors, (self._current_growth(write.request), memory), strict=False)
        is_small = all(policy.may_overtake(monitor.usage(), size) for monitor, size in sizes)
        queue = self._small if is_small and not self._is_filling(write) else self._large
        queue.append(write)
        return queue

    def _is_filling(self, write: _Write) -> bool:
        """Close to their level, such writes go one at a time, and would hold up all small ones."""
        return any(monitor.filling for monitor in self.monitors) and any(
            demand.max_level < policy.FULL_LEVEL for _, _, demand in self._demands(write)
        )

    def _decide_soon(self) -> None:
        """The writes of a batch end together, and need only one decision."""
        if self._next_decision is None:
            self._next_decision = asyncio.get_running_loop().call_soon(self._decide_waiting)

    def _decide_waiting(self) -> None:
        if self._next_decision is not None:
            self._next_decision.cancel()
            self._next_decision = None
        clock = self._replica.clock
        slice_end = clock.monotonic() + _SLICE_SECONDS
        while self._decide_next():
            if clock.monotonic() > slice_end:
                self._decide_soon()
                break
        if self._unconfirmed:
            self._start_catching_up()
        self._has_waiting = bool(self._small or self._large)
        # Until the member has published itself, it may still be replaying its log.
        if self._replica.published.done():
            usages = (monitor.usage() for monitor in self.monitors)
            allowances = map(policy.allowance, usages, self._in_flight())
            self._allowance = int(min(self._disk_allowance(), *allowances))

    def _disk_allowance(self) -> int:
        in_flight, _ = self._in_flight()
        return self._replica.quota.disk_room_bytes // IN_FLIGHT_DIVISOR - in_flight

    def _decide_next(self) -> bool:
        """Returns False if all writes have to go on waiting.

        A write that awaits other writes is not overtaken, because it would starve.
        """
        now = self._replica.clock.monotonic()
        queues = [queue for queue in (self._small, self._large) if queue]
        if not self._overtaking:
            queues.sort(key=lambda queue: queue[0].deadline)
        for queue in queues:
            if now > queue[0].deadline:
                run_callback(self._dequeue(queue).done, errors.TIMED_OUT.error())
                return True
            verdict = self._judge(queue[0])
            if verdict is Verdict.AWAIT_WRITES:
                return False
            if verdict is Verdict.AWAIT_CATCH_UP:
                self._start_catching_up()
            elif verdict is not Verdict.AWAIT_COMPACTION:
                self._carry_out(verdict, self._dequeue(queue))
                return True
        return False

    def _dequeue(self, queue: deque[_Write]) -> _Write:
        is_large = queue is self._large
        self._overtaking = len(self._small) if is_large else max(0, self._overtaking - 1)
        return queue.popleft()

    def _carry_out(self, verdict: Verdict, write: _Write) -> None:
        if verdict is Verdict.PROPOSE:
            self._conclude(write.request, write.done, None)
        elif verdict is Verdict.AWAIT_SWEEP:
            self._awaiting_sweep.append(write)
        elif self._may_reject(write):
            run_callback(write.done, errors.NO_SPACE.error())
        else:
            self._unconfirmed.append(write)

    def _may_reject(self, write: _Write) -> bool:
        return write.is_confirmed and all(monitor.is_current for monitor in self.monitors)

    def _judge(self, write: _Write) -> Verdict:
        replica = self._replica
        revisions = replica.mvcc.revisions
        now = replica.clock.monotonic()
        age = now - self._caught_up_at
        decide = partial(
            policy.decide,
            can_compact=self._may_compact and revisions.obsolete.has_readable(revisions.revision),
            can_sweep=not is_sweep_blocked(replica),
            is_recent=age < max(_RECENT_SECONDS, replica.settings.election_timeout),
            waited_seconds=replica.settings.request_timeout - (write.deadline - now),
        )
        in_flight = self._in_flight()
        is_disk_short = any(in_flight) and self._max_growth(write.request) > self._disk_allowance()
        verdicts = [Verdict.AWAIT_WRITES if is_disk_short else Verdict.PROPOSE]
        for (monitor, usage, demand), added in zip(self._demands(write), in_flight, strict=False):
            verdicts.append(decide(usage, demand, added))
            if verdicts[-1] is Verdict.REJECT and self._may_reject(write):
                monitor.note_rejection()
        return max(verdicts)

    def _demands(self, write: _Write) -> Iterator[tuple[ResourceMonitor, Usage, Demand]]:
        puts = measuring.puts_of(self._replica.mvcc.revisions, write.request)
        for monitor in self.monitors:
            usage = monitor.usage()
            if isinstance(write.request, LeaseGrantRequest):
                yield monitor, usage, measuring.lease_demand(monitor.resource)
                continue
            filling = monitor.filling.keys() if monitor.is_current else None
            yield monitor, usage, policy.demand_of(puts, monitor.resource, filling)

    def _start_catching_up(self) -> None:
        if self._confirmation is None:
            self._confirmation = asyncio.create_task(self._catch_up())

    async def _catch_up(self) -> None:
        """A member that lags may not have applied the writes that have taken or made room."""
        writes = self._unconfirmed
        self._unconfirmed = []
        started = self._replica.clock.monotonic()
        try:
            await self._replica.read_barrier()
            self._caught_up_at = started
            for monitor in self.monitors:
                await monitor.refresh()
        except ReplicaError as error:
            for write in writes:
                run_callback(write.done, status_of_failed_write(self._replica, error))
        else:
            for write in writes:
                write.is_confirmed = True
                self._enqueue(write)
        finally:
            self._confirmation = None
        self._decide_waiting()

    # Compaction.

    @property
    def _may_compact(self) -> bool:
        """In these states every write fails when it is applied, so it need not wait either."""
        return not (self._replica.is_standby or self._replica.mvcc.alarms.has(AlarmType.CORRUPT))

    def _revision_to_compact(self) -> int:
        """Returns 0 if no compaction is due."""
        if not self._may_compact:
            return 0
        revisions = self._replica.mvcc.revisions
        waiting = {}
        if queue := self._large or self._small:
            waiting = {monitor: demand.added for monitor, _, demand in self._demands(queue[0])}
        revision = 0
        for monitor in self.monitors:
            amount = policy.excess(
                monitor.usage(), waiting.get(monitor, 0), is_leader=self._replica.is_leader
            )
            rows = islice(measuring.old_rows(revisions, monitor.resource), _MAX_COMPACTED_ROWS)
            revision = max(revision, policy.revision_to_compact(rows, amount, self._old_enough))
        return revision if revision > revisions.compacted else 0

    async def _compact(self) -> None:
        """Decides again by the up-to-date size. After a failure, the next tick tries again."""
        try:
            if await self._update_size() is None and (revision := self._revision_to_compact()):
                request = CompactionRequest(revision=revision)
                # Another member may have compacted further meanwhile.
                with contextlib.suppress(StatusError):
                    await await_callback(
                        partial(self._proposer.propose, request, _PROPOSER_ADDRESS, user=ROOT)
                    )
                    self._log_compaction(revision)
                await self._update_size()
        finally:
            self._compaction = None
        self._decide_waiting()

    def _log_compaction(self, revision: int) -> None:
        now = self._replica.clock.monotonic()
        if now >= self._next_log_at:
            self._next_log_at = now + _LOG_INTERVAL_SECONDS
            log.info("compacting the oldest revisions to make room", revision=revision)
