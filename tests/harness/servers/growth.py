"""Judges whether something that a long run measures has stopped growing."""

import contextlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

ALLOWED_RATIO: Final = 1.05
ALLOWED_BYTES: Final = 8 * 2**20


def find_growth(values: Sequence[int], allowed: int = ALLOWED_BYTES) -> str:
    """Describes a clear rise of the peak from the third quarter to the last, if there is one."""
    quarter = len(values) // 4
    before = max(values[-2 * quarter : -quarter])
    last = max(values[-quarter:])
    if last > before * ALLOWED_RATIO + allowed:
        return f"still grows, from {before:,} to {last:,}"
    return ""


def file_statuses(directory: Path) -> Iterator[os.stat_result]:
    """Yields the status of each file below a directory that is in use."""
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):  # The member has just removed it.
                yield Path(parent, name).stat()


def directory_bytes(directory: Path) -> int:
    return sum(status.st_size for status in file_statuses(directory))
