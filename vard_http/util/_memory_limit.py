"""Finds the memory limit that a container or systemd has set for this process, and divides it."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_NO_LIMIT_BYTES: Final = 1 << 60
"""cgroup v1 reports a number above this if there is no limit, and v2 the word `max`."""

_PROCESS_BYTES: Final = 128 << 20
_MIN_INDEX_DIVISOR: Final = 16

_SHARES: Final = 6
DELETED_SHARES: Final = 2
"""Live keys get one share. They take three while they are being deleted, and two in the history.

Both can happen at once, which leaves one share for the rest of the history and for requests.
"""


def index_capacity(limit_bytes: int) -> int:
    """Returns how much of a memory limit the v3 keys and their readable revisions may take."""
    return max(1, (limit_bytes - _PROCESS_BYTES) // _SHARES, limit_bytes // _MIN_INDEX_DIVISOR)


def memory_limit_bytes(setting: int, root: Path = Path("/")) -> int:
    """Interprets --memory-limit-bytes. Returns 0 if there is no limit."""
    if setting:
        return max(0, setting)
    limits = []
    for file in _limit_files(root):
        with contextlib.suppress(OSError, ValueError):
            limits.append(int(file.read_text()))
    return min((limit for limit in limits if limit < _NO_LIMIT_BYTES), default=0)


def _limit_files(root: Path) -> Iterator[Path]:
    """The limits of all parents hold too, and a container may see its own group as the root."""
    try:
        lines = (root / "proc/self/cgroup").read_text(errors="surrogateescape").splitlines()
    except OSError:
        return
    for line in lines:
        _, controllers, path = line.split(":", 2)
        group = Path(path.lstrip("/"))
        for each in (group, *group.parents):
            if not controllers:
                yield root / "sys/fs/cgroup" / each / "memory.max"
            elif "memory" in controllers.split(","):
                yield root / "sys/fs/cgroup/memory" / each / "memory.limit_in_bytes"
