"""`vardctl lock` and `vardctl elect` on top of the client's locks."""

import contextlib
import os
import shutil
import sys
from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import Final

import click

from vard_http._command_line.json_output import is_only_json
from vard_http._command_line.seconds import Seconds
from vard_http._command_line.words import reject_unused
from vard_http._util.escapes import one_line
from vard_http._util.shell import shell_line, shell_word
from vard_http._vardctl.api import api_flags
from vard_http._vardctl.apis.lock_api import Locks
from vard_http._vardctl.apis.v2.locks import V2Locks
from vard_http._vardctl.apis.v3.locks import V3Locks
from vard_http._vardctl.commands.coordination.processes import SignalForwarder, Signalled
from vard_http._vardctl.json_commands import no_json
from vard_http._vardctl.options import yes_option
from vard_http._vardctl.output.console import (
    ExitCode,
    command_error,
    echo,
    echo_error,
    ignore_unstarted_requests,
)
from vard_http._vardctl.session import Session, pass_session
from vard_http.client import ClientError, Leader, Lock, Unauthorized
from vard_http.client.recipes.queueing import KEY_IS_GONE

_CHECK_INTERVAL_SECONDS: Final = 0.05
"""The lock is checked this often. `held` also goes by the clock, so no event would suffice."""

_EXPIRED: Final = "it was not refreshed within its TTL"


class LockExitCode(IntEnum):
    """Lists the exit statuses that do not come from COMMAND. Shells use the last two as well."""

    LOST = 75
    TIMED_OUT = 124
    NOT_EXECUTABLE = 126
    NOT_FOUND = 127


_prefix_option = click.option(
    "--prefix",
    metavar="KEY",
    help="Keep the queue in KEY/NAME, for a user who may write only below KEY.",
)
_ttl_option = click.option(
    "--ttl",
    type=Seconds(click.IntRange(min=1)),
    metavar="SECONDS",
    default=10,
    show_default=True,
    help="How long after the last keep-alive the next waiter takes over.",
)
_timeout_option = click.option(
    "--timeout",
    type=Seconds(click.FloatRange(min=0)),
    metavar="SECONDS",
    help="How long to wait before exiting with status 124. [default: no limit]",
)


@click.command()
@click.argument("name")
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@_ttl_option
@_timeout_option
@click.option(
    "--grace",
    type=Seconds(click.FloatRange(min=0)),
    metavar="SECONDS",
    default=3.0,
    show_default=True,
    help="Delay between SIGTERM and SIGKILL when the lock is lost. Also how long to wait for"
    " COMMAND's children when it exits after a signal.",
)
@click.option(
    "--who",
    is_flag=True,
    help="Print the holder without taking the lock. In v3, also its time left and the waiters.",
)
@click.option("--revoke", is_flag=True, help="Revoke the holder's lease (v3 only).")
@yes_option
@_prefix_option
@api_flags
@pass_session
def lock(
    session: Session,
    name: str,
    prefix: str | None,
    command: Sequence[str],
    ttl: int,
    timeout: float | None,
    grace: float,
    who: bool,
    revoke: bool,
    yes: bool,
) -> int:
    """Run COMMAND while holding the lock NAME, and exit with its status.

    Put -- before COMMAND. It receives the fencing index, which increases with every holder, in
    VARD_LOCK_INDEX, and the lock's key in VARD_LOCK_KEY. Any system that it changes should reject
    an index lower than one it has seen. Signals are forwarded to COMMAND. If the lock is lost,
    COMMAND and all its descendants are terminated, and the exit status is 75. So status 0 means
    that the lock was held to the end.

    Without COMMAND, the fencing index and the key are printed, and the lock is held until SIGINT or
    SIGTERM. On a terminal, a waiter prints the host and process ID of the holder.

    With --v3, the lock is the same as that of `etcdctl lock NAME`.
    """
    locks = _locks(session, prefix)
    if command and (revoke or who):
        flag = "--revoke" if revoke else "--who"
        reason = f"{flag} does not run a COMMAND: {shell_line(command)}"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    if not command:
        reject_unused("without a COMMAND", "grace")
    if revoke:
        reject_unused("with --revoke", "who", "ttl", "timeout")
        locks.revoke(name, confirmed=yes)
        return ExitCode.SUCCESS
    reject_unused("without --revoke", "yes")
    if who:
        reject_unused("with --who", "ttl", "timeout")
        locks.show(name)
        return ExitCode.SUCCESS
    if is_only_json():
        raise no_json("lock NAME")
    # Do not wait for the lock if the command cannot run anyway.
    if command and shutil.which(command[0]) is None:
        if os.path.exists(command[0]):
            raise command_error(LockExitCode.NOT_EXECUTABLE, f"{command[0]}: cannot be executed")
        raise command_error(LockExitCode.NOT_FOUND, f"{command[0]}: no such command")
    named_lock = locks.lock(name, ttl)
    if sys.stderr.isatty() and (holder := named_lock.holder()):
        echo_error(f"waiting: {_describe(holder)} holds the lock {one_line(name)}")
    with _releasing(named_lock) as signals:
        if not named_lock.acquire(timeout):
            reason = f"the lock {one_line(name)} was not acquired within {timeout:g} s"
            with contextlib.suppress(ClientError):  # the cluster may be unreachable
                if holder := named_lock.holder():
                    reason += f": {_describe(holder)} holds it"
            raise command_error(LockExitCode.TIMED_OUT, reason)
        if command:
            return _run_command(named_lock, command, signals, grace)
        return _hold(named_lock, named_lock.key, "the lock", signals)


