"""`vardctl lock` and `elect`: to run a command, or to lead, only while a lock is held."""

import contextlib
import os
import shutil
import sys
import threading
from collections.abc import Sequence
from enum import IntEnum

import click

from vard_http.client import ClientError, Lock
from vard_http.client.sync import SIGNAL_CHECK_INTERVAL_SECONDS
from vard_http.ctl.console import ExitCode, command_error, echo, echo_error
from vard_http.ctl.options import native_command
from vard_http.ctl.processes import SignalForwarder, Signalled
from vard_http.ctl.session import Session


class LockExitCode(IntEnum):
    """Statuses beside those of the command; the last two are those of shells."""

    LOST = 75
    TIMED_OUT = 124
    NOT_EXECUTABLE = 126
    NOT_FOUND = 127


@native_command
@click.argument("name")
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
def lock(
    session: Session,
    name: str,
    command: Sequence[str],
    ttl: int,
    timeout: float | None,
    grace: float,
    who: bool,
) -> int:
    """Run COMMAND while holding the lock NAME; its status is passed on.

    Write -- before COMMAND. It finds the fencing index, which is higher with every holder, in
    VARD_LOCK_INDEX, and the lock's key in VARD_LOCK_KEY; what it changes elsewhere should refuse an
    index that is lower than one it has seen. Signals are passed on to it. If the lock is lost, it
    is ended, and the status is 75.

    Without COMMAND the fencing index and the key are printed, and the lock is held until SIGINT or
    SIGTERM. On a terminal who has to wait is told who holds it: host and process.
    """
    if command and shutil.which(command[0]) is None:  # what cannot be run needs no lock
        if os.path.exists(command[0]):
            raise command_error(LockExitCode.NOT_EXECUTABLE, f"{command[0]}: cannot be executed")
        raise command_error(LockExitCode.NOT_FOUND, f"{command[0]}: no such command")
    held = session.client.lock(_named(name), ttl=ttl)
    if who or sys.stderr.isatty():
        holder = held.holder()
        if who:
            echo(holder.value if holder else "-")
            return ExitCode.SUCCESS
        if holder:
            echo_error(f"waiting: {holder.value} holds the lock {name}")
    with SignalForwarder() as signals:
        try:
            if not held.acquire(timeout):
                reason = f"the lock {name} was not had in {timeout:g} s"
                with contextlib.suppress(ClientError):  # it may be for want of answers
                    if holder := held.holder():
                        reason += f": {holder.value} holds it"
                raise command_error(LockExitCode.TIMED_OUT, reason)
            if command:
                return _run(held, command, signals, grace)
            return _hold(held, held.key, "the lock")
        finally:
            held.release()


@native_command
@click.argument("name")
@click.argument("value", required=False)
def elect(
    session: Session, name: str, value: str | None, listen: bool, ttl: int, timeout: float | None
) -> int:
    """Stand in the election NAME with VALUE, and lead until SIGINT or SIGTERM.

    The fencing index, which is higher with every leader, and VALUE are printed once elected; at the
    end the next one may lead. If the leadership is lost, the status is 75.

    With --listen a line is printed for each leader: its index and its value, or - while nobody
    leads.
    """
    if listen == (value is not None):
        raise command_error(ExitCode.BAD_ARGUMENTS, "give either VALUE, to lead, or --listen")
    election = session.client.election(_named(name), ttl=ttl)
    if value is None:
        for leader in election.observe():
            echo("-" if leader is None else f"{leader.fencing_index} {leader.value}")
        return ExitCode.SUCCESS
    with SignalForwarder(), election:
        if not election.campaign(value, timeout):
            raise command_error(LockExitCode.TIMED_OUT, f"not elected in {timeout:g} s")
        return _hold(election, value, "the leadership")


def _named(name: str) -> str:
    """The name of a lock or an election. Raises Failed for one that names none."""
    parts = [part for part in name.split("/") if part]
    if not parts or "." in parts or ".." in parts:
        raise command_error(ExitCode.BAD_ARGUMENTS, f"{name!r} names nothing")
    return "/".join(parts)


def _hold(held: Lock, told: str, what: str) -> int:
    """Until a signal comes. Raises Failed if it is lost before."""
    try:
        echo(f"{held.fencing_index} {told}")
        while not held.lost.wait(SIGNAL_CHECK_INTERVAL_SECONDS):
            pass
    except Signalled:
        return ExitCode.SUCCESS
    raise command_error(LockExitCode.LOST, f"{what} is lost: {held.reason}")


def _run(held: Lock, arguments: Sequence[str], signals: SignalForwarder, grace: float) -> int:
    index, key = str(held.fencing_index), held.key
    environment = {**os.environ, "VARD_LOCK_INDEX": index, "VARD_LOCK_KEY": key}
    try:
        command = signals.start(arguments, environment)
    except OSError as error:
        raise command_error(
            LockExitCode.NOT_EXECUTABLE, f"{arguments[0]}: {error.strerror}"
        ) from error
    lost = held.lost

    def end_when_lost() -> None:
        lost.wait()
        echo_error(f"Error:  the lock is lost: {held.reason}")
        command.terminate(grace)

    threading.Thread(target=end_when_lost, daemon=True).start()
    status = command.wait(grace)
    return LockExitCode.LOST if lost.is_set() else status
