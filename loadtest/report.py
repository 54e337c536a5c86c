"""Generates the tables and the chart of a comparison from its results.json."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter
from pathlib import Path
from statistics import median

import msgspec

from loadtest import chart, page
from loadtest.case import MAIN_SYNC_MS, NODES, RATE, Row, Suite
from loadtest.cases import rows_of
from loadtest.results import Failure, Measurement, Results, median_ratio
from loadtest.servers import VARD
from loadtest.stats import number

RESULTS_FILE = "results.json"

_CHART = Path("images/speed.svg")
_TITLES: Mapping[Suite, str] = {
    "v3": "The v3 API",
    "json": "The JSON gateway of v3",
    "v2": "The v2 API",
    "locust": "Simulated users",
    "startup": "Start-up",
}
_SLOW_DISK_TITLES: Mapping[Suite, str] = {
    "slow-v3": "Disks that become slow, with the v3 API",
    "slow-v2": "Disks that become slow, with the v2 API",
}
_MAX_MESSAGE_CHARACTERS = 200


def write(results: Results, out: Path, manual_page: Path | None) -> Path:
    """Writes the tables to the page, or else to report.md in `out`, and returns that file.

    The chart goes to images/ beside that file. Raises MarkersMissing or OSError.
    """
    if manual_page is None:
        target = out / "report.md"
        target.write_text(f"# Benchmark results\n\n{page.BEGIN}\n{page.END}\n", "utf-8")
    else:
        target = manual_page
    text = markdown(results)
    if picture := draw_chart(results):
        path = target.parent / _CHART
        path.parent.mkdir(exist_ok=True)
        path.write_text(picture, "utf-8")
        text = f"![The v3 results of vard_http relative to etcd's]({_CHART})\n\n{text}"
    page.insert(target, text)
    return target


def markdown(results: Results) -> str:
    """Returns the tables of each suite and reference, then any problems, then the runs."""
    parts = []
    for suite, title in _TITLES.items():
        for heading, table in _suite_tables(results, rows_of(suite), title):
            parts += [f"### {heading}", table]
    for suite, title in _SLOW_DISK_TITLES.items():
        if table := _slow_disk_table(results, rows_of(suite)):
            parts += [f"### {title}", table]
    if problems := list(_problems(results)):
        parts += ["### Errors during the run", "\n".join(problems)]
    parts += ["### Runs", _runs_table(results)]
    return "\n\n".join(parts)


def draw_chart(results: Results) -> str | None:
    """Returns the chart of the v3 rows against the newest reference, or None without any.

    All bars are from one disk: the main one, if it has any of these rows.
    """
    rows = rows_of("v3")
    sync_ms = MAIN_SYNC_MS if _references(results.on_disk(MAIN_SYNC_MS), rows) else 0
    results = results.on_disk(sync_ms)
    references = _references(results, rows)
    if not references:
        return None
    bars = []
    for row in rows:
        metric = "p99_ms" if row.by_latency else "value"
        if ratio := median_ratio(*_both(results, row, references[0], metric)):
            label = f"{row.title} (p99)" if row.by_latency else row.title
            label += f" [{_run_numbers(results, row)}]"
            bars.append(chart.Bar(label, ratio if _more_is_better(row, metric) else 1 / ratio))
    subject = f"v3 {_disk(sync_ms)}; the run is in brackets"
    return chart.draw(references[0], subject, bars) if bars else None


def _disk(sync_ms: float) -> str:
    return f"with syncs of {sync_ms:g} ms" if sync_ms else "on the fast disk"


def _references(results: Results, rows: Sequence[Row]) -> list[str]:
    """Returns the other servers that have any of these rows: etcd first, and the newest first."""
    servers = reversed(results.servers({row.name for row in rows}))
    others = (name for name in servers if name != VARD.name)
    return sorted(others, key=lambda name: name.startswith(VARD.name))


def _suite_tables(results: Results, rows: Sequence[Row], title: str) -> Iterator[tuple[str, str]]:
    """Yields a heading and a table for each reference and disk.

    The fast disk is a second column of the others. It only has a table for the rows that they lack.
    Only the first reference's tables list the rows that it has not measured.
    """
    delays = {each.sync_ms for each in results.measurements} - {0}
    fast = results.on_disk(0)
    for position, reference in enumerate(_references(results, rows) or [""]):
        listed: set[Row] = set()
        for sync_ms in [*sorted(delays), 0]:
            on_disk = results.on_disk(sync_ms)
            lines = []
            for row in rows:
                servers = on_disk.servers({row.name})
                if reference not in servers and (position or not servers):
                    continue
                if sync_ms:
                    lines.append(_line(on_disk, row, reference) | _fast_cells(fast, row, reference))
                    listed.add(row)
                elif row not in listed:
                    lines.append(_line(on_disk, row, reference))
            if lines:
                comparison = f", compared with {reference}" if reference else ""
                yield f"{title} {_disk(sync_ms)}{comparison}", _table(lines, text_columns=3)


def _table(lines: Sequence[Mapping[str, str]], text_columns: int) -> str:
    """Returns the table without its empty columns."""
    columns = [column for column in lines[0] if any(line[column] for line in lines)]
    return page.table(columns, ([line[each] for each in columns] for line in lines), text_columns)


def _line(results: Results, row: Row, reference: str) -> dict[str, str]:
    ours, theirs = _both(results, row, reference, "value")
    return {
        "row": f"`{row.name}`",
        "workload": row.title,
        "unit": row.unit,
        VARD.name: _median_with_range(ours),
        reference: _median_with_range(theirs),
        "ratio": _ratio(results, row, reference, "value"),
        "p99 ms": _pair(*_both(results, row, reference, "p99_ms")),
        "p99 ratio": _ratio(results, row, reference, "p99_ms"),
        "CPU µs/op": _pair(*_both(results, row, reference, "cpu_us")),
        "disk bytes/byte": _pair(*_both(results, row, reference, "write_amplification")),
        "run": _run_numbers(results, row),
    }


def _fast_cells(fast: Results, row: Row, reference: str) -> dict[str, str]:
    return {
        "fast disk": _pair(*_both(fast, row, reference, "value")),
        "its ratio": _ratio(fast, row, reference, "value"),
        "its p99 ratio": _ratio(fast, row, reference, "p99_ms"),
        "its run": _run_numbers(fast, row),
    }


def _slow_disk_table(results: Results, rows: Sequence[Row]) -> str:
    """Returns a line for each row and server, or "" if none of the rows was measured."""
    lines = []
    for row in rows:
        for server in (VARD.name, *_references(results, rows)):
            puts, gets, failed = (
                results.by_round(row.name, server, attrgetter(metric))
                for metric in ("value", "get_p90_ms", "failed_percent")
            )
            if puts:
                lines.append(
                    {
                        "row": f"`{row.name}`",
                        "delay of syncs": row.title,
                        "server": server,
                        "put p90 ms": _median_with_range(puts),
                        "get p90 ms": _median_with_range(gets),
                        "failed %": _median_with_range(failed),
                        "run": _run_numbers(results, row),
                    }
                )
    return _table(lines, text_columns=3) if lines else ""


def _run_numbers(results: Results, row: Row) -> str:
    numbers = {each.run for each in results.measurements if each.row == row.name}
    return ", ".join(map(str, sorted(numbers)))


def _both(
    results: Results, row: Row, reference: str, metric: str
) -> tuple[dict[int, float], dict[int, float]]:
    """Returns a field of Measurement by round, for vard_http and for the reference."""
    ours = results.by_round(row.name, VARD.name, attrgetter(metric))
    theirs = results.by_round(row.baseline or row.name, reference, attrgetter(metric))
    return ours, theirs


def _more_is_better(row: Row, metric: str) -> bool:
    return metric == "value" and row.unit in (RATE, NODES)


def _ratio(results: Results, row: Row, reference: str, metric: str) -> str:
    """Formats vard_http / reference, in bold if the reference is better."""
    ratio = median_ratio(*_both(results, row, reference, metric))
    if ratio is None:
        return ""
    ratio = round(ratio, 2)
    worse = ratio < 1 if _more_is_better(row, metric) else ratio > 1
    return f"**{ratio:.2f}**" if worse else f"{ratio:.2f}"


def _median_with_range(rounds: Mapping[int, float]) -> str:
    values = sorted(rounds.values())
    if len(values) < 2:
        return "".join(map(number, values))
    return f"{number(median(values))} ({number(values[0])} to {number(values[-1])})"


def _pair(*servers: Mapping[int, float]) -> str:
    if not any(servers):
        return ""
    return " / ".join(number(median(rounds.values()) if rounds else None) for rounds in servers)


def _problems(results: Results) -> Iterator[str]:
    for failure in results.failures:
        yield f"- {_origin(failure)}: not measured: {_quoted(failure.reason)}"
    for each in results.measurements:
        if problem := describe_problems(each):
            yield f"- {_origin(each)}: {problem}"


def _origin(result: Measurement | Failure) -> str:
    row = f"`{result.row}` {_disk(result.sync_ms)}"
    return f"{row}, run {result.run}, {result.server}, round {result.round}"


def describe_problems(measurement: Measurement) -> str:
    """Lists a measurement's errors, incorrect responses and elections. Returns "" without any."""
    counts = {
        "errors": measurement.errors,
        "incorrect responses": measurement.incorrect,
        "elections": measurement.elections,
    }
    parts = [f"{name}: {count}" for name, count in counts.items() if count]
    if measurement.first_error:
        parts.append(f"first error: {_quoted(measurement.first_error)}")
    return ", ".join(parts)


