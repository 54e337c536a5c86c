"""Limits what the key history keeps of deleted v3 keys, by the quota, the memory and the disk."""

from typing import Final

from vard_http._base.config import Config
from vard_http._base.util.memory_limit import MemoryLimit, index_bytes
from vard_http._member.replica.replica import Replica
from vard_http._member.statemachine.machine import ServerMachine
from vard_http._member.statemachine.mvcc.keys.key_history import DeletionLimits
from vard_http._member.statemachine.mvcc.store import MvccStore
from vard_http._member.storage.key_history import HISTORY_BYTES

_MIN_DISK_ROOM_BYTES: Final = 16 << 20
"""Deleted keys give way once the disk would take fewer new bytes than this."""

_DEFAULT_BYTES: Final = 2 << 30
"""The default quota, which also stands in for an unlimited one."""

_MAX_MEMORY_BYTES: Final = 512 << 20
"""Short-lived small keys, such as locks, would take many gigabytes before they reach the quota."""

_LIMIT_BYTES_PER_ROW: Final = 8192
"""With this, the other rows of the history take at most a sixteenth of a memory limit."""


def deletion_limits(config: Config) -> DeletionLimits:
    """Returns the limits that hold while the memory and the disk have room."""
    size = config.history_deleted_bytes
    if size < 0:
        size = config.quota_backend_bytes if config.quota_backend_bytes > 0 else _DEFAULT_BYTES
    return DeletionLimits(size, _MAX_MEMORY_BYTES)


def max_history_rows(config: Config) -> int:
    """Returns how many rows the key history may keep, or 0 for no limit.

    An operator who has chosen the history's size gets all of it.
    """
    if config.quota_mode != "recover" or config.history_bytes != HISTORY_BYTES:
        return 0
    return max(0, config.memory_limit_bytes) // _LIMIT_BYTES_PER_ROW


def limit_deleted_keys(
    replica: Replica[ServerMachine], store: MvccStore, memory_limit: MemoryLimit
) -> bool:
    """Gives deleted keys what the memory and the disk can spare. Returns whether the disk binds."""
    history = replica.storage.history
    revisions = store.revisions
    live = index_bytes(*revisions.live_keys, len(store.leases))
    memory = min(_MAX_MEMORY_BYTES, memory_limit.for_deleted_keys(live))
    max_bytes = history.deletion_limits.max_bytes
    history.deletion_limits = DeletionLimits(max_bytes, memory)

    # This includes the deleted keys that the sweep has not sorted yet, as after a start.
    beyond_history = revisions.obsolete.retained_bytes - history.rules.max_row_bytes
    replica.quota.expendable_bytes = max(0, beyond_history)

    kept = revisions.obsolete.protected_bytes
    spare = spare_disk_bytes(replica)
    history.deleted_bytes_that_fit = max(0, kept + spare) if spare < 0 else None
    return spare < 0 < min(kept + revisions.obsolete.deletion_bytes, max_bytes)


def spare_disk_bytes(replica: Replica[ServerMachine], added: int = 0) -> int:
    """Returns how many bytes the disk can spare after `added` more have been written.

    The result is negative if deleted keys have to give way to writes or backups.
    """
    spare = replica.quota.room_beside_expendable_bytes - _MIN_DISK_ROOM_BYTES
    if (max_size := replica.quota.max_size_for_backups) is not None:
        spare = min(spare, max_size - replica.machine.snapshot_bytes)
    return spare - added
