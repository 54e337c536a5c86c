"""Writes the API's streamed bodies to a `web.StreamResponse`."""

import asyncio
from collections.abc import Callable
from typing import Protocol, cast

from aiohttp import web
from aiohttp.http import StreamWriter

from vard_http._listener.handler import BodyWriter
from vard_http._listener.memory import MemoryBudget
from vard_http._listener.render import frame_part


class StreamedBody(BodyWriter, Protocol):
    """Is a `BodyWriter` that ignores all calls after the end, for which a handler can wait."""

    async def ended(self) -> None:
        """Waits until the body has ended or has been aborted."""


class AiohttpWriter:
    """Implements `StreamedBody` for a response that has been prepared.

    The store delivers events in callbacks, but aiohttp's writes are coroutines. So a task writes
    them, which starts at once, and remains only while the client does not read. The parts that wait
    for it count against the memory budget.
    """

    def __init__(
        self,
        request: web.Request,
        response: web.StreamResponse,
        memory: MemoryBudget,
        abort_response: Callable[[], None],
    ) -> None:
        self.unsent_bytes = 0
        self.disconnected = False
        self._response = response
        self._writer = cast(StreamWriter, request.writer)
        self._memory = memory
        self._abort_response = abort_response
        self._parts: list[bytes] = []
        self._missing_chunk_bytes = 0
        self._is_complete = False
        self._task: asyncio.Task[None] | None = None
        self._has_ended = asyncio.get_running_loop().create_future()

    @property
    def write_paused(self) -> bool:
        return self._task is not None and not self._task.done()

    @property
    def under_memory_pressure(self) -> bool:
        return self._memory.under_pressure

    async def drained(self) -> None:
        if self._task is not None and not self._task.done():
            await asyncio.wait((self._task,))

    async def ended(self) -> None:
        await self._has_ended

    def send(self, part: bytes) -> None:
        if not (self._is_complete or self.disconnected):
            self._add(part)

    def end(self, part: bytes = b"") -> None:
        if not (self._is_complete or self.disconnected):
            self._is_complete = True
            self._add(part)

    def abort(self) -> None:
        if not self.disconnected:
            self._close()
            self._abort_response()

    def _add(self, part: bytes) -> None:
        if part:
            self._parts.append(part)
            self.unsent_bytes += len(part)
        if self.write_paused:
            self._memory.reserve(self, self.unsent_bytes, None)
        else:
            loop = asyncio.get_running_loop()
            self._task = loop.create_task(self._write_parts(), eager_start=True)

    async def _write_parts(self) -> None:
        try:
            while self._parts:
                await self._write(self._parts.pop(0))
                await self._writer.drain()
            if self._is_complete and not self.disconnected:
                # aiohttp would end the body only after the middlewares, which may replace it.
                await self._response.write_eof()
                self._close()
        except BaseException as error:
            self.abort()
            if not isinstance(error, ConnectionError):
                raise
        finally:
            self._memory.release(self)

    async def _write(self, part: bytes) -> None:
        self.unsent_bytes -= len(part)
        writer = self._writer
        if self._response.compression or not writer.chunked:
            await writer.write(part, drain=False)
            return
        # aiohttp would make a chunk of each write, but a ChunkStart begins one of several parts.
        framed, self._missing_chunk_bytes = frame_part(part, self._missing_chunk_bytes)
        writer.chunked = False
        try:
            await writer.write(framed, drain=False)
        finally:
            writer.chunked = True

    def _close(self) -> None:
        self.disconnected = True
        self._parts.clear()
        self._memory.release(self)
        if not self._has_ended.done():
            self._has_ended.set_result(None)
