"""Runs and awaits the processes that all scenarios need."""

import contextlib
import os
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from loadtest.processes import die_with
from tests.e2e.kubernetes.loopback import non_loopback_addresses

HOST = "127.0.0.1"

WAIT_TIMEOUT_SECONDS = 300.0
"""Limits every wait, including the wait for the apiserver to fill its caches."""

POLL_INTERVAL_SECONDS = 0.2


class Failure(Exception):
    """A check failed or a wait timed out."""


def require(condition: object, what: str) -> None:
    if not condition:
        raise Failure(f"expected {what}")


class Process:
    """Logs to a file, and inherits no variables, so it finds no proxy or cluster."""

    def __init__(self, name: str, command: Sequence[str], directory: Path) -> None:
        self.name = name
        self.command = command
        self.environment: dict[str, str] = {}
        self._log = directory / f"{name}.log"
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def status(self) -> int | None:
        """Is None while the process runs."""
        return self._process.poll()

    def start(self) -> None:
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                self.command,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                preexec_fn=die_with(os.getpid()),
            )

    def check(self) -> None:
        """Raises Failure if the process has exited or uses an address other than loopback."""
        if self._process is None:
            return
        if self._process.poll() is not None:
            last_line = self._log.read_text(errors="replace").splitlines()[-1:]
            raise Failure(f"{self.name} exited with status {self._process.returncode}: {last_line}")
        if addresses := non_loopback_addresses(self._process.pid):
            raise Failure(f"{self.name} uses {', '.join(sorted(addresses))}")

    def terminate(self) -> None:
        """Sends SIGTERM, as the kubelet does, and waits for the process to exit."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait(WAIT_TIMEOUT_SECONDS)
            self._process = None

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


def to_flags(values: Mapping[str, object]) -> list[str]:
    return [f"--{name}={value}" for name, value in values.items()]


def run(command: Sequence[object], environment: Mapping[str, str]) -> str:
    """Runs a command to its end, and returns its stdout and stderr. Raises Failure."""
    arguments = [str(argument) for argument in command]
    result = subprocess.run(
        arguments,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=WAIT_TIMEOUT_SECONDS,
    )
    if result.returncode:
        raise Failure(f"{' '.join(arguments)}: status {result.returncode}\n{result.stdout}")
    return result.stdout


def wait(condition: Callable[[], object], what: str, check: Callable[[], None]) -> None:
    """Waits until `condition` holds. `check` can end the wait by raising. Raises Failure."""
    deadline = time.monotonic() + WAIT_TIMEOUT_SECONDS
    while True:
        check()
        if condition():
            return
        if time.monotonic() > deadline:
            raise Failure(f"timed out after {WAIT_TIMEOUT_SECONDS:g} s waiting for {what}")
        time.sleep(POLL_INTERVAL_SECONDS)


@contextlib.contextmanager
def step(description: str) -> Iterator[None]:
    """Prints the name of a step and how long it took."""
    print(f"{description} ...", end=" ", flush=True)
    started = time.monotonic()
    yield
    print(f"{time.monotonic() - started:.1f} s", flush=True)
