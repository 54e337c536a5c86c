"""Keeps the stored index (_storage/stored_index.py) up to date in the background."""

import asyncio
from typing import Any, Final

from vard_http._replica.replica import Replica
from vard_http._storage import StorageError
from vard_http._util import clocks
from vard_http._util.periods import next_period

CHECK_INTERVAL_SECONDS: Final = 1.0

BUSY_REST_FACTOR: Final = 15
"""While the member is busy, each slice is followed by a rest of this many times its duration.

The index then falls behind a member at full speed, which only makes the next start slower.
"""


async def keep_index_stored(replica: Replica[Any]) -> None:
    """Runs until the task is cancelled."""
    storage = replica.storage

    def timed_slice() -> float:
        started = clocks.monotonic()
        storage.build_index_slice()
        return clocks.monotonic() - started

    while True:
        await next_period(CHECK_INTERVAL_SECONDS)
        while storage.index_due and not replica.quota.low_on_space:
            applied = replica.applied
            try:
                seconds = await replica.disk.run_job(timed_slice)
            except StorageError:
                break  # The replica reports a full or failed disk, and the next check tries again.
            await asyncio.sleep(seconds)
            if replica.applied != applied or replica.disk.snapshot_transfers():
                await asyncio.sleep(seconds * BUSY_REST_FACTOR)
