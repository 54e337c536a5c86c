"""Reads large parts of a member's state in slices, while the member keeps serving.

Snapshots, backups, hashes and history queries use it. A scan sees the state at its start, or fails.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Final

from vard_http._replica import ServerReplica, await_callback
from vard_http._statemachine.mvcc.errors import UNAVAILABLE, Status
from vard_http._statemachine.mvcc.keys.readers import Offload, Pause
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._storage import StorageFull

REPLACED: Final = Status(UNAVAILABLE, "the leader has replaced this member's data")

DOWNLOAD_BYTES_PER_SECOND: Final = 1 << 20

_DOWNLOAD_BYTES: Final = 2 << 20
"""A download takes about this much for its buffers."""

_ROOM_CHECK_SECONDS: Final = 0.1


def download_timeout_seconds(replica: ServerReplica, size: int) -> float:
    """Returns how long a client may take to download `size` bytes.

    The time is limited because compacted rows cannot be deleted during a download.
    """
    return replica.settings.download_timeout + size / DOWNLOAD_BYTES_PER_SECOND


@contextmanager
def pinned(store: MvccStore) -> Iterator[MvccStore]:
    """Keeps all current revisions readable. Only later compactions wait for the block to end."""
    reader = store.revisions.readers.open(store.revisions.compacted)
    reader.evictable = False
    with closing(reader):
        yield store


class Download:
    """Counts the memory that a download can come to hold, until this object is closed or freed."""

    def __init__(self, replica: ServerReplica) -> None:
        self._downloads = replica.key_memory.downloads
        self.holds(replica.store.snapshot_size)

    def holds(self, size: int) -> None:
        """Sets that memory. By default it is that of v2's keys, which may all be replaced."""
        self._downloads[self] = size + _DOWNLOAD_BYTES

    def close(self) -> None:
        self._downloads.pop(self, None)


async def room_for_download(replica: ServerReplica) -> Download:
    """Waits until the memory has room for a further download."""
    # The room also changes with the keys and the limit, for which there is no event.
    while not replica.key_memory.has_room_for_download:  # noqa: ASYNC110
        await asyncio.sleep(_ROOM_CHECK_SECONDS)
    return Download(replica)


def unless_replaced[T](replica: ServerReplica, slices: Iterator[T]) -> Iterator[T]:
    """Yields `slices`, which read the current v3 store and must not contain None.

    Raises StatusError once a snapshot from the leader has replaced that store, because further
    slices would read the rows of the new one.
    """
    store = replica.mvcc

    def step() -> T | None:
        if replica.mvcc is not store:
            raise REPLACED.error()
        return next(slices, None)

    return iter(step, None)


async def scan[T](replica: ServerReplica, slices: Iterator[T | Pause]) -> AsyncIterator[T]:
    """Yields `unless_replaced(replica, slices)`, in turn with the other long reads."""
    items = unless_replaced(replica, slices)
    while (item := await replica.slices.next_part(items)) is not None:
        yield item


def timed[T](
    slices: Iterator[T | Pause], clock: Callable[[], float]
) -> Iterator[tuple[T, float] | Pause]:
    """Pairs each item with the seconds of work that it took in any thread, without the waits."""
    seconds = 0.0

    def measure[R](work: Callable[[], R]) -> R:
        nonlocal seconds
        began = clock()
        result = work()
        seconds += clock() - began
        return result

    while (item := measure(lambda: next(slices, None))) is not None:
        if isinstance(item, Offload):
            yield Offload(partial(measure, item.run))
        elif isinstance(item, Pause):
            yield item
        else:
            yield item, seconds
            seconds = 0.0


async def flush_history(replica: ServerReplica) -> bool:
    """Waits until all recorded key history is on disk. Returns False if it cannot be written."""
    # Entries are applied during writes, so under load there would always be more.
    with replica.ready_handler.paused():
        with suppress(StorageFull):
            while replica.key_history.buffer.has_pending and not replica.are_files_gone:
                await replica.write_pending_slice()
        return not replica.key_history.buffer.has_pending


async def read_when_storage_idle[T](replica: ServerReplica, read: Callable[[], T]) -> T:
    """Calls `read` when no other thread is using the storage, and returns its result.

    v2's key history needs this. The call comes before the next write, so writes cannot starve it.
    """
    # A cycle of references would keep the source of `read` alive, and with it compacted rows or a
    # replaced database file. So the error does not pass through the future, which its frames hold.
    errors: list[Exception] = []
    result: T = await await_callback(partial(_read_if_idle, replica, read, errors))
    if errors:
        raise errors.pop()
    return result


def _read_if_idle(
    replica: ServerReplica,
    read: Callable[[], object],
    errors: list[Exception],
    done: Callable[[object], None],
) -> None:
    if replica.is_storage_busy:
        replica.writer.when_free(lambda _: _read_if_idle(replica, read, errors, done))
        return
    try:
        done(read())
    except Exception as error:
        errors.append(error)
        done(None)
