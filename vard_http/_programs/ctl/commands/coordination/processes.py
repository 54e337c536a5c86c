"""Runs the command of `vardctl lock` as a child process.

The child receives the signals that vardctl receives, and on Linux it is killed if vardctl dies.
"""

import contextlib
import os
import select
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import FrameType
from typing import Final, Self

import click

from vard_http._base.util import system
from vard_http._programs.ctl.commands.coordination.pidfd import pidfd_open, pidfd_send_signal
from vard_http.client.runtime.sync import SIGNAL_CHECK_INTERVAL_SECONDS

TERMINATING_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)
"""These are forwarded to the child and to all its descendants."""

FORWARDED_SIGNALS: Final = (*TERMINATING_SIGNALS, signal.SIGUSR1, signal.SIGUSR2)

_KEYBOARD_SIGNALS: Final = (signal.SIGINT, signal.SIGQUIT)

_SIGNAL_EXIT_BASE: Final = 128
"""Shells report death by a signal as this number plus the signal's number."""

_EXIT_POLL_SECONDS: Final = 0.02


class _Process:
    """Refers to a process by a pidfd, which is safe from the reuse of IDs, or else by its ID."""

    def __init__(self, pid: int) -> None:
        """Opens a pidfd for the process, if the system has those. Raises ProcessLookupError."""
        self._pid = pid
        self._pidfd = pidfd_open(pid) if system.has_pidfds() else None

    def send_signal(self, number: int) -> bool:
        """Sends a signal, and returns whether the process still existed."""
        try:
            if self._pidfd is None:
                os.kill(self._pid, number)
            else:
                pidfd_send_signal(self._pidfd, number)
        except ProcessLookupError:
            return False
        return True

    def exits_by(self, deadline: float) -> bool:
        if self._pidfd is not None:
            poll = select.poll()
            poll.register(self._pidfd, select.POLLIN)
            return bool(poll.poll(max(0.0, deadline - time.monotonic()) * 1000))
        with contextlib.suppress(PermissionError):  # it now belongs to another user
            while self.send_signal(0):
                if time.monotonic() >= deadline:
                    return False
                time.sleep(_EXIT_POLL_SECONDS)
        return True


class ChildProcess:
    """Runs a command that Linux kills when this process dies, for whatever reason.

    There this process becomes a subreaper, so orphaned descendants of the command can still be
    found. It must have no other children, because it reaps all that exit.
    """

    def __init__(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        """Starts the command. Raises OSError."""
        system.adopt_orphans()
        self._process = subprocess.Popen(
            command, env=environment, preexec_fn=system.killed_with(os.getpid())
        )
        self._command = _Process(self._process.pid)
        self._signalled: list[_Process] = []

    def wait(self, grace: float) -> int:
        """Waits for the command to exit, then up to `grace` seconds for signalled descendants.

        Returns the exit status as a shell would report it.
        """
        # Short waits let Python run the handler of a signal that another thread received.
        while (status := self._process.poll()) is None:
            _wait_for_exit([self._command], SIGNAL_CHECK_INTERVAL_SECONDS)
            system.reap_orphans(self._process.pid)  # as zombies, they would seem to be running
        _wait_for_exit(self._signalled, grace)
        # Popen reports death by a signal as the negated signal number.
        return status if status >= 0 else _SIGNAL_EXIT_BASE - status

    def forward_signal(self, number: int) -> None:
        """Sends the command a signal that this process has received."""
        if number in _KEYBOARD_SIGNALS and _is_foreground():
            return  # the terminal has already sent it to the whole process group
        if number in TERMINATING_SIGNALS:
            self._signal_descendants(number)
        else:
            self._process.send_signal(number)

    def terminate(self, grace: float) -> None:
        """Sends SIGTERM to the command and its descendants, and SIGKILL after `grace` seconds."""
        self._signal_descendants(signal.SIGTERM)
        if not _wait_for_exit(self._signalled, grace):
            self._signal_descendants(signal.SIGKILL)
            for process in list(self._signalled):  # on macOS, orphans are descendants no longer
                process.send_signal(signal.SIGKILL)

    def _signal_descendants(self, number: int) -> None:
        pids = descendants(os.getpid())
        if not pids and self._process.returncode is None:  # the system does not list processes
            pids = [self._process.pid]
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):  # it has already exited
                process = _Process(pid)
                self._signalled.append(process)
                process.send_signal(number)


def _wait_for_exit(processes: Sequence[_Process], timeout: float) -> bool:
    """Returns whether all these processes exit within `timeout` seconds."""
    deadline = time.monotonic() + timeout
    # A signal handler may append to the original.
    return all(process.exits_by(deadline) for process in list(processes))


def descendants(pid: int, proc: Path = Path("/proc")) -> list[int]:
    """Returns the IDs of all running descendants of a process."""
    children: dict[int, list[int]] = {}
    for child, parent in system.parent_pids(proc).items():
        children.setdefault(parent, []).append(child)
    queue = [pid]
    for current in queue:  # a breadth-first search, which extends the list as it iterates
        queue += children.get(current, [])
    return queue[1:]


class Signalled(click.exceptions.Exit):
    """A terminating signal has arrived, and there is no child to forward it to."""


class SignalForwarder:
    """Forwards signals to the child during a `with` block, or raises Signalled if there is none."""

    def __init__(self) -> None:
        self._child: ChildProcess | None = None
        self._deferred: list[int] | None = None
        """Collects the signals that arrive while the child is being started."""

    def __enter__(self) -> Self:
        # A signal that was ignored at start-up, as under nohup, stays ignored.
        self._previous_handlers = {
            number: signal.signal(number, self._handle)
            for number in FORWARDED_SIGNALS
            if signal.getsignal(number) != signal.SIG_IGN
        }
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._previous_handlers.items():
            signal.signal(number, handler)

    def start(self, arguments: Sequence[str], environment: Mapping[str, str]) -> ChildProcess:
        """Starts the child that receives all further signals. Raises OSError."""
        # Signals are deferred instead of blocked, because another thread would receive them.
        deferred: list[int] = []
        self._deferred = deferred
        try:
            self._child = ChildProcess(arguments, environment)
        finally:
            self._deferred = None
            for number in deferred:
                self._handle(number)
        return self._child

    def _handle(self, number: int, _: FrameType | None = None) -> None:
        if self._deferred is not None:
            self._deferred.append(number)
        elif self._child is not None:
            self._child.forward_signal(number)
        elif number in TERMINATING_SIGNALS:
            raise Signalled(_SIGNAL_EXIT_BASE + number)


def _is_foreground() -> bool:
    """Returns whether this process is in the terminal's foreground process group."""
    try:
        with open("/dev/tty", "rb", buffering=0) as terminal:
            return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    except OSError:
        return False
