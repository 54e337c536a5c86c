"""Runs Locust once against a new cluster, and computes the figures of that run."""

import math
import tempfile
from collections.abc import Sequence
from pathlib import Path

import msgspec

from loadtest.case import Bench
from loadtest.cases.mix import run_headless
from loadtest.cluster import V2_FLAGS, Cluster
from loadtest.locust_bench.plan import Plan, Step, watch_row
from loadtest.locust_bench.recording import Recording
from loadtest.results import Failure, Measurement

WARM_UP_SECONDS = 2
"""All users connect and send their first request at once, which would otherwise be the p99."""

_RECORDER = "loadtest/locust_bench/recorder.py"


class RunFailed(RuntimeError):
    """A run of Locust has produced no usable figures."""


def measure(plan: Plan, step: Step, report: Path) -> Sequence[Measurement | Failure]:
    """Runs a step, and writes Locust's HTML report. Returns its figures, or why it has none."""
    bench = Bench(step.contender.server, step.round, plan.seconds, sync_ms=step.sync_ms)
    try:
        with bench.cluster(plan.members, (*V2_FLAGS, *step.contender.flags)) as cluster:
            recording = _record(plan, step, cluster, report)
        return figures(bench, step, recording)
    except (OSError, RuntimeError) as error:
        return [bench.failure(step.row, error)]


def _record(plan: Plan, step: Step, cluster: Cluster, report: Path) -> Recording:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "recording.json")
        options = {
            "--api": step.api,
            "--warm-up-seconds": str(WARM_UP_SECONDS),
            "--measure-seconds": str(plan.seconds),
            "--server-pids": ",".join(str(member.pid) for member in cluster.members),
            "--recording": str(path),
            "--profile": step.title,  # The report shows it.
            "--html": str(report.absolute()),
        }
        run_headless([step.load.locustfile, _RECORDER], cluster.leader().port, plan.users, options)
        if exited := [member for member in cluster.members if not member.alive]:
            raise exited[0].start_failure("exited during the run")
        if not path.exists():
            raise RunFailed("Locust ended before the measurement began")
        return msgspec.json.decode(path.read_bytes(), type=Recording)


def figures(bench: Bench, step: Step, recording: Recording) -> list[Measurement]:
    """Returns the step's row, and the watchers' if a change has arrived. Raises RunFailed.

    The value of a row is its successful requests, or its changes, per second.
    """
    requests = len(recording.request_ms)
    if not requests:
        cause = f"; the first error: {recording.first_error}" if recording.errors else ""
        raise RunFailed(f"no request succeeded in {bench.seconds:g} s{cause}")
    main = _timed(bench, step.row, recording.request_ms, recording.seconds)
    main.cpu_us = recording.server_cpu_seconds * 1e6 / requests
    main.client_cpu_us = recording.locust_cpu_seconds * 1e6 / requests
    busy_seconds = recording.locust_cpu_seconds + recording.locust_run_queue_seconds
    main.client_busy_percent = min(100 * busy_seconds / recording.seconds, 100)
    main.errors = recording.errors
    main.first_error = recording.first_error
    if not recording.watch_ms:
        return [main]
    return [main, _timed(bench, watch_row(step.api), recording.watch_ms, recording.seconds)]


def _timed(bench: Bench, row: str, samples_ms: Sequence[float], seconds: float) -> Measurement:
    """Returns the rate of the samples, and their percentiles by the nearest rank."""
    ordered = sorted(samples_ms)
    measurement = bench.measurement(row, len(ordered) / seconds)
    measurement.p50_ms = ordered[math.ceil(len(ordered) * 50 / 100) - 1]
    measurement.p99_ms = ordered[math.ceil(len(ordered) * 99 / 100) - 1]
    return measurement
