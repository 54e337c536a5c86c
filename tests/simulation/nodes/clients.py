"""Simulates v2 clients, and records their operations for the linearizability check."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Final

import msgspec

from tests.simulation.durability import require
from tests.simulation.nodes.host import Host, Process
from tests.simulation.nodes.register import KINDS, Input, Output, output_of, step
from tests.verification.linearizability import Operation, Undecided, check
from vard_http.replica import ReplicaError
from vard_http.statemachine.v2 import (
    Command,
    Create,
    Delete,
    Event,
    Set,
    StoreError,
    added_bytes,
    errors,
)

if TYPE_CHECKING:
    from tests.simulation.nodes.world import World

KEYS: Final = (b"/1/a", b"/1/b", b"/1/dir/c")
QUEUE: Final = b"/1/queue"
NANOSECONDS_PER_MILLISECOND: Final = 1_000_000
LARGE_VALUE_BYTES: Final = 70_000
SEARCH_LIMIT: Final = 20_000
"""The linearizability check gives up on a history when its search reaches this limit."""
NO_SPACE: Final = StoreError(errors.RAFT_INTERNAL, b"no space", 0)
"""The response to a write that the quota rejected before it was proposed."""

Response = Event | StoreError | ReplicaError | None
Callback = Callable[[Response], None]


class Request(msgspec.Struct, eq=False):
    """Waits for its response. `on_lost` is called if its connection breaks."""

    process: Process
    description: str
    on_lost: Callable[[], None]


class Clients:
    """Sends requests to random hosts. `open` lists the requests without a response yet."""

    def __init__(self, world: World) -> None:
        self.open: list[Request] = []
        self.history: list[Operation[Input, Output]] = []
        self.completed = 0
        self.reads = 0
        self._world = world
        self._known: dict[bytes, bytes] = {}
        self._large_fraction = world.stream("sizes").choice((0.01, 0.01, 0.2))
        """This fraction of the written values is large."""

    def act(self, number: int, rng: Random) -> None:
        """Sends one random request to a running host."""
        host = self._world.random_host(rng)
        if host is None:
            return
        roll = rng.random()
        if roll < 0.8:
            self._random_register_operation(number, rng, host)
        else:
            self._background_write(number, rng, host, roll)

    def _random_register_operation(self, number: int, rng: Random, host: Host) -> None:
        path = rng.choice(KEYS)
        kind = rng.choices(KINDS, (4, 1, 3, 1, 1, 5))[0]
        value = b"v%d" % number
        if rng.random() < self._large_fraction:
            value += b" " * LARGE_VALUE_BYTES
        self.use_register(host, path, Input(kind, value, self._known.get(path, b"v1")))

    def _background_write(self, number: int, rng: Random, host: Host, roll: float) -> None:
        """Sends an unrecorded write: a key with a TTL, an in-order key or a recursive delete."""
        process = host.process
        assert process is not None
        now = process.loop.time_ns()
        command: Set | Create | Delete
        if roll < 0.9:
            ttl = rng.randrange(300, 2500) * NANOSECONDS_PER_MILLISECOND
            path = b"/1/ttl/%d" % (number % 4)
            command = Set(now, path, b"t%d" % number, expires=now + ttl)
        elif roll < 0.98:
            command = Create(now, QUEUE, b"q%d" % number, in_order=True)
        else:
            command = Delete(now, QUEUE, recursive=True)
        description = f"receives {type(command).__name__} {command.path.decode()}"
        self.send(host, description, lambda process, done: _propose(process, command, done))

    def use_register(
        self,
        host: Host,
        path: bytes,
        input: Input,
        on_output: Callable[[Output | None], None] = lambda _: None,
    ) -> None:
        """Reads or writes the key `path`. `on_output` gets the output, or None if there is none."""
        invoked = self._world.scheduler.now

        def done(response: Response) -> None:
            process = request.process
            if isinstance(response, ReplicaError):
                record_unknown()
                return
            require(response is not None, "output_correct", f"no response for {path!r}")
            assert response is not None
            if response is NO_SPACE:
                on_output(None)
                return
            output = _read_output(response) if input.kind == "read" else output_of(response)
            if isinstance(response, Event) and input.kind != "read":
                process.observe()
                self._world.reference.check_response(response)
            if output[0] == "done":
                self._known[path] = (output[1] or b"") if input.kind == "read" else input.value
            self.history.append(Operation(path, invoked, process.loop.now, input, output))
            self.reads += input.kind == "read"
            on_output(output)

        def record_unknown() -> None:
            if input.kind != "read":
                self.history.append(Operation(path, invoked, None, input, None))
            on_output(None)

        def start(process: Process, done: Callback) -> None:
            if input.kind == "read":
                _read(process, path, done)
            else:
                _propose(process, input.command(path, process.loop.time_ns()), done)

        description = f"receives {input.kind} {path.decode()} ({input.value[:9]!r})"
        request = self.send(host, description, start, done, record_unknown)

    def send(
        self,
        host: Host,
        description: str,
        start: Callable[[Process, Callback], None],
        done: Callback = lambda _: None,
        on_lost: Callable[[], None] = lambda: None,
    ) -> Request:
        """Tracks a request, and calls `start` in the process on `host` to execute it."""
        process = host.process
        assert process is not None
        request = Request(process, description, on_lost)
        self.open.append(request)
        self._world.trace(host.name, description)

        def on_response(response: Response) -> None:
            try:
                self._on_response(request, response, done)
            except Exception as error:
                self._world.violated(error)

        process.loop.run_now(self._start, process, start, on_response)
        return request

    def _start(
        self, process: Process, start: Callable[[Process, Callback], None], done: Callback
    ) -> None:
        if process.replica is not None:
            start(process, done)

    def _on_response(self, request: Request, response: Response, done: Callback) -> None:
        process = request.process
        # The quota rejects a request before anything is written, so that may follow a failure.
        final = not process.failed or response is NO_SPACE
        require(final, "write_errors_are_final", f"a response after a write error: {response}")
        if process.loop.dead:
            return
        process.crash_if_at("before a response")
        require(request in self.open, "responded_once", request.description)
        self.open.remove(request)
        self.completed += 1
        if self._world.is_tracing:
            self._world.trace(
                process.host.name,
                f"responds with {_describe(response)}",
                f"it {request.description}",
            )
        done(response)

    def on_process_ended(self, process: Process) -> None:
        """Breaks the connections of all requests to `process`."""
        broken = [request for request in self.open if request.process is process]
        self.open = [request for request in self.open if request.process is not process]
        for request in broken:
            request.on_lost()

    def check(self) -> None:
        """Checks that the history of each key is linearizable (Verdi's EndToEndLinearizability)."""
        try:
            violation = check(self.history, None, step, limit=SEARCH_LIMIT)
        except Undecided:
            self._world.schedule.count("undecided history")
            return
        require(violation is None, "linearizable", violation)


def _read_output(response: Event | StoreError) -> Output:
    if isinstance(response, Event) and response.node is not None:
        return "done", response.node.value
    return output_of(response)


def _describe(response: Response) -> str:
    if not isinstance(response, Event):
        return str(response)
    value = b"nothing" if response.node is None else response.node.value
    return f"{response.action} at index {response.index}: {value!r:.20}"


def _propose(process: Process, command: Command, done: Callback) -> None:
    """Proposes `command` unless the quota rejects it, as the v2 API does."""
    assert process.replica is not None
    if not process.replica.quota.rejects(added_bytes(command)):
        process.replica.propose(command, done)
    else:
        process.world.schedule.count("write rejected by quota")
        process.loop.call_soon(done, NO_SPACE)


def _read(process: Process, path: bytes, done: Callback) -> None:
    """Reads `path` after the leader's confirmation, as the v2 API does for a quorum read."""
    replica = process.replica
    assert replica is not None

    def confirmed(error: ReplicaError | None) -> None:
        if error is not None:
            done(error)
            return
        try:
            done(replica.store.get(path, now=process.loop.time_ns()))
        except StoreError as rejection:
            done(rejection)

    replica.read(confirmed)
