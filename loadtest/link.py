"""A TCP link to a local port, which delays and throttles its bytes, and can be cut."""

import asyncio
import time
from contextlib import closing, suppress
from typing import Self

from vard_http.embed.threads import LoopThread

_READ_BYTES = 256 << 10
_THROTTLED_READ_BYTES = 16 << 10
_MAX_QUEUED_READS = 512


class Link:
    """`delay_seconds` applies in each direction. A cut link closes a connection that is used."""

    def __init__(self, port: int, delay_seconds: float = 0.0) -> None:
        self.is_cut = False
        self.bytes_per_second: float | None = None
        """Limits each connection."""
        self._port = port
        self._is_closed = False
        self.delay_seconds = delay_seconds
        self._thread = LoopThread("link", asyncio.SelectorEventLoop)
        self._server = self._thread.submit(
            asyncio.start_server(self._serve, "127.0.0.1", 0)
        ).result()
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._server.get_loop().call_soon_threadsafe(self._server.close)
            self._thread.close()

    def next_port(self) -> int:
        """Chooses the target of a new connection."""
        return self._port

    def reaches(self, _port: int, /) -> bool:
        return not self.is_cut

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, ExceptionGroup, asyncio.CancelledError):
            port = self.next_port()
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            with closing(far_writer):
                async with asyncio.TaskGroup() as tasks:
                    for source, sink in ((reader, far_writer), (far_reader, writer)):
                        queue = asyncio.Queue[tuple[float, bytes]](_MAX_QUEUED_READS)
                        tasks.create_task(self._read(source, queue))
                        tasks.create_task(self._write(queue, sink, port))

    async def _read(
        self, source: asyncio.StreamReader, queue: asyncio.Queue[tuple[float, bytes]]
    ) -> None:
        while data := await source.read(
            _THROTTLED_READ_BYTES if self.bytes_per_second else _READ_BYTES
        ):
            await queue.put((time.monotonic() + self.delay_seconds, data))
        await queue.put((0.0, b""))

    async def _write(
        self, queue: asyncio.Queue[tuple[float, bytes]], sink: asyncio.StreamWriter, port: int
    ) -> None:
        while True:
            due, data = await queue.get()
            if not (data and self.reaches(port)):
                raise ConnectionResetError
            await asyncio.sleep(due - time.monotonic())
            sink.write(data)
            await sink.drain()
            if rate := self.bytes_per_second:
                await asyncio.sleep(len(data) / rate)
