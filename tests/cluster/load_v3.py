"""Clients of the v3 API over gRPC, who go on to another member if one fails, as etcd's own do."""

from __future__ import annotations

import itertools
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final, NamedTuple
from urllib.parse import urlsplit

import grpc

from tests.cluster.client import wait_until
from tests.cluster.load import ROAMING_PATIENCE
from tests.cluster.roaming import SYNC_EVERY
from tests.conformance.v3client import types_of
from tests.harness.processes import Server
from tests.harness.timeouts import PATIENCE
from vard_http.v3.pb.messages import (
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
from vard_http.v3.pb.protobuf import Message, decode, encode

PAUSE: Final = 0.02
"""Seconds between two things that a client does, so that members can start beside the load."""

TTL: Final = 5
"""Seconds of a lease."""

LAST: Final = b"load/last"
"""Written when all writers have ended."""


class Client:
    """Keeps one connection, to the first of `ports`. If a call fails, the next one is the first.

    Every SYNC_EVERY calls it takes over the members that the one in use lists.
    """

    def __init__(self, ports: Sequence[int]) -> None:
        self.ports = deque(ports)
        self.done = 0
        """What it counts of its work."""
        self.faults: list[str] = []
        """What should not have happened."""
        self._calls = 0
        self._connect()

    def run(self, stop: threading.Event) -> None:
        """Work until told to stop, through whatever happens to the members."""
        while not stop.is_set():
            with suppress(grpc.RpcError):
                self.work()
            stop.wait(PAUSE)

    def work(self) -> None:
        """Do one thing. Raises grpc.RpcError."""
        raise NotImplementedError

    def call(self, method: str, request: Message) -> Any:
        """The one answer to a request. Raises grpc.RpcError."""
        self._calls += 1
        if self._calls % SYNC_EVERY == 0:
            self.sync()
        (answer,) = self.stream(method, request, ROAMING_PATIENCE)
        return answer

    def stream(self, method: str, request: Message, timeout: float | None) -> Iterator[Any]:
        """All that is answered. Raises grpc.RpcError."""
        kind = types_of(f"etcdserverpb.{method}")[1]
        call = self._channel.stream_stream(f"/etcdserverpb.{method}")
        try:
            for data in call(iter((encode(request),)), timeout=timeout):
                yield decode(kind, data)
        except grpc.RpcError:
            self._channel.close()
            self.ports.rotate(-1)
            self._connect()
            raise

    def _connect(self) -> None:
        # Otherwise grpcio remembers of a port that nobody answered, and waits before it asks again.
        options = [("grpc.use_local_subchannel_pool", 1)]
        self._channel = grpc.insecure_channel(f"127.0.0.1:{self.ports[0]}", options)

    def sync(self) -> None:
        """Take over the members that the one in use lists. Raises grpc.RpcError."""
        listed = self.call("Cluster/MemberList", MemberListRequest()).members
        ports = {urlsplit(url).port or 0 for member in listed for url in member.clientURLs}
        self.ports = deque([self.ports[0], *sorted(ports - {self.ports[0]})])


class Writer(Client):
    """Writes each key once; `promised` has the revisions of what was acknowledged."""

    def __init__(self, ports: Sequence[int], name: str) -> None:
        super().__init__(ports)
        self._keys = (b"load/%b/%d" % (name.encode(), number) for number in itertools.count())
        self.promised: dict[bytes, int] = {}
        self.newest = b""

    def work(self) -> None:
        self.write(next(self._keys))
        self.done += 1

    def write(self, key: bytes) -> None:
        """Write a key, once. Raises grpc.RpcError."""
        self.promised[key] = self.call("KV/Put", PutRequest(key=key)).header.revision
        self.newest = key


class Reader(Client):
    """Reads what writers were promised last.

    A read fails if all members that the reader knows fail it, one after the other.
    """

    def __init__(self, ports: Sequence[int], writers: Sequence[Writer]) -> None:
        super().__init__(ports)
        self._writers = itertools.cycle(writers)

    def work(self) -> None:
        key, said = next(self._writers).newest, []
        for _ in range(len(self.ports)):
            try:
                answer = self.call("KV/Range", RangeRequest(key=key or b"none"))
            except grpc.RpcError as error:
                said.append(repr(error))
                continue
            self.done += 1
            if key and not answer.count:
                self.faults.append(f"{key!r} is not there")
            return
        self.faults.append(f"nobody answers: {said}")


class Holder(Client):
    """Keeps a lease alive; one has ended early if its time since the last answer was not over."""

    def __init__(self, ports: Sequence[int]) -> None:
        super().__init__(ports)
        self._lease = 0
        self._renewed = 0.0

    def work(self) -> None:
        asked = time.monotonic()
        if not self._lease:
            self._lease = self.call("Lease/LeaseGrant", LeaseGrantRequest(TTL=TTL)).ID
        elif not self.call("Lease/LeaseKeepAlive", LeaseKeepAliveRequest(ID=self._lease)).TTL:
            self._lease, held = 0, time.monotonic() - self._renewed
            if held < TTL:
                self.faults.append(f"a lease of {TTL} s ended after {held:.1f} s")
        self._renewed = asked
        self.done += 1
        time.sleep(TTL / 20)


class Watcher(Client):
    """Watches all that is written, each time from the revision after the last one that it saw.

    It can be stopped once it has seen LAST.
    """

    def __init__(self, ports: Sequence[int]) -> None:
        super().__init__(ports)
        self.seen: list[tuple[bytes, int]] = []
        """Keys and their revisions, as the events came."""

    def work(self) -> None:
        self.sync()
        start = self.seen[-1][1] + 1 if self.seen else 1
        create = WatchCreateRequest(key=b"load/", range_end=b"load0", start_revision=start)
        for response in self.stream("Watch/Watch", WatchRequest(create_request=create), None):
            for event in response.events:
                kv = decode(KeyValue, decode(Event, event).kv or b"")
                self.seen.append((kv.key, kv.mod_revision))
                if kv.key == LAST:
                    return
                if len(self.seen) % 100 == 0:
                    self.sync()


class Load(NamedTuple):
    """All clients of a test."""

    writers: Sequence[Writer]
    readers: Sequence[Reader]
    holders: Sequence[Holder]
    watchers: Sequence[Watcher]

    @property
    def working(self) -> Sequence[Client]:
        """All but the watchers."""
        return [*self.writers, *self.readers, *self.holders]

    def wait_for(self, more: int) -> None:
        """Wait until each of these has done `more` further things."""
        goals = [(client, client.done + more) for client in self.working]
        wait_until(lambda: all(client.done >= goal for client, goal in goals), f"{more} more")

    def assert_served(self) -> None:
        """Once it has ended: what was promised was kept."""
        assert [fault for client in self.working for fault in client.faults] == []
        promised = {key: at for writer in self.writers for key, at in writer.promised.items()}
        for watcher in self.watchers:
            revisions = [revision for _, revision in watcher.seen]
            assert revisions == sorted(set(revisions))
            assert promised.items() <= dict(watcher.seen).items()


@contextmanager
def roaming(servers: Sequence[Server]) -> Iterator[Load]:
    """A client of each kind that begins at each of `servers`, for the length of a `with` block."""
    ports = [server.port for server in servers]
    known = [[*ports[number:], *ports[:number]] for number in range(len(ports))]
    writers = [Writer(each, str(number)) for number, each in enumerate(known)]
    load = Load(
        writers,
        [Reader(each, writers) for each in known],
        [Holder(each) for each in known],
        [Watcher(each) for each in known],
    )
    stop = threading.Event()
    watching, working = (
        [threading.Thread(target=client.run, args=(stop,), daemon=True) for client in clients]
        for clients in (load.watchers, load.working)
    )
    for thread in watching + working:
        thread.start()
    try:
        yield load
    finally:
        stop.set()
        for thread in working:
            thread.join()
        writers[0].write(LAST)
        for thread in watching:
            thread.join(PATIENCE)
