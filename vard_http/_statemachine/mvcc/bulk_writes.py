"""Describes whether the store has space for many writes, before the first of them is made."""

from enum import Enum, auto
from typing import Annotated

import msgspec

_Count = Annotated[int, msgspec.Meta(ge=0, le=1 << 60)]


class BulkWrite(msgspec.Struct, frozen=True):
    """Describes the space that many writes need together.

    `added` is the size of all new rows, and `growth` the part that adds to the live data.
    """

    added: _Count = 0
    growth: _Count = 0
    new_keys: _Count = 0
    new_key_bytes: _Count = 0


class Fit(Enum):
    FITS = auto()
    COMPACTS_FOR_QUOTA = auto()
    COMPACTS_FOR_MEMORY = auto()
    NEEDS_COMPACTION = auto()
    EXCEEDS_QUOTA = auto()
    EXCEEDS_MEMORY = auto()
