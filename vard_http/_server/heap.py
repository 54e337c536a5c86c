"""Tunes memory management for a process that runs one member.

The modules, the loaded data and the key index never become garbage. But a full collection takes
40 ms to traverse the modules and 100 ms for a million keys, and under load one is due every second.
`gc.freeze` moves all existing objects to a generation that is never traversed.
"""

import ctypes
import gc
from collections.abc import Iterator
from contextlib import contextmanager
from types import FunctionType
from typing import Final

from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._util.memory_limit import is_small_limit
from vard_http._util.periods import next_period

NEW_CHUNKS_PER_FREEZE: Final = 32
"""The heap is frozen again each time the index has grown by this many chunks of keys."""

CHECK_INTERVAL_SECONDS: Final = 1.0


YOUNG_OBJECTS_PER_COLLECTION: Final = 20_000
"""Python's default of 700 makes the collector traverse every burst of requests several times."""

# These are parameters of glibc's mallopt, from <malloc.h>.
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8

_MMAP_THRESHOLD_BYTES: Final = 4 << 20
_LOW_MMAP_THRESHOLD_BYTES: Final = 512 << 10
_TRIM_THRESHOLD_BYTES: Final = 16 << 20


def tune_allocation(limit_bytes: int = 0) -> None:
    """Makes garbage collection rarer, and lets malloc reuse the buffers of large requests.

    By default glibc returns such buffers to the kernel at once. The page faults for the next one
    then cost more than filling it.

    Under a memory limit, all threads share one heap. Otherwise no other thread could reuse what
    the start has allocated, such as the recovered log. A small limit cannot afford the gaps that
    large values leave in that heap, so they get mappings of their own.
    """
    gc.set_threshold(YOUNG_OBJECTS_PER_COLLECTION)
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        is_small = is_small_limit(limit_bytes)
        mallopt(_M_MMAP_THRESHOLD, _LOW_MMAP_THRESHOLD_BYTES if is_small else _MMAP_THRESHOLD_BYTES)
        mallopt(_M_TRIM_THRESHOLD, _TRIM_THRESHOLD_BYTES)
        if limit_bytes:
            mallopt(_M_ARENA_MAX, 1)


def drop_annotations() -> None:
    """Frees the annotations of all functions, which take 6 MiB and serve only the type checker.

    Python keeps a second function for each, which would evaluate them. The memory does not go back
    to the system, so call this before further imports. Classes keep theirs, which define messages.
    """
    gc.unfreeze()  # Frozen objects are not listed.
    for each in gc.get_objects():
        if type(each) is FunctionType:
            each.__annotate__ = None
    gc.freeze()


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
    frozen_chunks = applier.index_chunks
    while True:
        await next_period(CHECK_INTERVAL_SECONDS)
        chunks = applier.index_chunks
        frozen_chunks = min(frozen_chunks, chunks)
        if chunks >= frozen_chunks + NEW_CHUNKS_PER_FREEZE:
            frozen_chunks = chunks
            gc.collect()  # Garbage that is frozen would never be freed.
            gc.freeze()
