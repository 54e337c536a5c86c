"""Measures transfers over links with limited bandwidth, in virtual milliseconds."""

from random import Random

import pytest

from tests.harness.in_process.raft import entries, leader, server
from tests.simulated.simulator.network import Conditions, Link, Network
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.scheduler import Scheduler
from vard_http._peer.stream import MIN_WINDOW_BYTES, OutgoingStream
from vard_http.raft import NORMAL, Configuration, Entry, InstallSnapshot, SnapshotMeta

WITH_LEARNER = Configuration((1,), (2,))
PIECES = 40
PACKET_BYTES = 16_000


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("what", ["snapshot", "entries"])
def test_the_core_sends_only_what_is_lost_again(what, seed):
    rng = Random(seed)
    data = bytes(rng.choice((60_000, 250_000, 1_000_000)))
    conditions = Conditions(delay=0, bandwidth=rng.choice((250, 1250, 12_500)))
    ideal = int(PIECES * len(data) / conditions.bandwidth)
    if what == "snapshot":
        state = {"snapshot": SnapshotMeta(PIECES, 1, WITH_LEARNER)}
    else:
        state = {"log": [Entry(e.index, 1, NORMAL, data) for e in entries(*[1] * PIECES)]}
    cores = {1: leader(1, WITH_LEARNER, term=1, **state), 2: server(2, WITH_LEARNER)}
    scheduler = Scheduler()

    def cycle(node):
        raft = cores[node]
        raft.tick(scheduler.now)
        while (ready := raft.ready()) is not None:
            raft.persisted(ready)
            for to, message in ready.appends:
                network.send(node, to, message)
            for to, message in ready.messages:
                if isinstance(message, InstallSnapshot):
                    message = raft.fill_chunk(to, message, data, message.chunk == PIECES - 1)
                network.send(node, to, message)

    def deliver(source, target, message):
        cores[target].step(source, message)
        cycle(target)

    network = Network(scheduler, Schedule(), seed, conditions, deliver)
    outage = rng.randrange(ideal)
    scheduler.after(outage, network.block, [1, 2], [1, 2])
    scheduler.after(outage + 3000, network.heal)
    while cores[2].commit_index < PIECES:
        assert scheduler.now < 1.2 * ideal + 5000
        cycle(1)
        scheduler.run_until(scheduler.now + 100)
    assert network.links[1, 2].offered_bytes < 1.1 * PIECES * len(data)


class Transfer:
    """Sends `size` bytes of a stream over `link`, and notes the longest wait in its queue."""

    def __init__(self, scheduler, link, conditions, size):
        self.stream = OutgoingStream("id", conditions.delay / 1000)
        self.stream.add(bytes(size))
        self.longest_wait = 0
        self._scheduler = scheduler
        self._link = link
        self._conditions = conditions
        self._offset = 0

    def acknowledge(self, offset):
        now = self._scheduler.now
        self.stream.acknowledge(offset, now / 1000)
        size = sum(map(len, self.stream.take(now / 1000)))
        for start in range(0, size, PACKET_BYTES):
            packet = min(PACKET_BYTES, size - start)
            self._offset += packet
            wait = self._link.transmit(packet, now, self._conditions) - now
            self.longest_wait = max(self.longest_wait, wait)
            self._scheduler.after(wait + self._conditions.delay, self.acknowledge, self._offset)


@pytest.mark.parametrize("streams", [1, 2])
@pytest.mark.parametrize("round_trip", [1, 30, 200])
@pytest.mark.parametrize("bandwidth", [125, 250, 1250, 5000])
def test_streams_fill_the_link_but_not_its_queue(bandwidth, round_trip, streams):
    ideal = 20_000
    scheduler = Scheduler()
    link = Link()
    conditions = Conditions(delay=round_trip, bandwidth=bandwidth)
    size = ideal * bandwidth // streams
    transfers = [Transfer(scheduler, link, conditions, size) for _ in range(streams)]
    for number, transfer in enumerate(transfers):
        scheduler.after(number * 1300, transfer.acknowledge, 0)
    scheduler.run_until(1.2 * ideal)
    for transfer in transfers:
        assert transfer.stream.acknowledged == size
        assert transfer.longest_wait < 550 + streams * MIN_WINDOW_BYTES / bandwidth
