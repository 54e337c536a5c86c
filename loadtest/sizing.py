"""Grows one member to 5 million keys and 8 GiB of values, and measures it on the way.

A last step gives one key a million revisions. After each step the member is killed and restarted,
and one client times single requests. The table is rewritten after each step.
"""

import argparse
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from loadtest import machine, page, procfs
from loadtest.cluster import Cluster
from loadtest.options import positive_float
from loadtest.servers import VARD
from loadtest.stats import number
from loadtest.workloads import CellResult, WorkloadFailed, workloads

KEY_COUNTS = (50_000, 500_000, 2_500_000, 5_000_000)
VALUE_BYTES = 1718
"""With this size, 5 million values add up to 8 GiB."""
REVISIONS = 1_000_000

_REQUESTS = ("get", "put", "page", "count")
_KEYS_PER_TXN = 750  # stays below the default limit of 1.5 MiB for a request
_FLAGS = (f"--quota-backend-bytes={64 << 30}", f"--max-txn-ops={_KEYS_PER_TXN}")
_STEP_TIMEOUT_SECONDS = 3600.0
_MIB = 1 << 20


@dataclass(frozen=True)
class Step:
    """A Step has the measurements at one size. `revisions` are those of the most written key."""

    keys: int
    revisions: int
    latencies: Sequence[CellResult]
    memory_mib: float
    bytes_per_key: float
    file_mib: float
    restart_seconds: float


def grow(cluster: Cluster, scale: float, seconds: float) -> Iterator[Step]:
    """Fills the cluster's only member, and yields the measurements at each size."""
    empty_mib = procfs.resident_mib(cluster.members[0].pid)
    keys = 0
    for full_size in KEY_COUNTS:
        added = max(round(full_size * scale) - keys, 1)
        flags = [*_size_flags(keys, 0), f"-new-keys={added}", f"-keys-per-txn={_KEYS_PER_TXN}"]
        _run_cell("fill", cluster, seconds, flags)
        keys += added
        yield _measure(cluster, seconds, keys, 0, empty_mib)
    flags = _size_flags(keys, max(round(REVISIONS * scale), 1))
    revisions = _run_cell("revisions", cluster, seconds, flags).operations
    yield _measure(cluster, seconds, keys, revisions, empty_mib)


def table(steps: Sequence[Step]) -> str:
    """Returns a Markdown table with a line for each step."""
    header = [
        "keys",
        "values MiB",
        *(f"{request} ms" for request in _REQUESTS),
        "memory MiB",
        "memory bytes/key",
        "files MiB",
        "restart s",
    ]
    return page.table(header, map(_line, steps))


def _line(step: Step) -> list[str]:
    hot_key = f", one with {step.revisions:,} revisions" if step.revisions else ""
    return [
        f"{step.keys:,}{hot_key}",
        number(step.keys * VALUE_BYTES / _MIB),
        *(f"{number(each.p50_ms)} / {number(each.p99_ms)}" for each in step.latencies),
        *map(number, (step.memory_mib, step.bytes_per_key, step.file_mib, step.restart_seconds)),
    ]


def _measure(cluster: Cluster, seconds: float, keys: int, revisions: int, empty_mib: float) -> Step:
    (member,) = cluster.members
    restart_seconds = cluster.restart(_STEP_TIMEOUT_SECONDS)
    flags = _size_flags(keys, revisions)
    latencies = [_run_cell(request, cluster, seconds, flags) for request in _REQUESTS]
    memory_mib = procfs.resident_mib(member.pid)
    return Step(
        keys=keys,
        revisions=revisions,
        latencies=latencies,
        memory_mib=memory_mib,
        bytes_per_key=(memory_mib - empty_mib) * _MIB / keys,
        file_mib=sum(file.stat().st_size for file in member.data.rglob("*")) / _MIB,
        restart_seconds=restart_seconds,
    )


def _size_flags(keys: int, revisions: int) -> list[str]:
    return [f"-existing-keys={keys}", f"-revisions={revisions}", f"-value-bytes={VALUE_BYTES}"]


def _run_cell(name: str, cluster: Cluster, seconds: float, flags: Sequence[str]) -> CellResult:
    """Runs a cell of workloads/sizing.go. Raises WorkloadFailed if a response was incorrect.

    It only prints other errors, because a timeout during the load should not end a long run.
    """
    result = workloads().run(f"sizing-{name}", cluster, seconds, flags, _STEP_TIMEOUT_SECONDS)
    if result.incorrect or not result.operations:
        raise WorkloadFailed(f"{name}: {result.first_error}")
    if result.errors:
        print(f"{name}: {result.errors} errors, first: {result.first_error}", file=sys.stderr)
    return result


def _legend(options: argparse.Namespace) -> str:
    """Returns the text below the table, which explains its columns and names the machine."""
    lines = [
        "Latencies are the median / p99 of one client after a restart, and a page has 500 keys.",
        "If one key has many revisions, the gets and puts use that key, and pages start at it.",
        "Memory is resident memory after these requests; per key, without that of an empty member.",
        "A restart is the time from starting a killed member until `/health` is true.",
        "",
        f"- vard_http {machine.version()}, one member, {machine.now()}:"
        f" `python -m loadtest sizing --scale {options.scale:g}`",
        *(f"- {name}: {value}" for name, value in machine.describe(options.data).items()),
    ]
    return "\n".join(lines)


def _run(options: argparse.Namespace) -> None:
    if options.page:
        page.check_markers(options.page)
    options.out.mkdir(parents=True, exist_ok=True)
    legend = _legend(options)
    workloads()
    began = time.monotonic()
    steps = []
    with Cluster(VARD, 1, options.data, _FLAGS) as cluster:
        for step in grow(cluster, options.scale, options.seconds):
            steps.append(step)
            print(f"[{time.monotonic() - began:.0f} s]", " | ".join(_line(step)), file=sys.stderr)
            text = f"{table(steps)}\n\n{legend}\n"
            (options.out / "sizing.md").write_text(text, "utf-8")
            if options.page:
                page.insert(options.page, text)
    print(table(steps))


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs all steps and returns the exit status."""
    parser = argparse.ArgumentParser(prog="python -m loadtest sizing", description=__doc__)
    add = parser.add_argument
    add("--scale", default=1.0, type=positive_float, help="a factor for all sizes; default: 1")
    add("--seconds", default=1.0, type=positive_float, help="for each kind of request; default: 1")
    add("--out", default="benchmarks.vard", type=Path, help="gets sizing.md; default: %(default)s")
    add("--page", type=Path, help="a page that also receives the table")
    add("--data", type=Path, help="the directory for the member's data; default: $TMPDIR")
    options = parser.parse_args(arguments)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        _run(options)
    except (OSError, RuntimeError, page.MarkersMissing) as error:
        print(error, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0
