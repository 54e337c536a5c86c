"""Decides whether a write is proposed, waits or is rejected, and how much is compacted.

Only live data can make a write fail, and only old revisions can make it wait. A *level* is the live
data's share of a capacity.

A member decides by its own state, which lacks the others' writes in flight and may be far behind.
Its own writes are *in flight* until that state includes them. They must fit into its *window*, so
all members together pass a level by at most the sum of their windows, however far they lag. A
larger write is proposed alone, on a recent state, and only if it would fit once for each member.
"""

import math
from collections.abc import Iterable, Sequence, Set
from enum import IntEnum, StrEnum
from typing import Final, NamedTuple

from vard_http.v3.backend._recovery.attribution import (
    KEYS_PER_CAPACITY,
    MIN_GROWTH,
    STEP,
    prefixes_of,
)

# Up to these levels, live data may grow in a prefix that fills the store, and in any other.
FILLING_LEVEL: Final = 0.85
FULL_LEVEL: Final = 0.95

WARNING_LEVEL: Final = 0.75

SLIGHT_GROWTH_MARGIN: Final = 0.03
"""Slight growth may go this much further. Without any limit, many small steps would add up."""

STEP_LEVEL: Final = STEP / KEYS_PER_CAPACITY
"""After each such step, a new sample shows who has taken it."""

_FILLING_GROWTH: Final = MIN_GROWTH / KEYS_PER_CAPACITY

_WINDOWS_LEVEL: Final = 0.02
"""The windows of all members together."""

_CONCURRENT_MARGIN: Final = 0.05
"""A filling prefix may pass its level by this much, if it writes through all members at once."""

_UNCHECKED_LEVEL: Final = 0.75

_SLIGHT_BYTES: Final = 1024
_SLIGHT_FRACTION: Final = 1 / 8

_MIN_ROOM_FRACTION: Final = 0.02
"""Old revisions get this much even beyond the capacity, so that keys can always be updated."""

# The leader compacts when less than the first share of the room is free, until the second is.
_LOW_FREE_FRACTION: Final = 1 / 8
_TARGET_FREE_FRACTION: Final = 1 / 4

_IN_FLIGHT_FACTOR: Final = 4
"""Near a limit, a member leaves this many times its own writes in flight for the others'."""

_SMALL_WRITE_FRACTION: Final = 1 / 256
_OVERTAKING_FRACTION: Final = 1 / 16

# What the key index takes for a key besides its name, for an old revision, and for a lease.
KEY_MEMORY_BYTES: Final = 250
ROW_MEMORY_BYTES: Final = 200
LEASE_MEMORY_BYTES: Final = 500

_DELETION_FACTOR: Final = 3
"""Deleting a key takes this many times its memory, which the capacity allows for."""

_FEW_KEYS_BYTES: Final = 4 * KEY_MEMORY_BYTES
_BACKLOG_MARGIN: Final = 0.05

_MAX_SWEEP_WAIT_SECONDS: Final = 1.0
"""A write of a few keys waits no longer. The others' writes can outrun a slow member for good."""

_TOLERATED_BACKLOG_LEVEL: Final = 0.02
"""The small compactions of a nearly full store must not make its updates wait."""


class Resource(StrEnum):
    QUOTA = "quota"
    MEMORY = "memory"


class Verdict(IntEnum):
    """Of the verdicts for several resources, the highest holds."""

    PROPOSE = 0
    AWAIT_WRITES = 1
    """It would be proposed if this member had no writes in flight."""
    AWAIT_CATCH_UP = 2
    """It is too large to be judged by a state that may be old."""
    AWAIT_COMPACTION = 3
    AWAIT_SWEEP = 4
    REJECT = 5


