"""Runs the load generator wrk with the Lua scripts in wrk/, and parses its output."""

import re
import shutil
import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import NamedTuple

from loadtest.client import FORM

SCRIPTS = Path(__file__).parent / "wrk"

_FILL_CONNECTIONS = 256
_FILL_TIMEOUT_SECONDS = 300
_MILLISECONDS_PER_UNIT = {"us": 0.001, "ms": 1.0, "s": 1000.0, "m": 60_000.0, "h": 3_600_000.0}
_TOTAL = re.compile(r"^\s*(\d+) requests in ([\d.]+)(us|ms|s|m|h),", re.MULTILINE)
_PERCENTILE = re.compile(r"^\s+(50|99)%\s+([\d.]+)(us|ms|s|m|h)\s*$", re.MULTILINE)
_ERROR_RESPONSES = re.compile(r"Non-2xx or 3xx responses: (\d+)")
_SOCKET_ERRORS = re.compile(r"Socket errors: connect (\d+), read (\d+), write (\d+), timeout (\d+)")


class Request(NamedTuple):
    """One HTTP request. No field has a tab or a line break."""

    method: str
    target: str
    body: str = ""


class LoadResult(NamedTuple):
    """Describes one run. `errors` counts socket errors and statuses from 400 up."""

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
    url: str,
    requests: Iterable[Request],
    headers: Mapping[str, str],
    *,
    connections: int,
    seconds: int,
) -> LoadResult:
    """Saturates a server with random ones of the requests, from one thread. Raises WrkFailed."""
    return parse(_output("random.lua", url, requests, headers, connections, seconds))


def create_keys(url: str, puts: Iterable[Request]) -> None:
    """Sends v2's PUTs until each has created its key, which must not exist. Raises WrkFailed."""
    output = _output("fill.lua", url, puts, FORM, _FILL_CONNECTIONS, _FILL_TIMEOUT_SECONDS)
    if _TOTAL.search(output):  # The script exits before this summary, unless keys are missing.
        raise WrkFailed(output)


def _output(
    script: str,
    url: str,
    requests: Iterable[Request],
    headers: Mapping[str, str],
    connections: int,
    seconds: int,
) -> str:
    options = ["-t1", f"-c{connections}", f"-d{seconds}s", "--latency", "--timeout", "10s"]
    options += [f"--header={name}: {value}" for name, value in headers.items()]
    with NamedTemporaryFile("w") as file:
        file.writelines("\t".join(request) + "\n" for request in requests)
        file.flush()
        command = ["wrk", *options, "-s", str(SCRIPTS / script), url, "--", file.name]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise WrkFailed(done.stdout + done.stderr)
    return done.stdout


def require() -> None:
    """Raises WrkFailed unless wrk is installed."""
    if shutil.which("wrk") is None:
        raise WrkFailed("no `wrk` on the PATH: install Debian's wrk")