def _quoted(message: str) -> str:
    """Returns the start of a message as one line of inline code."""
    line = " ".join(message.replace("`", "'").split())
    return f"`{line[:_MAX_MESSAGE_CHARACTERS]}`"


def _runs_table(results: Results) -> str:
    """The last column is the most CPU time that a hypervisor withheld during any group."""
    header = ("run", "started", VARD.name, "options of `compare`", "machine", "CPU withheld")
    lines = []
    for run in results.runs:
        stolen = (each.steal_percent for each in results.measurements if each.run == run.number)
        machine = "; ".join(f"{name}: {value}" for name, value in run.machine.items())
        withheld = f"at most {max(stolen, default=0):.1f}%"
        lines.append(
            (str(run.number), run.started, run.version, f"`{run.flags}`", machine, withheld)
        )
    return page.table(header, lines, text_columns=5)


def main(arguments: Sequence[str] | None = None) -> int:
    """Regenerates the report and returns the exit status."""
    parser = argparse.ArgumentParser(prog="python -m loadtest report", description=__doc__)
    parser.add_argument("--out", required=True, type=Path, help="the directory of results.json")
    parser.add_argument("--page", type=Path, help="the page to update instead of OUT/report.md")
    options = parser.parse_args(arguments)
    try:
        write(Results.load(options.out / RESULTS_FILE), options.out, options.page)
    except (OSError, msgspec.DecodeError, page.MarkersMissing) as error:
        print(f"cannot write the report: {error}", file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
