"""Drives a takeover from its fence to the promotion, and aborts it after a failure or a signal."""

import contextlib
import math
import signal
import threading
import time
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from vard_http._standby.messages import (
    ABORTED_BY_OPERATOR,
    DEFAULT_WAIT_SECONDS,
    MAX_WAIT_SECONDS,
    SHUTTING_DOWN,
    Query,
    Status,
)
from vard_http._vardctl.commands.cluster.standby_queries import (
    RETRY_PAUSE_SECONDS,
    RETRY_SECONDS,
    STATUS_QUERY,
    retry_query,
    send_query,
)
from vard_http._vardctl.commands.cluster.stop_command import StopCommand
from vard_http._vardctl.commands.coordination.processes import TERMINATING_SIGNALS
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
)
from vard_http._vardctl.session import Session
from vard_http.client import ClusterUnavailable

_POLL_SECONDS: Final = 0.02

_LATE_STOP_SECONDS: Final = 2.0
"""A stop on another machine cannot be recalled. It gets this long before and after an abort."""

_SLOW_STOP_SECONDS: Final = 10.0
"""After SIGTERM, etcd runs for about 7 s more."""

_DEADLINE_MARGIN_SECONDS: Final = 5.0
"""The standby's own deadline is this much later, so that --stop-source has ended by then."""
IN_TAKEOVER: Final = ("fencing", "drained")


def run_takeover(
    session: Session, query: Query, status: Status, stop_source: str | None, wait: float | None
) -> Status:
    """Runs a confirmed takeover, and returns the final status. Raises CommandError if it aborts."""
    if stop_source is not None:
        wait = wait or DEFAULT_WAIT_SECONDS
    if wait:
        query = replace(query, wait_seconds=min(MAX_WAIT_SECONDS, wait + _DEADLINE_MARGIN_SECONDS))
    with contextlib.ExitStack() as stack:
        command = None if stop_source is None else stack.enter_context(StopCommand(stop_source))
        stack.enter_context(_signals_as_interrupt())
        try:
            status = _take_over(session, query, command, wait, status)
        except KeyboardInterrupt:
            status = _give_up(session, query, command, "interrupted")
        except (_GiveUp, OSError) as error:
            status = _give_up(session, query, command, str(error))
        if command is not None:
            command.release()
    return status


class _GiveUp(Exception):
    """Ends a takeover with an abort.

    The source must not stay fenced for a takeover that makes no progress.
    """


@contextlib.contextmanager
def _signals_as_interrupt() -> Iterator[None]:
    """Turns the signals that end a process into KeyboardInterrupt.

    Only the first signal interrupts, or a second Ctrl-C: a closing terminal sends several.
    """
    received: list[int] = []

    def interrupt(number: int, _: object) -> None:
        received.append(number)
        if len(received) == 1 or number == signal.SIGINT:
            raise KeyboardInterrupt

    with contextlib.ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            for number in TERMINATING_SIGNALS:
                if signal.getsignal(number) != signal.SIG_IGN:  # as it is under nohup
                    stack.callback(signal.signal, number, signal.signal(number, interrupt))
        yield


def _take_over(
    session: Session, query: Query, command: StopCommand | None, wait: float | None, checked: Status
) -> Status:
    """Returns the status of the promoted cluster. Raises _GiveUp."""
    status = retry_query(session, Query("progress"))
    _require_same_attempt(checked, status)
    if status.state not in IN_TAKEOVER:
        echo("preparing, which takes minutes with much data or many leases")
        _require_same_attempt(checked, retry_query(session, Query("prepare")))
    retry_query(session, replace(query, action="fence"))
    status = _wait_until_drained(session, wait or DEFAULT_WAIT_SECONDS)
    if status.state == "drained":
        _require_same_attempt(checked, status)
        deadline = time.monotonic() + _seconds_for_stop(status, wait)
        echo(f"the source is fenced, and drained at revision {status.revision}")
        if command is None:
            echo("stop all members of the source now, and keep them from restarting; Ctrl-C aborts")
        else:
            _run_stop_command(session, command, deadline)
        status = _finish(session, query, deadline)
    if status.state == "drained":
        raise _GiveUp(f"the source has not stopped within --wait: {status.waiting_for}")
    if status.state != "promoted":
        raise _GiveUp("the takeover cannot continue")
    return status


