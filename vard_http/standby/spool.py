"""Reads a watch into a file while a snapshot is loaded, so that no compaction overtakes it."""

import asyncio
import os
import struct
from collections import deque
from typing import BinaryIO, Final

from vard_http.dial.grpc import Call
from vard_http.pb.messages import WatchResponse
from vard_http.replica import ServerReplica
from vard_http.standby.snapshot import append_to, temporary_file
from vard_http.standby.tasks import cancel

_LENGTH: Final = struct.Struct(">I")
_BLOCK_BYTES: Final = 1 << 20


class Spool:
    """Returns the watch's messages in order: those in the file, and then those of the call."""

    def __init__(self, watch: Call[WatchResponse], replica: ServerReplica) -> None:
        self._watch = watch
        self._replica = replica
        self._file: BinaryIO | None = None
        self._filling: asyncio.Task[None] | None = None
        self._writing = asyncio.Lock()
        self._unwritten = bytearray()
        self._block_sizes: deque[int] = deque()
        self._offset = 0
        self._ready: deque[bytes] = deque()

    def start(self) -> None:
        self._file = temporary_file(self._replica)
        self._filling = asyncio.create_task(self._fill(self._file))

    async def aclose(self) -> None:
        if self._file is not None and self._filling is not None:
            with self._file:
                self._file = None
                await cancel(self._filling)

    @property
    def has_response(self) -> bool:
        return bool(self._ready) or (self._file is None and self._watch.has_response)

    async def receive(self) -> bytes | None:
        if self._file is not None and not self._ready:
            async with self._writing:
                self._split(await self._next_block(self._file))
        return self._ready.popleft() if self._ready else await self._watch.receive_bytes()

    async def _fill(self, file: BinaryIO) -> None:
        """An error only ends the spooling. If it is the call's, `receive` meets it again."""
        while (message := await self._watch.receive_bytes()) is not None:
            self._unwritten += _LENGTH.pack(len(message)) + message
            if len(self._unwritten) >= _BLOCK_BYTES:
                async with self._writing:
                    await asyncio.to_thread(append_to, file, self._replica, self._unwritten)
                    self._block_sizes.append(len(self._unwritten))
                    self._unwritten = bytearray()

    async def _next_block(self, file: BinaryIO) -> bytes:
        if not self._block_sizes:
            await self.aclose()
            block = bytes(self._unwritten)
            self._unwritten.clear()
            return block
        size = self._block_sizes.popleft()
        self._offset += size
        return await asyncio.to_thread(os.pread, file.fileno(), size, self._offset - size)

    def _split(self, block: bytes) -> None:
        end = 0
        while end < len(block):
            start = end + _LENGTH.size
            end = start + _LENGTH.unpack_from(block, end)[0]
            self._ready.append(block[start:end])
