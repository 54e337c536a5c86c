"""`vardctl standby`. The cluster holds the state of a takeover, so any run can continue it."""

import subprocess
import time
from http import HTTPStatus
from typing import Final

import click
import msgspec
from msgspec.structs import replace

from vard_http.client import ApiError, ClusterUnavailable, Response
from vard_http.client.model import raise_for_status
from vard_http.client.requests import JSON, Call, Request
from vard_http.ctl.goflags import GoGroup
from vard_http.ctl.options import yes_option
from vard_http.ctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    confirm,
    echo,
    echo_error,
    echo_json,
)
from vard_http.ctl.session import Session, pass_session
from vard_http.standby.messages import DEFAULT_BUMP, PATH, Query, Status

_POLL_SECONDS: Final = 0.02
_RETRY_PAUSE_SECONDS: Final = 0.2
_RETRY_SECONDS: Final = 30.0
"""An action is repeated for this long while the standby elects a leader or restarts."""

_STATUS_TIMEOUT_SECONDS: Final = 5.0
_ACTION_TIMEOUT_SECONDS: Final = 60.0
_HASH_TIMEOUT_SECONDS: Final = 3600.0
_DEFAULT_WAIT_SECONDS: Final = 60.0

_STATUS: Final = Query("status")
_IN_TAKEOVER: Final = ("fencing", "drained")


@click.group(cls=GoGroup, invoke_without_command=True)
@click.pass_context
def standby(ctx: click.Context) -> None:
    """Monitor a standby, and make it take the place of its source.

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
            ("v2 keys", "not followed"),
        ]
    rows += [("problem", status.problem), *(("differs", key) for key in status.different_keys)]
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
    "--wait",
    type=click.FloatRange(min=0, min_open=True),
    metavar="SECONDS",
    help="Abort if the source is not drained, or not stopped, in this time."
    " [default: 60; no limit for a stop by hand]",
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
) -> None:
    """Fence and drain the source, have it stopped, and promote the standby. Nothing is lost.

    Ctrl-C aborts until the source is stopped. After a crash of anything, run it again.
    """
    query = Query("check", discard_v2, source_isolated)
    _send(session, _STATUS)
    status = _ask(session, query)
    if status.state == "promoted":
        echo("the cluster has already been promoted")
        return
    if status.state in _IN_TAKEOVER:
        echo("a takeover is in progress")
    else:
        echo(f"ready: the standby equals its source at revision {status.verified_revision}")
    if dry_run:
        return
    if not yes:
        confirm("stop writes on the source and take over")
    try:
        _ask(session, replace(query, action="fence"))
        status = _wait_until_drained(session, wait or _DEFAULT_WAIT_SECONDS)
        if status.state == "drained":
            echo(f"the source is fenced, and drained at revision {status.revision}")
            status = _stop_and_finish(session, replace(query, action="finish"), stop_source, wait)
    except (KeyboardInterrupt, _GiveUp) as error:
        echo_error(str(error) or "interrupted")
        _abort(session)
        raise CommandError(ExitCode.SERVER_ERROR) from None
    if status.state != "promoted":
        echo_error(f"the takeover cannot continue: {status.abort_reason}")
        _abort(session)
        raise CommandError(ExitCode.SERVER_ERROR)
    echo(f"promoted at revision {status.revision}; do not start the source again as it was")


class _GiveUp(Exception):
    """The source must not stay fenced for a takeover that makes no progress."""


def _wait_until_drained(session: Session, seconds: float) -> Status:
    deadline = time.monotonic() + seconds
    while (status := _ask(session, Query("progress"))).state == "fencing":
        if time.monotonic() > deadline:
            raise _GiveUp(f"the source was not drained within {seconds:g} s: {status.problem}")
        time.sleep(_POLL_SECONDS)
    return status


def _stop_and_finish(
    session: Session, finish: Query, command: str | None, seconds: float | None
) -> Status:
    if command is None:
        echo("stop all members of the source now, and keep them from restarting; Ctrl-C aborts")
    else:
        seconds = seconds or _DEFAULT_WAIT_SECONDS
        try:
            code = subprocess.run(command, shell=True, check=False, timeout=seconds).returncode
        except subprocess.TimeoutExpired:
            raise _GiveUp(f"--stop-source did not end within {seconds:g} s") from None
        # In a repeated run, the command may fail because nothing is left to stop.
        if code and (finish.source_isolated or _ask(session, finish).state != "promoted"):
            raise _GiveUp(f"--stop-source failed with exit status {code}")
    started = time.monotonic()
    reported = set()
    while (status := _ask(session, finish)).state in _IN_TAKEOVER:
        reason = status.waiting_for or status.problem
        waited = time.monotonic() - started
        if seconds and waited > seconds:
            raise _GiveUp(f"the source has not stopped within {seconds:g} s: {reason}")
        if waited > 1 and reason not in reported:
            reported.add(reason)
            echo_error(f"waiting: {reason}")
        time.sleep(_RETRY_PAUSE_SECONDS if reported else _POLL_SECONDS)
    return status


@standby.command("abort")
@pass_session
def abort(session: Session) -> None:
    """End a takeover whose source still runs, so that the source accepts writes again."""
    _send(session, _STATUS)
    _abort(session)


def _abort(session: Session) -> None:
    deadline = time.monotonic() + _RETRY_SECONDS
    while _ask(session, Query("abort")).state == "aborting":
        if time.monotonic() > deadline:
            raise command_error(
                ExitCode.SERVER_ERROR,
                "the takeover is aborted, but the source cannot be reached, or rejects the"
                " standby's user. Once that is solved, the standby removes the fence, as"
                " `etcdctl alarm disarm` does",
            )
        time.sleep(_RETRY_PAUSE_SECONDS)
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
    if not force:
        raise command_error(ExitCode.BAD_ARGUMENTS, "nothing was changed: add --force to promote")
    if not yes:
        confirm("promote the standby")
    status = _ask(session, Query("force", bump_revision=bump_revision))
    echo(f"promoted at revision {status.revision}")


@standby.command("resume")
@pass_session
def resume(session: Session) -> None:
    """Make a stopped standby compare itself with the source again, and follow if they agree."""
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
        "check": _HASH_TIMEOUT_SECONDS,
        "fence": _HASH_TIMEOUT_SECONDS,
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