def _require_same_attempt(checked: Status, current: Status) -> None:
    """Raises _GiveUp after an abort that has arrived between two of this run's requests."""
    attempts = {
        each.attempt if each.state in IN_TAKEOVER else each.attempt + 1
        for each in (checked, current)
        if each.attempt is not None
    }
    if len(attempts) > 1:
        raise _GiveUp("the takeover was aborted meanwhile")


def _seconds_for_stop(status: Status, wait: float | None) -> float:
    """Returns how long the source may take to stop.

    The standby's deadline runs from the drain, which vardctl sees late after an election.
    """
    if wait and status.deadline_seconds is not None:
        return min(wait, status.deadline_seconds - _DEADLINE_MARGIN_SECONDS)
    return wait or math.inf


def _wait_until_drained(session: Session, seconds: float) -> Status:
    deadline = time.monotonic() + seconds
    while (status := retry_query(session, Query("progress"))).state == "fencing":
        if time.monotonic() > deadline:
            raise _GiveUp(f"the source was not drained within {seconds:g} s: {status.problem}")
        time.sleep(_POLL_SECONDS)
    return status


def _run_stop_command(session: Session, command: StopCommand, deadline: float) -> None:
    command.start()
    while (code := command.wait(RETRY_PAUSE_SECONDS)) is None:
        if time.monotonic() > deadline:
            raise _GiveUp("--stop-source did not end within --wait")
        with contextlib.suppress(ClusterUnavailable):
            if send_query(session, STATUS_QUERY).state not in (*IN_TAKEOVER, "promoted"):
                raise _GiveUp("the takeover cannot continue")
    if code:
        raise _GiveUp(f"--stop-source failed with exit status {code}")


def _finish(session: Session, query: Query, deadline: float) -> Status:
    """Asks for the promotion until the deadline, and longer if only time has to pass."""
    started = time.monotonic()
    reported = set()
    while (status := retry_query(session, replace(query, action="finish"))).state == "drained":
        reason = status.waiting_for
        if time.monotonic() > deadline and reason != SHUTTING_DOWN:
            break
        if time.monotonic() - started > 1 and reason not in reported:
            reported.add(reason)
            _tell(f"waiting: {reason}")
        time.sleep(RETRY_PAUSE_SECONDS if reported else _POLL_SECONDS)
    return status


def _give_up(session: Session, query: Query, command: StopCommand | None, reason: str) -> Status:
    """Aborts and raises CommandError, unless the source turns out to have stopped."""
    may_stop = command is not None and command.has_started
    if command is not None:
        command.end()
    _tell(reason)
    # Silence is not the result of a stop that has failed.
    may_finish = may_stop and not query.source_isolated
    if may_finish and (promoted := _finish_if_stopped(session, query, _LATE_STOP_SECONDS)):
        return promoted
    try:
        abort_takeover(session)
    except CommandError:
        # The abort is refused once the source has lost its quorum.
        if may_finish and (promoted := _finish_if_stopped(session, query, _SLOW_STOP_SECONDS)):
            return promoted
        raise
    if may_stop:
        time.sleep(_LATE_STOP_SECONDS)
        status = send_query(session, STATUS_QUERY)
        if status.advice:
            _tell(f"{status.problem}: {status.advice}")
        else:
            _tell("a stop that has reached another machine may still happen: check the source")
    raise CommandError(ExitCode.SERVER_ERROR)


def _finish_if_stopped(session: Session, query: Query, seconds: float) -> Status | None:
    with contextlib.suppress(CommandError):
        status = _finish(session, query, time.monotonic() + seconds)
        if status.state == "promoted":
            return status
    return None


def _tell(text: str) -> None:
    """Prints a message if it can, since a closed terminal must not prevent the abort."""
    with contextlib.suppress(OSError):
        echo_error(text)


def abort_takeover(session: Session) -> None:
    deadline = time.monotonic() + RETRY_SECONDS
    while (status := retry_query(session, Query("abort"))).state == "aborting":
        if time.monotonic() > deadline:
            raise command_error(
                ExitCode.SERVER_ERROR,
                f"the takeover is aborted ({status.abort_reason}), but the standby cannot remove"
                f" the fence yet: {status.advice}",
            )
        time.sleep(RETRY_PAUSE_SECONDS)
    if status.abort_reason not in ("", ABORTED_BY_OPERATOR):
        _tell(status.abort_reason)
    echo("aborted: the source is not fenced, and the standby is not promoted")
