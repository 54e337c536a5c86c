"""What a member counts of itself, for /metrics and /v2/stats.

Observing is on the hot path and costs an addition or two; reading does the arithmetic.
"""

from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from math import sqrt
from typing import Final

from vard_http.peer import Transport
from vard_http.peer.outbound import Peer
from vard_http.raft import AnyMessage, AppendEntries, AppendEntriesReply

LEADER_HISTORY_ENTRIES: Final = 100

ActiveSince = Callable[[int], float | None]


def exponential_buckets(first: float, count: int) -> tuple[float, ...]:
    """`count` bounds of buckets, each twice the one before."""
    return tuple(first * 2**power for power in range(count))


DISK_BUCKETS_SECONDS: Final = exponential_buckets(0.001, 14)
ROUND_TRIP_BUCKETS_SECONDS: Final = exponential_buckets(0.0001, 16)
REQUEST_BUCKETS_SECONDS: Final = exponential_buckets(0.0005, 13)
"""The buckets of etcd's histograms."""

RATE_WINDOW_SAMPLES: Final = 200
RATE_IDLE_SECONDS: Final = 1.0


class Histogram:
    """How often something took how long; `counts` has one more place than there are bounds."""

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total = 0.0

    def observe(self, value: float) -> None:
        """Count `value` in the first bucket whose bound it does not exceed."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value


class Rate:
    """Messages and bytes a second over the last WINDOW notes (contract 12.2)."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, int, int]] = deque(maxlen=RATE_WINDOW_SAMPLES)

    def record(self, now: float, messages: int, size: int) -> None:
        """So many messages of `size` bytes in all have passed at `now`, in seconds."""
        self._samples.append((now, messages, size))

    def per_second(self, now: float) -> tuple[float, float]:
        """Messages and bytes a second; zeros if nothing has passed for IDLE_SECONDS."""
        notes = self._samples
        if not notes or now - notes[-1][0] > RATE_IDLE_SECONDS:
            notes.clear()
            return 0.0, 0.0
        span = notes[-1][0] - notes[0][0]
        if span <= 0:
            return 0.0, 0.0
        return sum(note[1] for note in notes) / span, sum(note[2] for note in notes) / span


class Metrics:
    """Counters and histograms, all since the process started.

    `wal_fsync` is each durable append to the log, `backend_commit` each checkpoint that brings
    the log's pages into the database, `snapshot_save` each whole snapshot, in slices and with what
    ran in between. `round_trips` is by member, as the kernel's TCP has measured it. `leaders` are
    the latest changes of the leader that this node knew of: time.time_ns(), term, and its id or
    NOBODY; the time of a loss is when the lost one was last heard.
    """

    def __init__(self) -> None:
        self.leader_changes = 0
        self.leaders: deque[tuple[int, int, int]] = deque(maxlen=LEADER_HISTORY_ENTRIES)
        self.proposals_failed = 0
        self.reads_failed = 0
        self.wal_fsync = Histogram(DISK_BUCKETS_SECONDS)
        self.backend_commit = Histogram(DISK_BUCKETS_SECONDS)
        self.snapshot_save = Histogram(DISK_BUCKETS_SECONDS)
        self.round_trips: dict[int, Histogram] = {}

    def record_round_trips(self, peers: Mapping[int, Peer]) -> None:
        """Note how long a round trip to each of `peers` takes now."""
        for member, peer in peers.items():
            if (seconds := peer.round_trip) is not None:
                if member not in self.round_trips:
                    self.round_trips[member] = Histogram(ROUND_TRIP_BUCKETS_SECONDS)
                self.round_trips[member].observe(seconds)


@dataclass(slots=True)
class Latency:
    """Round trips to one follower in milliseconds, and how many appends were answered or lost."""

    current: float = 0.0
    minimum: float = float(1 << 63)
    maximum: float = 0.0
    success: int = 0
    fail: int = 0
    _total: float = 0.0
    _squares: float = 0.0

    def record_success(self, seconds: float) -> None:
        """An append was answered after so long."""
        self.current = current = seconds * 1000
        self.success += 1
        if not self.minimum <= current <= self.maximum:
            self.minimum, self.maximum = min(self.minimum, current), max(self.maximum, current)
        self._total += current
        self._squares += current * current

    @property
    def average(self) -> float:
        return self._total / self.success if self.success else 0.0

    @property
    def standard_deviation(self) -> float:
        if not self.success:
            return 0.0
        # Rounding can bring the difference below zero.
        return sqrt(max(0.0, self._squares / self.success - self.average**2))


class Traffic:
    """AppendEntries that carry entries; heartbeats do not count, as in etcd.

    Times are time.monotonic() seconds. `active_since` says since when a peer has been reachable.
    """

    def __init__(self, active_since: ActiveSince) -> None:
        self.received = 0
        self.sent = 0
        self.received_rate = Rate()
        self.sent_rate = Rate()
        self._active_since = active_since
        self._received_bytes: dict[int, int] = {}
        self._latencies = defaultdict[int, Latency](Latency)
        self._in_flight = defaultdict[int, deque[tuple[int, float]]](lambda: deque(maxlen=1024))

    def latency(self, follower: int) -> Latency:
        """The figures of one follower; all zero for one that was never reached."""
        return self._latencies[follower]

    def retain_members(self, members: Iterable[int]) -> None:
        """Members that were removed are no followers any more."""
        kept = set(members)
        for figures in (self._latencies, self._in_flight):
            for gone in figures.keys() - kept:
                del figures[gone]

    def send(
        self, transport: Transport, appends: Sequence[tuple[int, AnyMessage]], now: float
    ) -> None:
        """Send `appends`, and note them."""
        counted = self.record_sent(appends, now)
        size = transport.send(appends)
        if counted:
            self.sent_rate.record(now, counted, size)

    def record_sent(self, messages: Iterable[tuple[int, AnyMessage]], now: float) -> int:
        """Note the appends among `messages`; returns how many there are."""
        appends = 0
        for follower, message in messages:
            if not isinstance(message, AppendEntries) or not message.entries:
                continue
            appends += 1
            if self._active_since(follower) is None:
                self.latency(follower).fail += 1
            else:
                self._in_flight[follower].append((message.entries[-1].index, now))
        self.sent += appends
        return appends

    def record_received(
        self, leader: int, message: AppendEntries, received: int, now: float
    ) -> None:
        """Note an append; `received` is how many bytes the leader has sent until now.

        What came beside appends, hardly anything, is taken for part of them.
        """
        if message.entries:
            size = received - self._received_bytes.get(leader, 0)
            self._received_bytes[leader] = received
            self.received += 1
            self.received_rate.record(now, 1, size)

    def record_reply(self, follower: int, reply: AppendEntriesReply, now: float) -> None:
        """Take the time of the appends that `reply` is about.

        What was sent over a connection that has been lost since counts as failed.
        """
        waiting = self._in_flight.get(follower)
        if not waiting:
            return
        latency = self.latency(follower)
        since = self._active_since(follower)
        while waiting and (not reply.success or waiting[0][0] <= reply.index):
            _, sent = waiting.popleft()
            if since is None or sent < since:
                latency.fail += 1
            elif reply.success:
                latency.record_success(now - sent)
