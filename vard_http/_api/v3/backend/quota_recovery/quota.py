"""Applies the policy to each write, before it is proposed."""

import asyncio
from functools import partial
from typing import Final

import msgspec

from vard_http._api.v3.backend.proposals import Proposer
from vard_http._api.v3.backend.quota import DecisionCallback, SpaceQuota
from vard_http._api.v3.backend.quota_recovery import measuring, policy
from vard_http._api.v3.backend.quota_recovery.attribution import MIN_SHARE
from vard_http._api.v3.backend.quota_recovery.monitor import ResourceMonitor
from vard_http._api.v3.backend.quota_recovery.policy import SMALL_BYTES, Resource, Usage
from vard_http._api.v3.backend.quota_recovery.reclaiming import Reclaimer
from vard_http._api.v3.backend.write_errors import status_of_failed_write
from vard_http._protobuf.messages import LeaseGrantRequest
from vard_http._protobuf.protobuf import Message
from vard_http._replica import ReplicaError, ServerReplica
from vard_http._replica.callbacks import run_callback
from vard_http._replica.write_limits import (
    FULL_LEVEL,
    HELD_LEVEL,
    HELD_LOCK_LEVEL,
    LOCK_LEVEL,
    RESERVE,
    RESERVE_LEVEL,
    UPDATE_LEVEL,
    Verdict,
    judge_write,
)
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.bulk_writes import BulkWrite, Fit
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.validation import PUT_OVERHEAD_BYTES, added_bytes
from vard_http._util.memory_limit import KEY_MEMORY_BYTES, MemoryLimit, index_bytes

_LARGE_WRITE_DIVISOR: Final = 1000
"""Only a write of more than this part of the quota ever waits for a compaction."""

_UNCHECKED_DIVISOR: Final = 64
"""The limits are checked again at each tick, or once writes have taken this part of the room."""


class _Room(msgspec.Struct, gc=False):
    """Holds the result of a check, which all writes share until the store changes."""

    applied: int
    next_row: int
    stored_bytes: int
    unchecked_bytes: int
    """A write up to this size reaches no limit, and needs no check of its own."""
    remaining_bytes: int