class Usage(NamedTuple):
    """The bytes of one resource that live data and old revisions take."""

    capacity: int
    live: int
    old: int
    unswept: int = 0
    """Compacted rows take memory until the sweep reaches them, which writes can outrun."""
    deferred: int = 0
    """This much of `unswept` is left from a time when the sweep was blocked."""
    members: int = 1
    """This many admit writes, each without knowing of the others'."""

    @property
    def window(self) -> float:
        return self.capacity * _WINDOWS_LEVEL / self.members

    @property
    def level(self) -> float:
        return self.live / self.capacity

    @property
    def backlog(self) -> float:
        """Returns how much of the capacity is unavailable until the sweep has caught up."""
        # Old revisions count ahead of their compaction, which would else stop all writes at once.
        pending = self.unswept + min(self.unswept, self.old)
        return max(0, pending / _DELETION_FACTOR - self.capacity * _TOLERATED_BACKLOG_LEVEL)

    @property
    def room(self) -> float:
        """Returns what live data leaves for old revisions."""
        return max(self.capacity - self.live, self.capacity * _MIN_ROOM_FRACTION)

    @property
    def free(self) -> float:
        return self.room - self.old


class Put(NamedTuple):
    """A key with its stored sizes. `old_size` is 0 for a new key."""

    key: bytes
    old_size: int
    new_size: int
    has_lease: bool = False

    @property
    def is_slight(self) -> bool:
        """Kubernetes adds a little to an object in order to delete it."""
        allowed = max(_SLIGHT_BYTES, self.old_size * _SLIGHT_FRACTION)
        return self.old_size > 0 and self.new_size - self.old_size <= allowed

    @property
    def may_be_lock(self) -> bool:
        return self.has_lease and self.new_size <= _SLIGHT_BYTES


class Demand(NamedTuple):
    """What a write adds to a resource, how much of that is live, and up to which level it may."""

    added: int
    growth: int
    max_level: float = FULL_LEVEL + SLIGHT_GROWTH_MARGIN


def capacity_for_inherited(live: int, configured: int) -> int:
    """Returns the memory for keys, given keys that were written without this limit.

    They evidently fit, so they must not stop all clients at once. They get a warning and a reserve.
    What the policy itself may have admitted gets no further room, which would come out of the
    reserve of the members that have not restarted.
    """
    if live <= configured:
        return configured
    return int(live / WARNING_LEVEL)


def demand_of(puts: Sequence[Put], resource: Resource, filling: Set[bytes] | None) -> Demand:
    """`filling` has the prefixes that fill the resource. While it is None, any prefix may."""
    added, growth, max_level = Demand(0, 0)
    for put in puts:
        if resource is Resource.QUOTA:
            grows_by = put.new_size - put.old_size
            added += put.new_size
        else:
            grows_by = 0 if put.old_size else KEY_MEMORY_BYTES + len(put.key)
            added += grows_by or ROW_MEMORY_BYTES
        # A put that shrinks its key earns nothing, because its branch of a Txn may not be taken.
        if grows_by > 0:
            growth += grows_by
            max_level = min(max_level, _max_level(put, filling))
    return Demand(added, growth, max_level)


def _max_level(put: Put, filling: Set[bytes] | None) -> float:
    if filling is None or not filling.isdisjoint(prefixes_of(put.key)):
        return FILLING_LEVEL + SLIGHT_GROWTH_MARGIN * put.is_slight
    return FULL_LEVEL + SLIGHT_GROWTH_MARGIN * (put.is_slight or put.may_be_lock)


def decide(
    usage: Usage,
    demand: Demand,
    in_flight: int,
    *,
    can_compact: bool,
    can_sweep: bool = True,
    is_recent: bool = True,
    waited_seconds: float = 0.0,
) -> Verdict:
    """`in_flight` is what this member's proposed writes may add to `usage`."""
    if waited_seconds >= _MAX_SWEEP_WAIT_SECONDS and demand.added <= _FEW_KEYS_BYTES:
        can_sweep = False
    if demand.growth >= _FILLING_GROWTH * usage.capacity:
        # The next sample would name its prefix, but only after it has taken the reserve.
        demand = demand._replace(max_level=FILLING_LEVEL)
    spare = usage.free - _needed(usage, demand.added)
    spare_live = _max_growth(usage, demand.max_level, demand.growth) - demand.growth
    if demand.growth and spare_live < 0:
        return Verdict.REJECT
    if usage.deferred and demand.added <= _FEW_KEYS_BYTES and demand.max_level >= FULL_LEVEL:
        # Catching up after a long snapshot can take longer than the request timeout.
        usage = usage._replace(unswept=max(0, usage.unswept - usage.deferred))
    max_backlog = _max_backlog(usage, demand, can_sweep=can_sweep)
    if usage.backlog > max_backlog:
        return Verdict.AWAIT_SWEEP
    if spare < 0 and can_compact:
        return Verdict.AWAIT_COMPACTION
    if demand.added > usage.window and not is_recent:
        return Verdict.AWAIT_CATCH_UP
    if demand.growth:
        spare = min(spare, spare_live, max_backlog - usage.backlog)
    if in_flight > max(0, min(usage.window - demand.added, spare / _IN_FLIGHT_FACTOR)):
        return Verdict.AWAIT_WRITES
    return Verdict.PROPOSE


