"""This module hides long-lived objects from Python's cyclic garbage collector.

The modules, the loaded data and the key index never become garbage. But a full collection takes
40 ms to traverse the modules and 100 ms for a million keys, and under load one is due every second.
`gc.freeze` moves all existing objects to a generation that is never traversed.
"""

import asyncio
import gc
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from vard_http.v3.mvcc.apply import V3Applier

NEW_CHUNKS_PER_FREEZE: Final = 32
"""The heap is frozen again each time the index has grown by this many chunks of keys."""

CHECK_INTERVAL_SECONDS: Final = 1.0


@contextmanager
def frozen_afterwards() -> Iterator[None]:
    """Suspends garbage collection during the block, and then freezes the heap."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()


async def freeze_growing_index(applier: V3Applier) -> None:
    """Freezes the heap whenever the key index has grown enough, until cancelled."""
    frozen_chunks = applier.store.revisions.chunks
    while True:
        await asyncio.sleep(CHECK_INTERVAL_SECONDS)
        chunks = applier.store.revisions.chunks
        if chunks >= frozen_chunks + NEW_CHUNKS_PER_FREEZE:
            frozen_chunks = chunks
            gc.collect()  # Garbage that is frozen would never be freed.
            gc.freeze()
