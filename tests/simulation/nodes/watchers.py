"""Simulates v2 watchers, which must get every event in order even across reconnects."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from tests.simulation.durability import require
from tests.simulation.nodes.host import Process
from tests.simulation.nodes.oracle import visible_fields
from vard_http.replica import ServerReplica
from vard_http.statemachine.v2 import Event, Watcher

if TYPE_CHECKING:
    from tests.simulation.nodes.world import World

USER_KEYS_ROOT: Final = b"/1"
ROUND_TRIP_MICROSECONDS: Final = 1_500


class WatchingClient:
    """Waits for the next event of any user key, or for all of them with `stream`.

    If its connection breaks, it resumes on a random host.
    """

    def __init__(self, name: str, world: World, rng: Random, *, stream: bool) -> None:
        self.name = name
        self.seen = 0
        self.stream = stream
        self._world = world
        self._rng = rng
        self._since = 1
        self._process: Process | None = None
        self._watcher: Watcher | None = None
        self._connections = 0

    @property
    def is_complete(self) -> bool:
        """Returns whether it has received every committed event."""
        return self.seen == len(self._world.reference.events)

    def connect(self) -> None:
        """Starts to watch on a random host, now or as soon as one is running."""
        host = self._world.random_host(self._rng)
        if host is None or host.process is None or host.replica is None:
            self._reconnect_later()
            return
        self._process = host.process
        self._connections += 1
        self._process.loop.run_now(self._watch, self._process, self._connections)

    def on_process_ended(self, process: Process) -> None:
        """Reconnects later if the watch was on `process`."""
        if self._process is process:
            self._process = None
            self._reconnect_later()

    def _reconnect_later(self) -> None:
        self._world.scheduler.after(
            20 * ROUND_TRIP_MICROSECONDS, self._reconnect, self._connections
        )

    def _reconnect(self, connection: int) -> None:
        if self._process is None and connection == self._connections:
            self.connect()

    def _watch_again(self, process: Process, connection: int) -> None:
        if connection == self._connections and not process.loop.dead:
            process.loop.run_now(self._watch, process, connection)

    def _watch(self, process: Process, connection: int) -> None:
        replica = process.replica
        if replica is None or connection != self._connections:
            self.on_process_ended(process)
            return
        self._start_watch(process, replica, connection)

    def _start_watch(self, process: Process, replica: ServerReplica, connection: int) -> None:
        def deliver(event: Event) -> bool:
            try:
                self._check_event(process, event)
            except Exception as error:
                self._world.violated(error)
            # A stream that was served from the history ends after that event (v2 contract 10.3).
            if not self.stream or self._watcher is None:
                delay = process.loop.now - self._world.scheduler.now + ROUND_TRIP_MICROSECONDS
                self._world.scheduler.after(delay, self._watch_again, process, connection)
            return True

        self._watcher = None
        watcher = replica.store.watch(
            USER_KEYS_ROOT, recursive=True, stream=self.stream, since=self._since, deliver=deliver
        )
        if watcher.hub is not None:
            self._watcher = watcher

    def _check_event(self, process: Process, event: Event) -> None:
        process.observe()
        expected = self._world.reference.events
        require(
            self.seen < len(expected), "watch_in_order", f"{self.name} received {event} too soon"
        )
        wanted = expected[self.seen]
        require(
            visible_fields(wanted) == visible_fields(event),
            "watch_complete",
            f"{self.name} received {event}, the next is {wanted}",
        )
        self.seen += 1
        self._since = event.index + 1
        self._world.schedule.count("watched event")
