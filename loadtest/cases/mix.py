"""Runs the simulated users of locustfile.py, without Locust's web UI."""

from __future__ import annotations

import csv
import importlib.util
import math
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from loadtest.case import Bench, Group, Row
from loadtest.cluster import V2_FLAGS
from loadtest.results import Measurement

USERS = 100
MIN_SECONDS = 10
AIOHTTP_FLAGS = ("--http-server=aiohttp",)

_LOCUSTFILE = Path(__file__).parents[1] / "locustfile.py"


class LocustMissing(RuntimeError):
    """Locust is not installed, or did not run."""


def _measure(bench: Bench, rows: Sequence[str]) -> Iterator[Measurement]:
    """Measures the latency, not the throughput, for 100 users that pause between requests."""
    seconds = max(math.ceil(bench.seconds), MIN_SECONDS)
    for row in rows:
        flags = (*V2_FLAGS, *(AIOHTTP_FLAGS if row == "locust-aiohttp" else ()))
        with bench.cluster(flags=flags) as cluster, tempfile.TemporaryDirectory() as directory:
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
        "-f": str(_LOCUSTFILE),
        "--host": f"http://127.0.0.1:{port}",
        "-u": str(users),
        "-r": str(users),
        "--measure-seconds": str(seconds),
        "--csv": str(prefix),
        "--html": f"{prefix}.html",
    }
    flags = ["--headless", "--only-summary", "--reset-stats", "--exit-code-on-error", "0"]
    done = subprocess.run(
        [sys.executable, "-m", "locust", *flags, *(p for pair in options.items() for p in pair)],
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "PYTHONPATH": str(_LOCUSTFILE.parents[1])},
    )
    if done.returncode != 0:
        raise LocustMissing(done.stdout + done.stderr)
    return aggregated(Path(f"{prefix}_stats.csv").read_text())


_ROWS = (
    Row("locust-mix", f"{USERS} Locust users: p99", "ms"),
    Row(
        "locust-aiohttp",
        "The same with `--http-server=aiohttp`",
        "ms",
        vard_only=True,
        baseline="locust-mix",
    ),
)
GROUPS = (Group("locust", "locust", _ROWS, _measure),)
