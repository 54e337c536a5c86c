"""Runs the command of `vardctl lock` as a child process.

The child receives the signals that vardctl receives, and it is killed if vardctl dies.
"""

import contextlib
import ctypes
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

from vard_http.client.runtime.sync import SIGNAL_CHECK_INTERVAL_SECONDS
from vard_http.ctl.commands.coordination.pidfd import pidfd_open, pidfd_send_signal

TERMINATING_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)
"""These are forwarded to the child and to all its descendants."""

FORWARDED_SIGNALS: Final = (*TERMINATING_SIGNALS, signal.SIGUSR1, signal.SIGUSR2)

_KEYBOARD_SIGNALS: Final = (signal.SIGINT, signal.SIGQUIT)

_SIGNAL_EXIT_BASE: Final = 128
"""Shells report death by a signal as this number plus the signal's number."""

# Options of prctl(2).
_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_LIBC: Final = ctypes.CDLL(None, use_errno=True)


class ChildProcess:
    """Runs a command that the kernel kills when this process dies, for whatever reason.

    This process becomes a subreaper, so orphaned descendants of the command can still be found.
    It must have no other children, because it reaps all that exit.
    """

    def __init__(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        """Starts the command. Raises OSError."""
        parent_pid = os.getpid()

        def die_with_parent() -> None:
            # This must not take locks: other threads may have held them at the fork.
            _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
            if os.getppid() != parent_pid:  # the parent died before prctl took effect
                os._exit(1)

        _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 1)
        self._process = subprocess.Popen(command, env=environment, preexec_fn=die_with_parent)
        self._pidfd = pidfd_open(self._process.pid)
        self._signalled_pidfds: list[int] = []

    def wait(self, grace: float) -> int:
        """Waits for the command to exit, then up to `grace` seconds for signalled descendants.

        Returns the exit status as a shell would report it.
        """
        # Short waits let Python run the handler of a signal that another thread received.
        while (status := self._process.poll()) is None:
            _wait_for_exit([self._pidfd], SIGNAL_CHECK_INTERVAL_SECONDS)
            self._reap_orphans()
        _wait_for_exit(self._signalled_pidfds, grace)
        # Popen reports death by a signal as the negated signal number.
        return status if status >= 0 else _SIGNAL_EXIT_BASE - status

    def _reap_orphans(self) -> None:
        """Reaps adopted processes that have exited. As zombies, they would seem to be running."""
        # WNOWAIT only looks, so that the command's own exit status is left for Popen.
        while exited := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if exited.si_pid == self._process.pid:
                return
            os.waitpid(exited.si_pid, 0)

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
        if not _wait_for_exit(self._signalled_pidfds, grace):
            self._signal_descendants(signal.SIGKILL)

    def _signal_descendants(self, number: int) -> None:
        for pid in descendants(os.getpid()):
            with contextlib.suppress(ProcessLookupError):  # it has already exited
                pidfd = pidfd_open(pid)
                self._signalled_pidfds.append(pidfd)
                pidfd_send_signal(pidfd, number)


def _wait_for_exit(pidfds: Sequence[int], timeout: float) -> bool:
    """Returns whether all these processes exit within `timeout` seconds."""
    deadline = time.monotonic() + timeout
    for pidfd in list(pidfds):  # a signal handler may append to the original
        poll = select.poll()
        poll.register(pidfd, select.POLLIN)
        remaining_ms = max(0.0, deadline - time.monotonic()) * 1000
        if not poll.poll(remaining_ms):
            return False
    return True


def descendants(pid: int, proc: Path = Path("/proc")) -> list[int]:
    """Returns the IDs of all running descendants of a process."""
    children: dict[int, list[int]] = {}
    for directory in proc.iterdir():
        if directory.name.isdigit():
            with contextlib.suppress(OSError):  # it has exited during the scan
                # The format is "pid (name) state ppid ...", and the name may contain ")".
                stat = (directory / "stat").read_bytes()
                parent_pid = int(stat[stat.rindex(b")") + 1 :].split()[1])
                children.setdefault(parent_pid, []).append(int(directory.name))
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
