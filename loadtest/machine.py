"""Describes the hardware and the software of a run, for the readers of its results."""

import os
import platform
import sqlite3
import statistics
import subprocess
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path

from loadtest import procfs
from loadtest.servers import ROOT
from vard_http import __version__

_SYNC_SAMPLES = 21


def describe(data: Path | None) -> dict[str, str]:
    """Describes the machine, and the disk of `data` or else of the temporary directory."""
    directory = data or Path(tempfile.gettempdir())
    sync_ms = _sync_latency_ms(directory)
    return {
        "CPU": f"{os.cpu_count()} x {procfs.cpu_model()}",
        "Memory": f"{procfs.memory_gib():.1f} GiB",
        "Disk": f"{procfs.filesystem(directory)}, {sync_ms:.2f} ms to sync a write of 4 KiB",
        "System": f"{platform.system()} {platform.release()}",
        "Python": f"{platform.python_version()}, SQLite {sqlite3.sqlite_version}",
    }


def version() -> str:
    """Returns the version of vard_http, with the commit if this is a Git checkout."""
    command = ["git", "rev-parse", "--short", "HEAD"]
    try:
        commit = subprocess.check_output(command, cwd=ROOT, text=True, stderr=subprocess.DEVNULL)
    except OSError, subprocess.CalledProcessError:
        return __version__
    return f"{__version__} (commit {commit.strip()})"


def now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%d %H:%M UTC")


def _sync_latency_ms(directory: Path) -> float:
    os.sync()  # A sync would otherwise wait for the files of the build before.
    samples = []
    with tempfile.TemporaryFile(dir=directory) as file:
        for _ in range(_SYNC_SAMPLES):
            os.pwrite(file.fileno(), bytes(4096), 0)
            started = time.perf_counter()
            os.fdatasync(file.fileno())
            samples.append((time.perf_counter() - started) * 1000)
    return statistics.median(samples)
