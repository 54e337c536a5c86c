"""Measures vard_http and real etcd servers in turns on this machine.

The servers take turns row by row. It saves OUT/results.json after each group. New results
replace those of the same rows and disks, and the others stay. Ctrl-C ends the run and still writes
the report; --resume continues it.

The exit status is 1 if a row could not be measured, or if vard_http responded with an error or
incorrectly.
"""

import argparse
import signal
import sys
import time
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from itertools import islice
from operator import attrgetter
from pathlib import Path

import msgspec

from loadtest import machine, page, procfs, report, servers, wrk
from loadtest.case import MAIN_SYNC_MS, Bench, Group, LocustOptions, Row, Suite, Turns
from loadtest.cases import GROUPS, UnknownRow, choose
from loadtest.cases.locust_users import require_locust
from loadtest.options import delays_ms, positive_float, positive_int
from loadtest.results import Failure, Measurement, Results, Run
from loadtest.servers import VARD, Server, ServerMissing
from loadtest.stats import number
from loadtest.watchers import raise_file_limit
from loadtest.workloads import workloads

# All errors of measurements in this package are RuntimeErrors.
_FAILURES = (OSError, RuntimeError)
_INTERRUPTED_STATUS = 130

_V2_SUITES = frozenset({"v2", "slow-v2", "locust", "commands", "data"})
"""Their reference needs the v2 API."""

LOCUST_DEFAULTS = ("--rows=locust", "--rounds=1", "--seconds=10", "--out=build/locust")
"""`python -m loadtest locust` puts these before its own arguments."""


@dataclass(frozen=True)
class Step:
    """Runs one group on one disk in one round. The servers take turns in the order given."""

    group: Group
    servers: Sequence[Server]
    round: int
    sync_ms: float

    def rows(self, server: Server) -> list[str]:
        return [row.name for row in self.group.rows if server == VARD or not row.vard_only]

    def is_done(self, results: Results) -> bool:
        """Is false if any server lacks a row, because a pair must be measured together."""
        value = attrgetter("value")
        on_disk = results.on_disk(self.sync_ms)
        return all(
            self.round in on_disk.by_round(row, server.name, value)
            for server in self.servers
            for row in self.rows(server)
        )


def plan(
    groups: Sequence[Group],
    references: Mapping[Suite, Sequence[Server]],
    rounds: int,
    disks: Sequence[float],
) -> Iterator[Step]:
    """Yields all steps. The order of the servers is reversed every other round."""
    parts = [part for group in groups for part in _split_by_disk(group, disks).items()]
    for round in range(1, rounds + 1):
        for sync_ms, group in parts:
            is_compared = not all(row.vard_only for row in group.rows)
            others = references[group.suite] if is_compared else []
            # In second place, vard_http runs directly before or after each of two references.
            order = [*others[:1], VARD, *others[1:]]
            yield Step(group, order if round % 2 else order[::-1], round, sync_ms)


