"""Finds the memory limit that a container or systemd has set for this process, and divides it."""

import contextlib
import math
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from vard_http._util.system import resident_bytes

_NO_LIMIT_BYTES: Final = 1 << 60
"""cgroup v1 reports a number above this if there is no limit, and v2 the word `max`."""

_LIMIT: Final = re.compile(r"^(?:hierarchical_memory_limit )?(\d+)$", re.MULTILINE)

_REFRESH_SECONDS: Final = 5.0

# What the index takes for a live or a deleted key besides its name, and for a lease.
KEY_MEMORY_BYTES: Final = 250
_LEASE_MEMORY_BYTES: Final = 500

_TTL_MEMORY_BYTES: Final = 250
"""A v2 TTL has entries in a heap and in a dictionary."""

_TREE_COPIES: Final = 2
"""A snapshot from the leader is loaded beside the v2 tree, and a backup keeps replaced values."""

_LOG_DIVISOR: Final = 3
"""Each entry also leaves a change for the key history, and a replaced value in a frozen tree."""

_MIN_LOG_DIVISOR: Final = 16
_MIN_LOG_BYTES: Final = 2 << 20
"""The log gets a sixteenth of the limit even beside full keys, and room for the largest request."""

# docs/internals/quota.md has the measurements behind these.
_MIN_INDEX_DIVISOR: Final = 3

USUAL_IDLE_BYTES: Final = 76 << 20
"""A member without data takes about this much. It stands in where the process is another's."""

_IDLE_STEP_BYTES: Final = 4 << 20
"""The measured size is rounded up to this, so that equal members arrive at equal shares."""

_WORKING_BYTES: Final = 60 << 20
"""The *reserve* is the idle size plus this, for clients' buffers, and the log during a catch-up."""

_KEYS_SHARE: Final = 0.75
"""Keys get this share of what the reserve leaves.

If all of them are deleted and new ones are created, they take up to 1.3 times their share.
"""

_DELETED_DIVISOR: Final = 4
_MIN_DELETED_DIVISOR: Final = 16

CACHE_DIVISOR: Final = 32
"""The cache of v3 rows takes at most this part of a limit."""

CLIENT_BUFFER_DIVISOR: Final = 8
"""The requests and responses of all clients take at most this part of a limit."""

_SMALL_LIMIT_BYTES: Final = 1 << 30
"""From this limit on, the share that the keys do not get covers the usual log."""
_SMALL_LOG_DIVISOR: Final = 4
"""With a quarter of the usual log and buffers, a full member of 256 MiB can catch up."""

_MAX_CATCH_UP_FACTOR: Final = 4
_BYTES_PER_CATCH_UP_FACTOR: Final = 512 << 20


