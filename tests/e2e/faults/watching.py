"""Defines v2 watch clients that resume at their last index after each reconnect."""

import asyncio
import contextlib
from typing import Final

from tests.e2e.faults.history import Event, WatchLog
from tests.e2e.faults.http import NoResponse, NotSent, parsed, send_request
from tests.e2e.faults.workload import Client, ClientContext
from tests.harness.clients.http1 import Response

IDLE_TIMEOUT_SECONDS: Final = 1.5
"""A watcher switches to another member after this long without an event."""

DIRECTORIES: Final = ("registers", "kept", "queues", "locks")


class Watcher(Client):
    """Watches one directory from index `since` on.

    A stream that starts in the past delivers only one event (v2 contract 10.3). A streaming watcher
    therefore catches up with one long poll per event before it opens the stream.
    """

    def __init__(
        self,
        name: str,
        context: ClientContext,
        seed: int,
        directory: str,
        since: int,
        *,
        streaming: bool,
    ) -> None:
        super().__init__(name, context, seed)
        self.seen = WatchLog(f"{name} {directory}", since, reached=since - 1)
        self._directory = directory
        self._streaming = streaming
        self._catching_up = True
        context.history.watched.append(self.seen)

    async def run(self, stop: asyncio.Event) -> None:
        """Watches until `stop` is set."""
        watching = asyncio.ensure_future(self._watch(stop))
        stopped = asyncio.ensure_future(stop.wait())
        await asyncio.wait({watching, stopped}, return_when=asyncio.FIRST_COMPLETED)
        stopped.cancel()
        watching.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await watching
        self.connection.close()

    async def _watch(self, stop: asyncio.Event) -> None:
        while not stop.is_set():
            await self.work()

    async def work(self) -> None:
        try:
            await self.listen()
        except NoResponse:
            self.reconnect()
        except NotSent:
            self.reconnect()
            await asyncio.sleep(0.05)

    async def listen(self) -> None:
        """Receives some events. Raises NotSent or NoResponse."""
        if self._streaming and not self._catching_up:
            await self._stream()
        else:
            await self._poll()

    def reconnect(self) -> None:
        """Switches to another member and starts catching up."""
        self.seen.reconnects += 1
        self._catching_up = True
        self.switch_member()

    async def _poll(self) -> None:
        """Long-polls for one event. A timeout means that the watcher has caught up."""
        try:
            response = await self.connection.request(
                "GET", self._target(), timeout=IDLE_TIMEOUT_SECONDS
            )
        except NoResponse as error:
            if "TimeoutError" in str(error) and self._streaming:
                self._catching_up = False
                return
            raise
        if response.status == 200 and response.body:
            self._record_event(response.body)
        elif response.status == 200:
            raise NoResponse("the member stopped")
        else:
            self._on_error(response, parsed(response))

    async def _stream(self) -> None:
        target = self._target() + "&stream=true"
        registered = 0
        async for part in self.connection.stream(target, IDLE_TIMEOUT_SECONDS):
            if isinstance(part, Response):
                if part.status != 200:
                    self.reconnect()
                    return
                registered = int(part.head.get("X-Etcd-Index") or 0)
                continue
            self._record_event(part)
            # A stream that was served from the history delivers nothing after this event.
            if self.seen.reached <= registered:
                break
        self.reconnect()

    def _target(self) -> str:
        return f"/v2/keys/{self._directory}?wait=true&recursive=true&waitIndex={self._next}"

    @property
    def _next(self) -> int:
        return self.seen.reached + 1

    def _record_event(self, line: bytes) -> None:
        event = Event.parse(line)
        self.seen.events.append(event)
        self.seen.reached = event.index

    def _on_error(self, response: Response, body: dict[str, object]) -> None:
        # The v2 error 401 means that the requested index has been dropped from the history.
        if body.get("errorCode") != 401:
            self.context.history.unexpected_responses.append(f"watch: {response.status} {body}")
            return
        index = int(str(body["index"]))
        self.seen.gaps.append((self.seen.reached, index))
        self.seen.reached = index


async def retained_events(port: int, directory: str, upto: int) -> list[Event]:
    """Returns a directory's events from the member's history of 1000 indexes, oldest first."""
    since = max(1, upto - 990)
    events = list[Event]()
    while since <= upto:
        target = f"/v2/keys/{directory}?wait=true&recursive=true&waitIndex={since}"
        try:
            response = await send_request(port, "GET", target, timeout=0.5)
        except NoResponse:
            break
        if response.status != 200 or not response.body:
            break
        event = Event.parse(response.body)
        events.append(event)
        since = event.index + 1
    return events
