"""Decides which states a time can stand for. Everything that takes a time asks `find_states`.

Revisions order the changes. Their times come from several clocks, any of which can be wrong, and a
standby knows only when a change arrived. A time therefore stands for a range of states. That range
ends at the nearest changes that are certainly before and after the time.
"""

import math
import re
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from vard_http._util.units import NANOSECONDS_PER_MILLISECOND, NANOSECONDS_PER_SECOND

MAX_DISORDER_NANOSECONDS: Final = 2 * NANOSECONDS_PER_SECOND
"""Requests overtake each other by less than this, so a larger difference shows a wrong clock."""

ROUGH_NANOSECONDS: Final = NANOSECONDS_PER_SECOND // 2
"""A rough time, such as an age, may stand for a state that was current up to this much earlier.

That is twice the lag of a healthy standby, and far more than requests usually overtake each other.
"""

STANDBY_AUTHOR: Final = "the source"
"""A standby stores this as the client of a change, followed by its lag if it knows that."""

_STANDBY_AUTHOR_WITH_LAG: Final = re.compile(rf"{STANDBY_AUTHOR}, lag (\d+\.\d\d)s")

_LAG_STEP_NANOSECONDS: Final = NANOSECONDS_PER_SECOND // 100
"""A lag is stored with two decimals."""

DOUBT_DIGITS: Final = range(700, 735)
"""The last six digits of a time from a clock that disagreed with a peer's. This is a format.

700 + N says that the time may be off by 2**N seconds. To a release before 0.13, it is an ordinary
time. One in 30,000 of that release's own times ends so by chance, and is doubted without need.
"""

_MAX_TIME_NANOSECONDS: Final = 2**63 - 1
"""This is the largest integer that SQLite stores."""

_NAMED_CHOICES: Final = 5
"""A message names this many revisions at each end of a long list."""


class TimedChange(NamedTuple):
    """Says that a revision was made at `at_ns`, or up to `lag_ns` earlier. 0 is an unknown time."""

    revision: int
    at_ns: int
    lag_ns: float = 0


class Clocks(NamedTuple):
    """Describes the clocks at the time of the question, relative to the user's."""

    now_ns: int
    behind_ns: int = 0
    """The slowest clock is behind by this much."""
    ahead_ns: int = 0

    def with_offset(self, low_ns: int, high_ns: int) -> Clocks:
        """Adds a clock that is ahead by an amount between these two, which may be negative."""
        if low_ns > MAX_DISORDER_NANOSECONDS:
            return self._replace(ahead_ns=max(self.ahead_ns, high_ns))
        if high_ns < -MAX_DISORDER_NANOSECONDS:
            return self._replace(behind_ns=max(self.behind_ns, -low_ns))
        return self


class States(NamedTuple):
    """Holds the first and the last revision that a time can stand for."""

    first: int
    last: int


class StateSearch:
    """Works like `find_states`, for a caller that has to pause between the changes."""

    def __init__(
        self, wanted_ns: int, clocks: Clocks, bounds: States, *, is_rough: bool = False
    ) -> None:
        self._before_ns = wanted_ns - clocks.behind_ns
        self._after_ns = wanted_ns + clocks.ahead_ns
        self._rough_after_ns = self._after_ns - (ROUGH_NANOSECONDS if is_rough else 0)
        self._future_ns = clocks.now_ns + clocks.ahead_ns + MAX_DISORDER_NANOSECONDS
        self._first, self._latest = bounds
        self._highest_ns = 0
        self._first_after: TimedChange | None = None

    def add(self, changes: Iterable[TimedChange]) -> None:
        """Takes the next changes, in the order of their revisions."""
        for change in changes:
            revision, at_ns, lag_ns = change
            # A time that is still in the future is plainly wrong, and casts no doubt on the others.
            if not 0 < at_ns <= self._future_ns:
                continue
            # After a higher time, either clock may be the wrong one. So this change may be later
            # than its time says, and the earlier one may be earlier.
            self._highest_ns = max(self._highest_ns, at_ns)
            is_in_order = at_ns >= self._highest_ns - MAX_DISORDER_NANOSECONDS
            doubt_ns = doubt_of(at_ns)
            if is_in_order and max(self._highest_ns, at_ns + doubt_ns) <= self._before_ns:
                self._first = revision
            after = self._first_after
            if after and (
                at_ns <= self._rough_after_ns or at_ns < after.at_ns - MAX_DISORDER_NANOSECONDS
            ):
                self._first_after = None
            earliest_ns = at_ns - doubt_ns
            is_after = earliest_ns > self._after_ns and earliest_ns - lag_ns > self._rough_after_ns
            if is_after and self._first_after is None:
                self._first_after = change

    @property
    def states(self) -> States:
        last = self._first_after.revision - 1 if self._first_after else self._latest
        return States(min(self._first, last), last)


