"""Reading all of a member's state in slices, while the member keeps working.

Snapshots, backups and hashes do that. A scan sees the moment at which it began, or fails.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from typing import Final, TypeVar

from vard_http.replica import ServerReplica, await_callback
from vard_http.v3.mvcc.errors import UNAVAILABLE, Status
from vard_http.v3.mvcc.store import MvccStore

T = TypeVar("T")

REPLACED: Final = Status(UNAVAILABLE, "the leader has replaced this member's data")

_SETTLE_POLL_SECONDS: Final = 0.001

DOWNLOAD_BASE_SECONDS: Final = 600.0
DOWNLOAD_BYTES_PER_SECOND: Final = 1 << 20


def download_timeout_seconds(size: int) -> float:
    """Return how long a client may take for `size` bytes: compacted rows stay meanwhile."""
    return DOWNLOAD_BASE_SECONDS + size / DOWNLOAD_BYTES_PER_SECOND


@contextmanager
def pinned(store: MvccStore) -> Iterator[MvccStore]:
    """Keep all that is readable now. Earlier compactions go on; later ones wait for the exit."""
    reader = store.revisions.readers.open(store.revisions.compacted)
    reader.evictable = False
    with closing(reader):
        yield store


def unless_replaced(node: ServerReplica, slices: Iterator[T]) -> Iterator[T]:
    """Pass on `slices`, none of which is None, of the v3 store that `node` has now.

    A step raises StatusError once a snapshot from the leader has replaced that store: the rows that
    it would read then are those of the new one.
    """
    store = node.v3.store

    def step() -> T | None:
        if node.v3.store is not store:
            raise REPLACED.error()
        return next(slices, None)

    return iter(step, None)


async def scan(node: ServerReplica, slices: Iterator[T]) -> AsyncIterator[T]:
    """Yield `unless_replaced(node, slices)`, taking each step when the storage is free.

    A step runs before the storage's next write, so no stream of writes starves a scan, and a scan
    does not poll a storage that is busy.
    """
    step = partial(next, unless_replaced(node, slices), None)
    while (found := await read_when_storage_idle(node, step)) is not None:
        yield found
        await asyncio.sleep(0)


async def flush_history(node: ServerReplica) -> None:
    """Wait until all changes that were made are on disk, unless the disk is full."""
    while not (node.quota.disk_full or node.storage.request_history_flush()):
        node.schedule()
        if not node.storage.worker.is_busy_in_other_thread:
            await asyncio.sleep(_SETTLE_POLL_SECONDS)  # the write may be postponed for want of room
        await await_callback(node.when_free)


async def read_when_storage_idle(node: ServerReplica, read: Callable[[], T]) -> T:
    """What `read` returns, which is called at a moment when the storage is free for it."""

    def attempt(done: Callable[[T | Exception], None]) -> None:
        if node.storage.worker.is_busy_in_other_thread:
            node.when_free(lambda _: attempt(done))
            return
        try:
            done(read())
        except Exception as error:
            done(error)

    result: T = await await_callback(attempt)
    return result
