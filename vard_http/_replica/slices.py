"""Schedules long reads in short slices, so that they do not block the event loop.

A long read is a generator that yields a `Pause` after each slice of work. All such reads share one
time budget, so together they delay other requests no more than a single one does.

A read that needs rows from the disk yields a `Fetch`. The scheduler passes the rows of all waiting
reads to another thread together, and resumes the reads when it has them. An `Offload` runs in that
thread by itself.
"""

import asyncio
import copy
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import partial
from typing import Final

from vard_http._statemachine.mvcc.keys.readers import Fetch, Offload, Pause
from vard_http._util import threads
from vard_http._util.logger import Logger
from vard_http._util.round_robin import RoundRobin

log = Logger("v3")

MAX_RUN_SECONDS: Final = 0.001
"""After running slices for this long, the scheduler yields to the event loop."""

MAX_FETCH_BYTES: Final = 1 << 20
"""Further reads join a fetch only while it is smaller than this."""

_FETCHED: Final = object()
"""Owns the steps whose rows have arrived. Their clients have taken turns for the fetch."""

type ReadRows = Callable[[Sequence[int], Callable[[list[bytes] | None], None]], None]
"""ReadRows reads the KeyValues of rows in the background. It calls back with None if that fails."""

Step = Callable[[], object]

type RunInBackground = Callable[[Callable[[], None], Step], None]
"""Runs a job in another thread, and then the step in the event loop, even after an error."""


class SliceScheduler:
    """Runs the slices of one client in order. The member's own reads count as one more client."""

    def __init__(
        self, read_rows: ReadRows, clock: Callable[[], float], offload: RunInBackground
    ) -> None:
        """Starts with empty queues. `clock` returns seconds."""
        self._loop = asyncio.get_running_loop()
        self._queues = _Queues(read_rows, clock, offload)
        self._client = ""

    def for_client(self, address: str) -> SliceScheduler:
        """Returns a scheduler that shares this one's time budget, and takes turns with it."""
        scheduler = copy.copy(self)
        scheduler._client = address
        return scheduler

    def close(self) -> None:
        """Runs no further slice, of any client. Whoever awaits one has to be cancelled."""
        self._queues.is_closed = True

    def is_waiting(self, address: str) -> bool:
        """Returns whether slices of this client wait for their turn."""
        return self._queues.is_waiting(address)

    def schedule(self, step: Step, pause: Pause = Pause.SLICE) -> None:
        """Runs `step` in its turn or, for a Fetch, once its rows have been read."""
        self._queues.add(self._client, step, pause)

    async def next_part[T](self, parts: Iterator[T | Pause]) -> T | None:
        """Returns the next item of `parts` that is not a Pause, or None at its end.

        It advances `parts` in slices, and raises what `parts` raises.
        """
        result: asyncio.Future[T | None] = self._loop.create_future()
        self.schedule(partial(self._advance, parts, result))
        try:
            return await result
        finally:
            del result  # Its exception refers to this frame, so keeping it would make a cycle.

    def _advance[T](self, parts: Iterator[T | Pause], result: asyncio.Future[T | None]) -> None:
        if result.cancelled():
            return
        try:
            part = next(parts, None)
        except Exception as error:
            result.set_exception(error)
            del result  # As in `next_part`.
            return
        if isinstance(part, Pause):
            self.schedule(partial(self._advance, parts, result), part)
        else:
            result.set_result(part)


class _Queues:
    def __init__(
        self, read_rows: ReadRows, clock: Callable[[], float], offload: RunInBackground
    ) -> None:
        self._offload = offload
        self._read_rows = read_rows
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._ready: RoundRobin[Step] = RoundRobin()
        self._fetches: RoundRobin[tuple[Fetch, Step]] = RoundRobin()
        """These steps wait for rows that have not been requested yet."""
        self._scheduled = False
        self._fetching = False
        self.is_closed = False

    def add(self, client: Hashable, step: Step, pause: Pause = Pause.SLICE) -> None:
        if self.is_closed:
            return
        if isinstance(pause, Fetch):
            self._fetches.add(client, (pause, step))
            if not self._fetching:
                self._fetching = True
                # Requests that have arrived together can still join.
                self._loop.call_soon(self._fetch)
        elif isinstance(pause, Offload):
            self._offload(pause.run, partial(self.add, client, step))
        else:
            self._ready.add(client, step)
            self._run_soon()

    def is_waiting(self, client: Hashable) -> bool:
        return self._ready.has_items_of(client)

    def _run_soon(self) -> None:
        if self._ready and not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._run_scheduled)

    def _run_scheduled(self) -> None:
        self._scheduled = False
        self._run()

    def _fetch(self) -> None:
        """Requests the rows of the first waiting steps."""
        if self.is_closed:
            return
        taken = []
        size = 0
        while self._fetches and size < MAX_FETCH_BYTES:
            fetch, step = self._fetches.take()
            taken.append((fetch, step))
            size += fetch.size
        self._fetching = bool(taken)
        if taken:
            numbers = [number for fetch, _ in taken for number in fetch.numbers]
            self._read_rows(numbers, partial(self._on_fetched, taken))

    def _on_fetched(self, taken: list[tuple[Fetch, Step]], kvs: list[bytes] | None) -> None:
        start = 0
        for fetch, step in taken:
            if kvs is not None:
                fetch.kvs = kvs[start : start + len(fetch.numbers)]
                start += len(fetch.numbers)
            self._ready.add(_FETCHED, step)
        self._run()
        # Fetching only after the steps have used their rows bounds the memory that rows take.
        if self._ready:
            self.add(_FETCHED, partial(self._fetch_after, taken))
        else:
            self._fetch_after(taken)

    def _fetch_after(self, taken: list[tuple[Fetch, Step]]) -> None:
        """Drops the rows that were left unused, and requests the next.

        A read may have to wait for the clients' memory by the time that its rows arrive. No budget
        would count them meanwhile, so it reads them again when it resumes.
        """
        for fetch, _ in taken:
            fetch.kvs = None
        self._fetch()

    def _run(self) -> None:
        if self.is_closed:
            return
        deadline = self._clock() + MAX_RUN_SECONDS
        while self._ready:
            step = self._ready.take()
            try:
                step()
            except Exception:
                log.exception("a read failed")
            if self._clock() >= deadline:
                threads.yield_gil()
                break
        self._run_soon()
