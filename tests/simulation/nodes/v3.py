"""Simulates v3 clients and watchers.

Revisions put all v3 operations into the order of the log, so no search is needed to check
linearizability. A response is correct if it matches the log, and if its revision is not older than
any revision that a client had received before the request was sent.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING, Any, Final

from tests.simulation.durability import require
from tests.simulation.nodes.host import Host, Process
from tests.simulation.nodes.oracle import encode_outcome
from tests.simulation.nodes.watchers import ROUND_TRIP_MICROSECONDS, WatchingClient
from tests.unit.statemachine.mvcc.outcomes import finished
from vard_http.pb.messages import (
    CompactionRequest,
    Compare,
    CompareTarget,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from vard_http.pb.protobuf import Message
from vard_http.replica import ServerReplica
from vard_http.statemachine.mvcc.errors import UNAVAILABLE, UNKNOWN, StatusError
from vard_http.statemachine.mvcc.reads.pending import PendingResponse
from vard_http.statemachine.mvcc.watch.watch_stream import WatchStream

if TYPE_CHECKING:
    from tests.simulation.nodes.world import World

KEYS: Final = (b"a", b"b", b"c", b"d")
ALL: Final = b"\0"

ResponseCallback = Callable[[Any], None]


class V3Clients:
    """Sends v3 requests. `max_revision` is the highest revision received so far."""

    def __init__(self, world: World) -> None:
        self.max_revision = 1
        self._world = world
        self._number = 0

    def act(self, number: int, rng: Random) -> None:
        """Sends one random request to a running host."""
        host = self._world.random_host(rng)
        if host is None:
            return
        if rng.random() < 0.25:
            self._read(host)
            return
        self.write(host, self._random_write(number, rng))

    def _random_write(self, number: int, rng: Random) -> Message:
        key, other_key = rng.sample(KEYS, 2)
        value = b"v%d" % number
        put = PutRequest(key, value, prev_kv=bool(number % 2))
        delete = DeleteRangeRequest(other_key)
        roll = rng.random()
        if roll < 0.3:
            return put
        if roll < 0.4:
            return DeleteRangeRequest(key, range_end=b"z", prev_kv=True)
        if roll < 0.5:
            return CompactionRequest(max(0, self.max_revision - rng.randrange(1, 5)))
        compare = Compare(target=CompareTarget.CREATE, key=key, create_revision=0)
        on_success = [RequestOp(request_put=put), RequestOp(request_delete_range=delete)]
        on_failure = [*on_success, RequestOp(request_range=RangeRequest(ALL, ALL))]
        return TxnRequest([compare], on_success, on_failure)

    def write(
        self, host: Host, request: Message, on_response: ResponseCallback = lambda _: None
    ) -> None:
        """Sends a write. `on_response` gets the response, or None if the outcome is unknown."""
        self._number += 1
        by = str(self._number)
        min_revision = self.max_revision

        def start(process: Process, done: ResponseCallback) -> None:
            try:
                process.v3.propose(request, by, lambda response: done(finished(response)))
            except StatusError as error:
                done(error)

        def done(process: Process, response: Message | StatusError) -> None:
            if isinstance(response, StatusError) and response.code in (UNAVAILABLE, UNKNOWN):
                on_response(None)
                return
            expected = self._world.reference.v3.responses.get(by)
            received = encode_outcome(response)
            require(
                received == expected, "output_correct", f"{received!r}, the log has {expected!r}"
            )
            if not isinstance(response, StatusError):
                self._check_revision(process, min_revision, response)
            on_response(response)

        self.send(host, f"receives {type(request).__name__} {by}", start, done, on_response)

    def _read(self, host: Host) -> None:
        """Reads all keys linearizably."""
        min_revision = self.max_revision
        request = RangeRequest(ALL, ALL)

        def start(process: Process, done: ResponseCallback) -> None:
            def confirmed(error: StatusError | None) -> None:
                done(error or finished(process.v3.store.range(request)))

            process.v3.read(confirmed)

        def done(process: Process, response: Any) -> None:
            if isinstance(response, StatusError):
                return
            self._check_revision(process, min_revision, response)
            expected = self._world.reference.v3.keys[response.header.revision]
            require(response.kvs == expected, "linearizable", f"{response.kvs}, not {expected}")
            self._world.schedule.count("v3 read")

        self.send(host, "receives a Range of all keys", start, done)

    def send(
        self,
        host: Host,
        description: str,
        start: Callable[[Process, ResponseCallback], None],
        done: Callable[[Process, Any], None],
        on_response: ResponseCallback = lambda _: None,
    ) -> None:
        """Works like `clients.Clients.send`. `on_response` gets None if the connection breaks."""
        process = host.process
        assert process is not None

        def on_done(response: Any) -> None:
            process.observe()
            done(process, response)

        self._world.clients.send(host, description, start, on_done, lambda: on_response(None))

    def _check_revision(self, process: Process, min_revision: int, response: Any) -> None:
        revision = response.header.revision
        require(
            revision >= min_revision, "linearizable", f"revision {revision} after {min_revision}"
        )
        delay = process.loop.now - self._world.scheduler.now
        self._world.scheduler.after(delay, self._record_revision, revision)

    def _record_revision(self, revision: int) -> None:
        self.max_revision = max(self.max_revision, revision)


class RevisionWatcher(WatchingClient):
    """Checks that it receives each v3 revision completely, once and in order.

    It occasionally stops reading for a while, to exercise backpressure.
    """

    busy = False

    def __init__(self, name: str, world: World, rng: Random) -> None:
        super().__init__(name, world, rng, stream=True)
        self.seen = 1

    @property
    def is_complete(self) -> bool:
        return self.seen == self._world.reference.v3.revision

    def _start_watch(self, process: Process, replica: ServerReplica, connection: int) -> None:
        self.busy = False
        create = WatchCreateRequest(ALL, ALL, self.seen + 1)
        WatchStream(process.v3.hub, self, 1 << 20).receive(WatchRequest(create_request=create))
        process.v3.catch_up()

    def accepts(self, size: int) -> bool:
        return not self.busy

    def send_pending(self, response: PendingResponse) -> None:
        self.send(finished(response))

    def send(self, response: WatchResponse, _: Sequence[bytes] = ()) -> None:
        """Receives a response from the member's watch stream."""
        process = self._process
        if process is None or process.loop.dead:
            return
        try:
            process.observe()
            self._check_response(response)
        except Exception as error:
            self._world.violated(error)
        if response.canceled:
            self._watch_again(process, self._connections)
        elif response.events and self._rng.random() < 0.1:
            self.busy = True
            self._world.scheduler.after(20 * ROUND_TRIP_MICROSECONDS, self._resume, process)

    def _resume(self, process: Process) -> None:
        self.busy = False
        if not process.loop.dead:
            process.loop.run_now(process.v3.catch_up)

    def _check_response(self, response: WatchResponse) -> None:
        if response.compact_revision:
            require(self.seen < response.compact_revision, "watch_complete", response)
            self.seen = response.compact_revision
            self._world.schedule.count("watch compacted")
        events = list(response.events)
        while events:
            self.seen += 1
            expected = self._world.reference.v3.events.get(self.seen, [])
            received = events[: len(expected)]
            events = events[len(expected) :]
            detail = f"{self.name} received {received}, revision {self.seen} is {expected}"
            require(bool(expected) and received == expected, "watch_complete", detail)
            self._world.schedule.count("watched revision")
