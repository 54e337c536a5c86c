"""Runs v3 clients over gRPC in the background, and checks their guarantees.

Like etcd's own client, each of them fails over to another member when a call fails.
"""

import itertools
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import grpc

from tests.harness.clients.channels import open_channel
from tests.harness.clients.failover import REQUESTS_PER_SYNC
from tests.harness.clients.load import REQUEST_INTERVAL_SECONDS
from tests.harness.clients.v3_messages import types_of
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._protobuf.messages import (
    Event,
    KeyValue,
    LeaseGrantRequest,
    LeaseKeepAliveRequest,
    MemberListRequest,
    PutRequest,
    RangeRequest,
    WatchCreateRequest,
    WatchRequest,
)
from vard_http._protobuf.protobuf import Message, decode, encode

LEASE_TTL_SECONDS: Final = 5
"""Each LeaseHolder requests this TTL."""

END_MARKER: Final = b"load/last"
"""This key is written after all writers have stopped, so that watchers know when to stop."""


class Client:
    """A Client is connected to the first of `ports`, and moves to the next when a call fails.

    Every REQUESTS_PER_SYNC calls it refreshes `ports` from the member list.
    """

    def __init__(self, ports: Sequence[int]) -> None:
        self.ports = deque(ports)
        self.done = 0
        """Counts the operations that have completed."""
        self.violations: list[str] = []
        """Each entry describes a guarantee that the cluster broke."""
        self._calls = 0
        self._connect()

    def run(self, stop: threading.Event) -> None:
        """Calls `work` until `stop` is set, and ignores failed calls."""
        while not stop.is_set():
            with suppress(grpc.RpcError):
                self.work()
            stop.wait(REQUEST_INTERVAL_SECONDS)

    def work(self) -> None:
        """Performs one operation. Raises grpc.RpcError."""
        raise NotImplementedError

    def call(self, method: str, request: Message) -> Any:
        """Makes a unary call and returns its response. Raises grpc.RpcError."""
        self._calls += 1
        if self._calls % REQUESTS_PER_SYNC == 0:
            self.sync()
        (response,) = self.stream(method, request, TIMEOUT_SECONDS)
        return response

    def stream(self, method: str, request: Message, timeout: float | None) -> Iterator[Any]:
        """Sends one request and yields the responses. Raises grpc.RpcError."""
        response_type = types_of(f"etcdserverpb.{method}")[1]
        call = self._channel.stream_stream(f"/etcdserverpb.{method}")
        try:
            for data in call(iter((encode(request),)), timeout=timeout):
                yield decode(response_type, data)
        except grpc.RpcError:
            self._channel.close()
            self.ports.rotate(-1)
            self._connect()
            raise

    def _connect(self) -> None:
        self._channel = open_channel(self.ports[0])

    def sync(self) -> None:
        """Refreshes `ports` from the member list. Raises grpc.RpcError."""
        listed = self.call("Cluster/MemberList", MemberListRequest()).members
        ports = {urlsplit(url).port or 0 for member in listed for url in member.clientURLs}
        self.ports = deque([self.ports[0], *sorted(ports - {self.ports[0]})])


class Writer(Client):
    """Writes each key once, and records the revisions in `acknowledged`."""

    def __init__(self, ports: Sequence[int], name: str) -> None:
        super().__init__(ports)
        self._keys = (b"load/%b/%d" % (name.encode(), number) for number in itertools.count())
        self.acknowledged: dict[bytes, int] = {}
        self.newest = b""

    def work(self) -> None:
        key = next(self._keys)
        self.acknowledged[key] = self.call("KV/Put", PutRequest(key=key)).header.revision
        self.newest = key
        self.done += 1

    def write_end_marker(self) -> bool:
        """Writes END_MARKER, and returns whether the write was acknowledged."""
        try:
            self.call("KV/Put", PutRequest(key=END_MARKER))
        except grpc.RpcError:
            return False
        return True


class Reader(Client):
    """Reads the last acknowledged key of each writer.

    A read fails only if it fails on every known member in a row.
    """

    def __init__(self, ports: Sequence[int], writers: Sequence[Writer]) -> None:
        super().__init__(ports)
        self._writers = itertools.cycle(writers)

    def work(self) -> None:
        key = next(self._writers).newest
        errors = []
        for _ in range(len(self.ports)):
            try:
                response = self.call("KV/Range", RangeRequest(key=key or b"none"))
            except grpc.RpcError as error:
                errors.append(repr(error))
                continue
            self.done += 1
            if key and not response.count:
                self.violations.append(f"{key!r} is missing")
            return
        self.violations.append(f"all members failed: {errors}")


