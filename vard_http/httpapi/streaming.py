"""Sends responses whose body is produced over time: backups, line streams and v2 watches."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from vard_http.httpapi.scans import read_when_storage_idle
from vard_http.logger import Logger
from vard_http.net import ResponseWriter
from vard_http.net.responses import Response
from vard_http.replica import ServerReplica
from vard_http.v2.store import Event

log = Logger("api")

SEND_TIMEOUT_SECONDS: Final = 60.0
"""A download is aborted if the client does not read for this long."""

MAX_BACKLOG_EVENTS: Final = 100
"""As in etcd, this many events may be buffered for a watcher that does not read."""

MAX_UNSENT_BYTES: Final = 16 << 20
"""Limits the size of those events, which can be large. etcd limits only their number."""

MAX_UNSENT_BYTES_UNDER_PRESSURE: Final = 1 << 20
"""Replaces MAX_UNSENT_BYTES while all clients together buffer too much."""


async def send_lines(
    writer: ResponseWriter, response: Response, lines: AsyncIterator[bytes]
) -> None:
    """Sends each of `lines` as soon as it is produced."""
    with _streamed_body(writer, response, finite=response.finite):
        async for line in lines:
            writer.send(line)
            await writer.drained()
            if writer.disconnected:
                break


async def send_parts(
    writer: ResponseWriter, response: Response, parts: Iterator[bytes], replica: ServerReplica
) -> None:
    """Sends `parts`, which are read from the storage, as fast as the client accepts them."""
    next_part = partial(next, parts, None)
    with _streamed_body(writer, response, finite=True):
        while (part := await read_when_storage_idle(replica, next_part)) is not None:
            writer.send(part)
            async with asyncio.timeout(SEND_TIMEOUT_SECONDS):
                await writer.drained()
            # `drained` does not yield to the event loop if the client keeps up.
            await asyncio.sleep(0)
            if writer.disconnected:
                break


@contextmanager
def _streamed_body(writer: ResponseWriter, response: Response, *, finite: bool) -> Iterator[None]:
    """Begins a streamed response, and ends it after the block.

    If the block raises, the status has already been sent. The connection is then aborted, so that
    the client cannot mistake the body for a complete one.
    """
    if finite:
        # A client that half-closes its connection still gets the whole body.
        writer.on_disconnect = None
    writer.begin(response.block, cors=response.cors)
    try:
        yield
    except Exception as error:
        log.warning("aborted a streamed response", error=repr(error))
        writer.abort()
    else:
        if not writer.disconnected:
            writer.end()


@dataclass(slots=True, eq=False)
class EventStream:
    """Writes the events of a v2 watch: only the first, or all of them with `stream=true`.

    A client that falls too far behind silently stops getting events (v2 contract 10.6).
    """

    _writer: ResponseWriter
    _stream: bool
    _backlog: int = 0
    """Counts the events that were written since the client stopped keeping up."""
    _early: list[Event] | None = field(default_factory=list)
    """Holds the events that are delivered before `begin`. It is None afterwards."""

    def begin(self) -> None:
        """Starts writing events. Call it after the response's headers have been sent."""
        early = self._early
        self._early = None
        for event in early or ():
            self.deliver(event)

    def deliver(self, event: Event) -> bool:
        """Writes an event. Returns False if the store should drop the watcher."""
        if self._early is not None:
            self._early.append(event)
            return True
        writer = self._writer
        if not self._stream:
            # No limit is needed here: the connection reads no further request while it is paused.
            writer.end(event.to_json())
            return True
        self._backlog = self._backlog + 1 if writer.write_paused else 0
        if self._backlog > MAX_BACKLOG_EVENTS:
            return False
        if self._backlog:
            pressure = writer.under_memory_pressure
            limit = MAX_UNSENT_BYTES_UNDER_PRESSURE if pressure else MAX_UNSENT_BYTES
            if writer.unsent_bytes > limit:
                return False
        writer.send(event.to_json())
        return True
