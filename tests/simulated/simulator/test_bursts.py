"""Sends lone large values over a link that all streams share, in virtual milliseconds."""

from random import Random

import pytest

from tests.simulated.simulator.network import Conditions, Link
from tests.simulated.simulator.scheduler import Scheduler
from vard_http._peer.stream import SLOWED_LINK_BYTES_PER_SECOND, Bursts, OutgoingStream

pytestmark = pytest.mark.ci

PACKET_BYTES = 16_000
FAST = 125_000
SLOW = SLOWED_LINK_BYTES_PER_SECOND // 1000
"""Bandwidths are in bytes per millisecond."""

BURST_MS = 800
HEARTBEAT_MS = 100
SILENCE_MS = 900
"""With the default timing, a longer wait of a heartbeat can make the leader step down."""

CONGESTED_SILENCE_MS = 1700
"""Raft waits longer while two followers' proposals congest the link."""


class SharedLink:
    """Carries a leader's streams to its followers, or with `is_forwarding` theirs to the leader."""

    def __init__(self, followers, round_trip, *, is_forwarding=False, burst_ms=BURST_MS):
        self.bandwidth = FAST
        self.longest_wait = 0
        self._round_trip = round_trip
        self._is_forwarding = is_forwarding
        self._scheduler = Scheduler()
        self._link = Link()
        self._delivered_at = {}
        if is_forwarding:
            # Each follower has as many streams as the leader, and uses only one of them.
            members = [self._make_streams(followers, burst_ms) for _ in range(followers)]
            self._streams = [streams[0] for streams in members]
        else:
            self._streams = self._make_streams(followers, burst_ms)

    def _make_streams(self, count, burst_ms):
        streams = []
        bursts = Bursts(lambda: streams)
        if burst_ms:
            bursts.set_max_delay(burst_ms / 1000)
        streams += (OutgoingStream("id", self._round_trip / 1000, bursts) for _ in range(count))
        return streams

    def send(self, size, pause):
        """Sends on all streams after `pause`. Returns the time until each was acknowledged."""
        scheduler = self._scheduler
        scheduler.run_until(scheduler.now + pause)
        started = scheduler.now
        for stream in self._streams:
            stream.add(bytes(size), discardable=not self._is_forwarding)
            self._transmit(stream)
        while scheduler.step():
            pass
        assert not any(stream.backlog for stream in self._streams)
        return sorted(self._delivered_at[stream] - started for stream in self._streams)

    def send_beside_heartbeats(self, size, pause, count):
        """Sends values, each `pause` after a follower has the one before. Returns those times."""
        scheduler = self._scheduler
        ends = dict.fromkeys(self._streams, 0)
        times = []
        for _ in range(count):
            started = scheduler.now
            for stream in self._streams:
                stream.add(bytes(size), discardable=not self._is_forwarding)
                ends[stream] = stream.acknowledged + stream.backlog
                self._transmit(stream)
            while all(stream.acknowledged < end for stream, end in ends.items()):
                self._run_with_heartbeats(1)
            times.append(scheduler.now - started)
            self._run_with_heartbeats(pause)
        return times

    def _run_with_heartbeats(self, milliseconds):
        for _ in range(milliseconds):
            self._scheduler.run_until(self._scheduler.now + 1)
            if self._scheduler.now % HEARTBEAT_MS == 0:
                for stream in self._streams:
                    stream.add(bytes(100), discardable=not self._is_forwarding)
                    self._transmit(stream)

    def _transmit(self, stream):
        now = self._scheduler.now
        offset = stream.acknowledged + stream.in_flight_bytes
        size = sum(map(len, stream.take(now / 1000)))
        conditions = Conditions(bandwidth=self.bandwidth)
        for start in range(0, size, PACKET_BYTES):
            packet = min(PACKET_BYTES, size - start)
            offset += packet
            wait = self._link.transmit(packet, now, conditions) - now
            self.longest_wait = max(self.longest_wait, wait)
            self._scheduler.after(wait + self._round_trip, self._acknowledge, stream, offset)

    def _acknowledge(self, stream, offset):
        self._delivered_at[stream] = self._scheduler.now
        stream.acknowledge(offset, self._scheduler.now / 1000)
        self._transmit(stream)


@pytest.mark.parametrize("seed", range(20))
def test_a_lone_large_value_reaches_a_follower_in_one_round_trip(seed):
    rng = Random(seed)
    round_trip = rng.choice((20, 80, 200))
    size = rng.choice((100_000, 500_000, 1_000_000))
    link = SharedLink(2, round_trip)
    for _ in range(4):
        link.send(size, pause=400)
    for _ in range(5):
        link.send(100, pause=rng.choice((400, 3000, 60_000)))  # Like a heartbeat.
        first, _ = link.send(size, pause=rng.randrange(100))
        assert first <= round_trip + size / FAST + 1


@pytest.mark.parametrize("is_forwarding", [False, True])
@pytest.mark.parametrize("pause", range(400, 700, 25))
def test_heartbeats_in_flight_take_no_room_from_a_burst(pause, is_forwarding):
    link = SharedLink(2, 80, is_forwarding=is_forwarding)
    times = link.send_beside_heartbeats(1_000_000, pause, count=16)
    assert max(times[6:]) <= 80 + 2 * 1_000_000 / FAST + 1


@pytest.mark.parametrize("seed", range(60))
def test_bursts_delay_no_heartbeat_for_too_long_when_the_link_slows_down(seed):
    setting = Random(f"setting {seed}")
    followers, round_trip = setting.choice((1, 2, 4)), setting.choice((1, 20, 80))
    is_forwarding = setting.random() < 0.3
    silence = CONGESTED_SILENCE_MS if is_forwarding and followers == 2 else SILENCE_MS

    def longest_wait(burst_ms):
        rng = Random(seed)
        link = SharedLink(followers, round_trip, is_forwarding=is_forwarding, burst_ms=burst_ms)
        sizes = (100_000, 1_000_000, 1_500_000, 4_000_000)
        for _ in range(5):
            link.send(rng.choice(sizes), pause=400)
        link.send(100, pause=400)
        link.bandwidth = SLOW
        for _ in range(3):
            link.send(rng.choice(sizes), pause=rng.choice((0, 400, 3000)))
        return link.longest_wait

    assert longest_wait(BURST_MS) <= max(silence, longest_wait(0))


@pytest.mark.parametrize("bandwidth", [125, 250, SLOW])
def test_a_link_that_is_known_to_be_slow_gets_no_larger_burst_than_it_delivers(bandwidth):
    link = SharedLink(2, 30)
    for _ in range(4):
        link.send(1_000_000, pause=400)
    link.bandwidth = bandwidth
    link.send(1_000_000, pause=400)
    link.longest_wait = 0
    for _ in range(4):
        link.send(1_000_000, pause=3000)
    assert link.longest_wait < SILENCE_MS
