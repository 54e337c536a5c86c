"""Runs the simulated users of locustfile.py, without Locust's web UI."""

import csv
import importlib.util
import math
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from loadtest.case import Bench, Group, Row, Turns
from loadtest.cluster import V2_FLAGS, clean_environment, die_with
from loadtest.servers import ROOT

USERS = 100
MIN_SECONDS = 10
LOCUSTFILE = "loadtest/locustfile.py"


class LocustMissing(RuntimeError):
    """Locust is not installed, or did not run."""


def _measure(bench: Bench, rows: Sequence[str]) -> Turns:
    """Measures the latency, not the throughput, for 100 users that pause between requests."""
    seconds = max(math.ceil(bench.seconds), MIN_SECONDS)
    for row in rows:
        with bench.cluster(flags=V2_FLAGS) as cluster, tempfile.TemporaryDirectory() as directory:
            total = run_locust(cluster.leader().port, USERS, seconds, Path(directory) / "mix")
        measurement = bench.measurement(row, float(total["99%"]))
        measurement.p50_ms = float(total["50%"])
        measurement.errors = int(total["Failure Count"])
        yield measurement


def require_locust() -> None:
    """Raises LocustMissing unless Locust is installed."""
    if importlib.util.find_spec("locust") is None:
        raise LocustMissing("locust is not installed: pip install -e '.[loadtest]'")


def aggregated(stats: str) -> dict[str, str]:
    """Returns the line of totals from Locust's PREFIX_stats.csv. Raises LocustMissing."""
    for line in csv.DictReader(stats.splitlines()):
        if line["Name"] == "Aggregated" and line["99%"] != "N/A":
            return line
    raise LocustMissing(f"no totals in what Locust wrote:\n{stats}")


def run_locust(port: int, users: int, seconds: int, prefix: Path) -> dict[str, str]:
    """Runs the users, writes PREFIX.html and PREFIX_*.csv, and returns the line of totals.

    Raises LocustMissing.
    """
    options = {
        "--measure-seconds": str(seconds),
        "--csv": str(prefix.absolute()),
        "--html": f"{prefix.absolute()}.html",
    }
    run_headless([LOCUSTFILE], port, users, options)
    return aggregated(Path(f"{prefix}_stats.csv").read_text())


def run_headless(files: Sequence[str], port: int, users: int, options: Mapping[str, str]) -> None:
    """Runs Locust in the checkout's root, and starts all users at once. Raises LocustMissing."""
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
        raise LocustMissing(done.stdout + done.stderr)


_ROWS = (Row("locust-mix", f"{USERS} Locust users: p99", "ms"),)
GROUPS = (Group("locust", "locust", _ROWS, _measure),)
