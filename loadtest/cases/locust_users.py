"""These groups load /v2/keys and v3's JSON gateway with Locust's simulated users.

Each API gets two runs of Locust, and each run gives two rows. Users who never pause show the
capacity and the CPU time for a request. Users who pause show the latency of requests and watches.
"""

import importlib.util
import math
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from loadtest.case import Bench, Group, Row, Turns
from loadtest.cluster import V2_FLAGS, Cluster, clean_environment
from loadtest.locust_bench.recording import Recording
from loadtest.processes import die_with
from loadtest.results import Measurement
from loadtest.servers import ROOT

LOCUSTFILES = {
    "capacity": "loadtest/locust_bench/capacity_users.py",
    "latency": "loadtest/locustfile.py",
}
RECORDER = "loadtest/locust_bench/recorder.py"

_WARM_UP_SECONDS = 2
"""All users connect and send their first request at once, which would otherwise be the p99."""

_FIGURES = {"capacity": ("rate", "cpu"), "latency": ("p99", "watch")}
"""Maps each run to the last words of its rows' names."""


class LocustFailed(RuntimeError):
    """Locust is not installed, did not run, or has produced no usable figures."""


def require_locust() -> None:
    """Raises LocustFailed unless Locust is installed."""
    if importlib.util.find_spec("locust") is None:
        raise LocustFailed("locust is not installed: pip install -e '.[loadtest]'")


def _group(api: str, title: str) -> Group:
    name = f"locust-{api}"

    def run(bench: Bench, rows: Sequence[str]) -> Turns:
        for load, figures in _FIGURES.items():
            if chosen := [f"{name}-{each}" for each in figures if f"{name}-{each}" in rows]:
                with bench.cluster(bench.locust.members, V2_FLAGS) as cluster:
                    recording = _record(bench, cluster, api, load)
                yield from (measurement(bench, row, recording) for row in chosen)

    rows = (
        Row(f"{name}-rate", f"{title}: requests without pauses"),
        Row(f"{name}-cpu", f"{title}: CPU time for a request", "µs"),
        Row(f"{name}-p99", f"{title}: p99 with pauses", "ms"),
        Row(f"{name}-watch", f"{title}: p99 of watches", "ms"),
    )
    return Group(name, "locust", rows, run)


def _record(bench: Bench, cluster: Cluster, api: str, load: str) -> Recording:
    """Runs Locust once against the leader. Raises LocustFailed or StartFailed."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "recording.json")
        name = f"{bench.server.name}-{bench.sync_ms:g}ms-{api}-{load}-{bench.round}"
        options = {
            "--api": api,
            "--warm-up-seconds": str(_WARM_UP_SECONDS),
            "--measure-seconds": str(math.ceil(bench.seconds)),
            "--server-pids": ",".join(str(member.pid) for member in cluster.members),
            "--recording": str(path),
            "--profile": name,  # Locust's report shows it.
        }
        if bench.locust.reports:
            report = bench.locust.reports / f"{name.replace(' ', '-')}.html"
            options["--html"] = str(report.absolute())
        files = [LOCUSTFILES[load], RECORDER]
        run_headless(files, cluster.leader().port, bench.locust.users, options)
        if exited := [member for member in cluster.members if not member.alive]:
            raise exited[0].start_failure("exited during the run")
        if not path.exists():
            raise LocustFailed("Locust ended before the measurement began")
        return msgspec.json.decode(path.read_bytes(), type=Recording)


def measurement(bench: Bench, row: str, recording: Recording) -> Measurement:
    """Returns a row's figure of a run. Failed requests count for none. Raises LocustFailed."""
    figure = row.rpartition("-")[2]
    samples_ms = sorted(recording.watch_ms if figure == "watch" else recording.request_ms)
    if not samples_ms:
        problem = "no watcher received a change" if figure == "watch" else "no request succeeded"
        cause = f"; the first error: {recording.first_error}" if recording.errors else ""
        raise LocustFailed(f"{problem} in {bench.seconds:g} s{cause}")
    p50_ms, p99_ms = (samples_ms[math.ceil(len(samples_ms) * n / 100) - 1] for n in (50, 99))
    cpu_us = recording.server_cpu_seconds * 1e6 / len(samples_ms)
    rate = len(samples_ms) / recording.seconds
    values = {"rate": rate, "cpu": cpu_us, "p99": p99_ms, "watch": p99_ms}
    result = bench.measurement(row, values[figure])
    result.p50_ms = p50_ms
    result.errors = recording.errors
    result.first_error = recording.first_error
    if figure == "rate":
        busy_seconds = recording.locust_cpu_seconds + recording.locust_run_queue_seconds
        result.client_busy_percent = min(100 * busy_seconds / recording.seconds, 100)
        result.cpu_us = cpu_us
    return result


def run_headless(files: Sequence[str], port: int, users: int, options: Mapping[str, str]) -> None:
    """Runs Locust in the checkout's root, and starts all users at once. Raises LocustFailed."""
    command = [
        *(sys.executable, "-m", "locust"),
        *("--headless", "--only-summary", "--reset-stats", "--exit-code-on-error=0"),
        f"--locustfile={','.join(files)}",
        f"--host=http://127.0.0.1:{port}",
        f"--users={users}",
        f"--spawn-rate={users}",
        *(f"{name}={value}" for name, value in options.items()),
    ]
    done = subprocess.run(
        command,
        stdin=subprocess.DEVNULL,  # Locust would add and remove users when keys are pressed.
        capture_output=True,
        text=True,
        check=False,
        cwd=ROOT,
        env={**clean_environment(), "PYTHONPATH": str(ROOT)},
        preexec_fn=die_with(os.getpid()),
    )
    if done.returncode != 0:
        raise LocustFailed(done.stdout + done.stderr)


GROUPS = (_group("v2", "/v2/keys"), _group("v3", "JSON gateway"))
