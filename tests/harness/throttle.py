"""A TCP proxy that accepts bytes without limit, and passes them on at a fixed rate."""

import asyncio
import contextlib
import time


class Throttle:
    """All connections share one queue toward `port`. The way back is not limited.

    With `break_every`, all connections are reset each time that many bytes have passed.
    """

    def __init__(self, port, bytes_per_second, break_every=None):
        self.bytes_per_second = bytes_per_second
        self.break_every = break_every
        self.received = 0
        self.breaks = 0
        self.max_queued = 0
        self._port = port
        self._queued = 0
        self._queue = asyncio.Queue()
        self._writers = set()

    @contextlib.asynccontextmanager
    async def listening(self, port=0):
        """Yields the proxy's port."""
        server = await asyncio.start_server(self._serve, "127.0.0.1", port)
        sending = asyncio.create_task(self._send())
        try:
            yield server.sockets[0].getsockname()[1]
        finally:
            sending.cancel()
            server.close()
            self.break_connections()

    def break_connections(self):
        self.breaks += 1
        while self._writers:
            self._writers.pop().transport.abort()

    async def _serve(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
            target_reader, target = await asyncio.open_connection("127.0.0.1", self._port)
            self._writers |= {writer, target}
            with contextlib.closing(target):
                await asyncio.gather(self._enqueue(reader, target), _copy(target_reader, writer))

    async def _enqueue(self, reader, target):
        while data := await reader.read(8192):
            self.received += len(data)
            self._queued += len(data)
            self.max_queued = max(self.max_queued, self._queued)
            self._queue.put_nowait((target, data, time.monotonic()))
        target.close()

    async def _send(self):
        due = 0.0
        passed = 0
        while True:
            target, data, arrived = await self._queue.get()
            if not target.is_closing():
                due = max(due, arrived) + len(data) / self.bytes_per_second
                await asyncio.sleep(due - time.monotonic())
            self._queued -= len(data)
            if not target.is_closing():
                target.write(data)
                passed += len(data)
            if self.break_every is not None and passed >= self.break_every:
                passed = 0
                self.break_connections()


async def _copy(reader, writer):
    while data := await reader.read(1 << 16):
        writer.write(data)
    writer.close()
