"""Limits what the key history keeps of deleted v3 keys, by the quota, the memory and the disk."""

import os
from typing import Any, Final

from vard_http.config import Config
from vard_http.replica.replica import Replica
from vard_http.statemachine.mvcc.keys.key_history import DeletionLimits
from vard_http.storage.key_history import HISTORY_BYTES
from vard_http.util._memory_limit import DELETED_SHARES, index_capacity

_MIN_DISK_ROOM_BYTES: Final = 16 << 20
"""Deleted keys give way once the disk would take fewer new bytes than this."""

_DEFAULT_BYTES: Final = 2 << 30
"""The default quota, which also stands in for an unlimited one."""

_MAX_MEMORY_BYTES: Final = 512 << 20
"""Short-lived small keys, such as locks, would take many gigabytes before they reach the quota."""

_DELETED_MEMORY_DIVISOR: Final = 4
_LIMIT_BYTES_PER_ROW: Final = 8192
"""With this, the other rows of the history take at most a sixteenth of a memory limit."""


def deletion_limits(config: Config, memory_limit_bytes: int) -> DeletionLimits:
    size = config.history_deleted_bytes
    if size < 0:
        size = config.quota_backend_bytes if config.quota_backend_bytes > 0 else _DEFAULT_BYTES
    if config.quota_mode == "recover" and memory_limit_bytes:
        # Deleting all keys causes a compaction in this mode, so all of them have to fit.
        return DeletionLimits(size, DELETED_SHARES * index_capacity(memory_limit_bytes))
    memory = memory_limit_bytes or os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return DeletionLimits(size, min(_MAX_MEMORY_BYTES, memory // _DELETED_MEMORY_DIVISOR))


def max_history_rows(config: Config, memory_limit_bytes: int) -> int:
    """Returns 0 for no limit. An operator who has chosen the history's size gets all of it."""
    if config.quota_mode != "recover" or config.history_bytes != HISTORY_BYTES:
        return 0
    return memory_limit_bytes // _LIMIT_BYTES_PER_ROW


def spare_disk_bytes(replica: Replica[Any], added: int = 0) -> int:
    """Is negative if deleted keys have to give way to writes or backups, after `added` bytes."""
    spare = replica.quota.disk_room_bytes - added - _MIN_DISK_ROOM_BYTES
    if replica.settings.has_local_backups:
        # The room allows for writing each byte twice, but a backup is written once.
        backup_bytes: int = replica.machine.snapshot_bytes + added
        spare -= _MIN_DISK_ROOM_BYTES + backup_bytes // 2
    return spare
