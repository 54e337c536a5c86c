"""`vardctl standby`. The cluster holds the state of a takeover, so any run can continue it."""

import contextlib
import dataclasses
import math
import signal
import threading
import time
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path
from typing import Final

import click
import msgspec
from msgspec.structs import replace

from vard_http._features.standby.messages import (
    ABORTED_BY_OPERATOR,
    DEFAULT_BUMP,
    DEFAULT_WAIT_SECONDS,
    MAX_WAIT_SECONDS,
    NOT_UPGRADED,
    PATH,
    SHUTTING_DOWN,
    AbortReason,
    Query,
    Status,
)
from vard_http._programs.ctl.commands.cluster.stop_command import StopCommand
from vard_http._programs.ctl.commands.coordination.processes import TERMINATING_SIGNALS
from vard_http._programs.ctl.goflags import GoGroup
from vard_http._programs.ctl.options import yes_option
from vard_http._programs.ctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    confirm,
    echo,
    echo_error,
    echo_json,
)
from vard_http._programs.ctl.session import Session, pass_session
from vard_http.client import ApiError, ClusterUnavailable, Response
from vard_http.client.model import raise_for_status
from vard_http.client.requests import JSON, Call, Request

_POLL_SECONDS: Final = 0.02
_RETRY_PAUSE_SECONDS: Final = 0.2
_RETRY_SECONDS: Final = 30.0
"""An action is repeated for this long while the standby elects a leader or restarts."""

_STATUS_TIMEOUT_SECONDS: Final = 5.0
_ACTION_TIMEOUT_SECONDS: Final = 60.0
_COMPARISON_TIMEOUT_SECONDS: Final = 6 * 3600.0

_LATE_STOP_SECONDS: Final = 2.0
"""A stop on another machine cannot be recalled. It gets this long before and after an abort."""

_SLOW_STOP_SECONDS: Final = 10.0
"""After SIGTERM, etcd runs for about 7 s more."""

_DEADLINE_MARGIN_SECONDS: Final = 5.0
"""The standby's own deadline is this much later, so that --stop-source has ended by then."""

_STATUS: Final = Query("status")
_COMPARING_ACTIONS: Final = ("check", "prepare", "fence", "verify", "hash")
_IN_TAKEOVER: Final = ("fencing", "drained")


@click.group(cls=GoGroup, invoke_without_command=True)
@click.pass_context
def standby(ctx: click.Context) -> None:
    """Monitor a standby, make it take the place of its source, or go back to etcd.

    The endpoints are those of the standby. With auth enabled, only root may use these commands.
    """
    if ctx.invoked_subcommand is None:
        ctx.invoke(show_status)


@standby.command("status")
@pass_session
def show_status(session: Session) -> None:
    """Show the lag and the last verified revision. The exit status is 0 only if all is well."""
    status = _send(session, _STATUS)
    if session.wants_json():
        echo_json(msgspec.to_builtins(status))
    else:
        for name, value in _describe(status):
            echo(f"{name + ':':<10}{value}")
    if not status.healthy:
        raise CommandError(ExitCode.UNHEALTHY)


def _describe(status: Status) -> list[tuple[str, object]]:
    rows: list[tuple[str, object]] = [("state", status.state), ("revision", status.revision)]
    if status.state != "promoted":
        verified = f"revision {status.verified_revision}" if status.verified_revision else "not yet"
        if status.verified_seconds_ago is not None:
            verified += f", {status.verified_seconds_ago:.0f} s ago"
        rows += [
            ("source", status.source),
            ("lag", f"{status.lag_revisions} revisions, {status.lag_seconds:.1f} s"),
            ("verified", verified),
            ("covers", status.verified_covers),
            ("v2 keys", "not followed"),
        ]
    rows += [("problem", status.problem), *(("differs", key) for key in status.different_keys)]
    if status.retry_seconds is not None:
        rows.append(("retry", f"in {status.retry_seconds:.0f} s"))
    if status.deadline_seconds is not None:
        rows.append(("aborts", f"in {status.deadline_seconds:.0f} s, if the source still runs"))
    rows += [("aborted", status.abort_reason), ("advice", status.advice)]
    return [(name, value) for name, value in rows if value]


