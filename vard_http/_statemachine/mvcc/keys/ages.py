"""Decides which changes are too old for the key history, although clocks can be wrong.

A change is too old only if all earlier ones are. So one with a time from a slow clock takes neither
itself nor others out of the history early.
"""

from collections.abc import Callable
from itertools import islice
from typing import Final

from vard_http._statemachine.key_history import HistoryRules
from vard_http._statemachine.mvcc.keys.rows import Rows
from vard_http._undo.moments import latest_time
from vard_http._util.units import NANOSECONDS_PER_SECOND

FUTURE_NANOSECONDS: Final = 3600 * NANOSECONDS_PER_SECOND
"""A time that is further ahead than this is ignored, or it would keep all later changes."""

_MIN_JUMP_SECONDS: Final = 60
"""A smaller step of the clock is an ordinary correction."""

_JUMP_ACCEPTED_AFTER_SECONDS: Final = 24 * 3600
"""An operator has a day to correct a clock that has jumped ahead."""

# Finding the rows that are too old for the history reads from the disk, so not every sweep does it.
_AGE_CHECKS_PER_RETENTION: Final = 100
_MAX_AGE_CHECK_INTERVAL_NS: Final = 60 * 10**9

# One check reads this many rows, in about 30 ms. If more are old, the next follows this soon.
_AGE_CHECK_ROWS: Final = 20_000
_UNFINISHED_AGE_CHECK_INTERVAL_NS: Final = 10**8


class AgingClock:
    """Follows the wall clock, but follows a jump ahead only after that has lasted for a day."""

    def __init__(self, last_change_until: Callable[[int], int]) -> None:
        """Takes a function that returns the time of the last change up to a given time, or 0."""
        self._last_change_until = last_change_until
        self._offset_ns: int | None = None
        """The accepted wall clock minus the monotonic clock."""
        self._agreed_at = 0.0

    def read(self, wall_ns: int, monotonic: float) -> int:
        """Returns the time by which the history ages, in nanoseconds since 1970."""
        monotonic_ns = int(monotonic * NANOSECONDS_PER_SECOND)
        if self._offset_ns is None:
            self._offset_ns = self._time_at_start(wall_ns) - monotonic_ns
            self._agreed_at = monotonic
        steady_ns = monotonic_ns + self._offset_ns
        has_jumped = wall_ns - steady_ns > _MIN_JUMP_SECONDS * NANOSECONDS_PER_SECOND
        if has_jumped and monotonic - self._agreed_at < _JUMP_ACCEPTED_AFTER_SECONDS:
            return steady_ns
        self._offset_ns = wall_ns - monotonic_ns
        self._agreed_at = monotonic
        return wall_ns

    def _time_at_start(self, wall_ns: int) -> int:
        """Returns the time before a recent gap of a day in the changes, or else `wall_ns`.

        Nothing tells such a gap from a jump. A wrong clock may have stamped the last day.
        """
        day_ns = _JUMP_ACCEPTED_AFTER_SECONDS * NANOSECONDS_PER_SECOND
        earlier_ns = self._last_change_until(wall_ns - day_ns)
        has_gap = earlier_ns and self._last_change_until(earlier_ns + day_ns) == earlier_ns
        return earlier_ns if has_gap else wall_ns


class OldRows:
    """Finds the leading rows that have an age, and continues where it has stopped before."""

    def __init__(self) -> None:
        self.revision = 0
        """The rows up to this revision have the age."""
        self._next_number = 0
        self._highest_ns = 0

    def advance(self, rows: Rows, end: int, now: int, age_ns: int, limit: int) -> bool:
        """Reads up to `limit` rows below the number `end`, and returns whether more may be old."""
        if now - age_ns < self._highest_ns:  # The clock was set back.
            self.revision = self._next_number = self._highest_ns = 0
        start = self._next_number
        count = 0
        for row in islice(rows.summaries(start), limit):
            at = latest_time(row.at)
            if row.number >= end or now - age_ns < at <= now + FUTURE_NANOSECONDS:
                return False
            count += 1
            if at <= now - age_ns:
                self.revision = row.revision
                self._next_number = row.number + 1
                self._highest_ns = max(self._highest_ns, at)
        return count == limit and self._next_number > start


class AgeCheck:
    """Finds out now and then which rows have become too old for the key history."""

    def __init__(self) -> None:
        self._checked_at = 0
        self._is_unfinished = False
        self.too_old = OldRows()
        """These rows were too old for the history at the last check."""
        self.unprotected = OldRows()
        """The deletions among these were too old to be protected."""

    def is_due(self, compacted: int, rules: HistoryRules, now: int) -> bool:
        if not rules.max_row_bytes or self.too_old.revision >= compacted:
            return False
        interval = min(rules.max_age_ns // _AGE_CHECKS_PER_RETENTION, _MAX_AGE_CHECK_INTERVAL_NS)
        if self._is_unfinished:
            interval = min(interval, _UNFINISHED_AGE_CHECK_INTERVAL_NS)
        # The clock may also have been set back.
        return abs(now - self._checked_at) > interval

    def run(self, rows: Rows, next_number: int, rules: HistoryRules, now: int) -> None:
        """Searches the disk for what is too old for the history, so that a sweep does not have to.

        It does not use the index, so another thread may run it between two sweeps.
        """
        searches = [(self.too_old, rules.max_age_ns)]
        if rules.deletions.max_bytes:
            searches.append((self.unprotected, rules.deletion_age_ns))
        unfinished = [
            old.advance(rows, next_number, now, age_ns, _AGE_CHECK_ROWS) for old, age_ns in searches
        ]
        self._is_unfinished = any(unfinished)
        self._checked_at = now