class LeaseHolder(Client):
    """Keeps a lease alive, and checks that it never expires before its TTL."""

    def __init__(self, ports: Sequence[int]) -> None:
        super().__init__(ports)
        self._lease = 0
        self._renewed = 0.0

    def work(self) -> None:
        sent_at = time.monotonic()
        if not self._lease:
            self._lease = self.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=LEASE_TTL_SECONDS)).ID
        elif not self.call("Lease/LeaseKeepAlive", LeaseKeepAliveRequest(ID=self._lease)).TTL:
            self._lease = 0
            held = time.monotonic() - self._renewed
            if held < LEASE_TTL_SECONDS:
                self.violations.append(f"a lease of {LEASE_TTL_SECONDS} s ended after {held:.1f} s")
        self._renewed = sent_at
        self.done += 1
        time.sleep(LEASE_TTL_SECONDS / 20)


class Watcher(Client):
    """Watches all writes up to END_MARKER, and resumes after the last revision it saw."""

    def __init__(self, ports: Sequence[int]) -> None:
        super().__init__(ports)
        self.seen: list[tuple[bytes, int]] = []
        """Holds the key and revision of each event, in the order received."""
        self.finished = False

    def work(self) -> None:
        if self.finished:
            return
        self.sync()
        start = self.seen[-1][1] + 1 if self.seen else 1
        create = WatchCreateRequest(key=b"load/", range_end=b"load0", start_revision=start)
        for response in self.stream("Watch/Watch", WatchRequest(create_request=create), None):
            for event in response.events:
                kv = decode(KeyValue, decode(Event, event).kv or b"")
                self.seen.append((kv.key, kv.mod_revision))
                if kv.key == END_MARKER:
                    self.finished = True
                    return
                if len(self.seen) % 100 == 0:
                    self.sync()


class Load(NamedTuple):
    """Holds all background clients of a test."""

    writers: Sequence[Writer]
    readers: Sequence[Reader]
    lease_holders: Sequence[LeaseHolder]
    watchers: Sequence[Watcher]

    @property
    def working(self) -> Sequence[Client]:
        """Returns all clients except the watchers."""
        return [*self.writers, *self.readers, *self.lease_holders]

    def wait_for(self, more: int) -> None:
        """Waits until every client except the watchers has completed `more` further operations."""
        goals = [(client, client.done + more) for client in self.working]
        wait_until(
            lambda: all(client.done >= goal for client, goal in goals),
            f"{more} more requests per client",
        )

    def assert_no_violations(self) -> None:
        """Asserts that no client saw a violation and no watcher missed a write. Call it last."""
        assert [violation for client in self.working for violation in client.violations] == []
        acknowledged = {
            key: revision
            for writer in self.writers
            for key, revision in writer.acknowledged.items()
        }
        for watcher in self.watchers:
            revisions = [revision for _, revision in watcher.seen]
            assert revisions == sorted(set(revisions))
            assert acknowledged.items() <= dict(watcher.seen).items()


@contextmanager
def failover_load_v3(servers: Sequence[Server]) -> Iterator[Load]:
    """Runs one client of each kind per server for the duration of a `with` block."""
    ports = [server.port for server in servers]
    port_orders = [[*ports[number:], *ports[:number]] for number in range(len(ports))]
    writers = [Writer(order, str(number)) for number, order in enumerate(port_orders)]
    load = Load(
        writers,
        [Reader(order, writers) for order in port_orders],
        [LeaseHolder(order) for order in port_orders],
        [Watcher(order) for order in port_orders],
    )
    stop = threading.Event()
    stop_watching = threading.Event()
    working = _start_threads(load.working, stop)
    watching = _start_threads(load.watchers, stop_watching)
    try:
        yield load
    finally:
        stop.set()
        for thread in working:
            thread.join()
        try:
            wait_until(writers[0].write_end_marker, "the end marker is written")
            wait_until(lambda: all(watcher.finished for watcher in load.watchers), "watches end")
        finally:
            stop_watching.set()
        for thread in watching:
            thread.join(TIMEOUT_SECONDS)


def _start_threads(clients: Sequence[Client], stop: threading.Event) -> list[threading.Thread]:
    threads = [threading.Thread(target=client.run, args=(stop,), daemon=True) for client in clients]
    for thread in threads:
        thread.start()
    return threads
