"""Runs Locust against both HTTP servers of vard_http and against etcd.

For v2 and for v3, it measures capacity with users who never pause, and latency with users who do.
It prints the tables, and writes OUT/index.html with a chart and links to Locust's reports. Ctrl-C
ends the run and still writes them. The exit status is 1 if a run or a request has failed.
"""

import argparse
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from loadtest import machine
from loadtest.case import MAIN_SYNC_MS
from loadtest.cases.mix import USERS, LocustMissing, require_locust
from loadtest.locust_bench import output, summary
from loadtest.locust_bench.measure import measure
from loadtest.locust_bench.plan import Plan, contenders
from loadtest.options import delays_ms, positive_int
from loadtest.results import Failure, Results, Run
from loadtest.servers import ServerMissing, reference
from loadtest.watchers import raise_file_limit

_INTERRUPTED_STATUS = 130
_HEADER = (
    "| server and disk | requests | failures | requests/s | p50 ms | p99 ms |\n"
    "| --- | ---: | ---: | ---: | ---: | ---: |"
)


def main(arguments: Sequence[str]) -> int:
    """Runs the benchmark. Returns 1 if it could not run, or if a request has failed."""
    options = _parser().parse_args(arguments)
    try:
        require_locust()
        plan = Plan(
            contenders(reference(options.reference)),
            disks=options.sync_ms,
            rounds=options.rounds,
            seconds=options.duration,
            users=options.users,
            members=options.members,
        )
        return _benchmark(plan, options.out)
    except (LocustMissing, OSError, ServerMissing) as error:
        print(error, file=sys.stderr)
        return 1


def _benchmark(plan: Plan, directory: Path) -> int:
    """Measures, writes and prints the results, and returns the exit status."""
    directory.mkdir(parents=True, exist_ok=True)
    raise_file_limit()
    results = Results(runs=[_describe_run(plan)])
    results.save(directory / output.RESULTS_FILE)
    previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        _run_steps(plan, results, directory)
        status = 1 if any(summary.problems(plan, results)) else 0
    except KeyboardInterrupt:
        status = _INTERRUPTED_STATUS
    finally:
        signal.signal(signal.SIGTERM, previous_handler)
    page = output.write(plan, results, directory)
    print(output.markdown(plan, results), end="\n\n")
    print(f"The chart and Locust's reports: {page.absolute()}")
    return status


def _run_steps(plan: Plan, results: Results, directory: Path) -> None:
    steps = list(plan.steps())
    for position, step in enumerate(steps, 1):
        print(f"[{position}/{len(steps)}] {step.title}", file=sys.stderr)
        for result in measure(plan, step, directory / step.report_name):
            if isinstance(result, Failure):
                print(f"    FAILED: {result.reason}", file=sys.stderr)
            result.run = results.runs[0].number
            results.add(result)
        results.save(directory / output.RESULTS_FILE)


def _describe_run(plan: Plan) -> Run:
    disks = ",".join(f"{sync_ms:g}" for sync_ms in plan.disks)
    flags = (
        f"--rounds {plan.rounds} --duration {plan.seconds} --users {plan.users}"
        f" --members {plan.members} --sync-ms {disks}"
    )
    return Run(
        number=1,
        started=machine.now(),
        version=machine.version(),
        flags=flags,
        machine=machine.describe(None),
    )


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m loadtest locust", description=__doc__)
    add = parser.add_argument
    add("--users", type=positive_int, default=USERS, help="in each run; default: %(default)s")
    add(
        "--duration",
        "--seconds",
        type=positive_int,
        default=10,
        help="the seconds that each run measures; default: %(default)s",
    )
    add("--rounds", type=positive_int, default=1, help="default: %(default)s")
    add("--members", type=positive_int, default=3, help="default: %(default)s")
    add(
        "--sync-ms",
        type=delays_ms,
        default=f"{MAIN_SYNC_MS:g},0",
        help="the delays added to each sync, with commas; each is measured; default: %(default)s",
    )
    add(
        "--reference",
        default="etcd",
        metavar="COMMAND",
        help="the etcd to compare with, which needs the v2 API; default: %(default)s",
    )
    add("--out", type=Path, default="build/locust", help="default: %(default)s")
    return parser


def format_totals(totals: Mapping[str, Mapping[str, str]]) -> str:
    """Returns a Markdown table with a row for each line of totals that `run_locust` returned."""
    rows = [
        f"| {name} | {total['Request Count']} | {total['Failure Count']}"
        f" | {float(total['Requests/s']):.0f} | {total['50%']} | {total['99%']} |"
        for name, total in totals.items()
    ]
    return "\n".join((_HEADER, *rows))
