"""Collects a member's Raft, disk and peer metrics for /metrics and /v2/stats.

Recording is on the hot path and costs only an addition or two. Averages and rates are computed when
they are read.
"""

from bisect import bisect_left
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from math import inf, sqrt
from typing import Final, NamedTuple, Self

from vard_http._peer import Transport
from vard_http._peer.outbound import Peer
from vard_http.raft import AnyMessage, AppendEntries, AppendEntriesReply

LEADER_HISTORY_ENTRIES: Final = 100

MAX_TIMED_APPENDS: Final = 1024
"""At most this many unacknowledged appends per follower are tracked."""

ActiveSince = Callable[[int], float | None]


def exponential_buckets(first: float, count: int) -> tuple[float, ...]:
    """Returns `count` histogram bucket bounds that start at `first` and double each time."""
    return tuple(first * 2**power for power in range(count))


DISK_BUCKETS_SECONDS: Final = exponential_buckets(0.001, 14)
ROUND_TRIP_BUCKETS_SECONDS: Final = exponential_buckets(0.0001, 16)
REQUEST_BUCKETS_SECONDS: Final = exponential_buckets(0.0005, 13)
"""These three sets of buckets are those of etcd's histograms."""

MAX_BUSY_PERIODS: Final = 1000
RECENT_APPENDS: Final = 16

RATE_WINDOW_SAMPLES: Final = 200
RATE_IDLE_SECONDS: Final = 1.0


class Histogram:
    """Counts values in buckets. The last count is for values above all bounds."""

    def __init__(self, bounds: Sequence[float]) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.total = 0.0

    def observe(self, value: float) -> None:
        """Counts `value` in the first bucket whose bound it does not exceed."""
        self.counts[bisect_left(self.bounds, value)] += 1
        self.total += value

    @classmethod
    def merged(cls, bounds: Sequence[float], histograms: Iterable[Histogram]) -> Self:
        """Returns the sum of `histograms`, each of whose bounds must include all of `bounds`."""
        result = cls(bounds)
        for histogram in histograms:
            result.total += histogram.total
            for bound, count in zip((*histogram.bounds, inf), histogram.counts, strict=True):
                result.counts[bisect_left(bounds, bound)] += count
        return result


class Append(NamedTuple):
    seconds: float
    size: int
    cpu_seconds: float
    """The processor time of all threads meanwhile."""


class BusyPeriods:
    """Records when some activity last ran, in monotonic() seconds. Any one thread may write."""

    def __init__(self) -> None:
        self._periods: deque[tuple[float, float]] = deque(maxlen=MAX_BUSY_PERIODS)
        self.busy_since: float | None = None
        """The writer sets this during a period that may last long."""

    def add(self, start: float, end: float) -> None:
        """Records a period that has ended."""
        self.busy_since = None
        self._periods.append((start, end))

    def seconds_between(self, start: float, end: float) -> float:
        """Returns for how long the activity ran between two times."""
        periods = list(self._periods)  # Unlike a loop, this copy is safe from the writing thread.
        if (since := self.busy_since) is not None:
            periods.append((since, inf))
        seconds = 0.0
        for began, ended in reversed(periods):
            if ended <= start:
                break
            seconds += max(0.0, min(ended, end) - max(began, start))
        return min(seconds, end - start)


class Rate:
    """Computes message and byte rates over the last RATE_WINDOW_SAMPLES (v2 contract 12.2)."""

    def __init__(self) -> None:
        self._samples: deque[tuple[float, int, int]] = deque(maxlen=RATE_WINDOW_SAMPLES)

    def record(self, now: float, messages: int, size: int) -> None:
        """Records `messages` messages with a total of `size` bytes at `now`, in seconds."""
        self._samples.append((now, messages, size))

    def per_second(self, now: float) -> tuple[float, float]:
        """Returns messages and bytes per second, or zeros after RATE_IDLE_SECONDS of silence."""
        samples = self._samples
        if not samples or now - samples[-1][0] > RATE_IDLE_SECONDS:
            samples.clear()
            return 0.0, 0.0
        span = samples[-1][0] - samples[0][0]
        if span <= 0:
            return 0.0, 0.0
        total_messages = sum(messages for _, messages, _ in samples)
        total_bytes = sum(size for _, _, size in samples)
        return total_messages / span, total_bytes / span


