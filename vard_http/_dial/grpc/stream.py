"""The state of one call, which its connection and its caller share."""

import asyncio
import struct
from collections.abc import Sequence
from typing import Final

from vard_http._dial.grpc.status import CallFailed, Code

PREFIX: Final = struct.Struct("!?I")
"""Precedes each message: whether it is compressed, and its length."""


class Stream:
    def __init__(self, headers: Sequence[tuple[str, str]]) -> None:
        self.headers = headers
        self.id = 0  # Assigned once the server allows another stream.
        self.unsent = bytearray()
        self.half_closed = False  # Nothing follows `unsent`.
        self.received = bytearray()
        self.used_window = 0  # Bytes received that the server has not been allowed again.
        self.metadata: dict[str, str] = {}
        self.ended = False
        self.failure: CallFailed | None = None
        self._progress = asyncio.Event()

    def note_progress(self) -> None:
        self._progress.set()

    async def wait_for_progress(self, timeout: float | None) -> bool:
        """Waits until the stream makes progress. Returns False after `timeout` seconds without."""
        self._progress.clear()
        try:
            async with asyncio.timeout(timeout):
                await self._progress.wait()
        except TimeoutError:
            # After a stall of this process, the data and the timeout are noticed together.
            return self._progress.is_set()
        return True

    def take_message(self, max_bytes: int) -> bytes | None:
        """Removes and returns the first message, or None if it is incomplete. Raises CallFailed."""
        if len(self.received) < PREFIX.size:
            return None
        is_compressed, length = PREFIX.unpack_from(self.received)
        if is_compressed:
            raise CallFailed(Code.INTERNAL, "the response is compressed, which was not requested")
        if length > max_bytes:
            text = f"received message larger than max ({length} vs. {max_bytes})"
            raise CallFailed(Code.RESOURCE_EXHAUSTED, text)
        end = PREFIX.size + length
        if len(self.received) < end:
            return None
        with memoryview(self.received) as view:
            message = bytes(view[PREFIX.size : end])
        del self.received[:end]
        return message