class RecoveringQuota(SpaceQuota):
    """Rejects single writes instead of raising the alarm.

    The base class still checks the disk, and bounds the large writes that are in flight.
    """

    _UNPACED_BYTES = PUT_OVERHEAD_BYTES + SMALL_BYTES

    def __init__(
        self,
        replica: ServerReplica,
        proposer: Proposer,
        quota_bytes: int,
        max_value_bytes: int,
        memory_limit: MemoryLimit,
    ) -> None:
        super().__init__(replica, proposer, quota_bytes, max_value_bytes)
        self.monitors = [ResourceMonitor(replica, Resource.QUOTA, lambda: quota_bytes)]
        if replica.key_memory.is_enforced:
            self.monitors.append(ResourceMonitor(replica, Resource.MEMORY, memory_limit.for_keys))
        self._reclaimers = [
            Reclaimer(replica, proposer, monitor, self._update_size) for monitor in self.monitors
        ]
        self._last_room: _Room | None = None
        self._ticked = asyncio.Event()
        self._decisions: set[asyncio.Task[None]] = set()

    def close(self) -> None:
        super().close()
        for task in self._decisions:
            task.cancel()
        for monitor in self.monitors:
            monitor.close()
        for reclaimer in self._reclaimers:
            reclaimer.close()

    def tick(self) -> None:
        self._last_room = None  # The memory limit may have changed.
        for monitor in self.monitors:
            monitor.tick()
        for reclaimer in self._reclaimers:
            reclaimer.tick()
        self._ticked.set()
        self._ticked.clear()

    def confirm_space(self, request: Message, done: DecisionCallback) -> None:
        if self._allows(request, added_bytes(request)):
            super().confirm_space(request, done)
            return
        task = asyncio.create_task(self._decide(request, done))
        self._decisions.add(task)
        task.add_done_callback(self._decisions.discard)

    async def fit(self, prefix: bytes, writes: BulkWrite) -> Fit:
        await self._update_size()
        fit = Fit.FITS
        for monitor in self.monitors:
            is_quota = monitor.resource is Resource.QUOTA
            memory = index_bytes(writes.new_keys, writes.new_key_bytes, leases=0)
            added, growth = (writes.added, writes.growth) if is_quota else (memory, memory)
            usage = monitor.usage()
            after = Usage(usage.capacity, usage.live + growth, usage.old + added - growth)
            if growth and after.level > 1 and after.level > await _assured_level(monitor, prefix):
                return Fit.EXCEEDS_QUOTA if is_quota else Fit.EXCEEDS_MEMORY
            if policy.bytes_to_compact(after, baseline=0):
                fit = Fit.COMPACTS_FOR_QUOTA if is_quota else Fit.COMPACTS_FOR_MEMORY
        return fit

    def _room(self) -> _Room:
        store = self._replica.v3.store
        next_row = store.revisions.next_number
        room = self._last_room
        if room is None or room.applied != store.applied or room.next_row != next_row:
            quota = self.monitors[0].usage()
            unchecked = _free_bytes(quota)
            for monitor in self.monitors[1:]:
                beside_deleted = self._replica.key_memory.room_beside_deleted()
                unchecked = min(unchecked, _free_bytes(monitor.usage()), beside_deleted)
            remaining = max(0, quota.capacity - quota.live) + round(RESERVE * quota.capacity)
            room = self._last_room = _Room(
                store.applied, next_row, store.size, unchecked, remaining
            )
        return room

    def _remaining_bytes(self) -> int:
        return self._room().remaining_bytes

    def _check_alone(self, request: Message) -> None:
        """Rejects nothing, because the write passes `_allows` again before it is proposed."""

    def _allows(self, request: Message, size: int) -> bool:
        if self._is_far_from_limits(size) or 0 < size <= self._room().unchecked_bytes:
            return True
        for monitor in self.monitors:
            usage = monitor.usage()
            if usage.live + size > usage.capacity and self._exceeds(monitor, request):
                return False
            if usage.needs_backpressure and self._must_wait(request):
                return False
        return not self._waits_for_memory(request)

    def _is_far_from_limits(self, size: int) -> bool:
        """Returns whether the last check had so much room that a write needs no new one."""
        room = self._last_room
        if room is None:
            return False
        store = self._replica.v3.store
        rows = abs(store.revisions.next_number - room.next_row)
        growth = size + abs(store.size - room.stored_bytes) + rows * KEY_MEMORY_BYTES
        return growth * _UNCHECKED_DIVISOR < room.unchecked_bytes

    def _waits_for_memory(self, request: Message) -> bool:
        """Returns whether a write adds a key or a lease that must wait for deleted keys to go."""
        memory = self._replica.key_memory
        if not memory.is_enforced or memory.room_beside_deleted():
            return False
        puts = measuring.puts_of(self._replica.mvcc.revisions, request)
        new = [put for put in puts if not put.old_size]
        are_locks = all(policy.is_lock(put.new_size, put.lease) for put in new)
        adds = bool(new) or isinstance(request, LeaseGrantRequest)
        return adds and not memory.fits(held_level=HELD_LOCK_LEVEL if are_locks else HELD_LEVEL)

    def _must_wait(self, request: Message) -> bool:
        """Returns whether backpressure applies. A write that has had its turn is in flight."""
        max_bytes = max(self._UNPACED_BYTES, self._quota_bytes // _LARGE_WRITE_DIVISOR)
        is_large = self._current_growth(request) > max_bytes
        is_new = request is not self._admitted
        return is_large and is_new and any(map(Reclaimer.bytes_due, self._reclaimers))

    def _exceeds(self, monitor: ResourceMonitor, request: Message) -> bool:
        """Returns whether a write would pass its level, or needs a new sample to tell."""
        usage = monitor.usage()
        judge = partial(judge_write, usage.capacity, usage.live)
        if isinstance(request, LeaseGrantRequest):
            return judge(live_level=LOCK_LEVEL) is not Verdict.FITS
        growth_of = partial(measuring.growth_of, resource=monitor.resource)
        puts = list(filter(growth_of, measuring.puts_of(self._replica.mvcc.revisions, request)))
        growth = sum(map(growth_of, puts))
        if not puts or judge(growth=growth, live_level=FULL_LEVEL) is Verdict.FITS:
            return False
        max_level = min(map(monitor.fault.max_level, puts))
        if not monitor.is_current:
            monitor.start_sampling()
            # A sample of millions of keys takes seconds, for which a lock must not wait.
            if max_level < UPDATE_LEVEL:
                return True
        return judge(growth=growth, live_level=max_level) is not Verdict.FITS

    async def _decide(self, request: Message, done: DecisionCallback) -> None:
        """Calls `done` for a write that the policy has not allowed at once."""
        rejection: StatusError | None
        try:
            async with asyncio.timeout(self._replica.settings.request_timeout):
                rejection = await self._await_decision(request)
        except TimeoutError:
            rejection = errors.TIMED_OUT.error()
        except ReplicaError as error:
            rejection = status_of_failed_write(self._replica, error)
        run_callback(done, rejection)

    async def _await_decision(self, request: Message) -> StatusError | None:
        # A member that lags may not have applied the deletion that has made room.
        await self._replica.requests.read_barrier()
        while not self._allows(request, added_bytes(request)):
            full = next(filter(partial(self._exceeds, request=request), self.monitors), None)
            if full is None:
                await self._ticked.wait()
            elif full.is_current:
                full.note_rejection()
                return errors.NO_SPACE.error()
            else:
                await full.refresh()
        return None


def _free_bytes(usage: Usage) -> int:
    return 0 if usage.needs_backpressure else usage.capacity - usage.live


async def _assured_level(monitor: ResourceMonitor, prefix: bytes) -> float:
    """Returns the level up to which any keys below `prefix` can be written."""
    await monitor.refresh()
    at_fault = monitor.fault.creating | monitor.fault.writing
    overlaps = any(prefix.startswith(other) or other.startswith(prefix) for other in at_fault)
    # With more room below the capacity, these keys would become the ones that have filled it.
    would_fill = monitor.usage().level <= 1 - MIN_SHARE
    return FULL_LEVEL if overlaps or would_fill else RESERVE_LEVEL
