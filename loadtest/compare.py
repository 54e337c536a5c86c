"""This command measures vard_http and a real etcd alternately on this machine.

    python -m loadtest.compare --rounds 3 --duration 5 --rows put-1,put-64 --out DIR

Each result is saved to DIR/results.json as soon as it is measured. Ctrl-C stops the measurements
but still writes the report, and --resume continues an interrupted run.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from loadtest import report
from loadtest.case import Bench, Case
from loadtest.cases import CASES, UnknownRow, choose
from loadtest.progress import Progress
from loadtest.results import Missing, Results, describe_machine, now
from loadtest.servers import OTHER_ETCD, SIDES, Side
from loadtest.stats import number
from loadtest.watchers import raise_file_limit
from loadtest.wrk import WrkFailed

DEFAULT_OUT = Path("benchmarks.vard")

# All errors of this package are RuntimeErrors. A failed case does not stop the others.
_FAILURES = (OSError, RuntimeError)


@dataclass(frozen=True)
class Step:
    """A Step runs one case on one side in one round."""

    case: Case
    side: Side
    round: int

    def __str__(self) -> str:
        return f"{self.case.name}, {self.side}, round {self.round}"


def plan(cases: Sequence[Case], sides: Sequence[Side], rounds: int) -> list[Step]:
    """Returns all steps. Sides alternate within a case, and each round ends before the next."""
    numbers = range(1, rounds + 1)
    return [
        Step(case, side, n) for n in numbers for case in cases for side in _sides_for(case, sides)
    ]


def _sides_for(case: Case, sides: Sequence[Side]) -> Sequence[Side]:
    """Returns the sides on which a case is measured."""
    if case.group == "history":
        return [side for side in sides if side == "vard"]
    return [*sides, "other"] if OTHER_ETCD and case.group == "v3" and "etcd" in sides else sides


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the comparison and returns the exit status."""
    options = _parser().parse_args(arguments)
    if options.list:
        print("\n".join(_catalogue()))
        return 0
    try:
        cases = choose(options.rows.split(","))
        results = _results(options)
    except UnknownRow as error:
        print(f"{error}; --list shows all rows", file=sys.stderr)
        return 2
    except WrkFailed as error:
        print(error, file=sys.stderr)
        return 2
    raise_file_limit()
    options.out.mkdir(parents=True, exist_ok=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    steps = plan(cases, options.sides, options.rounds)
    completed = _measure(steps, results, options)
    report.write(results, options.out, options.page)
    print(f"The report is in {options.out}/", file=sys.stderr)
    return 0 if completed else 130


def _measure(steps: Sequence[Step], results: Results, options: argparse.Namespace) -> bool:
    """Runs the steps that have no results yet. Returns False if it was interrupted."""
    todo = [step for step in steps if not _done(step, results)]
    progress = Progress(len(todo))
    try:
        for step in todo:
            progress.begin(str(step))
            bench = Bench(
                step.side,
                step.round,
                options.duration,
                options.scale,
                options.data,
                progress.update,
            )
            bench.attempts = options.attempts
            _run_step(step, bench, results, progress)
            results.save(options.out / "results.json")
    except KeyboardInterrupt:
        progress.end("interrupted")
        results.save(options.out / "results.json")
        return False
    return True


def _run_step(step: Step, bench: Bench, results: Results, progress: Progress) -> None:
    try:
        cells = step.case.run(bench)
    except _FAILURES as error:
        results.missing.append(Missing(step.case.name, step.side, step.round, str(error)[-2000:]))
        progress.end(f"FAILED: {str(error)[:300]}")
        return
    results.cells.extend(cells)
    units = {row.name: row.unit for row in step.case.rows}
    progress.end("  ".join(f"{c.row} {number(c.value)} {units[c.row]}" for c in cells))


def _done(step: Step, results: Results) -> bool:
    measured = (row.name for row in step.case.rows if row.of is None)
    return all(results.has(name, step.side, step.round) for name in measured)


def _results(options: argparse.Namespace) -> Results:
    path = options.out / "results.json"
    if options.resume and path.exists():
        previous = Results.load(path)
        previous.missing = []
        previous.rounds = max(previous.rounds, options.rounds)
        return previous
    return Results(
        taken=now(),
        machine=describe_machine(options.data or Path(tempfile.gettempdir())),
        rounds=options.rounds,
        seconds=options.duration,
        scale=options.scale,
        note=options.note,
    )


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m loadtest.compare", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--rows", default="main", help="rows, cases, groups or all; see --list")
    parser.add_argument("--rounds", default=3, type=int)
    parser.add_argument("--duration", default=5, type=int, help="seconds of each measurement")
    parser.add_argument(
        "--attempts", default=4, type=int, help="maximum tries while the host is noisy"
    )
    parser.add_argument("--sides", default=SIDES, type=_sides, help="vard,etcd or one of them")
    parser.add_argument("--out", default=DEFAULT_OUT, type=Path, help="where the report goes")
    parser.add_argument("--page", type=Path, help="a Markdown page that also receives the tables")
    parser.add_argument("--data", type=Path, help="where servers keep their data: a real disk")
    parser.add_argument("--note", default="", help="a remark for the report")
    parser.add_argument("--scale", default=1.0, type=float, help="size factor for the large cases")
    parser.add_argument("--resume", action="store_true", help="skip what --out already has")
    parser.add_argument("--list", action="store_true", help="list the rows and exit")
    return parser


def _sides(text: str) -> tuple[Side, ...]:
    chosen = tuple(side for side in SIDES if side in text.split(","))
    if len(chosen) != len(text.split(",")):
        raise argparse.ArgumentTypeError(f"not among {', '.join(SIDES)}: {text}")
    return chosen


def _catalogue() -> list[str]:
    return [
        f"{case.group:7} {case.name:22} {row.name:26} {row.title} ({row.unit})"
        for case in CASES
        for row in case.rows
    ]


if __name__ == "__main__":
    sys.exit(main())
