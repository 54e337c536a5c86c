"""Turns a time into a revision before the key history is read.

A member says which states the time can stand for. If the keys differ between those, the user has to
choose a revision.
"""

from collections.abc import Callable, Collection
from typing import Any

from vard_http._undo.moments import States, describe_choices
from vard_http._undo.plan import Past
from vard_http._util import clocks
from vard_http._util.units import NANOSECONDS_PER_MILLISECOND
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.apis.recent_writes import history_query
from vard_http._vardctl.apis.v3.history import lacks_history
from vard_http._vardctl.apis.v3.ranges import directory_of
from vard_http._vardctl.output.console import CommandError, ExitCode, command_error
from vard_http.client import ApiError, ClientError, Unauthorized
from vard_http.client._error_texts import ErrorText
from vard_http.client._member_version import require_field
from vard_http.client.requests import Call

type Send = Callable[[Call[dict[str, Any]]], dict[str, Any]]


def read_past_at(
    send: Send, api: int, key: bytes, moment: Moment, read: Callable[[Moment], Past]
) -> Past:
    """Calls `read` with the revision that `moment` stands for.

    Raises CommandError if the keys differ between the states that it can stand for.
    """
    states = None if moment.revision is not None else locate_time(send, api, key, moment)
    if states is None:
        return read(moment)
    first, last = states
    past = read(Moment(first, until=last if last > first else 0))
    if past.changed_at:
        raise several_states(first, past.changed_at)
    return past._replace(revision=first)


def several_states(first: int, changed_at: Collection[int]) -> CommandError:
    return command_error(ExitCode.SERVER_ERROR, describe_choices(first, changed_at))


def locate_time(send: Send, api: int, key: bytes, moment: Moment) -> States | None:
    """Returns the states that a moment's time can stand for.

    Returns None if the server has no history, or if the user may not read `key`. A query for the
    keys then reports that. Raises CommandError and ClientError.
    """
    # The range only decides about the permission, so any that the user may read will do.
    ranges = [(b"" if api == 3 else b"/", True), (key, True)]
    if api == 3:
        ranges += [(key, False), (directory_of(key), True)]
    for scope, below in dict.fromkeys(ranges):
        try:
            answer = send(_states_query(api, scope, moment, below=below))
        except ClientError as error:
            if isinstance(error, ApiError) and lacks_history(error):
                return None
            if isinstance(error, Unauthorized) or ErrorText.PERMISSION_DENIED.matches(error):
                continue
            raise
        require_field(answer, "first")
        return States(answer["first"], answer["last"])
    return None


def _states_query(api: int, key: bytes, moment: Moment, *, below: bool) -> Call[dict[str, Any]]:
    return history_query(
        key,
        api=api,
        below=below,
        states=True,
        partial=True,  # With this, a member that lags first catches up.
        at=int(moment.at * 1000),
        now=clocks.time_ns() // NANOSECONDS_PER_MILLISECOND,
        rough=moment.is_rough,
    )
