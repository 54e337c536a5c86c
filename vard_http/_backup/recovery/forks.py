"""Finds backups with the same IDs that cannot be states of one log."""

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from vard_http._backup.continuous.pieces import Piece
from vard_http._backup.continuous.reading import verify_piece
from vard_http._backup.errors import DamagedFile, TransferError
from vard_http._backup.locations.times import STAMP_PATTERN
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.catalog import (
    Single,
    Timeline,
    describe_end,
    describe_single,
    file_time,
)
from vard_http._util import clocks
from vard_http._util.units import NANOSECONDS_PER_SECOND

MAX_CLOCK_SKEW_NANOSECONDS: Final = NANOSECONDS_PER_SECOND
"""The backups of two members may be out of order by this much."""


def require_one_log(source: Source, singles: Sequence[Single]) -> None:
    """Raises TransferError if the last of `singles` may not follow from all the others.

    Disks that go back to an earlier image keep all IDs. So did wiped members before 0.9.
    """
    newest = singles[-1]
    for other in reversed(singles):
        if other.raft_index == newest.raft_index:
            # --reset-root changes the v2 index of an offline backup.
            is_v2_forked = other.v2_index != newest.v2_index and newest.is_timed
            is_forked = is_v2_forked or other.revision != newest.revision
        else:
            is_forked = (
                other.revision > newest.revision
                or other.v2_index > newest.v2_index
                or other.raft_term > newest.raft_term
                or (other.is_timed and _is_later(other, newest))
            )
        if is_forked:
            raise _forked(describe_single(source, other), describe_single(source, newest))


def require_no_clone(source: Source, singles: Sequence[Single]) -> None:
    """Raises TransferError if a member has not known of an earlier backup under its own name.

    The states of a busy clone may look like a continuation of the original's.
    """
    latest: dict[str, Single] = {}
    for single in sorted(singles, key=lambda each: each.file.name):
        member, *after_time = re.split(STAMP_PATTERN, single.file.name)
        if not (single.previous_ns and after_time):
            continue
        earlier = latest.get(member)
        if earlier and single.previous_ns < file_time(earlier.file) < file_time(single.file):
            raise TransferError(
                "unless a clock has jumped, two copies of one member have written backups here:"
                f" {describe_single(source, earlier)} and {describe_single(source, single)}; give"
                " the file that you want. Each copy's log names its own"
            )
        latest[member] = single


def require_same_log(source: Source, singles: Sequence[Single], timeline: Timeline) -> None:
    """Does for a timeline and the single backups what `require_one_log` does among those."""
    last = timeline.pieces[-1]
    for single in reversed(singles):
        if single.raft_index == last.index:
            is_forked = single.revision != last.revision
        elif single.raft_index < last.index:
            is_late = single.is_timed and _is_later(single, last)
            is_forked = is_late or single.revision > last.revision
        else:
            is_forked = last.revision > single.revision or _is_later(last, single)
            if not single.is_timed:  # The log of a stopped member can end in overwritten entries.
                with suppress(DamagedFile):
                    is_forked |= verify_piece(source, last) > single.raft_term
        if is_forked:
            raise _forked(describe_single(source, single), describe_end(timeline))


def _is_later(one: Single | Piece, other: Single | Piece) -> bool:
    """Returns whether `one` is later than `other` by more than clocks may differ.

    A time that is still in the future shows only that a clock was wrong.
    """
    return other.time_ns < one.time_ns - MAX_CLOCK_SKEW_NANOSECONDS <= clocks.time_ns()


def _forked(one: str, other: str) -> TransferError:
    return TransferError(
        f"unless a clock has jumped, the cluster has lost data between {one} and {other}; give the"
        " one that you want"
    )
