"""Reads a watch as fast as it arrives, into a file while the copy is busy.

So the source has no slow watcher, and no compaction overtakes the loading of a snapshot.
"""

import asyncio
import contextlib
import os
from collections import deque
from typing import BinaryIO, Final

from msgspec import msgpack

from vard_http._dial.grpc import Call, CallFailed
from vard_http._protobuf.messages import WatchResponse
from vard_http._replica import ServerReplica
from vard_http._standby.scratch import append_to, discard, temporary_file
from vard_http._standby.tasks import cancel

_BLOCK_BYTES: Final = 1 << 20
_MAX_FILE_BYTES: Final = 4 << 30


class Spool:
    """Returns the watch's messages in order, and then its end or its error."""

    def __init__(self, watch: Call[WatchResponse], replica: ServerReplica) -> None:
        self.received_bytes = 0
        self.newest = b""
        """The last message that has arrived."""
        self._watch = watch
        self._replica = replica
        self._filling: asyncio.Task[None] | None = None
        self._has_ended = False
        self._failure: Exception | None = None
        self._arrived = asyncio.Event()
        self._emptied = asyncio.Event()
        # From the oldest to the newest, messages are in `_ready`, `_file` and `_unwritten`.
        self._ready: deque[bytes] = deque()
        self._file: BinaryIO | None = None
        self._file_lock = asyncio.Lock()
        self._block_sizes: deque[int] = deque()
        self._offset = 0
        self._unwritten: list[bytes] = []
        self._unwritten_bytes = 0

    def start(self) -> None:
        """Begins to read ahead. Until then, `receive` reads the watch itself."""
        self._filling = asyncio.create_task(self._fill())

    def end(self, failure: Exception | None) -> None:
        """Cancels the watch. What has arrived can still be received."""
        if not self._has_ended:
            self._has_ended = True
            self._failure = failure
            self._watch.cancel()
            self._arrived.set()

    async def aclose(self) -> None:
        try:
            if self._filling is not None:
                await cancel(self._filling)
        finally:
            await self._discard_file()

    @property
    def has_response(self) -> bool:
        if self._filling is None:
            return self._watch.has_response
        return bool(self._ready or self._block_sizes or self._unwritten)

    async def receive(self) -> bytes | None:
        if self._filling is None:
            return await self._watch.receive_bytes()
        while not (self.has_response or self._has_ended):
            self._arrived.clear()
            await self._arrived.wait()
        if not self._ready:
            async with self._file_lock:
                await self._take_block()
        if self._ready:
            return self._ready.popleft()
        if self._failure is not None:
            raise self._failure
        return None

    async def _fill(self) -> None:
        try:
            while (message := await self._watch.receive_bytes()) is not None:
                if self._unwritten_bytes >= _BLOCK_BYTES and not await self._write_block():
                    self._emptied.clear()
                    await self._emptied.wait()
                self.newest = message
                self.received_bytes += len(message)
                self._unwritten.append(message)
                self._unwritten_bytes += len(message)
                self._arrived.set()
        except CallFailed as error:
            self.end(error)
        else:
            self.end(None)

    async def _write_block(self) -> bool:
        """Moves the unwritten messages to the file. Returns False if there is no room for them."""
        async with self._file_lock:
            if not self._unwritten:
                return True
            with contextlib.suppress(OSError):
                self._file = self._file or temporary_file(self._replica)
                if self._file.tell() < _MAX_FILE_BYTES:
                    block = msgpack.encode(self._unwritten)
                    await asyncio.to_thread(append_to, self._file, self._replica, block)
                    self._block_sizes.append(len(block))
                    self._unwritten.clear()
                    self._unwritten_bytes = 0
                    return True
            return False

    async def _take_block(self) -> None:
        if self._file is not None and self._block_sizes:
            size = self._block_sizes.popleft()
            block = await asyncio.to_thread(os.pread, self._file.fileno(), size, self._offset)
            self._ready += msgpack.decode(block, type=list[bytes])
            self._offset += size
            return
        await self._discard_file()
        self._ready += self._unwritten
        self._unwritten.clear()
        self._unwritten_bytes = 0
        self._emptied.set()

    async def _discard_file(self) -> None:
        if (file := self._file) is not None:
            self._file = None
            self._offset = 0
            await asyncio.to_thread(discard, file)
