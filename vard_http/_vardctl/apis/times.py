"""Turns a time into a revision before the key history is read.

A member says which states the time can stand for. One up to 0.12 would guess, so its latest writes
are listed instead, and the same function decides here.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Any, Final, NamedTuple

from vard_http._undo.moments import (
    Clocks,
    States,
    TimedChange,
    describe_choices,
    find_states,
    lag_of,
)
from vard_http._undo.plan import Past
from vard_http._util import clocks
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.apis.recent_writes import MAX_WRITES, history_query
from vard_http._vardctl.apis.v3.history import lacks_history
from vard_http._vardctl.apis.v3.ranges import directory_of
from vard_http._vardctl.output.console import CommandError, ExitCode, command_error
from vard_http.client import ApiError, ClientError, Unauthorized
from vard_http.client._error_texts import ErrorText
from vard_http.client.requests import Call

_NO_END: Final = 1 << 62
"""Stands for the latest revision, which a list of writes does not show."""

Send = Callable[[Call[dict[str, Any]]], dict[str, Any]]


class _Range(NamedTuple):
    key: bytes
    below: bool = True


class Located(NamedTuple):
    states: States
    changed_at: Collection[int] | None = None
    """A member up to 0.12 cannot compare the states, but these revisions may change the keys."""


def read_past_at(
    send: Send, api: int, key: bytes, moment: Moment, read: Callable[[Moment], Past]
) -> Past:
    """Calls `read` with the revision that `moment` stands for.

    Raises CommandError if the keys differ between the states that it can stand for.
    """
    located = None if moment.revision is not None else locate_time(send, api, key, moment)
    if located is None:
        return read(moment)
    first, last = located.states
    if located.changed_at:
        raise several_states(first, located.changed_at)
    needs_comparison = located.changed_at is None and last > first
    past = read(Moment(first, until=last if needs_comparison else 0))
    if past.changed_at:
        raise several_states(first, past.changed_at)
    return past._replace(revision=first)


def several_states(first: int, changed_at: Collection[int]) -> CommandError:
    return command_error(ExitCode.SERVER_ERROR, describe_choices(first, changed_at))


def locate_time(send: Send, api: int, key: bytes, moment: Moment) -> Located | None:
    """Returns the states that a moment's time can stand for.

    Returns None if the server has no history, or if the user may not read `key`. A query for the
    keys then reports that. Raises CommandError and ClientError.
    """
    at_ms = int(moment.at * 1000)
    ask = partial(_ask, send, api, at_ms, is_rough=moment.is_rough)
    # The times of other keys reveal a wrong clock too, so the widest range comes first.
    everything = _Range(b"" if api == 3 else b"/")
    try:
        others = list(ask([everything]))
        own = others
        if key != everything.key and not any("first" in answer for answer in others):
            own = list(ask([_Range(key)]))
        if not own and api == 3:
            parts = [_Range(key, below=False), _Range(directory_of(key))]
            own = list(ask(parts))
    except ApiError as error:
        if not lacks_history(error):
            raise
        return None
    if not own:
        return None
    if "first" in own[0]:
        return Located(States(own[0]["first"], own[0]["last"]))
    return _locate_in_writes(own, others, at_ms * NANOSECONDS_PER_MILLISECOND)


def _ask(
    send: Send, api: int, at_ms: int, ranges: Sequence[_Range], *, is_rough: bool
) -> Iterator[dict[str, Any]]:
    """Yields the answers for the readable ranges. A member up to 0.12 sees only the `summary`."""
    for key, below in ranges:
        now_ms = clocks.time_ns() // NANOSECONDS_PER_MILLISECOND
        fields = {"api": api, "below": below, "partial": True, "summary": {"count": MAX_WRITES}}
        try:
            yield send(
                history_query(key, states=True, at=at_ms, now=now_ms, rough=is_rough, **fields)
            )
        except ClientError as error:
            if not (isinstance(error, Unauthorized) or ErrorText.PERMISSION_DENIED.matches(error)):
                raise


def _locate_in_writes(
    own: Sequence[dict[str, Any]], others: Sequence[dict[str, Any]], wanted_ns: int
) -> Located:
    """Decides by an old member's lists of the latest writes. `own` has those of the wanted keys."""
    if all("writes" in answer for answer in own):  # Members before 0.10 have no such lists.
        writes = (write for answer in (*own, *others) for write in answer.get("writes", ()))
        changes = sorted(set(map(_timed, writes)))
        states = find_states(changes, wanted_ns, Clocks(clocks.time_ns()), States(0, _NO_END))
        lists = [[write["revision"] for write in answer["writes"]] for answer in own]
        if all(len(revisions) < MAX_WRITES or revisions[-1] <= states.first for revisions in lists):
            between = range(states.first + 1, states.last + 1)
            return Located(states, [each for each in chain(*lists) if each in between])
    reason = "this member is too old to tell which state that time stands for: give a revision"
    raise command_error(ExitCode.SERVER_ERROR, reason)


def _timed(write: dict[str, Any]) -> TimedChange:
    at_ns = write["at"] * NANOSECONDS_PER_MILLISECOND
    return TimedChange(write["revision"], at_ns, lag_of(write["by"]))
