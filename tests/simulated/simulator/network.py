"""Simulates a network that loses, duplicates, delays and reorders messages."""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Collection
from dataclasses import dataclass

import msgspec

from tests.simulated.simulator.schedule import Schedule, bits
from tests.simulated.simulator.scheduler import Scheduler


@dataclass(frozen=True)
class Conditions:
    """Sets the per-message fault probabilities (0 to 1) and the delays in milliseconds.

    With a `bandwidth`, in bytes per millisecond, each direction is a `Link` with `queue_bytes`.
    """

    loss: float = 0.0
    duplication: float = 0.0
    straggling: float = 0.0
    delay: int = 4
    straggler_delay: int = 500
    bandwidth: float = 0
    queue_bytes: float = math.inf


RELIABLE = Conditions()


class Link:
    """Transmits one message at a time, in order, and drops those that find its queue full."""

    def __init__(self) -> None:
        self.offered_bytes = 0
        self._free_at = 0.0

    def transmit(self, size: int, now: float, conditions: Conditions) -> float | None:
        """Returns when the last byte has left, or None for a drop. Times are in milliseconds."""
        self.offered_bytes += size
        if (self._free_at - now) * conditions.bandwidth > conditions.queue_bytes:
            return None
        self._free_at = max(now, self._free_at) + size / conditions.bandwidth
        return self._free_at


class Network[Message]:
    """Delivers each message independently, so any two may be reordered.

    `unit` is one millisecond in scheduler time. What happens to the n-th message on a link depends
    only on the seed, the link and n.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        schedule: Schedule,
        seed: int,
        conditions: Conditions,
        deliver: Callable[[int, int, Message], None],
        unit: int = 1,
    ) -> None:
        self.conditions = conditions
        self._scheduler = scheduler
        self._schedule = schedule
        self._seed = seed
        self._deliver = deliver
        self._unit = unit
        self._sent: Counter[tuple[int, int]] = Counter()
        self._latest: dict[tuple[int, int], int] = {}
        self._blocked: dict[tuple[int, int], int] = {}
        self._lags: dict[tuple[int, int], int] = {}
        self.links: defaultdict[tuple[int, int], Link] = defaultdict(Link)
        self.size: Callable[[Message], int] = _encoded_size
        self.last_arrival = 0
        """The last message in flight arrives at this time."""
        self.duplicate: Callable[[Message], Message] = _same
        """This function returns the part of a message that is delivered a second time."""
        self.on_fault: Callable[[int, int, Message, str], None] = _ignore
        """This callback receives each lost, late or repeated message, and the fault's name."""

    def send(self, source: int, target: int, message: Message, later: int = 0) -> None:
        """Sends `message`, which departs `later` scheduler time units from now."""
        link = (source, target)
        if link in self._blocked:
            self._schedule.count("blocked")
            return
        conditions = self.conditions
        if conditions.bandwidth:
            now = (self._scheduler.now + later) / self._unit
            left_at = self.links[link].transmit(self.size(message), now, conditions)
            if left_at is None:
                self._schedule.count("queue full")
                return
            later = math.ceil(left_at * self._unit) - self._scheduler.now
        later += self._lags.get(link, 0) * self._unit
        self._sent[link] = number = self._sent[link] + 1
        # Each 16-bit quarter of the roll decides one thing: loss, lateness, duplication, delay.
        roll = bits(self._seed, source, target, number)
        if self._inject("lost", roll & 0xFFFF, conditions.loss, link, number, message):
            return
        late = roll >> 16 & 0xFFFF
        if not self._inject("late", late, conditions.straggling, link, number, message):
            late = 0
        self._schedule_delivery(link, message, roll >> 48, late, later)
        again = roll >> 32 & 0xFFFF
        if self._inject("repeated", again, conditions.duplication, link, number, message):
            self._schedule_delivery(link, self.duplicate(message), bits(roll) >> 48, late, later)

    def _inject(
        self,
        fault: str,
        roll: int,
        probability: float,
        link: tuple[int, int],
        n: int,
        message: Message,
    ) -> bool:
        if roll >= probability * 0x10000 or not self._schedule.permits((fault, *link, n)):
            return False
        self._schedule.count(fault)
        self.on_fault(*link, message, fault)
        return True

    def _schedule_delivery(
        self, link: tuple[int, int], message: Message, roll: int, late: int, later: int
    ) -> None:
        """Schedules the delivery after a delay derived from the 16-bit `roll` and `late`."""
        conditions = self.conditions
        unit = self._unit
        delay = unit + roll * conditions.delay * unit // 0x10000
        if late:
            # A late message has a small `late` roll by definition, so hash it to cover the whole
            # range.
            spread = bits(roll, late) >> 48
            delay += spread * conditions.straggler_delay * unit // 0x10000
        arrival = self._scheduler.now + later + delay
        self.last_arrival = max(self.last_arrival, arrival)
        if arrival < self._latest.get(link, 0):
            self._schedule.count("overtaken")
        else:
            self._latest[link] = arrival
        self._scheduler.after(later + delay, self._deliver, *link, message)

    def block(self, sources: Collection[int], targets: Collection[int]) -> None:
        """Drops all later messages from `sources` to `targets`. The reverse links stay open."""
        for source in sources:
            for target in targets:
                self._blocked.setdefault((source, target), self._scheduler.now)

    def set_lag(self, sources: Collection[int], targets: Collection[int], lag: int) -> None:
        """Delays all later messages from `sources` to `targets` by `lag` milliseconds.

        Unlike with a single late message, the ones behind it bring no news any sooner.
        """
        for source in sources:
            for target in targets:
                self._lags[source, target] = lag

    def blocked_since(self, source: int, target: int) -> int | None:
        """Returns the scheduler time at which the link was blocked, or None if it is open."""
        return self._blocked.get((source, target))

    def heal(self) -> None:
        self._blocked.clear()
        self._lags.clear()


def _encoded_size(message: object) -> int:
    return len(msgspec.msgpack.encode(message))


def _same[Message](message: Message) -> Message:
    return message


def _ignore(*_: object) -> None:
    """Does nothing; this is the default callback."""
