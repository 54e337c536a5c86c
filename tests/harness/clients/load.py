"""Runs v2 clients in the background, and checks that no acknowledged write is lost."""

import itertools
import json
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from urllib.parse import urlencode

import msgspec

from tests.harness.clients.failover import AutoSyncClient, FailoverClient
from tests.harness.clients.http1 import Response
from tests.harness.clients.v2 import CONNECTION_ERRORS, list_keys
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

WRITE_TIMEOUT_SECONDS = 2.0
"""A writer that is bound to one member abandons a write after this time. It may still be
applied."""

REQUEST_INTERVAL_SECONDS = 0.02
"""Clients pause this long between requests, to leave CPU time for members that are starting."""

_RUNS = itertools.count(1)


class Writer(msgspec.Struct):
    """Writes each key only once, so that no later write can hide a lost one.

    `acknowledged` maps keys to their values and indexes, and `attempted` holds the value of every
    write that was sent. `newest` is the key and value of the last acknowledged write.
    """

    name: str
    client: FailoverClient
    interval: float = REQUEST_INTERVAL_SECONDS
    acknowledged: dict[str, tuple[str, int]] = {}
    attempted: dict[str, str] = {}
    newest: tuple[str, str] | None = None

    @property
    def done(self) -> int:
        """Returns the number of acknowledged writes."""
        return len(self.acknowledged)

    def run(self, stop: threading.Event) -> None:
        """Writes until `stop` is set, and ignores failed requests."""
        while not stop.is_set():
            try:
                self._write()
            except CONNECTION_ERRORS:
                stop.wait(REQUEST_INTERVAL_SECONDS)
            else:
                stop.wait(self.interval)
        self.client.close()

    def _write(self) -> None:
        number = len(self.attempted)
        key = f"load/{self.name}/{number}"
        value = f"value {number} of {self.name}"
        self.attempted[key] = value
        body = urlencode({"value": value}).encode()
        response = self.client.request("PUT", f"/v2/keys/{key}", {"Content-Type": FORM}, body)
        if response.status == 201:
            index = json.loads(response.body)["node"]["modifiedIndex"]
            self.acknowledged[key] = (value, index)
            self.newest = (key, value)


class Reader(msgspec.Struct):
    """Reads the last acknowledged write of each writer with `quorum=true`.

    A read fails only if it fails on every known member in a row. `failed` holds the errors of those
    reads, and `stale` holds the responses that lacked the acknowledged value.
    """

    client: FailoverClient
    writers: Sequence[Writer]
    done: int = 0
    failed: list[list[str]] = []
    stale: list[Response] = []

    def run(self, stop: threading.Event) -> None:
        """Reads until `stop` is set."""
        for writer in itertools.cycle(self.writers):
            if stop.is_set():
                break
            if writer.newest is not None:
                self._read(*writer.newest)
            stop.wait(REQUEST_INTERVAL_SECONDS)
        self.client.close()

    def _read(self, key: str, value: str) -> None:
        errors: list[str] = []
        for _ in range(len(self.client.ports)):
            try:
                response = self.client.request("GET", f"/v2/keys/{key}?quorum=true")
            except CONNECTION_ERRORS as failure:
                errors.append(repr(failure))
                continue
            if response.status < 500:
                self._check(response, value)
                return
            errors.append(repr(response))
        self.failed.append(errors)

    def _check(self, response: Response, value: str) -> None:
        self.done += 1
        if response.status != 200 or json.loads(response.body)["node"]["value"] != value:
            self.stale.append(response)


class Load(msgspec.Struct):
    """Holds all background clients of a test."""

    writers: Sequence[Writer]
    readers: Sequence[Reader] = ()

    @property
    def clients(self) -> list[Writer | Reader]:
        """Returns the writers and the readers."""
        return [*self.writers, *self.readers]

    def acknowledged(self) -> dict[str, tuple[str, int]]:
        """Returns the value and index of every acknowledged write, by key."""
        return {
            key: result
            for writer in self.writers
            for key, result in list(writer.acknowledged.items())
        }

    def wait_for(self, more: int, timeout: float = TIMEOUT_SECONDS) -> None:
        """Waits until every client has completed `more` further requests."""
        goals = [(client, client.done + more) for client in self.clients]

        def reached() -> bool:
            return all(client.done >= goal for client, goal in goals)

        wait_until(reached, f"{more} more requests per client", timeout)

    def assert_no_write_lost(self, servers: Iterable[Server]) -> None:
        """Asserts that each member has every acknowledged write, with its value and index."""
        acknowledged = self.acknowledged()
        attempted = {k: v for writer in self.writers for k, v in writer.attempted.items()}
        indexes = [index for _, index in acknowledged.values()]
        assert len(set(indexes)) == len(indexes), "two writes were given the same index"
        for server in servers:
            stored = list_keys(server, "load")
            wrong = {k: (v, stored.get(k)) for k, v in acknowledged.items() if stored.get(k) != v}
            assert not wrong, (
                f"{server.endpoint.name} lost {len(wrong)} of {len(acknowledged)}: {wrong}"
            )
            assert all(stored[key][0] == attempted[key] for key in stored.keys() & attempted.keys())

    def assert_reads_were_current(self) -> None:
        """Asserts that no quorum read failed or missed a write acknowledged before it."""
        assert [reader.failed for reader in self.readers if reader.failed] == []
        assert [reader.stale for reader in self.readers if reader.stale] == []


@contextmanager
def writing(
    servers: Sequence[Server], writers_each: int = 2, interval: float = REQUEST_INTERVAL_SECONDS
) -> Iterator[Load]:
    """Runs writers that are each bound to one member, for the duration of a `with` block."""
    run = next(_RUNS)
    writers = [
        Writer(
            f"{run}-{server.endpoint.name}-{number}",
            FailoverClient([server.port], WRITE_TIMEOUT_SECONDS),
            interval,
        )
        for server in servers
        for number in range(writers_each)
    ]
    with _running(Load(writers)) as load:
        yield load


@contextmanager
def failover_load(servers: Sequence[Server]) -> Iterator[Load]:
    """Runs one writer and one reader per server for the duration of a `with` block.

    Each client starts at its own server, knows all members, and fails over between them.
    """
    ports = [server.port for server in servers]
    clients = [[*ports[number:], *ports[:number]] for number in range(len(ports))]
    writers = [
        Writer(f"failover-{number}", AutoSyncClient(known, TIMEOUT_SECONDS))
        for number, known in enumerate(clients)
    ]
    readers = [Reader(AutoSyncClient(known, TIMEOUT_SECONDS), writers) for known in clients]
    with _running(Load(writers, readers)) as load:
        yield load


@contextmanager
def _running(load: Load) -> Iterator[Load]:
    stop = threading.Event()
    threads = [threading.Thread(target=client.run, args=(stop,)) for client in load.clients]
    for thread in threads:
        thread.start()
    try:
        yield load
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def fill(server: Server, directory: str, count: int, *, concurrency: int = 50) -> None:
    """Writes the keys 0 to `count` - 1 below `directory`, pipelined on `concurrency`
    connections."""
    body = b"value=x"
    connections = [server.connect() for _ in range(concurrency)]
    for number, connection in enumerate(connections):
        requests = [
            request_bytes("PUT", f"/v2/keys/{directory}/{key}", {"Content-Type": FORM}, body)
            for key in range(number, count, concurrency)
        ]
        connection.send(b"".join(requests))
    for number, connection in enumerate(connections):
        for _ in range(number, count, concurrency):
            assert connection.read("PUT").status in (200, 201)
        connection.close()
