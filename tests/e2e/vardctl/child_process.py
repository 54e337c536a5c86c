"""Runs vardctl as a separate process, for tests of signals and terminals."""

import contextlib
import os
import pty
import re
import select
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence

from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._vardctl.commands.coordination.pidfd import pidfd_open


class Process:
    """Runs vardctl in its own session, so that it has no controlling terminal."""

    def __init__(
        self, server: Server, *arguments: str, ignored: Sequence[signal.Signals] = ()
    ) -> None:
        def set_signal_handlers() -> None:
            for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                signal.signal(number, signal.SIG_IGN if number in ignored else signal.SIG_DFL)

        command = [
            sys.executable,
            "-m",
            "vard_http._vardctl",
            "--endpoints",
            server.endpoint.client_url,
        ]
        self._process = subprocess.Popen(
            [*command, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            preexec_fn=set_signal_handlers,
        )
        self._unread = b""

    def line(self) -> str:
        """Returns the next line of its standard output."""
        assert self._process.stdout is not None
        while b"\n" not in self._unread:
            ready, _, _ = select.select([self._process.stdout], [], [], TIMEOUT_SECONDS)
            chunk = os.read(self._process.stdout.fileno(), 4096) if ready else b""
            if not chunk:
                raise AssertionError(f"no line, but {self._unread!r}; {self.kill()}")
            self._unread += chunk
        line, _, self._unread = self._unread.partition(b"\n")
        return line.decode()

    def signal_another_thread(self, number: signal.Signals) -> None:
        """Signals a non-main thread. Linux delivers a signal to the thread whose ID is given."""
        threads = set(map(int, os.listdir(f"/proc/{self._process.pid}/task")))
        os.kill(min(threads - {self._process.pid}), number)

    def signal(self, number: signal.Signals) -> None:
        self._process.send_signal(number)

    def end(self) -> tuple[int, str]:
        """Waits for the process to exit, and returns its status and standard error."""
        _, err = self._process.communicate(timeout=TIMEOUT_SECONDS)
        return self._process.returncode, err.decode()

    def kill(self) -> tuple[int, str]:
        """Sends SIGKILL and returns the result of `end`."""
        self._process.kill()
        return self.end()

    def close(self) -> None:
        """Kills the whole process group, whatever state it is in."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        with contextlib.suppress(ValueError):  # `end` has already closed the pipes
            self._process.communicate()


@contextlib.contextmanager
def vardctl(
    server: Server, *arguments: str, ignored: Sequence[signal.Signals] = ()
) -> Iterator[Process]:
    """Runs `vardctl ARGUMENTS` for the duration of a `with` block.

    SIGINT, SIGTERM and SIGHUP get their default handlers, unless they are in `ignored`.
    """
    process = Process(server, *arguments, ignored=ignored)
    try:
        yield process
    finally:
        process.close()


def wait_until_gone(pid: int) -> None:
    """Waits for a process that is not our child to exit. Raises TimeoutError."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    try:
        descriptor = pidfd_open(pid)
    except ProcessLookupError:
        return
    try:
        ready, _, _ = select.select([descriptor], [], [], deadline - time.monotonic())
    finally:
        os.close(descriptor)
    if not ready:
        raise TimeoutError(f"process {pid} is still running")


class PtyProcess:
    """Runs `vardctl ARGUMENTS` on a pseudo-terminal for the duration of a `with` block."""

    def __init__(self, server: Server, *arguments: str) -> None:
        self._master, slave = pty.openpty()
        url = server.endpoint.client_url
        self._process = subprocess.Popen(
            [sys.executable, "-m", "vard_http._vardctl", "--endpoints", url, *arguments],
            stdin=slave,
            stdout=slave,
            stderr=slave,
            env={**os.environ, "TERM": "xterm", "COLUMNS": "100"},
            start_new_session=True,  # Otherwise, a password prompt would use pytest's terminal.
        )
        os.close(slave)
        self.output = ""

    def __enter__(self) -> PtyProcess:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._master)

    def type(self, text: str) -> None:
        """Sends `text` as keyboard input."""
        os.write(self._master, text.encode())

    def wait_for_line(self, pattern: str) -> str:
        """Reads until a line matches `pattern`, and returns that line."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (match := re.search(f"^{pattern}\r?$", self.output, re.MULTILINE)):
            if not select.select([self._master], [], [], max(0, deadline - time.monotonic()))[0]:
                raise AssertionError(f"no {pattern} in {self.output!r}")
            try:
                self.output += os.read(self._master, 4096).decode()
            except OSError:  # Linux raises EIO once the process has exited
                raise AssertionError(f"no {pattern} in {self.output!r}") from None
        return match[0].rstrip("\r")