def catch_up_factor(limit_bytes: int) -> int:
    """Returns how many times the usual backlog a lagging follower can afford. 0 means no limit.

    Under a flood, each backlog that waits for a slow disk costs about ten times its size in memory.
    """
    if not limit_bytes:
        return _MAX_CATCH_UP_FACTOR
    return min(max(1, limit_bytes // _BYTES_PER_CATCH_UP_FACTOR), _MAX_CATCH_UP_FACTOR)


def is_small_limit(limit_bytes: int) -> bool:
    """Returns whether a member must give up speed to stay within this limit. 0 means no limit."""
    return 0 < limit_bytes < _SMALL_LIMIT_BYTES


def log_buffer_divisor(limit_bytes: int) -> int:
    """Returns by how much to shrink the Raft log in memory, and the buffers that replicate it.

    With their usual sizes, a leader and a follower that catches up exceed a small limit that keys
    have filled. 0 means no limit.
    """
    return _SMALL_LOG_DIVISOR if is_small_limit(limit_bytes) else 1


def index_bytes(keys: int, key_bytes: int, leases: int) -> int:
    """Estimates the memory of live v3 keys, whose names have `key_bytes` in all, and of leases."""
    return keys * KEY_MEMORY_BYTES + key_bytes + leases * _LEASE_MEMORY_BYTES


def tree_bytes(stored_bytes: int, ttls: int) -> int:
    """Estimates the memory that a v2 tree needs, from its size and the number of its TTLs."""
    return _TREE_COPIES * (stored_bytes + ttls * _TTL_MEMORY_BYTES)


class MemoryLimit:
    """Holds the current limit, or 0 for the machine's memory.

    Container runtimes change a cgroup's limit without a restart.
    """

    def __init__(
        self, limit_bytes: int, follows_cgroup: bool = False, idle_bytes: int = USUAL_IDLE_BYTES
    ) -> None:
        self.limit_bytes = limit_bytes
        self._reserved_bytes = idle_bytes + _WORKING_BYTES
        self._follows_cgroup = follows_cgroup
        self._next_refresh = 0.0
        self._machine_bytes = _machine_bytes()

    def refresh(self, now: float) -> None:
        """Reads the cgroup's limit again, at most every few seconds."""
        if self._follows_cgroup and now >= self._next_refresh:
            self._next_refresh = now + _REFRESH_SECONDS
            self.limit_bytes = memory_limit_bytes(0)
            self._machine_bytes = _machine_bytes()

    def for_keys(self) -> int:
        """Returns how much the keys of both APIs, and v3's readable revisions, may take."""
        limit = self._available_bytes
        share = int((limit - self._reserved_bytes) * _KEYS_SHARE)
        return max(1, share, limit // _MIN_INDEX_DIVISOR)

    def for_log(self, state_bytes: int) -> int:
        """Returns how much the log may take beside a state of this size."""
        limit = self._available_bytes
        spare = limit - self._reserved_bytes - state_bytes
        return max(spare // _LOG_DIVISOR, limit // _MIN_LOG_DIVISOR, _MIN_LOG_BYTES)

    def for_deleted_keys(self, live_bytes: int, waiting_bytes: int = 0) -> int:
        """Returns how much the history's deleted keys may take, beside the live ones.

        They get half of what is left by those, and by the deleted keys that have yet to reach
        the history, which take `waiting_bytes`. So deleting keys at the limit frees memory. A
        queue's jobs can fill the rest between two compactions, but never take away all of it.
        """
        unused = max(0, self.for_keys() - live_bytes)
        share = max((unused - waiting_bytes) // 2, unused // _MIN_DELETED_DIVISOR)
        return min(self._available_bytes // _DELETED_DIVISOR, share)

    @property
    def _available_bytes(self) -> int:
        return self.limit_bytes or self._machine_bytes


def measure_idle_bytes() -> int:
    """Returns the size of this process. Call it before the member loads its data."""
    return math.ceil(resident_bytes() / _IDLE_STEP_BYTES) * _IDLE_STEP_BYTES


def memory_limit_bytes(setting: int, root: Path = Path("/")) -> int:
    """Returns the lowest of --memory-limit-bytes, the cgroups' limits and the machine's memory.

    Returns 0 if the setting is negative, or if neither it nor a cgroup sets a limit.
    """
    if setting < 0:
        return 0
    limits = [setting] if setting else []
    for file in _limit_files(root):
        with contextlib.suppress(OSError, ValueError):
            found = map(int, _LIMIT.findall(file.read_text()))
            limits += [limit for limit in found if limit < _NO_LIMIT_BYTES]
    return min(*limits, _machine_bytes()) if limits else 0


def _machine_bytes() -> int:
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def _limit_files(root: Path) -> Iterator[Path]:
    """Yields the files of the process's group and its parents, whose limits hold too.

    A container sees its own group as the root. Under v1, only memory.stat then shows the parents'.
    """
    try:
        lines = (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return
    for line in lines:
        _, controllers, path = line.split(":", 2)
        group = Path(path.lstrip("/"))
        for cgroup in (group, *group.parents):
            if not controllers:
                yield root / "sys/fs/cgroup" / cgroup / "memory.max"
                # Above this one, the kernel slows the process down until it is of no use.
                yield root / "sys/fs/cgroup" / cgroup / "memory.high"
            elif "memory" in controllers.split(","):
                yield root / "sys/fs/cgroup/memory" / cgroup / "memory.limit_in_bytes"
        if "memory" in controllers.split(","):
            yield root / "sys/fs/cgroup/memory/memory.stat"
