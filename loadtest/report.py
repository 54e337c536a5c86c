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
from loadtest.case import NODES, RATE, Row, Suite
from loadtest.cases import rows_of
from loadtest.results import Measurement, Results, median_ratio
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
    """Returns a table for each suite and reference, then any problems, then the conditions."""
    parts = []
    for suite, title in _TITLES.items():
        rows = rows_of(suite)
        for reference in _references(results, rows) or [""]:
            if table := _table(results, rows, reference):
                heading = f"{title}, compared with {reference}" if reference else title
                parts += [f"### {heading}", table]
    if problems := list(_problems(results)):
        parts += ["### Errors during the run", "\n".join(problems)]
    parts += ["### Conditions", "\n".join(_conditions(results))]
    return "\n\n".join(parts)


def draw_chart(results: Results) -> str | None:
    """Returns the chart of the v3 rows against the newest reference, or None without any."""
    rows = rows_of("v3")
    references = _references(results, rows)
    if not references:
        return None
    bars = []
    for row in rows:
        metric = "p99_ms" if row.by_latency else "value"
        if ratio := median_ratio(*_both(results, row, references[0], metric)):
            label = f"{row.title} (p99)" if row.by_latency else row.title
            bars.append(chart.Bar(label, ratio if _more_is_better(row, metric) else 1 / ratio))
    return chart.draw(references[0], bars) if bars else None


def _references(results: Results, rows: Sequence[Row]) -> list[str]:
    """Returns the servers other than vard_http that have any of these rows, the newest first."""
    servers = results.servers({row.name for row in rows})
    return [name for name in reversed(servers) if name != VARD.name]


def _table(results: Results, rows: Sequence[Row], reference: str) -> str:
    """Returns the table without its empty columns, or "" if none of the rows was measured."""
    lines = [_line(results, row, reference) for row in rows if results.servers({row.name})]
    if not lines:
        return ""
    columns = [column for column in lines[0] if any(line[column] for line in lines)]
    return page.table(columns, ([line[each] for each in columns] for line in lines), text_columns=3)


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
    }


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
        where = f"`{failure.row}`, {failure.server}, round {failure.round}"
        yield f"- {where}: not measured: {_quoted(failure.reason)}"
    for each in results.measurements:
        if problem := describe_problems(each):
            yield f"- `{each.row}`, {each.server}, round {each.round}: {problem}"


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


def _conditions(results: Results) -> Iterator[str]:
    for run in results.runs:
        flags = f"--rows {run.rows} --rounds {run.rounds} --seconds {run.seconds:g}"
        yield f"- vard_http {run.version}, {run.started}: `python -m loadtest compare {flags}`"
    yield from (f"- {name}: {value}" for name, value in results.machine.items())
    steal_percent = max((each.steal_percent for each in results.measurements), default=0)
    yield f"- CPU time withheld by a hypervisor: at most {steal_percent:.1f}% during any group"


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
