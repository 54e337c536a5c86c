"""Marks backups with their incarnation (raft/incarnation.py). The tags are a format.

A cluster that has been upgraded from 0.8 keeps the tag 0, which its existing files have. So it
continues and rotates them, whereas a wiped or forced copy of it does not.
"""

from typing import Final

from vard_http._util.randomness import secure_rng
from vard_http.raft.incarnation import Incarnation

_BITS: Final = 32
_TOP_BIT: Final = 1 << (_BITS - 1)
"""Every tag but 0 has it, which tells the IDs of their timelines from the shorter untagged ones."""

_UNTAGGED_TIMELINE_BITS: Final = 48


def tag_of(incarnation: Incarnation | None) -> int:
    if incarnation is None or incarnation.origin == "continued":
        return 0
    return _TOP_BIT | incarnation.id % _TOP_BIT


def new_timeline_id(tag: int) -> int:
    """Returns a random timeline ID that contains the incarnation's `tag`.

    The tag is the upper half of the ID, so that the names of the files show it.
    """
    if not tag:
        return secure_rng.getrandbits(_UNTAGGED_TIMELINE_BITS) + 1
    return tag << _BITS | secure_rng.getrandbits(_BITS)


def tag_of_timeline(timeline: int) -> int:
    upper_half = timeline >> _BITS
    return upper_half if upper_half & _TOP_BIT else 0