@standby.command("takeover")
@yes_option
@click.option("--dry-run", is_flag=True, help="Only check the preconditions.")
@click.option(
    "--stop-source",
    metavar="COMMAND",
    help="Shell command that stops all members of the source, and keeps them from restarting.",
)
@click.option("--discard-v2", is_flag=True, help="Take over even if v2 keys are lost.")
@click.option(
    "--source-isolated",
    is_flag=True,
    help="Count a member of the source that does not respond as stopped. If clients can still"
    " reach it, two clusters serve.",
)
@click.option(
    "--source-direct",
    is_flag=True,
    help="The URLs of --standby-of are forwarded ports, which keep working while /health fails.",
)
@click.option(
    "--accept-accounts",
    is_flag=True,
    help="You have checked the source's users and roles, which changed under the last fence.",
)
@click.option(
    "--wait",
    type=click.FloatRange(min=0, min_open=True),
    metavar="SECONDS",
    help="Abort if the source is not drained, or not stopped, in this time."
    " [default: 60; no limit for a stop by hand, while vardctl runs]",
)
@pass_session
def takeover(
    session: Session,
    yes: bool,
    dry_run: bool,
    stop_source: str | None,
    wait: float | None,
    discard_v2: bool,
    source_isolated: bool,
    source_direct: bool = False,
    accept_accounts: bool = False,
) -> None:
    """Fence and drain the source, have it stopped, and promote the standby. Nothing is lost.

    Ctrl-C aborts until the source is stopped. After a crash of anything, run it again.
    """
    query = Query(
        "check",
        discard_v2,
        source_isolated,
        source_direct=source_direct,
        accept_accounts=accept_accounts,
    )
    _send(session, _STATUS)
    status = _ask(session, query)
    if status.state == "promoted":
        echo("the cluster has already been promoted")
        return
    if status.state in _IN_TAKEOVER:
        echo("a takeover is in progress")
    else:
        _report_readiness(status)
    if dry_run:
        return
    if not yes:
        confirm("stop writes on the source and take over")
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
    echo(f"promoted at revision {status.revision}; do not start the source again as it was")


def _report_readiness(status: Status) -> None:
    if status.pause_seconds is None:
        # Only a leader of version 0.8 gives no estimate. Its fence would have no deadline.
        raise command_error(ExitCode.SERVER_ERROR, NOT_UPGRADED)
    for warning in status.warnings:
        echo_error(f"warning: {warning}")
    verdict = "ready, except for the warnings" if status.warnings else "ready"
    echo(f"{verdict}: the standby equals its source at revision {status.verified_revision}")
    seconds = math.ceil(status.pause_seconds)
    echo(f"writes will pause for about {seconds} s, plus the time to stop the source")


class _GiveUp(Exception):
    """The source must not stay fenced for a takeover that makes no progress."""


@contextlib.contextmanager
def _signals_as_interrupt() -> Iterator[None]:
    """Only the first signal interrupts, or a second Ctrl-C: a closing terminal sends several."""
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
    status = _ask(session, Query("progress"))
    _require_same_attempt(checked, status)
    # A leader of version 0.8 can continue a takeover, but does not know "prepare".
    if status.state not in _IN_TAKEOVER:
        echo("preparing, which takes minutes with much data or many leases")
        _require_same_attempt(checked, _ask(session, Query("prepare")))
    _ask(session, replace(query, action="fence"))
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
        each.attempt if each.state in _IN_TAKEOVER else each.attempt + 1
        for each in (checked, current)
        if each.attempt is not None
    }
    if len(attempts) > 1:
        raise _GiveUp("the takeover was aborted meanwhile")


def _seconds_for_stop(status: Status, wait: float | None) -> float:
    """The standby's deadline runs from the drain, which vardctl sees late after an election."""
    if wait and status.deadline_seconds is not None:
        return min(wait, status.deadline_seconds - _DEADLINE_MARGIN_SECONDS)
    return wait or math.inf


def _wait_until_drained(session: Session, seconds: float) -> Status:
    deadline = time.monotonic() + seconds
    while (status := _ask(session, Query("progress"))).state == "fencing":
        if time.monotonic() > deadline:
            raise _GiveUp(f"the source was not drained within {seconds:g} s: {status.problem}")
        time.sleep(_POLL_SECONDS)
    return status


def _run_stop_command(session: Session, command: StopCommand, deadline: float) -> None:
    command.start()
    while (code := command.wait(_RETRY_PAUSE_SECONDS)) is None:
        if time.monotonic() > deadline:
            raise _GiveUp("--stop-source did not end within --wait")
        with contextlib.suppress(ClusterUnavailable):
            if _send(session, _STATUS).state not in (*_IN_TAKEOVER, "promoted"):
                raise _GiveUp("the takeover cannot continue")
    if code:
        raise _GiveUp(f"--stop-source failed with exit status {code}")