def allowance(usage: Usage, in_flight: int) -> float:
    """Returns how much any further writes may add together before `decide` is needed again."""
    if usage.live + usage.old + usage.backlog > _UNCHECKED_LEVEL * usage.capacity:
        return 0
    return usage.window - in_flight


def _max_growth(usage: Usage, max_level: float, write: int) -> float:
    """Returns how much live data may grow, if each other member may just be adding `write` too."""
    margin = _CONCURRENT_MARGIN * usage.capacity if max_level < FULL_LEVEL else 0
    others = (usage.members - 1) * write
    return max_level * usage.capacity - usage.live - max(0, others - margin)


def _max_backlog(usage: Usage, demand: Demand, *, can_sweep: bool) -> float:
    """Writes of a few keys get a margin, so that large Txns wait first.

    A snapshot can pause the sweep for minutes, during which only a filling prefix waits.
    """
    if not can_sweep and demand.max_level >= FULL_LEVEL:
        return math.inf
    margin = _BACKLOG_MARGIN if demand.added <= _FEW_KEYS_BYTES else 0
    return (max(0, FULL_LEVEL - usage.level) + margin) * usage.capacity


def _needed(usage: Usage, added: int) -> float:
    """Returns the free space that a lone write waits for. All of the room is never free."""
    return min(added * _IN_FLIGHT_FACTOR, usage.room * (1 - _TARGET_FREE_FRACTION))


def is_small(usage: Usage, added: int) -> bool:
    """Such a write fits into what a large one leaves, so it need not queue behind that."""
    return added <= usage.room * _SMALL_WRITE_FRACTION


def may_overtake(usage: Usage, added: int) -> bool:
    """A few writes that fill the window would keep a lease's renewal waiting for many rounds."""
    return is_small(usage, added) and added <= usage.window * _OVERTAKING_FRACTION


def excess(usage: Usage, waiting: int, *, is_leader: bool) -> float:
    """Returns how much to compact while a write that adds `waiting` bytes waits, or 0.

    The leader compacts ahead of need. A follower only does what the leader has left undone, as that
    knows neither of the follower's waiting writes nor of its limits.
    """
    needed = _needed(usage, waiting)
    if usage.free >= max(needed, usage.room * _LOW_FREE_FRACTION if is_leader else 0):
        return 0
    return needed + usage.room * _TARGET_FREE_FRACTION - usage.free


def assured_growth(usage: Usage, prefix: bytes, filling: Set[bytes], largest: int) -> float:
    """Returns how much the keys below `prefix` can grow, in writes of up to `largest` bytes."""
    growth = max(0, _max_growth(usage, FILLING_LEVEL, largest))
    is_above = any(each.startswith(prefix) for each in filling)
    if is_above or not filling.isdisjoint(prefixes_of(prefix)):
        return growth
    unnoticed = _FILLING_GROWTH * usage.capacity - 1
    return max(growth, min(unnoticed, _max_growth(usage, FULL_LEVEL, largest)))


def causes_compaction(usage: Usage, demand: Demand) -> bool:
    """A write that is too small to matter does not count as the cause of the next one."""
    old = usage.old + demand.added - demand.growth
    after = Usage(usage.capacity, usage.live + demand.growth, old)
    return not is_small(usage, demand.added) and excess(after, 0, is_leader=True) > 0


def revision_to_compact(rows: Iterable[tuple[int, int]], amount: float, newest: int) -> int:
    """Returns the first revision that frees `amount`, or else the last up to `newest`, or 0.

    `rows` has, in order, the revision at which each old row is freed, and what it takes.
    """
    chosen = 0
    for revision, size in rows:
        if amount <= 0 or revision > newest:
            break
        chosen = revision
        amount -= size
    return chosen
