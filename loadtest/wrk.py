"""This module runs the load generator wrk with the Lua scripts in wrk/, and parses its output."""

from __future__ import annotations

import re
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

SCRIPTS = Path(__file__).parent / "wrk"
LOAD_CONNECTIONS = 64
STALL_SECONDS = 180.0

_MILLISECONDS_PER_UNIT = {"us": 0.001, "ms": 1.0, "s": 1000.0, "m": 60_000.0, "h": 3_600_000.0}
_TOTAL = re.compile(r"^\s*(\d+) requests in ([\d.]+)(us|ms|s|m|h),", re.MULTILINE)
_PERCENTILE = re.compile(r"^\s+(50|99)%\s+([\d.]+)(us|ms|s|m|h)\s*$", re.MULTILINE)
_ERROR_RESPONSES = re.compile(r"Non-2xx or 3xx responses: (\d+)")
_SOCKET_ERRORS = re.compile(r"Socket errors: connect (\d+), read (\d+), write (\d+), timeout (\d+)")
_FINISHED = re.compile(r"finished \d+ errors (\d+)")


class LoadResult(NamedTuple):
    """A LoadResult describes one run. `errors` counts socket errors and statuses from 400 up."""

    requests: int
    seconds: float
    p50_ms: float | None
    p99_ms: float | None
    errors: int

    @property
    def rate(self) -> float:
        """Returns the successful responses per second."""
        return (self.requests - self.errors) / self.seconds


class WrkFailed(RuntimeError):
    """wrk is missing, failed, or printed something unexpected. The message is its output."""


def parse(output: str) -> LoadResult:
    """Parses the output of `wrk --latency`. Raises WrkFailed."""
    total = _TOTAL.search(output)
    percentiles = {
        percent: float(value) * _MILLISECONDS_PER_UNIT[unit]
        for percent, value, unit in _PERCENTILE.findall(output)
    }
    if total is None or percentiles.keys() != {"50", "99"}:
        raise WrkFailed(output)
    error_responses = _ERROR_RESPONSES.search(output)
    socket_errors = _SOCKET_ERRORS.search(output)
    errors = int(error_responses[1]) if error_responses else 0
    errors += sum(int(count) for count in socket_errors.groups()) if socket_errors else 0
    seconds = float(total[2]) * _MILLISECONDS_PER_UNIT[total[3]] / 1000
    return LoadResult(int(total[1]), seconds, percentiles["50"], percentiles["99"], errors)


def run(
    port: int,
    script: str,
    arguments: Sequence[object],
    *,
    connections: int,
    seconds: int,
    headers: Sequence[str] = (),
) -> LoadResult:
    """Saturates 127.0.0.1:port from one thread. Raises WrkFailed."""
    options = [f"-c{connections}", f"-d{seconds}s", "--latency", "--timeout", "10s"]
    with _started(port, script, arguments, [*options, *_header_options(headers)]) as process:
        output, errors = process.communicate()
    if process.returncode != 0:
        raise WrkFailed(output + errors)
    return parse(output)


def load(
    port: int,
    directory: str,
    keys: int,
    size: int,
    per_directory: int = 0,
    *,
    connections: int = LOAD_CONNECTIONS,
    on_progress: Callable[[int], None] = lambda loaded: None,
) -> None:
    """Writes `keys` keys of `size` bytes, and calls `on_progress` after every 10,000.

    Raises WrkFailed if any response is an error, or if wrk prints nothing for STALL_SECONDS.
    """
    if connections > LOAD_CONNECTIONS:
        raise ValueError(f"load.lua knows when at most {LOAD_CONNECTIONS} connections are done")
    arguments = [directory, keys, size, per_directory]
    options = [f"-c{connections}", "-d24h", "--timeout", "60s"]
    seen = []
    with _started(port, "load.lua", arguments, options) as process:
        for line in _lines(process):
            seen.append(line)
            if line.startswith("loaded "):
                on_progress(int(line.split()[1]))
            if finished := _FINISHED.match(line):
                process.send_signal(signal.SIGINT)
                if finished[1] != "0":
                    raise WrkFailed(f"{finished[1]} of {keys} keys were not written")
                return
    raise WrkFailed(f"loading {keys} keys came to a standstill; wrk wrote:\n{''.join(seen)}")


def version() -> str:
    """Returns wrk's version, ignoring the exit status 1 of `wrk -v`. Raises WrkFailed."""
    try:
        printed = subprocess.run(["wrk", "-v"], capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise WrkFailed("no `wrk` on the PATH: install Debian's wrk") from error
    return " ".join(printed.stdout.split()[:2])


@contextmanager
def _started(
    port: int, script: str, arguments: Sequence[object], options: Sequence[str]
) -> Iterator[subprocess.Popen[str]]:
    command = ["wrk", "-t1", *options, "-s", str(SCRIPTS / script), f"http://127.0.0.1:{port}"]
    process = subprocess.Popen(
        [*command, "--", *(str(argument) for argument in arguments)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    try:
        with process:
            try:
                yield process
            except BaseException:
                process.kill()
                raise
    finally:
        if process.poll() is None:
            process.kill()


def _lines(process: subprocess.Popen[str]) -> Iterator[str]:
    """Yields the process's output lines, and kills it if it prints nothing for STALL_SECONDS."""
    assert process.stdout is not None
    while True:
        watchdog = threading.Timer(STALL_SECONDS, process.kill)
        watchdog.start()
        try:
            line = process.stdout.readline()
        finally:
            watchdog.cancel()
        if not line:
            return
        yield line


def _header_options(headers: Sequence[str]) -> list[str]:
    return [part for header in headers for part in ("-H", header)]
