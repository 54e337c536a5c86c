"""Limits what the key history keeps of deleted v3 keys, by the quota, the memory and the disk."""

import math
from typing import Final

from msgspec.structs import replace

from vard_http._config import Config
from vard_http._replica.disk.quota import DISK_COPIES
from vard_http._replica.replica import Replica
from vard_http._statemachine.key_history import DeletionLimits
from vard_http._statemachine.machine import ServerMachine
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._util.memory_limit import MemoryLimit, index_bytes
from vard_http.raft import NOBODY

_MIN_DISK_ROOM_BYTES: Final = 32 << 20
"""Old backups and deleted keys go once the disk would take fewer new bytes, as that takes time."""

_DEFAULT_BYTES: Final = 2 << 30
"""The default quota, which also stands in for an unlimited one."""

_MARGIN_DIVISOR: Final = 16
"""Deleted keys may take this part of the quota more than the live data did at its peak."""

_MAX_MEMORY_BYTES: Final = 512 << 20
"""Small keys would take many gigabytes before they reach a large --history-deleted-bytes."""

_UNWRITTEN_ROW_BYTES: Final = 350
"""The row of a deletion takes about this much memory until it is on the disk."""

_LIMIT_BYTES_PER_ROW: Final = 8192
"""With this, the other rows of the history take at most a sixteenth of a memory limit."""


def deletion_limits(config: Config) -> DeletionLimits:
    """Returns the limits that hold while the memory and the disk have room."""
    if config.history_deleted_bytes >= 0:
        return DeletionLimits(config.history_deleted_bytes, _MAX_MEMORY_BYTES)
    quota = config.quota_backend_bytes if config.quota_backend_bytes > 0 else _DEFAULT_BYTES
    return DeletionLimits(quota, _MAX_MEMORY_BYTES, quota // _MARGIN_DIVISOR)


def max_history_rows(memory_limit_bytes: int) -> int:
    """Returns how many rows the key history may keep, or 0 for no limit."""
    return math.ceil(memory_limit_bytes / _LIMIT_BYTES_PER_ROW)


def fit_deleted_keys_to_memory(
    replica: Replica[ServerMachine], store: MvccStore, memory_limit: MemoryLimit, v2_bytes: int = 0
) -> None:
    """Divides the memory that the keys leave between the history and a deletion in progress."""
    history = replica.storage.history
    obsolete = store.revisions.obsolete
    live = index_bytes(*store.revisions.live_keys, len(store.leases)) + v2_bytes
    waiting = index_bytes(
        obsolete.deletion_count + obsolete.unswept_deletion_count,
        obsolete.deletion_bytes + obsolete.unswept_deletion_bytes,
        leases=0,
    )
    memory = min(_MAX_MEMORY_BYTES, memory_limit.for_deleted_keys(live, waiting))
    history.deletion_limits = replace(history.deletion_limits, max_memory_bytes=memory)
    spare = memory_limit.for_keys() - live - waiting - memory
    replica.storage.spare_rows = max(0, spare) // _UNWRITTEN_ROW_BYTES


def count_expendable(replica: Replica[ServerMachine], store: MvccStore) -> None:
    """Tells the quota how much of the store is deleted keys, which need no room for a copy."""
    # This includes the deleted keys that the sweep has not sorted yet, as after a start.
    retained = store.revisions.obsolete.retained_bytes
    replica.quota.expendable_bytes = max(0, retained - replica.storage.history.rules.max_row_bytes)


def fit_deleted_keys_to_disk(replica: Replica[ServerMachine], store: MvccStore) -> bool:
    """Gives deleted keys what the disk can spare. Returns whether that takes any away."""
    history = replica.storage.history
    obsolete = store.revisions.obsolete
    count_expendable(replica, store)
    kept = obsolete.protected_bytes
    spare = spare_disk_bytes(replica)
    # Without a leader, no write waits for the space, and the backups have not begun to run.
    is_urgent = spare < 0 and replica.leader != NOBODY
    if replica.quota.old_backups.go_first(is_urgent, replica.clock.monotonic()):
        spare = max(0, spare)
    history.deleted_bytes_that_fit = max(0, kept + spare) if spare < 0 else None
    return spare < 0 < min(kept + obsolete.deletion_bytes, history.deletion_limits.max_bytes)


def spare_disk_bytes(replica: Replica[ServerMachine], added: int = 0) -> int:
    """Returns how many bytes the disk can spare after `added` more have been written.

    The result is negative if deleted keys have to give way to writes.
    """
    return replica.quota.room_beside_expendable_bytes - _MIN_DISK_ROOM_BYTES - added


def min_free_disk_bytes(replica: Replica[ServerMachine]) -> int:
    """Returns the free disk space below which old backups, and then deleted keys, give way."""
    return replica.quota.measured_free_bytes - DISK_COPIES * spare_disk_bytes(replica)