def _finish(session: Session, query: Query, deadline: float) -> Status:
    """Asks for the promotion until the deadline, and longer if only time has to pass."""
    started = time.monotonic()
    reported = set()
    while (status := _ask(session, replace(query, action="finish"))).state == "drained":
        reason = status.waiting_for
        if time.monotonic() > deadline and reason != SHUTTING_DOWN:
            break
        if time.monotonic() - started > 1 and reason not in reported:
            reported.add(reason)
            _tell(f"waiting: {reason}")
        time.sleep(_RETRY_PAUSE_SECONDS if reported else _POLL_SECONDS)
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
        _abort(session)
    except CommandError:
        # The abort is refused once the source has lost its quorum.
        if may_finish and (promoted := _finish_if_stopped(session, query, _SLOW_STOP_SECONDS)):
            return promoted
        raise
    if may_stop:
        time.sleep(_LATE_STOP_SECONDS)
        status = _send(session, _STATUS)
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
    """A terminal that has been closed must not prevent the abort."""
    with contextlib.suppress(OSError):
        echo_error(text)


@standby.command("abort")
@pass_session
def abort(session: Session) -> None:
    """End a takeover whose source still runs, so that the source accepts writes again."""
    _send(session, _STATUS)
    _abort(session)


def _abort(session: Session) -> None:
    deadline = time.monotonic() + _RETRY_SECONDS
    while (status := _ask(session, Query("abort"))).state == "aborting":
        if time.monotonic() > deadline:
            raise command_error(
                ExitCode.SERVER_ERROR,
                f"the takeover is aborted ({status.abort_reason}), but the standby cannot remove"
                f" the fence yet: {status.advice}",
            )
        time.sleep(_RETRY_PAUSE_SECONDS)
    if status.abort_reason not in ("", ABORTED_BY_OPERATOR):
        _tell(status.abort_reason)
    echo("aborted: the source is not fenced, and the standby is not promoted")


@standby.command("promote")
@yes_option
@click.option("--force", is_flag=True, help="Accept the loss of what has not been copied.")
@click.option(
    "--bump-revision",
    type=click.IntRange(1, (1 << 63) - 1),
    default=DEFAULT_BUMP,
    metavar="N",
    help=f"Must exceed the number of lost revisions. [default: {DEFAULT_BUMP}]",
)
@pass_session
def promote(session: Session, yes: bool, force: bool, bump_revision: int) -> None:
    """Promote a standby whose source is lost. It refuses while the source serves."""
    _send(session, _STATUS)
    status = _ask(session, Query("check-force", bump_revision=bump_revision))
    if status.state == "promoted":
        echo("the cluster has already been promoted")
        return
    if status.state == "drained":
        echo(
            "the source was drained, so `vardctl standby takeover` can finish without any loss,"
            " unless its alarm was disarmed since"
        )
    echo(
        f"Writes after revision {status.revision} are lost: at least {status.lag_revisions}"
        f" revisions, from at most the last {status.lag_seconds + 1:.0f} s.\n"
        "So are all v2 keys, and possibly the latest changes of leases, users and roles.\n"
        f"The revision is raised by {bump_revision} and marked compacted, so watchers read again.\n"
        "Holders of locks at the old site may still be running. Keep the source from starting."
    )
    if AbortReason(status.abort_reason).has_changed_accounts:
        echo_error(f"warning: check the accounts after the promotion: {status.abort_reason}")
    if not force:
        raise command_error(ExitCode.BAD_ARGUMENTS, "nothing was changed: add --force to promote")
    if not yes:
        confirm("promote the standby")
    status = _ask(session, Query("force", bump_revision=bump_revision))
    echo(f"promoted at revision {status.revision}")


