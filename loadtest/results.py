"""This module defines the format of results.json, and summarizes rounds by their medians."""

from __future__ import annotations

import os
import platform
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from loadtest import procfs, wrk
from loadtest.servers import OTHER_ETCD, Side
from loadtest.stats import median

STOLEN = "% stolen"
"""This key of `Cell.extra` holds the CPU steal time, in percent."""
MAX_STOLEN_SHARE = 0.03
"""A measurement counts as disturbed if the hypervisor withheld a larger share of the CPU time."""


class Cell(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A Cell holds one measurement: one benchmark (`row`) of one server (`side`) in one round.

    `cpu_us` is each member's CPU time per request in microseconds. `fsync_*` is the disk's latency
    during the measurement, and `load` the machine's load average before it.
    """

    row: str
    side: Side
    round: int
    value: float
    p50_ms: float | None = None
    p99_ms: float | None = None
    requests: int | None = None
    errors: int = 0
    cpu_us: dict[str, float] = {}
    fsync_p50_ms: float | None = None
    fsync_p99_ms: float | None = None
    load: float | None = None
    extra: dict[str, float] = {}


class Missing(msgspec.Struct):
    """Missing records a case that could not be measured, and the reason."""

    case: str
    side: Side
    round: int
    why: str


class Results(msgspec.Struct, kw_only=True):
    """Results holds all cells of a comparison, with the machine and the settings that were used."""

    taken: str
    machine: dict[str, str]
    rounds: int
    seconds: int
    scale: float = 1.0
    note: str = ""
    cells: list[Cell] = []
    missing: list[Missing] = []

    def save(self, path: Path) -> None:
        """Replaces the file atomically, so that an interrupted run never leaves half of it."""
        temporary = path.with_suffix(".new")
        temporary.write_bytes(msgspec.json.format(msgspec.json.encode(self), indent=1))
        temporary.replace(path)

    @classmethod
    def load(cls, path: Path) -> Results:
        """Reads a results.json. Raises OSError or msgspec.DecodeError."""
        return msgspec.json.decode(path.read_bytes(), type=cls)

    def has(self, row: str, side: Side, round: int) -> bool:
        """Returns whether this measurement has been taken."""
        return any((c.row, c.side, c.round) == (row, side, round) for c in self.cells)

    def summary(self, row: str, side: Side) -> Summary | None:
        """Summarizes a row's undisturbed rounds, or else its least disturbed, if it has any."""
        cells = [cell for cell in self.cells if (cell.row, cell.side) == (row, side)]
        if not cells:
            return None
        max_stolen_percent = max(
            100 * MAX_STOLEN_SHARE, min(cell.extra.get(STOLEN, 0) for cell in cells)
        )
        return summarise(
            [cell for cell in cells if cell.extra.get(STOLEN, 0) <= max_stolen_percent]
        )


class Summary(msgspec.Struct):
    """A Summary has the medians of one row on one side. `cpu_us` is summed over the members."""

    rounds: int
    value: float
    lowest: float
    highest: float
    p50_ms: float | None
    p99_ms: float | None
    cpu_us: float | None
    fsync_p50_ms: float | None
    errors: int


def summarise(cells: list[Cell]) -> Summary:
    """Returns the medians of `cells`. Raises ValueError if there are none."""
    if not cells:
        raise ValueError("nothing to summarise")
    values = [cell.value for cell in cells]
    return Summary(
        rounds=len(cells),
        value=median(values),
        lowest=min(values),
        highest=max(values),
        p50_ms=_median(cell.p50_ms for cell in cells),
        p99_ms=_median(cell.p99_ms for cell in cells),
        cpu_us=_median(sum(cell.cpu_us.values()) or None for cell in cells),
        fsync_p50_ms=_median(cell.fsync_p50_ms for cell in cells),
        errors=sum(cell.errors for cell in cells),
    )


def describe_machine(data: Path) -> dict[str, str]:
    """Returns the hardware and software versions, which readers need to compare results."""
    return {
        "processor": f"{os.cpu_count()} x {procfs.cpu_model()}",
        "memory": f"{procfs.memory_gib():.1f} GiB",
        "system": f"{platform.system()} {platform.release()}",
        "filesystem of the data": procfs.filesystem(data),
        "Python": f"{platform.python_version()}, SQLite {sqlite3.sqlite_version}",
        "vard_http": _first_line([sys.executable, "-m", "vard_http", "--version"]),
        "commit": _first_line(["git", "rev-parse", "--short", "HEAD"]),
        "etcd": _first_line(["etcd", "--version"]),
        **({"other etcd": _first_line([OTHER_ETCD, "--version"])} if OTHER_ETCD else {}),
        "wrk": wrk.version(),
    }


def now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%d %H:%M UTC")


def _median(values: Iterable[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return median(known) if known else None


def _first_line(command: list[str]) -> str:
    if shutil.which(command[0]) is None:
        return "not installed"
    root = Path(__file__).parents[1]
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=root)
    return (done.stdout.splitlines() or ["unknown"])[0]
