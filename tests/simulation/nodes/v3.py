"""Clients of the v3 API. Revisions put all that they see into one order, which the log decides: so
an answer is right if the log has it, and a client sees no revision older than any that was told
before it asked.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING, Any, Final

from tests.simulation.durability import require
from tests.simulation.nodes.host import Host, Process
from tests.simulation.nodes.oracle import encode_outcome
from tests.simulation.nodes.watchers import ROUND_TRIP, WatchingClient
from tests.unit.v3.mvcc.outcomes import finished
from vard_http.replica import ServerReplica
from vard_http.v3.mvcc.errors import UNAVAILABLE, UNKNOWN, StatusError
from vard_http.v3.mvcc.pending import PendingResponse
from vard_http.v3.mvcc.watch_stream import WatchStream
from vard_http.v3.pb.messages import (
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
from vard_http.v3.pb.protobuf import Message

if TYPE_CHECKING:
    from tests.simulation.nodes.world import World

KEYS: Final = (b"a", b"b", b"c", b"d")
ALL: Final = b"\0"

ResponseCallback = Callable[[Any], None]


class V3Clients:
    """`told` is the highest revision that any client has been told of."""

    def __init__(self, world: World) -> None:
        self.max_revision = 1
        self._world = world
        self._number = 0

    def act(self, number: int, chance: Random) -> None:
        """One request at a host that is up."""
        host = self._world.random_host(chance)
        if host is None:
            return
        if chance.random() < 0.25:
            self._read(host)
            return
        self.write(host, self._random_write(number, chance))

    def _random_write(self, number: int, chance: Random) -> Message:
        one, other = chance.sample(KEYS, 2)
        value = b"v%d" % number
        put, delete = PutRequest(one, value, prev_kv=bool(number % 2)), DeleteRangeRequest(other)
        roll = chance.random()
        if roll < 0.3:
            return put
        if roll < 0.4:
            return DeleteRangeRequest(one, range_end=b"z", prev_kv=True)
        if roll < 0.5:
            return CompactionRequest(max(0, self.max_revision - chance.randrange(1, 5)))
        compare = Compare(target=CompareTarget.CREATE, key=one, create_revision=0)
        both = [RequestOp(request_put=put), RequestOp(request_delete_range=delete)]
        also = [*both, RequestOp(request_range=RangeRequest(ALL, ALL))]
        return TxnRequest([compare], both, also)

    def write(
        self, host: Host, request: Message, on_response: ResponseCallback = lambda _: None
    ) -> None:
        """`on_response` gets the answer, None if it leaves open what happened."""
        self._number += 1
        by, floor = str(self._number), self.max_revision

        def start(process: Process, done: ResponseCallback) -> None:
            try:
                process.v3.propose(request, by, lambda answer: done(finished(answer)))
            except StatusError as error:
                done(error)

        def done(process: Process, answer: Message | StatusError) -> None:
            if isinstance(answer, StatusError) and answer.code in (UNAVAILABLE, UNKNOWN):
                on_response(None)
                return
            expected = self._world.reference.v3.responses.get(by)
            told = encode_outcome(answer)
            require(told == expected, "output_correct", f"{told!r}, the log has {expected!r}")
            if not isinstance(answer, StatusError):
                self._check_revision(process, floor, answer)
            on_response(answer)

        self.send(host, f"is asked for {type(request).__name__} {by}", start, done, on_response)

    def _read(self, host: Host) -> None:
        """All keys, of the newest revision that there is."""
        floor = self.max_revision
        request = RangeRequest(ALL, ALL)

        def start(process: Process, done: ResponseCallback) -> None:
            def confirmed(error: StatusError | None) -> None:
                done(error or finished(process.v3.store.range(request)))

            process.v3.read(confirmed)

        def done(process: Process, answer: Any) -> None:
            if isinstance(answer, StatusError):
                return
            self._check_revision(process, floor, answer)
            expected = self._world.reference.v3.keys[answer.header.revision]
            require(answer.kvs == expected, "linearizable", f"{answer.kvs}, not {expected}")
            self._world.schedule.count("v3 read")

        self.send(host, "is asked for all keys of v3", start, done)

    def send(
        self,
        host: Host,
        what: str,
        start: Callable[[Process, ResponseCallback], None],
        done: Callable[[Process, Any], None],
        on_response: ResponseCallback = lambda _: None,
    ) -> None:
        """As clients.Clients.send; `on_response` gets None if the connection breaks."""
        process = host.process
        assert process is not None

        def answered(answer: Any) -> None:
            process.observe()
            done(process, answer)

        self._world.clients.send(host, what, start, answered, lambda: on_response(None))

    def _check_revision(self, process: Process, floor: int, answer: Any) -> None:
        revision = answer.header.revision
        require(revision >= floor, "linearizable", f"revision {revision} after {floor}")
        later = process.loop.now - self._world.scheduler.now
        self._world.scheduler.after(later, self._record_revision, revision)

    def _record_revision(self, revision: int) -> None:
        self.max_revision = max(self.max_revision, revision)


class RevisionWatcher(WatchingClient):
    """Watches all keys of v3: each revision is told whole, once, and after the one before it.

    At times it takes nothing for a while.
    """

    busy = False

    def __init__(self, name: str, world: World, chance: Random) -> None:
        super().__init__(name, world, chance, stream=True)
        self.seen = 1

    @property
    def is_complete(self) -> bool:
        return self.seen == self._world.reference.v3.revision

    def _start_watch(self, process: Process, node: ServerReplica, connection: int) -> None:
        self.busy = False
        create = WatchCreateRequest(ALL, ALL, self.seen + 1)
        WatchStream(process.v3.hub, self, 1 << 20).receive(WatchRequest(create_request=create))
        process.v3.catch_up()

    def accepts(self, size: int) -> bool:
        return not self.busy

    def send_pending(self, response: PendingResponse) -> None:
        self.send(finished(response))

    def send(self, response: WatchResponse, _: Sequence[bytes] = ()) -> None:
        """Take what a member tells (mvcc.watcher.WatchClient)."""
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
            self._world.scheduler.after(20 * ROUND_TRIP, self._resume, process)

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
            told, events = events[: len(expected)], events[len(expected) :]
            wanted = f"{self.name} is told {told}, revision {self.seen} is {expected}"
            require(bool(expected) and told == expected, "watch_complete", wanted)
            self._world.schedule.count("watched revision")
