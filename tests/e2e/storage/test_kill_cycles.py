"""Kills a single member repeatedly while clients write to it."""

import json
import threading
from collections.abc import Mapping

import msgspec

from tests.harness.clients.v2 import CONNECTION_ERRORS, etcd_index, get, list_keys, put
from tests.harness.clients.wire import Connection
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

CYCLES = 15
WRITES_BEFORE_A_KILL = 80
"""All cycles together must fill the history of 1000 events."""

KEYS = 40


class Client(msgspec.Struct):
    """Overwrites its keys in rotation.

    `acknowledged` holds the last acknowledged value and index of each key. `unacknowledged` holds
    the later values that were sent but got no response.
    """

    name: str
    port: int
    writes: int = 0
    acknowledged: dict[str, tuple[str, int]] = {}
    unacknowledged: dict[str, list[str]] = {}
    highest_index: int = 0

    def run(self, progress: threading.Semaphore) -> None:
        """Writes until the member dies, and releases `progress` after each write."""
        try:
            with Connection(self.port) as connection:
                while True:
                    self._write(connection)
                    progress.release()
        except CONNECTION_ERRORS:
            return

    def _write(self, connection: Connection) -> None:
        self.writes += 1
        key = f"{self.name}/{self.writes % KEYS}"
        value = f"{self.name} {self.writes}"
        self.unacknowledged.setdefault(key, []).append(value)
        response = put(connection, key, value)
        assert response.status in (200, 201), response
        index = json.loads(response.body)["node"]["modifiedIndex"]
        assert index > self.highest_index
        self.highest_index = index
        self.acknowledged[key] = (value, index)
        self.unacknowledged[key].clear()

    def assert_no_write_lost(self, stored: Mapping[str, tuple[str, int]]) -> None:
        """Asserts that each key has its last acknowledged value, or a later unacknowledged one."""
        for key, (value, index) in self.acknowledged.items():
            if stored.get(key) == (value, index):
                continue
            assert key in stored, f"{key} is lost"
            assert stored[key][0] in self.unacknowledged[key], (key, value, index, stored[key])
            assert stored[key][1] > index
        for key, values in self.unacknowledged.items():
            # A value that survived the restart is durable from now on.
            if values and key in stored:
                self.acknowledged[key] = stored[key]
            values.clear()


def kill_amid_writes(server: Server, clients: list[Client]) -> None:
    """Starts all clients, and kills the member after WRITES_BEFORE_A_KILL writes."""
    progress = threading.Semaphore(0)
    threads = [threading.Thread(target=client.run, args=(progress,)) for client in clients]
    for thread in threads:
        thread.start()
    for _ in range(WRITES_BEFORE_A_KILL):
        assert progress.acquire(timeout=TIMEOUT_SECONDS)
    server.kill()
    for thread in threads:
        thread.join()


def test_a_member_that_is_killed_repeatedly_under_load_loses_no_write() -> None:
    with start_server("vard", ["--snapshot-count=500"]) as server:
        clients = [Client(f"c{number}", server.port) for number in range(4)]
        for cycle in range(CYCLES):
            kill_amid_writes(server, clients)
            server.start()
            index = etcd_index(server)
            assert index > max(client.highest_index for client in clients), f"cycle {cycle}"
            stored = list_keys(server)
            for client in clients:
                client.assert_no_write_lost(stored)
                client.highest_index = index
        assert_history_is_complete(server)


def assert_history_is_complete(server: Server) -> None:
    """Asserts that a watch can start anywhere in the last 1000 events."""
    index = etcd_index(server)
    for since in (index - 999, index - 500):
        response = get(server, f"/v2/keys/?wait=true&recursive=true&waitIndex={since}")
        assert response.status == 200
        assert json.loads(response.body)["node"]["modifiedIndex"] >= since