def find_states(
    changes: Iterable[TimedChange], wanted_ns: int, clocks: Clocks, bounds: States
) -> States:
    """Returns the states within `bounds` that may have been current at `wanted_ns`.

    `changes` are in the order of their revisions. Those that are left out only widen the result.
    """
    search = StateSearch(wanted_ns, clocks, bounds)
    search.add(changes)
    return search.states


def with_doubt(time_ns: int, error_ns: float) -> int:
    """Returns a time, less than a millisecond later, that says that it may be off by `error_ns`."""
    seconds = max(1, error_ns / NANOSECONDS_PER_SECOND)
    exponent = math.ceil(min(math.log2(seconds), len(DOUBT_DIGITS) - 1))
    return time_ns + (DOUBT_DIGITS[exponent] - time_ns) % NANOSECONDS_PER_MILLISECOND


def doubt_of(time_ns: int) -> int:
    """Returns by how many nanoseconds a stored time may be off in either direction, or 0."""
    digits = time_ns % NANOSECONDS_PER_MILLISECOND
    return NANOSECONDS_PER_SECOND << DOUBT_DIGITS.index(digits) if digits in DOUBT_DIGITS else 0


def latest_time(time_ns: int) -> int:
    """Returns the latest true time that a stored one can stand for. A change ages from that."""
    return min(time_ns + doubt_of(time_ns), _MAX_TIME_NANOSECONDS)


def standby_author(lag_ns: int) -> str:
    """Returns the client that a standby stores for a change. A lag of 0 is unknown."""
    if not lag_ns:
        return STANDBY_AUTHOR
    steps = -(-lag_ns // _LAG_STEP_NANOSECONDS)
    return f"{STANDBY_AUTHOR}, lag {steps // 100}.{steps % 100:02}s"


def lag_of(author: str) -> float:
    """Returns by how many nanoseconds a change of this client can precede its time."""
    if not author.startswith(STANDBY_AUTHOR):
        return 0
    if match := _STANDBY_AUTHOR_WITH_LAG.fullmatch(author):
        return float(match[1]) * NANOSECONDS_PER_SECOND
    return math.inf if author == STANDBY_AUTHOR else 0


def outermost(revisions: Collection[int]) -> tuple[int, ...]:
    """Returns enough of the lowest and the highest revisions for `describe_choices`."""
    ordered = sorted(set(revisions))
    count = _NAMED_CHOICES + 1
    return tuple(ordered if len(ordered) <= 2 * count else ordered[:count] + ordered[-count:])


def describe_choices(first: int, changed_at: Collection[int]) -> str:
    """Asks the user to choose between the state `first` and those after the given changes."""
    names = [str(revision) for revision in sorted({first, *changed_at})]
    if len(names) > 2 * _NAMED_CHOICES:
        names[_NAMED_CHOICES:-_NAMED_CHOICES] = ["..."]
    return (
        "That time can stand for several states, because clocks disagreed, or a standby was behind"
        " or has copied changes without their times. In its place, give one of the revisions"
        f" {', '.join(names)}"
    )
