"""A command as a child process: it ends when we do, and gets the signals that we get."""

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

from vard_http.client.sync import SIGNAL_CHECK_INTERVAL_SECONDS

FORWARDED_SIGNALS: Final = (
    *(signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT),
    *(signal.SIGUSR1, signal.SIGUSR2),
)
"""What is passed on. The first four end processes, and go to all that the command started."""

TERMINATING_SIGNALS: Final = FORWARDED_SIGNALS[:4]
_TYPED: Final = (signal.SIGINT, signal.SIGQUIT)

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_LIBC: Final = ctypes.CDLL(None, use_errno=True)


class ChildProcess:
    """A command that runs; it is killed when this process dies, however that comes about.

    What it started becomes our child when its parent ends, and so stays known.
    """

    def __init__(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        """Starts it. Raises OSError."""
        parent = os.getpid()

        def in_child() -> None:  # other threads may hold locks at the fork: this takes none
            _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
            if os.getppid() != parent:  # it died before that
                os._exit(1)

        _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 1)
        self._process = subprocess.Popen(command, env=environment, preexec_fn=in_child)
        self._descriptor = os.pidfd_open(self._process.pid)
        self._told: list[int] = []

    def wait(self, grace: float) -> int:
        """Waits for its end, then `grace` seconds for what else a signal was passed on to.

        Returns the status as shells tell it: 128 and the number of a signal that ended it.
        """
        while (status := self._process.poll()) is None:
            _all_end([self._descriptor], SIGNAL_CHECK_INTERVAL_SECONDS)
        _all_end(self._told, grace)
        return status if status >= 0 else 128 - status

    def forward_signal(self, number: int) -> None:
        """Sends it a signal that we were sent."""
        if number in _TYPED and _is_foreground():
            return  # the terminal has sent it to the command too
        if number in TERMINATING_SIGNALS:
            self._tell_all(number)
        else:
            self._process.send_signal(number)

    def terminate(self, grace: float) -> None:
        """SIGTERM to it and to all that it started, and after `grace` seconds SIGKILL."""
        self._tell_all(signal.SIGTERM)
        if not _all_end(self._told, grace):
            self._tell_all(signal.SIGKILL)

    def _tell_all(self, number: int) -> None:
        for pid in descendants(os.getpid()):
            with contextlib.suppress(ProcessLookupError):  # it has ended
                descriptor = os.pidfd_open(pid)
                self._told.append(descriptor)
                signal.pidfd_send_signal(descriptor, number)


def _all_end(descriptors: Sequence[int], seconds: float) -> bool:
    """Whether the processes of all these pidfds end within `seconds`."""
    deadline = time.monotonic() + seconds
    for descriptor in list(descriptors):
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        if not poll.poll(max(0.0, deadline - time.monotonic()) * 1000):
            return False
    return True


def descendants(pid: int, proc: Path = Path("/proc")) -> list[int]:
    """All that a process has started, and those have, as far as they run."""
    children: dict[int, list[int]] = {}
    for directory in proc.iterdir():
        if directory.name.isdigit():
            with contextlib.suppress(OSError):  # it has ended
                stat = (directory / "stat").read_bytes()
                parent = int(stat[stat.rindex(b")") + 1 :].split()[1])
                children.setdefault(parent, []).append(int(directory.name))
    found = [pid]
    for each in found:
        found += children.get(each, [])
    return found[1:]


class Signalled(click.exceptions.Exit):
    """A signal that ends processes has come, and there is no command to pass it on to."""


class SignalForwarder:
    """Takes signals during a `with` block: they go to the command, or raise Signalled."""

    def __init__(self) -> None:
        self._command: ChildProcess | None = None
        self._waiting: list[int] | None = None

    def __enter__(self) -> Self:
        # What was ignored when we were started, as with nohup, stays ignored.
        heard = (each for each in FORWARDED_SIGNALS if signal.getsignal(each) != signal.SIG_IGN)
        self._before = {number: signal.signal(number, self._take) for number in heard}
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)

    def start(self, arguments: Sequence[str], environment: Mapping[str, str]) -> ChildProcess:
        """Start a command that gets the signals from then on. Raises OSError."""
        # Blocking them would not do: another thread would take them.
        waiting: list[int] = []
        self._waiting = waiting
        try:
            self._command = command = ChildProcess(arguments, environment)
        finally:
            self._waiting = None
            for number in waiting:
                self._take(number)
        return command

    def _take(self, number: int, _: FrameType | None = None) -> None:
        if self._waiting is not None:
            self._waiting.append(number)
        elif self._command is not None:
            self._command.forward_signal(number)
        elif number in TERMINATING_SIGNALS:
            raise Signalled(128 + number)


def _is_foreground() -> bool:
    """Whether what is typed at a terminal comes to us."""
    try:
        with open("/dev/tty", "rb", buffering=0) as terminal:
            return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    except OSError:
        return False