def _split_by_disk(group: Group, disks: Sequence[float]) -> dict[float, Group]:
    """Returns the group reduced to the rows that are measured with each delay of syncs."""
    rows: dict[float, list[Row]] = {}
    for row in group.rows:
        for sync_ms in disks if row.sync_ms is None else [row.sync_ms]:
            rows.setdefault(sync_ms, []).append(row)
    return {sync_ms: replace(group, rows=tuple(some)) for sync_ms, some in rows.items()}


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the comparison and returns the exit status."""
    options = _parser().parse_args(arguments)
    if options.list:
        print(*_catalogue(), sep="\n")
        return 0
    try:
        groups = choose(options.rows.split(","))
        if options.page:
            page.check_markers(options.page)
        suites = {group.suite for group in groups}
        if suites <= _V2_SUITES:
            options.v2_reference = options.v2_reference or options.reference
        if _locust_sizes(options) and "locust" not in suites:
            raise UnknownRow("--users and --members are for Locust's rows, and --rows has none")
        references = {suite: _references(suite, options) for suite in suites}
        _prepare_tools(suites)
        steps = list(plan(groups, references, options.rounds, options.sync_ms))
        results = _open_results(steps, options)
    except (*_FAILURES, UnknownRow, page.MarkersMissing) as error:
        print(error, file=sys.stderr)
        return 2
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        _run_steps([step for step in steps if not step.is_done(results)], results, options)
        status = 0 if _succeeded(results, _rows_and_disks(steps)) else 1
    except KeyboardInterrupt:
        print("Interrupted; --resume continues", file=sys.stderr)
        status = _INTERRUPTED_STATUS
    rows = [row for group in groups for row in group.rows]
    print(report.overview(results, rows, list(dict.fromkeys(step.sync_ms for step in steps))))
    print(f"The report is in {report.write(results, options.out, options.page)}", file=sys.stderr)
    return status


def _references(suite: Suite, options: argparse.Namespace) -> list[Server]:
    """Returns the servers with which a suite compares vard_http. Raises ServerMissing."""
    releases = [servers.release(version) for version in options.release]
    if options.no_reference:
        return releases
    commands = (options.v2_reference or ["etcd"]) if suite in _V2_SUITES else options.reference
    references = [servers.reference(command) for command in commands]
    if len({each.name for each in references}) < len(references):
        raise ServerMissing("two references have the same version, which names them in the report")
    return [*(references or [servers.newest_etcd()]), *releases]


def _locust_sizes(options: argparse.Namespace) -> dict[str, int]:
    """Returns those of --users and --members that were given."""
    return {name: size for name in ("users", "members") if (size := getattr(options, name))}


def _prepare_tools(suites: set[Suite]) -> None:
    """Raises a RuntimeError at once if a load generator is missing, and not late in the run."""
    raise_file_limit()
    if suites & {"v2", "json", "data"}:
        wrk.require()
    if "locust" in suites:
        require_locust()
    if suites & {"v3", "slow-v3", "slow-v2", "data"}:
        print("Building the v3 load generator", file=sys.stderr)
        workloads()


def _rows_and_disks(steps: Sequence[Step]) -> set[tuple[str, float]]:
    return {(row.name, step.sync_ms) for step in steps for row in step.group.rows}


def _open_results(steps: Sequence[Step], options: argparse.Namespace) -> Results:
    """Returns the stored results that this run keeps, with a record of this run."""
    path = options.out / report.RESULTS_FILE
    try:
        results = Results.load(path)
    except FileNotFoundError:
        results = Results()
    except msgspec.DecodeError as error:
        raise RuntimeError(f"cannot read {path}: {error}; delete it, or change --out") from error
    if not options.resume:
        results.discard(_rows_and_disks(steps))
    disks = ",".join(f"{sync_ms:g}" for sync_ms in options.sync_ms)
    flags = [
        f"--rows {options.rows} --sync-ms {disks}",
        f"--rounds {options.rounds} --seconds {options.seconds:g}",
        *(f"--{name} {size}" for name, size in _locust_sizes(options).items()),
        *(f"--release {version}" for version in options.release),
    ]
    results.runs.append(
        Run(
            number=max((run.number for run in results.runs), default=0) + 1,
            started=machine.now(),
            version=machine.version(),
            flags=" ".join(flags),
            machine=machine.describe(options.data),
        )
    )
    options.out.mkdir(parents=True, exist_ok=True)
    return results


def _run_steps(steps: Sequence[Step], results: Results, options: argparse.Namespace) -> None:
    began = time.monotonic()
    for position, step in enumerate(steps, 1):
        progress = f"[{position}/{len(steps)}, {time.monotonic() - began:.0f} s]"
        title = f"round {step.round}, {step.group.name}, syncs +{step.sync_ms:g} ms"
        print(progress, title, file=sys.stderr)
        for result in _run_step(step, options):
            result.run = results.runs[-1].number
            results.add(result)
        results.save(options.out / report.RESULTS_FILE)


def _run_step(step: Step, options: argparse.Namespace) -> list[Measurement | Failure]:
    """Lets the servers take turns, and returns a result for each row and server."""
    units = {row.name: row.unit for row in step.group.rows}
    outcomes = []
    # Locust's own reports are too large for the manual.
    locust = LocustOptions(**_locust_sizes(options), reports=None if options.page else options.out)
    began = time.monotonic()
    stolen_before = procfs.stolen_seconds()
    # Closing a server's turns stops its members, also after Ctrl-C in another server's turn.
    with ExitStack() as stack:
        waiting: deque[Turns] = deque()
        for server in step.servers:
            bench = Bench(server, step.round, options.seconds, options.data, step.sync_ms, locust)
            waiting.append(stack.enter_context(closing(_turns(step, bench))))
        for result in _round_robin(waiting):
            outcomes.append(result)
            summary = _summary(result, units[result.row])
            print(f"    {result.row}, {result.server}: {summary}", file=sys.stderr)
    steal_share = (procfs.stolen_seconds() - stolen_before) / (time.monotonic() - began)
    for result in outcomes:
        if isinstance(result, Measurement):
            result.steal_percent = round(100 * steal_share, 1)
    return outcomes


def _round_robin(waiting: deque[Turns]) -> Iterator[Measurement | Failure]:
    """Gives each server one turn after the other, and yields their results."""
    while waiting:
        turns = waiting.popleft()
        for result in islice(turns, 1):
            waiting.append(turns)
            if result is not None:
                yield result


def _turns(step: Step, bench: Bench) -> Turns:
    """Runs the group on one server. If it fails, its remaining rows are failures.

    A turn ends when the members are idle, so that their deferred work slows no other server down.
    """
    rows = step.rows(bench.server)
    finished = set()
    try:
        with closing(step.group.run(bench, rows)) as turns:
            for result in turns:
                bench.await_idle()
                if result is not None:
                    finished.add(result.row)
                yield result
    except _FAILURES as error:
        yield from (bench.failure(row, error) for row in rows if row not in finished)


def _summary(result: Measurement | Failure, unit: str) -> str:
    if isinstance(result, Failure):
        return f"FAILED: {report.printable(result.reason)}"
    parts = [
        f"{number(result.value)} {unit}",
        f"get {number(result.get_p90_ms)} ms" if result.get_p90_ms else "",
        f"p99 {number(result.p99_ms)} ms" if result.p99_ms else "",
        f"CPU {number(result.cpu_us)} µs/op" if result.cpu_us else "",
        report.describe_problems(result),
    ]
    return ", ".join(filter(None, parts))


def _succeeded(results: Results, rows: set[tuple[str, float]]) -> bool:
    if any((failure.row, failure.sync_ms) in rows for failure in results.failures):
        return False
    return not any(
        each.errors or each.incorrect
        for each in results.measurements
        if each.server == VARD.name and (each.row, each.sync_ms) in rows
    )


def _catalogue() -> Iterator[str]:
    yield f"{'suite':8} {'group':17} row"
    for group in GROUPS:
        for row in group.rows:
            yield f"{group.suite:8} {group.name:17} {row.name:19} {row.title} ({row.unit})"


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m loadtest compare", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    add = parser.add_argument
    add("--rows", "--cells", default="all", help="rows, groups or suites, with commas; see --list")
    add(
        "--sync-ms",
        default=f"{MAIN_SYNC_MS:g},0",
        type=delays_ms,
        help="the delays added to each sync, with commas; each is measured; default: %(default)s",
    )
    add("--rounds", default=3, type=positive_int, help="default: %(default)s")
    add(
        "--seconds",
        "--duration",
        default=2.0,
        type=positive_float,
        help="the duration of a turn, in which one server runs one row; default: %(default)s",
    )
    add(
        "--reference",
        action="append",
        default=[],
        metavar="COMMAND",
        help="a server to compare v3 with; can be repeated; default: the newest etcd installed",
    )
    add(
        "--v2-reference",
        action="append",
        metavar="COMMAND",
        help="a server to compare v2 and Locust with; can be repeated;"
        " default: --reference if no row needs that for v3, and otherwise etcd",
    )
    add("--users", type=positive_int, help=f"Locust's users; default: {LocustOptions.users}")
    add("--members", type=positive_int, help=f"under Locust; default: {LocustOptions.members}")
    add(
        "--release",
        action="append",
        default=[],
        metavar="VERSION",
        help="the release before this one, to compare with as well",
    )
    add("--no-reference", action="store_true", help="measure no etcd")
    add("--out", default="benchmarks.vard", type=Path, help="default: %(default)s")
    add("--page", type=Path, help="a page that gets the main rows and the chart")
    add("--data", type=Path, help="the directory for the members' data; default: $TMPDIR")
    add("--resume", action="store_true", help="measure only what OUT/results.json lacks")
    add("--list", action="store_true", help="list the rows and exit")
    return parser


if __name__ == "__main__":
    sys.exit(main())