@click.command()
@click.argument("name")
@click.argument("value", required=False)
@click.option("--listen", is_flag=True, help="Print the leader now and whenever it changes.")
@_ttl_option
@_timeout_option
@_prefix_option
@api_flags
@pass_session
def elect(
    session: Session,
    name: str,
    prefix: str | None,
    value: str | None,
    listen: bool,
    ttl: int,
    timeout: float | None,
) -> int:
    """Campaign in the election NAME with VALUE, and lead until SIGINT or SIGTERM.

    Once elected, it prints the fencing index, which increases with every leader, and VALUE. It
    resigns on exit. If the leadership is lost, the exit status is 75.

    With --listen, it prints the index and value of each leader, or - while there is none. With
    --v3, the election is the same as that of `etcdctl elect NAME`.
    """
    if listen == (value is not None):
        got = "" if value is None else f"; got both --listen and {shell_word(value)}"
        raise command_error(ExitCode.BAD_ARGUMENTS, f"give either VALUE, to lead, or --listen{got}")
    if listen:
        reject_unused("with --listen", "ttl", "timeout")
    election = _locks(session, prefix).election(name, ttl)
    if value is None:
        for leader in election.observe():
            echo("-" if leader is None else f"{leader.fencing_index} {one_line(leader.value)}")
        return ExitCode.SUCCESS
    with _releasing(election) as signals:
        if not election.campaign(value, timeout):
            raise command_error(LockExitCode.TIMED_OUT, f"not elected in {timeout:g} s")
        return _hold(election, value, "the leadership", signals)


def _locks(session: Session, prefix: str | None) -> Locks:
    if prefix is None:
        click.get_current_context().with_resource(_advising_on_denial())
    return session.select(V2Locks(session, prefix), V3Locks(session, prefix))


@contextlib.contextmanager
def _advising_on_denial() -> Iterator[None]:
    try:
        yield
    except Unauthorized as error:
        error.add_note(
            "After `auth setup --grant USER=/DIRECTORY/*`, a user may use names such as"
            " /DIRECTORY/job. Or let all contenders give --prefix with a directory"
            " that they may write"
        )
        raise


def _describe(holder: Leader) -> str:
    return one_line(holder.value) or "another client"  # etcdctl's locks have no value


@contextlib.contextmanager
def _releasing(named_lock: Lock) -> Iterator[SignalForwarder]:
    """Handles signals during a `with` block, and then releases the lock, uninterrupted by them."""
    ignore_unstarted_requests()
    with SignalForwarder() as signals:
        try:
            try:
                yield signals
            finally:
                signals.stop_raising()  # The one signal that raises may still do so before this.
        finally:
            named_lock.release()


def _hold(held: Lock, label: str, description: str, signals: SignalForwarder) -> int:
    """Prints the fencing index and `label`, and holds the lock until a signal arrives.

    Raises CommandError if the lock is lost first.
    """
    try:
        echo(f"{held.fencing_index} {one_line(label)}")
        while held.held:
            held.lost.wait(_CHECK_INTERVAL_SECONDS)
        signals.stop_raising()
        loss = _release(held, description) or _EXPIRED
    except Signalled:
        if not (loss := _release(held, description)):
            return ExitCode.SUCCESS
    raise command_error(LockExitCode.LOST, f"{description} is lost: {loss}")


def _run_command(
    held: Lock, arguments: Sequence[str], signals: SignalForwarder, grace: float
) -> int:
    """Runs the command, releases the lock, and returns the command's exit status.

    If the lock is lost, it raises CommandError after all of the command's processes have ended.
    Nothing is printed before that, because a write can fail or block.
    """
    environment = {
        **os.environ,
        "VARD_LOCK_INDEX": str(held.fencing_index),
        "VARD_LOCK_KEY": held.key,
    }
    try:
        child = signals.start(arguments, environment)
    except OSError as error:
        reason = f"{arguments[0]}: {error.strerror}"
        raise command_error(LockExitCode.NOT_EXECUTABLE, reason) from error
    while held.held and not child.exits_within(_CHECK_INTERVAL_SECONDS):
        pass
    if child.exits_within(0) and held.held:
        status = child.wait(grace)
        if not (loss := _release(held, "the lock")):
            return status
        child.terminate(grace)  # The command may have left processes in the background.
    else:
        child.terminate(grace)
        loss = _release(held, "the lock") or _EXPIRED
    if survivors := child.processes():
        loss += f"; these processes could not be killed: {' '.join(map(str, sorted(survivors)))}"
    raise command_error(LockExitCode.LOST, f"the lock is lost: {loss}")


def _release(held: Lock, description: str) -> str:
    """Releases the lock. Returns why it was lost, or an empty string if it was held to the end.

    Raises CommandError if neither is known, because no member responds.
    """
    was_held = held.held
    held.release()
    if not was_held or held.reason == KEY_IS_GONE:
        return held.reason or _EXPIRED
    if held.lost.is_set():
        reason = f"the state of {description} is unknown: {held.reason}"
        raise command_error(LockExitCode.LOST, reason)
    return ""
