"""Opens many v2 watches whose clients read slowly, and checks the server's memory.

tests/e2e/listener/test_hostile_clients.py covers a single such client.
"""

import json

from loadtest.procfs import resident_mib
from tests.harness.clients.v2 import put
from tests.harness.clients.wire import Incoming, open_watch
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._listener.memory import DEFAULT_BUDGET_BYTES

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
        before_mib = resident_mib(server.pid)
        with server.connect() as connection:
            for number in range(EVENTS):
                assert put(connection, f"slow/{number % 5}", VALUE).status in (200, 201)
                fast.pump()
                slow[number % SLOW_READERS].pump()
            growth_bytes = (resident_mib(server.pid) - before_mib) * 2**20
            assert growth_bytes < 2 * DEFAULT_BUDGET_BYTES
        read_events(fast, EVENTS)
        first = indexes(fast)
        assert len(first) == EVENTS
        sample = slow[:: SLOW_READERS // 5]
        for watch in sample:
            read_events(watch, 1)
            while watch.pump(0.2):
                pass
            assert indexes(watch) == first[: received(watch)]
        assert min(map(received, sample)) < EVENTS
        for watch in (fast, *slow):
            watch.connection.close()


def read_events(watch: Incoming, count: int) -> None:
    """Reads until `count` events have been received."""
    while received(watch) < count:
        assert watch.pump(TIMEOUT_SECONDS), f"the watch ended after {received(watch)} events"


def received(watch: Incoming) -> int:
    """Returns the number of events that have been received completely."""
    return watch.body.count(b"\n")


def indexes(watch: Incoming) -> list[int]:
    """Returns the indexes of the events that have been received completely."""
    lines = watch.body.split(b"\n")[:-1]
    return [json.loads(line)["node"]["modifiedIndex"] for line in lines]
