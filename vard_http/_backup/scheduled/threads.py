"""Keeps all access to a location off the event loop."""

import asyncio
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from typing import Final

from vard_http._api.common.scans import download_timeout_seconds, scan
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.streams import BLOCK_BYTES
from vard_http._replica import ServerReplica
from vard_http._util import threads
from vard_http._util.futures import shielded

CLEANUP_TIMEOUT_SECONDS: Final = 5.0
"""A member that stops waits this long for an unfinished backup to be deleted."""

_QUEUED_BLOCKS: Final = 2


async def store_in_thread[T](parts: Generator[bytes], store: Callable[[Iterator[bytes]], T]) -> T:
    """Hands `parts`, which must not read the member's state, over to `store` in a thread.

    The thread outlives a cancellation, so only it may close `parts`. A closed generator looks like
    a complete one, and `store` would publish a truncated file.
    """

    def store_and_close() -> T:
        # A traceback would keep the generator's data alive until the next garbage collection.
        with closing(parts):
            return store(parts)

    return await threads.in_thread(store_and_close)


async def stream_to_thread[T](
    replica: ServerReplica, parts: Iterator[bytes], store: Callable[[Iterator[bytes]], T]
) -> T:
    """Reads `parts` of the member's state in slices, as fast as `store` takes them in a thread."""
    loop = asyncio.get_running_loop()
    blocks: threads.SimpleQueue[bytes | None] = threads.SimpleQueue()
    room = asyncio.Semaphore(_QUEUED_BLOCKS)

    def receive() -> Iterator[bytes]:
        while block := blocks.get():
            loop.call_soon_threadsafe(room.release)
            yield block
        if block is None:
            raise TransferError("the backup was abandoned")

    stored = threads.in_thread(store, receive())
    stored.add_done_callback(lambda _: room.release())
    try:
        # Compacted rows cannot be deleted meanwhile, so a store that hangs must end the backup.
        async with asyncio.timeout(
            download_timeout_seconds(replica, replica.machine.snapshot_bytes)
        ):
            block = bytearray()
            async for part in scan(replica, parts):
                if len(block) >= BLOCK_BYTES:
                    await room.acquire()
                    if stored.done():
                        return stored.result()
                    blocks.put(bytes(block))
                    block.clear()
                block += part
        blocks.put(bytes(block))
        blocks.put(b"")
        return await shielded(stored)
    finally:
        blocks.put(None)
        await asyncio.wait([stored], timeout=CLEANUP_TIMEOUT_SECONDS)
        stored.cancel()  # This also keeps asyncio from logging an error that nobody has read.
