"""This case runs the simulated users of locustfile.py, without Locust's web UI."""

from __future__ import annotations

import csv
import importlib.util
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from loadtest.case import Bench, Case, Row
from loadtest.results import Cell

USERS = 100
MIN_SECONDS = 10

_LOCUSTFILE = Path(__file__).parents[1] / "locustfile.py"


class LocustMissing(RuntimeError):
    """Locust is not installed, or did not run."""


def mix(bench: Bench) -> list[Cell]:
    """Measures the latency, not the throughput, for 100 users that pause between requests."""
    if importlib.util.find_spec("locust") is None:
        raise LocustMissing("locust is not installed: pip install -e '.[loadtest]'")
    seconds = max(bench.seconds, MIN_SECONDS)
    with bench.cluster() as cluster, tempfile.TemporaryDirectory() as directory:
        bench.show_progress(f"{USERS} users for {seconds} s")
        with bench.track_usage(cluster) as usage:
            _locust(cluster.leader().port, seconds, Path(directory) / "mix")
        total = aggregated((Path(directory) / "mix_stats.csv").read_text())
    cell = bench.cell("locust-mix", float(total["99%"]))
    cell.p50_ms = float(total["50%"])
    cell.p99_ms = float(total["99%"])
    cell.requests = int(total["Request Count"])
    cell.errors = int(total["Failure Count"])
    cell.extra = {"requests/s": float(total["Requests/s"])}
    usage.record_in(cell, cell.requests)
    return [cell]


def aggregated(stats: str) -> dict[str, str]:
    """Returns the line of totals from Locust's PREFIX_stats.csv. Raises LocustMissing."""
    for line in csv.DictReader(stats.splitlines()):
        if line["Name"] == "Aggregated" and line["99%"] != "N/A":
            return line
    raise LocustMissing(f"no totals in what Locust wrote:\n{stats}")


def _locust(port: int, seconds: int, prefix: Path) -> None:
    options = {
        "-f": str(_LOCUSTFILE),
        "--host": f"http://127.0.0.1:{port}",
        "-u": str(USERS),
        "-r": str(USERS),
        "-t": f"{seconds}s",
        "--csv": str(prefix),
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


CASES = (
    Case(
        "locust-mix",
        (Row("locust-mix", f"Locust, {USERS} realistic users: p99", "ms", False),),
        mix,
    ),
)
