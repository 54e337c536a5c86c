"""This case runs the simulated users of locustfile.py, without Locust's web UI."""

from __future__ import annotations

import csv
import importlib.util
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from loadtest.case import Bench, Case, Row
from loadtest.results import Cell

USERS = 100
MIN_SECONDS = 10
AIOHTTP_FLAGS = ("--http-server=aiohttp",)

_LOCUSTFILE = Path(__file__).parents[1] / "locustfile.py"


class LocustMissing(RuntimeError):
    """Locust is not installed, or did not run."""


def mix(row: str, flags: Sequence[str], bench: Bench) -> list[Cell]:
    """Measures the latency, not the throughput, for 100 users that pause between requests.

    Only vard_http gets `flags`.
    """
    require_locust()
    seconds = max(bench.seconds, MIN_SECONDS)
    own_flags = flags if bench.side == "vard" else ()
    with bench.cluster(flags=own_flags) as cluster, tempfile.TemporaryDirectory() as directory:
        bench.show_progress(f"{USERS} users for {seconds} s")
        with bench.track_usage(cluster) as usage:
            total = run_locust(cluster.leader().port, USERS, seconds, Path(directory) / "mix")
    cell = bench.cell(row, float(total["99%"]))
    cell.p50_ms = float(total["50%"])
    cell.p99_ms = float(total["99%"])
    cell.requests = int(total["Request Count"])
    cell.errors = int(total["Failure Count"])
    cell.extra = {"requests/s": float(total["Requests/s"])}
    usage.record_in(cell, cell.requests)
    return [cell]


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
        "-t": f"{seconds}s",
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


def _case(name: str, title: str, flags: Sequence[str] = ()) -> Case:
    return Case(name, (Row(name, title, "ms", False),), partial(mix, name, flags))


CASES = (
    _case("locust-mix", f"Locust, {USERS} realistic users: p99"),
    _case("locust-aiohttp", "the same with --http-server=aiohttp: p99", AIOHTTP_FLAGS),
)
