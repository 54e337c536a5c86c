"""This test opens many v2 watches whose clients read slowly, and checks the server's memory.

tests/cluster/test_hostile_clients.py covers a single such client.
"""

from __future__ import annotations

import json

from tests.cluster.client import put, wait_until
from tests.cluster.test_hostile_clients import memory, received
from tests.harness.processes import start_server
from tests.harness.wire import Incoming, open_watch
from vard_http.net.memory import DEFAULT_BUDGET_BYTES

SLOW_READERS = 150
EVENTS = 120
VALUE = "v" * 40_000
"""Each event contains this twice: as the new value and as the previous one."""


def test_slow_watchers_get_a_gapless_prefix_and_a_fast_watcher_gets_every_event() -> None:
    """Without a shared memory budget, 150 watchers would each buffer 100 events of 80 kB."""
    target = "/v2/keys/slow?wait=true&stream=true&recursive=true"
    with start_server("vard") as server:
        slow = [open_watch(server.port, target) for _ in range(SLOW_READERS)]
        fast = open_watch(server.port, target)
        before = memory(server)
        with server.connect() as connection:
            for number in range(EVENTS):
                assert put(connection, f"slow/{number % 5}", VALUE).status in (200, 201)
                fast.pump()
                slow[number % SLOW_READERS].pump()
            assert memory(server) - before < 2 * DEFAULT_BUDGET_BYTES
        wait_until(
            lambda: not fast.pump(0.1) or received(fast) >= EVENTS, "the fast reader has all events"
        )
        first = indexes(fast)
        assert len(first) == EVENTS
        sample = slow[:: SLOW_READERS // 5]
        for watch in sample:
            while watch.pump(0.2):
                pass
            assert received(watch) > 0
            assert indexes(watch) == first[: received(watch)]
        assert min(map(received, sample)) < EVENTS
        for watch in (fast, *slow):
            watch.connection.close()


def indexes(watch: Incoming) -> list[int]:
    """Returns the indexes of the events that have been received completely."""
    lines = watch.body.split(b"\n")[:-1]
    return [json.loads(line)["node"]["modifiedIndex"] for line in lines]