class Metrics:
    """Holds a member's counters and histograms since the start of the process."""

    def __init__(self) -> None:
        self.leader_changes = 0
        self.elections = 0
        """Counts the leader changes other than transfers. A learner cannot tell, so it has 0."""
        self.election_times: deque[int] = deque(maxlen=LEADER_HISTORY_ENTRIES)
        """Has the time.time_ns() of the latest of these."""
        self.leaders: deque[tuple[int, int, int]] = deque(maxlen=LEADER_HISTORY_ENTRIES)
        """Lists the latest leader changes as (time.time_ns(), term, leader id or NOBODY).

        The loss of a leader is dated to the last message from it.
        """
        self.proposals_failed = 0
        self.reads_failed = 0
        self.slow_applies = 0
        self.applying = BusyPeriods()
        """This has the periods of those slow applies."""
        self.writing = BusyPeriods()
        """This has the periods in which the storage thread worked."""
        self.late_heartbeats = 0
        """Counts, for each follower, a leader's pauses of over two heartbeat intervals."""
        self.defragmentations = 0
        """This many Defragment requests are in progress."""
        self.log_bytes_written = 0
        self.wal_fsync = Histogram(DISK_BUCKETS_SECONDS)
        """Times each durable append to the Raft log."""
        self.last_appends: deque[Append] = deque(maxlen=RECENT_APPENDS)
        """The storage thread adds to it, so read a copy."""
        self.backend_commit = Histogram(DISK_BUCKETS_SECONDS)
        """Times each checkpoint that copies SQLite's write-ahead log into the database."""
        self.snapshot_save = Histogram(DISK_BUCKETS_SECONDS)
        """Times each whole snapshot, including the work that ran between its slices."""
        self.round_trips: dict[int, Histogram] = {}
        """Maps member ids to their round-trip times, as measured by the kernel's TCP."""
        self.probe_results: dict[tuple[str, str], bool] = {}
        """Maps the names of a probe and one of its checks to whether that last passed."""
        self.probe_counts: Counter[tuple[str, str, bool]] = Counter()
        """Counts the runs of each check, by the same names and by whether it passed."""

    def record_probe_check(self, probe: str, check: str, *, passed: bool) -> None:
        """Records the result of one check of /livez or /readyz."""
        self.probe_results[probe, check] = passed
        self.probe_counts[probe, check, passed] += 1

    def record_round_trips(self, peers: Mapping[int, Peer]) -> None:
        """Samples the current round-trip time of each connected peer."""
        for member, peer in peers.items():
            if (seconds := peer.round_trip) is not None:
                if member not in self.round_trips:
                    self.round_trips[member] = Histogram(ROUND_TRIP_BUCKETS_SECONDS)
                self.round_trips[member].observe(seconds)


@dataclass(slots=True)
class Latency:
    """Holds one follower's append latency in milliseconds, and its outcome counts."""

    current: float = 0.0
    minimum: float = float(1 << 63)  # etcd reports this value before the first sample.
    maximum: float = 0.0
    success: int = 0
    fail: int = 0
    _total: float = 0.0
    _squares: float = 0.0

    def record_success(self, seconds: float) -> None:
        """Records an append that was acknowledged after `seconds`."""
        current = seconds * 1000
        self.current = current
        self.success += 1
        if not self.minimum <= current <= self.maximum:
            self.minimum = min(self.minimum, current)
            self.maximum = max(self.maximum, current)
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
    """Counts and times AppendEntries messages. As in etcd, heartbeats are not counted.

    Times are in monotonic() seconds. `active_since` returns the time since which a peer has been
    connected, or None.
    """

    def __init__(self, active_since: ActiveSince) -> None:
        self.received = 0
        self.sent = 0
        self.received_rate = Rate()
        self.sent_rate = Rate()
        self._active_since = active_since
        self._received_bytes: dict[int, int] = {}
        self._latencies = defaultdict[int, Latency](Latency)
        self._in_flight = defaultdict[int, deque[tuple[int, float]]](
            lambda: deque(maxlen=MAX_TIMED_APPENDS)
        )
        """Maps each follower to the last index and send time of its unacknowledged appends."""

    def latency(self, follower: int) -> Latency:
        """Returns the statistics of one follower. Its counts are zero if it was never reached."""
        return self._latencies[follower]

    def retain_members(self, members: Iterable[int]) -> None:
        """Discards the statistics of every follower that is not in `members`."""
        current_ids = set(members)
        for by_follower in (self._latencies, self._in_flight):
            for removed in by_follower.keys() - current_ids:
                del by_follower[removed]

    def send(
        self, transport: Transport, appends: Sequence[tuple[int, AnyMessage]], now: float
    ) -> None:
        """Sends `appends` and records them."""
        count = self.record_sent(appends, now)
        size = transport.send(appends)
        if count:
            self.sent_rate.record(now, count, size)

    def record_sent(self, messages: Iterable[tuple[int, AnyMessage]], now: float) -> int:
        """Records the appends among `messages`, and returns their number."""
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
        """Records an append. `received` is the total of bytes received from `leader` so far.

        Other messages contribute very few bytes, so they are counted as part of the appends.
        """
        if message.entries:
            size = received - self._received_bytes.get(leader, 0)
            self._received_bytes[leader] = received
            self.received += 1
            self.received_rate.record(now, 1, size)

    def record_reply(self, follower: int, reply: AppendEntriesReply, now: float) -> None:
        """Records the latency of the appends that `reply` covers.

        An append counts as failed if the connection that carried it has been lost since.
        """
        in_flight = self._in_flight.get(follower)
        if not in_flight:
            return
        latency = self.latency(follower)
        since = self._active_since(follower)
        # A rejection ends all appends in flight, because the leader will resend their entries.
        while in_flight and (not reply.success or in_flight[0][0] <= reply.index):
            _, sent = in_flight.popleft()
            if since is None or sent < since:
                latency.fail += 1
            elif reply.success:
                latency.record_success(now - sent)