@standby.command("hand-back")
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@yes_option
@click.option("--dry-run", is_flag=True, help="Only check, and time a snapshot without the fence.")
@click.option(
    "--switch",
    default="",
    metavar="COMMAND",
    help="Shell command that restores FILE for each member of etcd, stops all members of this"
    " cluster, and starts etcd in the background.",
)
@click.option(
    "--to",
    default="",
    metavar="URLS",
    help="Where etcd will serve, comma-separated. [default: this cluster's client URLs]",
)
@click.option(
    "--to-quota-bytes",
    type=click.IntRange(min=1),
    metavar="N",
    help="etcd's --quota-backend-bytes, which the snapshot must fit. [default: this cluster's]",
)
@click.option(
    "--source-isolated",
    is_flag=True,
    help="Leave this cluster running and fenced, because --switch moves all clients to --to. One"
    " that stays would read old data, and believe that it still holds its locks.",
)
@click.option(
    "--accept-snapshot",
    is_flag=True,
    help="Finish an interrupted move, because nobody has disarmed the stopped cluster since the"
    " snapshot. If somebody has, its later writes are lost.",
)
@click.option(
    "--wait",
    type=click.FloatRange(min=0, min_open=True),
    metavar="SECONDS",
    help="Give up if etcd has not replaced the cluster this long after the snapshot."
    " [default: 60, plus 1 for each 5 MiB]",
)
@pass_session
def hand_back(
    session: Session,
    file: Path,
    yes: bool,
    dry_run: bool,
    switch: str,
    to: str,
    source_isolated: bool,
    wait: float | None,
    accept_snapshot: bool = False,
    to_quota_bytes: int | None = None,
) -> None:
    """Move any cluster to etcd: fence it, save FILE, run --switch, compare, and release etcd.

    No v3 write is lost. After a failure or a crash, run it again with the same FILE: it undoes the
    move if the old cluster serves, and with --accept-snapshot finishes it if only etcd does.
    """
    # The gRPC client is slow to import.
    from vard_http._programs.ctl.commands.cluster import hand_back

    etcd = Session(
        dataclasses.replace(session.options, endpoints=to, discovery_srv="", username="")
    )
    with contextlib.closing(etcd):
        etcd_urls = etcd.v3.endpoints if to.strip(", ") else ()
    arguments = hand_back.Arguments(
        file=file,
        switch=switch,
        etcd_urls=etcd_urls,
        etcd_quota_bytes=to_quota_bytes,
        wait_seconds=wait,
        is_isolated=source_isolated,
        accepts_snapshot=accept_snapshot,
        is_confirmed=yes,
        is_dry_run=dry_run,
    )
    hand_back.hand_back(session, arguments)


@standby.command("verify")
@click.option(
    "--hash",
    "by_hash",
    is_flag=True,
    help="Also compare the past revisions of a large store. This blocks the writes of one member"
    " of etcd, for seconds with a gigabyte.",
)
@pass_session
def verify(session: Session, by_hash: bool) -> None:
    """Compare the standby with its source now."""
    _send(session, _STATUS)
    status = _ask(session, Query("hash" if by_hash else "verify"))
    if not status.healthy:
        raise command_error(ExitCode.UNHEALTHY, status.problem)
    echo(f"verified at revision {status.verified_revision}: {status.verified_covers}")


@standby.command("pause")
@pass_session
def pause(session: Session) -> None:
    """End all work on the source until `resume`, even across restarts."""
    _send(session, _STATUS)
    _ask(session, Query("pause"))
    echo("paused: the standby falls behind until `vardctl standby resume`")


@standby.command("resume")
@pass_session
def resume(session: Session) -> None:
    """Continue after a pause, or try a postponed snapshot at once.

    A stopped standby compares itself with the source again, and follows if they agree.
    """
    _send(session, _STATUS)
    _ask(session, Query("resume"))
    echo("resumed; `vardctl standby status` shows the result")


def _ask(session: Session, query: Query) -> Status:
    """Repeats `_send`. Commands use that first, so that wrong endpoints fail at once."""
    deadline = None
    while True:
        try:
            return _send(session, query)
        except ClusterUnavailable:
            deadline = deadline or time.monotonic() + _RETRY_SECONDS
            if time.monotonic() > deadline:
                echo_error("`vardctl standby status` shows whether a takeover is in progress")
                raise
            time.sleep(_RETRY_PAUSE_SECONDS)


def _send(session: Session, query: Query) -> Status:
    timeouts = {
        "status": _STATUS_TIMEOUT_SECONDS,
        **dict.fromkeys(_COMPARING_ACTIONS, _COMPARISON_TIMEOUT_SECONDS),
    }
    timeout = timeouts.get(query.action, _ACTION_TIMEOUT_SECONDS)
    request = Request("POST", PATH, msgspec.json.encode(query), JSON, repeatable=True)
    try:
        status = session.client.call(Call(request, _read, timeout=timeout))
    except ApiError as error:
        raise command_error(ExitCode.SERVER_ERROR, error.message) from error
    if status.state == "none":
        reason = "this cluster is not a standby: give the standby's members as --endpoints"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    return status


def _read(response: Response) -> Status:
    if response.status == HTTPStatus.NOT_FOUND:
        return Status(state="none")
    raise_for_status(response)
    try:
        return msgspec.json.decode(response.body, type=Status)
    except msgspec.DecodeError as error:
        raise command_error(ExitCode.SERVER_ERROR, f"invalid response: {error}") from error
