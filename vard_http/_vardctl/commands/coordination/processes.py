"""Runs the command of `vardctl lock` as a child process.

The child receives the signals that vardctl receives, and on Linux it is killed if vardctl dies.
"""

import contextlib
import os
import select
import signal
import subprocess
import time
from collections.abc import Container, Mapping, Sequence
from pathlib import Path
from types import FrameType
from typing import Final, Self

import click

from vard_http._util import system
from vard_http._vardctl.commands.coordination.pidfd import pidfd_open
from vard_http.client.runtime.sync import SIGNAL_CHECK_INTERVAL_SECONDS

TERMINATING_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGQUIT)
"""These are forwarded to the child and to all its descendants."""

FORWARDED_SIGNALS: Final = (*TERMINATING_SIGNALS, signal.SIGUSR1, signal.SIGUSR2)

_KEYBOARD_SIGNALS: Final = (signal.SIGINT, signal.SIGQUIT)

_SIGNAL_EXIT_BASE: Final = 128
"""Shells report death by a signal as this number plus the signal's number."""

_EXIT_POLL_SECONDS: Final = 0.02

_KILL_TIMEOUT_SECONDS: Final = 10.0
"""A process that outlasts SIGKILL for this long belongs to another user, or hangs in the kernel."""


class ChildProcess:
    """Runs a command that Linux kills when this process dies, for whatever reason.

    There this process becomes a subreaper, so orphaned descendants of the command can still be
    found. It must start no other children, because it reaps all that exit.
    """

    def __init__(self, command: Sequence[str], environment: Mapping[str, str]) -> None:
        """Starts the command. Raises OSError."""
        self._inherited = set(descendants(os.getpid()))
        """Are not the command's: with `2> >(logger)`, a shell makes the logger our child."""
        self._seen: set[int] = set()
        """Are the command's processes at the last look, on a system without subreapers."""
        self._signalled: dict[int, set[int]] = {}
        """Has for each terminating signal the processes that ran when it last arrived."""
        system.adopt_orphans()
        self._process = subprocess.Popen(
            command, env=environment, preexec_fn=system.killed_with(os.getpid())
        )
        self._pidfd = pidfd_open(self._process.pid) if system.has_pidfds() else None

    def exits_within(self, seconds: float) -> bool:
        """Returns whether the command itself has exited, after waiting up to `seconds` for that."""
        if self._pidfd is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(seconds)
        else:
            poll = select.poll()
            poll.register(self._pidfd, select.POLLIN)
            poll.poll(seconds * 1000)
        self._reap()
        return self._process.returncode is not None

    def wait(self, grace: float) -> int:
        """Waits for the command to exit, and returns its status as a shell would report it.

        The processes that ran when a terminating signal arrived get `grace` more seconds. They are
        then killed if that was SIGTERM or the command died of it. The other signals can also mean
        "reload" or "cancel this step".
        """
        # Short waits let Python run the handler of a signal that another thread received.
        while not self.exits_within(SIGNAL_CHECK_INTERVAL_SECONDS):
            pass
        # Popen reports death by a signal as the negated signal number.
        status = self._process.returncode
        if signalled := self._signalled.copy():  # A signal handler may change the original.
            self._wait_for_all(grace, among=set().union(*signalled.values()))
            self._kill(among=signalled.get(signal.SIGTERM, set()) | signalled.get(-status, set()))
        return status if status >= 0 else _SIGNAL_EXIT_BASE - status

    def forward_signal(self, number: int, *, is_early: bool = False) -> None:
        """Sends the command a signal that this process has received.

        A signal that `is_early` may have arrived before the command existed.
        """
        if number not in TERMINATING_SIGNALS:
            self._process.send_signal(number)
            return
        pids = self._signalled[number] = self.processes()
        # The terminal sends a key's signal to the whole process group.
        if is_early or not (number in _KEYBOARD_SIGNALS and _is_foreground()):
            _send_signal(pids, number)

    def terminate(self, grace: float) -> None:
        """Sends SIGTERM to the command and its descendants, and SIGKILL after `grace` seconds.

        Returns when none is left, or when the remaining `processes` cannot be killed.
        """
        _send_signal(self.processes(), signal.SIGTERM)
        self._wait_for_all(grace)
        self._kill()

    def processes(self) -> set[int]:
        """Returns the IDs of the command and its descendants, including those not yet reaped."""
        pids = set(descendants(os.getpid(), without=self._inherited)) | self._seen
        if self._process.returncode is None:  # the system may not list processes
            pids.add(self._process.pid)
        pids = set(filter(_exists, pids))
        if not system.has_pidfds():  # on macOS, orphans are descendants no longer
            self._seen = pids
        return pids

    def _wait_for_all(self, seconds: float, among: set[int] | None = None) -> None:
        """Waits up to `seconds` for all processes to exit, or for those `among` the given ones."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and self._reap_and_list(among):
            time.sleep(_EXIT_POLL_SECONDS)

    def _kill(self, among: set[int] | None = None) -> None:
        """Kills until no process is left, or none `among` the given ones.

        A listing can miss a process that is forked meanwhile. But it then has one of its ancestors,
        if only as a zombie, because we reap before listing. So an empty listing is proof.
        """
        # Attempts are counted instead of seconds, since this process may be paused among them.
        for _ in range(round(_KILL_TIMEOUT_SECONDS / _EXIT_POLL_SECONDS)):
            if not (pids := self._reap_and_list(among)):
                return
            _send_signal(pids, signal.SIGKILL)
            time.sleep(_EXIT_POLL_SECONDS)

    def _reap_and_list(self, among: set[int] | None) -> set[int]:
        self._reap()
        return self.processes() if among is None else self.processes() & among

    def _reap(self) -> None:
        """Reaps the command and the adopted processes. As zombies, they would seem to run."""
        self._process.poll()
        with contextlib.suppress(ChildProcessError):  # there are no children left
            system.reap_orphans(self._process.pid)


def _send_signal(pids: set[int], number: int) -> None:
    for pid in sorted(pids):  # Parents mostly come first, and so cannot replace their children.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass  # it belongs to another user
    return True


def descendants(pid: int, proc: Path = Path("/proc"), without: Container[int] = ()) -> list[int]:
    """Returns the IDs of all descendants of a process, except the subtrees of `without`."""
    children: dict[int, list[int]] = {}
    for child, parent in system.parent_pids(proc).items():
        if child not in without:
            children.setdefault(parent, []).append(child)
    queue = [pid]
    for current in queue:  # a breadth-first search, which extends the list as it iterates
        queue += children.get(current, [])
    return queue[1:]


class Signalled(click.exceptions.Exit):
    """A terminating signal has arrived, and there is no child to forward it to."""


class SignalForwarder:
    """Forwards signals to the child during a `with` block, or raises Signalled if there is none.

    It raises at most once, so that a second signal cannot interrupt the cleanup after the first.
    """

    def __init__(self) -> None:
        self._child: ChildProcess | None = None
        self._deferred: list[int] | None = None
        """Collects the signals that arrive while the child is being started."""
        self._may_raise = True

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
            self._child.forward_signal(number, is_early=True)
        return self._child

    def stop_raising(self) -> None:
        """Ignores the signals that would raise Signalled from now on."""
        self._may_raise = False

    def _handle(self, number: int, _: FrameType | None = None) -> None:
        if self._deferred is not None:
            self._deferred.append(number)
        elif self._child is not None:
            self._child.forward_signal(number)
        elif number in TERMINATING_SIGNALS and self._may_raise:
            self._may_raise = False
            raise Signalled(_SIGNAL_EXIT_BASE + number)


def _is_foreground() -> bool:
    """Returns whether this process is in the terminal's foreground process group."""
    try:
        with open("/dev/tty", "rb", buffering=0) as terminal:
            return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    except OSError:
        return False
