"""Corrupts a stopped member's database by flipping bits and tearing pages.

It may corrupt any part of the main file, but not the end of the write-ahead log. A corrupt tail is
indistinguishable from a write that a power cut interrupted.
"""

import random
from pathlib import Path
from typing import Final

PAGE_BYTES: Final = 4096
_WAL_HEADER_BYTES: Final = 32
_FRAME_BYTES: Final = 24 + PAGE_BYTES


def damage(database: Path, rng: random.Random) -> str:
    """Flips a bit in a page or tears the page, and returns a description."""
    wal = database.with_name(database.name + "-wal")
    frames = _live_frames(wal)
    if frames >= 16 and rng.random() < 0.5:
        frame = rng.randrange(frames // 2)
        start = _WAL_HEADER_BYTES + frame * _FRAME_BYTES + 24
        path = wal
        name = f"frame {frame + 1} of the WAL"
    else:
        page = rng.randrange(database.stat().st_size // PAGE_BYTES)
        start = page * PAGE_BYTES
        path = database
        name = f"page {page + 1}"
    content = bytearray(path.read_bytes())
    if rng.random() < 0.5:
        offset = start + rng.randrange(PAGE_BYTES)
        content[offset] ^= 1 << rng.randrange(8)
        description = f"flip a bit of {name}"
    else:
        content[start + PAGE_BYTES // 2 : start + PAGE_BYTES] = bytes(PAGE_BYTES // 2)
        description = f"tear {name}"
    path.write_bytes(content)
    return description


def _live_frames(wal: Path) -> int:
    """Returns the number of leading frames that belong to the WAL's current generation."""
    if not wal.exists() or wal.stat().st_size < _WAL_HEADER_BYTES:
        return 0
    content = wal.read_bytes()
    count = 0
    for start in range(_WAL_HEADER_BYTES, len(content) - _FRAME_BYTES + 1, _FRAME_BYTES):
        # A frame is current if its salt equals the salt in the WAL header.
        if content[start + 8 : start + 16] != content[16:24]:
            break
        count += 1
    return count
