"""Runs `vard-http dev` as a subprocess, sends it commands and reads its output."""

import contextlib
import os
import queue
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.harness.paths import ROOT
from tests.harness.timeouts import TIMEOUT_SECONDS

DEV_TIMEOUT_SECONDS = 2 * TIMEOUT_SECONDS
FLAGS = ("--election-timeout", "500", "--heartbeat-interval", "50")


class LineNotFound(AssertionError):
    """An expected line did not appear. The message contains the output so far."""


class Dev:
    """Controls a running command. `wait_for` consumes its output in order."""

    def __init__(self, temporary: Path, options: Sequence[str], flags: Sequence[str]) -> None:
        self.process = subprocess.Popen(
            [sys.executable, "-m", "vard_http", "dev", *options, "--", *flags],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=ROOT,
            env={**os.environ, "TMPDIR": str(temporary)},
            text=True,
            start_new_session=True,
        )
        self.output: list[str] = []
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self._lines.put(line.rstrip("\n"))
        self._lines.put(None)

    def send(self, command: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(command + "\n")
        self.process.stdin.flush()

    def wait_for(self, pattern: str) -> re.Match[str]:
        """Returns the match of the next line that starts with `pattern`. Raises LineNotFound."""
        deadline = time.monotonic() + DEV_TIMEOUT_SECONDS
        while True:
            try:
                line = self._lines.get(timeout=max(deadline - time.monotonic(), 0))
            except queue.Empty:
                line = None
            if line is None:
                raise LineNotFound(f"{pattern!r} in:\n" + "\n".join(self.output))
            self.output.append(line)
            if match := re.match(pattern, line):
                return match

    def members(self) -> dict[int, tuple[str, int]]:
        """Waits until the cluster is ready, and returns each node's client URL and process ID."""
        self.wait_for("Ready:")
        members = {}
        while match := re.match(r"  node(\d)  (http:\S+)  process (\d+)", self.wait_for("").string):
            members[int(match[1])] = (match[2], int(match[3]))
        return members

    def leader(self) -> int:
        """Returns the number of the current leader."""
        self.send("status")
        return int(self.wait_for(r".*leader node(\d)")[1])

    def end(self) -> int:
        """Sends `quit` and returns the exit status."""
        self.send("quit")
        return self.process.wait(DEV_TIMEOUT_SECONDS)

    def close(self) -> None:
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            self.process.wait(DEV_TIMEOUT_SECONDS)


@contextlib.contextmanager
def running(
    temporary: Path, options: Sequence[str] = (), flags: Sequence[str] = FLAGS
) -> Iterator[Dev]:
    """Runs the command within a `with` block, with `temporary` as its TMPDIR."""
    dev = Dev(temporary, options, flags)
    try:
        yield dev
    finally:
        dev.close()


def is_alive(pid: int) -> bool:
    """Returns whether the process exists and is not a zombie."""
    try:
        state = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except ProcessLookupError, FileNotFoundError:
        return False
    return state != "Z"


def wait_gone(pids: Sequence[int]) -> None:
    deadline = time.monotonic() + DEV_TIMEOUT_SECONDS
    while any(is_alive(pid) for pid in pids):
        assert time.monotonic() < deadline, f"still there: {pids}"
        time.sleep(0.01)
