"""Returns the database's free pages to the file system, while the member keeps serving.

Each step moves a few pages and runs between two writes of the log. So nothing here
takes a member out of service, and no second copy of the file is made.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from vard_http._replica.callbacks import await_callback
from vard_http._replica.replica import Replica
from vard_http._storage import StorageError
from vard_http._util.periods import next_period

SLICE_PAGES: Final = 256
"""One step frees this many pages, which takes about 4 ms."""

MIN_FREE_BYTES: Final = 24 << 20
FREE_FRACTION: Final = 0.05
"""The file shrinks by itself once its free pages exceed both of these.

Less is not worth moving pages for: the log alone frees and reuses 16 MiB with every snapshot.
"""

CHECK_INTERVAL_SECONDS: Final = 1.0

CHECKS_BEFORE_SHRINKING: Final = 3
"""Free pages are left alone if new writes use them up within this many checks."""


def start_cleanup(
    replica: Replica[Any], done: Callable[[object], None], *, is_urgent: bool = False
) -> bool:
    """Deletes a slice of the compacted rows as `run_paced` does. Returns False if none is left."""
    if not replica.storage.has_cleanup:
        return False
    run_paced(replica, partial(replica.storage.clean_up, is_urgent=is_urgent), done)
    return True


def run_paced(
    replica: Replica[Any], step: Callable[[], object], done: Callable[[object], None]
) -> None:
    """Runs a step of background work in the storage thread, and then rests as long as it took.

    Clients therefore get at least half of the disk's time. After the rest, `done` receives the
    step's result or its StorageError.
    """
    seconds = 0.0

    def timed_step() -> object:
        nonlocal seconds
        started = replica.clock.monotonic()
        result = step()
        seconds = replica.clock.monotonic() - started
        return result

    def rest(outcome: object) -> None:
        asyncio.get_running_loop().call_later(seconds, done, outcome)

    replica.disk.submit_job(timed_step, rest)


async def shrink_file(replica: Replica[Any]) -> None:
    """Returns the pages that are free now to the file system. Raises StorageError."""
    storage = replica.storage
    # Writes may keep freeing pages, so the work is limited to what there is now.
    remaining = (await replica.disk.run_job(storage.space)).page_count
    step = partial(run_paced, replica, partial(storage.vacuum, SLICE_PAGES))
    while remaining > 0 and await await_callback(step):
        remaining -= SLICE_PAGES
    await replica.disk.run_job(partial(storage.checkpoint, truncate=True))


async def keep_file_small(replica: Replica[Any]) -> None:
    """Shrinks the file whenever much of it stays unused, until the task is cancelled."""
    checks = 0
    while True:
        await next_period(CHECK_INTERVAL_SECONDS)
        # Under a flood, each snapshot reuses the pages of the last but one.
        free = replica.quota.free_page_bytes - replica.disk.snapshotter.expected_bytes
        is_wasteful = free > MIN_FREE_BYTES and free > replica.storage.file_bytes * FREE_FRACTION
        checks = checks + 1 if is_wasteful else 0
        if checks >= CHECKS_BEFORE_SHRINKING:
            checks = 0
            # The replica itself reports a full or failed disk, and the next check tries again.
            with contextlib.suppress(StorageError):
                await shrink_file(replica)
