"""Checks the stored values after a start, while the member already serves clients.

Every read verifies a checksum, so no client can get a damaged value. The scrub only finds damage
early, while the other members still have intact copies.
"""

import asyncio
from functools import partial
from typing import Any, Final

from vard_http._replica.replica import Replica
from vard_http._storage import Storage, StorageError, StorageFailed, StorageFull
from vard_http._storage.errors import as_fatal

REST_SECONDS: Final = 0.02
"""The scrub rests this long between slices of 1 MiB, each of which takes about 2 ms."""


async def scrub(replica: Replica[Any]) -> None:
    """Reads the values that the start has not checked. A damaged one stops the replica."""
    has_more = True
    while has_more:
        await asyncio.sleep(REST_SECONDS)
        if replica.disk.snapshot_transfers():
            continue  # A transfer needs the disk, and verifies all that it reads.
        try:
            has_more = await replica.disk.run_job(partial(_verify_slice, replica.storage))
        except StorageFull:
            continue  # No job runs while the disk is full.
        except StorageFailed:
            return  # The replica stops, and reports the error.


def _verify_slice(storage: Storage) -> bool:
    """Checks a slice, and reports damage with the error that ends the Raft loop."""
    try:
        return storage.verify_slice()
    except StorageError as error:
        raise as_fatal(error) from error
