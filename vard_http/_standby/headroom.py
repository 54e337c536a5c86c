"""Decides how much a member of the source may grow while it sends a snapshot.

bbolt reuses no page of a snapshot while that is read, so overwrites take new ones. The old ones are
freed when the snapshot ends, but the file never shrinks, and the quota applies to the file.
"""

import math
from collections import deque
from typing import Final, NamedTuple

MAX_QUOTA_USAGE: Final = 0.95

REACTION_SECONDS: Final = 5.0
"""A member that has become silent may grow for this long before the snapshot is cancelled."""

_DEFAULT_QUOTA_BYTES: Final = 2 << 30
_MIN_ASSUMED_QUOTA_BYTES: Final = 256 << 20
_ASSUMED_FILE_USAGE: Final = 0.9
_ASSUMED_PAGE_USAGE: Final = 0.8


class Size(NamedTuple):
    file_bytes: int
    used_bytes: int


def assumed_quota(size: Size) -> int:
    """Returns the quota to assume for a member of this size.

    A member that does not tell its quota is taken to be nearly full, unless it is small.
    """
    assumed = max(
        _MIN_ASSUMED_QUOTA_BYTES,
        int(size.file_bytes / _ASSUMED_FILE_USAGE),
        int(size.used_bytes / _ASSUMED_PAGE_USAGE),
    )
    return min(assumed, _DEFAULT_QUOTA_BYTES) if size.file_bytes < _DEFAULT_QUOTA_BYTES else assumed


class Headroom:
    """Gives a snapshot half of the space that was free at its start.

    That is measured in used pages, so repeated attempts fill the same part of the file.
    """

    def __init__(self, start: Size, quota_bytes: int | None) -> None:
        """Sets the limit halfway between the size at the `start` and the quota.

        A negative quota is none, and None is an unknown one.
        """
        quota = quota_bytes or assumed_quota(start)
        self._quota = math.inf if quota < 0 else quota
        self._max_used = (start.used_bytes + self._quota) / 2
        self._recent: deque[tuple[float, int]] = deque()

    def allows(self, now: float, size: Size) -> bool:
        recent = self._recent
        while len(recent) > 1 and recent[1][0] <= now - REACTION_SECONDS:
            recent.popleft()
        recent.append((now, size.used_bytes))
        growth = size.used_bytes - min(used for _, used in recent)
        expected_file = max(size.file_bytes, size.used_bytes + growth)
        return size.used_bytes <= self._max_used and expected_file <= MAX_QUOTA_USAGE * self._quota
