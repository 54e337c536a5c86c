"""This command generates the report of a comparison from its results.json, and can be repeated.

python -m loadtest.report --out DIR [--page docs/benchmarks.md]
"""

from __future__ import annotations

import argparse
import csv
import os
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from loadtest.case import Row
from loadtest.cases import CASES, rows
from loadtest.results import Cell, Results, Summary
from loadtest.servers import Side
from loadtest.stats import number, ratio

BEGIN = "<!-- results: begin (python -m loadtest.report writes what follows) -->"
END = "<!-- results: end -->"

_BOTH = ("vard_http", "etcd")
_SECTIONS: Sequence[tuple[str, str, Side, tuple[str, str]]] = (
    ("The v2 API", "main", "etcd", _BOTH),
    ("The v3 API", "v3", "etcd", _BOTH),
    ("The v3 API beside {}", "v3", "other", _BOTH),
    ("v2 on the keys of v3", "gateways", "etcd", ("vard_http", "etcd's own v2")),
    ("The history of keys", "history", "vard", ("with it", "without")),
    ("Along one axis", "sweeps", "etcd", _BOTH),
)
"""Each section has a title, a group of cases, the side to compare with, and two column names."""

_HEAD = ("ratio", "meets target", "p50 ms", "p99 ms", "CPU µs a request", "fsync ms")
_RULE = ["---", "---", *["---:"] * 3, "---", *["---:"] * 4]
_SHORT_COLUMNS = (0, 1, 2, 3, 4, 5, 7, 8)
"""The short table has the columns with these indexes."""
_CSV_HEADER = (
    "row,side,round,value,unit,p50_ms,p99_ms,requests,errors,cpu_us_per_request,"
    "fsync_p50_ms,fsync_p99_ms,load_average,extra\n"
)


class MarkersMissing(ValueError):
    """The Markdown page lacks the pair of markers between which the tables belong."""


def write(results: Results, out: Path, page: Path | None = None) -> None:
    """Writes report.md, results.csv and, if matplotlib is installed, charts into `out`.

    `page` receives the short tables. Raises MarkersMissing if it lacks the markers.
    """
    results.save(out / "results.json")
    write_csv(results, out / "results.csv")
    text = markdown(results)
    drawn = _charts(results, out)
    (out / "report.md").write_text(f"# vard_http beside etcd\n\n{text}{_links(drawn, out)}")
    if page is not None:
        text = markdown(results, short=True) + _links(drawn, page.parent)
        page.write_text(between_markers(page.read_text(), text))


def markdown(results: Results, *, short: bool = False) -> str:
    """Returns a table for each section, followed by a description of the machine.

    With `short` the tables have fewer columns, and the sweeps are left to the charts.
    """
    parts = []
    for title, group, side, columns in _SECTIONS:
        chosen = [row for case in CASES if case.group == group for row in case.rows]
        lines = list(_lines(results, chosen, side))
        if lines and not (short and group == "sweeps"):
            table = [["", "unit", *columns, *_HEAD], _RULE, *lines]
            shown = [[line[at] for at in _SHORT_COLUMNS] if short else line for line in table]
            title = title.format(results.machine.get("other etcd", "").replace(" Version:", ""))
            parts += [f"\n### {title}\n", *(f"| {' | '.join(line)} |" for line in shown)]
    if slower := _missed_targets(results):
        parts.append("\nTargets missed: " + "; ".join(slower) + ".")
    for gap in results.missing:
        last = (gap.why.splitlines() or ["no reason given"])[-1]
        parts.append(f"\nNot measured: {gap.case}, {gap.side}, round {gap.round}: {last}")
    return "\n".join([*parts, "", *_preamble(results)]).lstrip() + "\n"


def summaries_to_compare(
    results: Results, row: Row, side: Side = "etcd"
) -> tuple[Summary | None, Summary | None]:
    """Returns the result of vard_http and its baseline, which is etcd or another of our rows."""
    ours = results.summary(row.of or row.name, "vard")
    if row.versus is not None:
        return ours, results.summary(row.versus, "vard")
    return ours, results.summary(row.name, side)


def meets_target(row: Row, ours: Summary | None, theirs: Summary | None) -> bool | None:
    """Returns whether a row is within its limit or beats etcd as required; None if undecided."""
    if ours is None or row.versus is not None:
        return None
    if row.limit is not None:
        return ours.value <= row.limit
    if theirs is None:
        return None
    if row.p99 and ours.p99_ms and theirs.p99_ms and ours.p99_ms > row.p99 * theirs.p99_ms:
        return False
    if row.higher:
        return ours.value >= row.times * theirs.value
    return theirs.value >= row.times * ours.value


def write_csv(results: Results, path: Path) -> None:
    """Writes one line for each cell."""
    units = {row.name: row.unit for row in rows()}
    with path.open("w", newline="") as file:
        lines = csv.writer(file, lineterminator="\n")
        file.write(_CSV_HEADER)
        lines.writerows(_csv_line(cell, units.get(cell.row, "")) for cell in results.cells)


def between_markers(page: str, text: str) -> str:
    """Returns the page with `text` between BEGIN and END. Raises MarkersMissing."""
    before, found, rest = page.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not found or not end:
        raise MarkersMissing(f"the page needs the lines {BEGIN} and {END}")
    return f"{before}{BEGIN}\n\n{text}\n{END}{after}"


def _charts(results: Results, out: Path) -> list[Path]:
    try:
        from loadtest import charts
    except ModuleNotFoundError:
        print("No charts: matplotlib is not installed ('.[loadtest]')", file=sys.stderr)
        return []
    return charts.draw(results, out)


def _links(drawn: Sequence[Path], start: Path) -> str:
    return "".join(f"\n![{path.stem}]({os.path.relpath(path, start)})\n" for path in drawn)


def _preamble(results: Results) -> Iterator[str]:
    note = f" {results.note}" if results.note else ""
    if results.scale != 1:
        note += f" Large cases at {results.scale:g} of the size in their titles."
    yield f"Taken {results.taken}; up to {results.rounds} rounds of {results.seconds} s.{note}\n"
    yield from (f"- {name}: {value}" for name, value in results.machine.items())


def _lines(results: Results, chosen: Sequence[Row], side: Side) -> Iterator[list[str]]:
    for row in chosen:
        ours, theirs = summaries_to_compare(results, row, side)
        shown = {"etcd": ours or theirs, "other": theirs, "vard": row.versus and ours}
        if shown[side]:
            yield _line(row, ours, theirs)


def _line(row: Row, ours: Summary | None, theirs: Summary | None) -> list[str]:
    good = {True: "yes", False: "**no**", None: ""}[meets_target(row, ours, theirs)]
    limit = f" (≤ {row.limit:g})" if row.limit is not None else ""
    if row.times != 1:
        bound = f"≥ {row.times:g}" if row.higher else f"≤ {1 / row.times:g}"
        limit += f" ({bound} x{f', p99 ≤ {row.p99:g} x' if row.p99 else ''})"
    quotient = ratio(_get(ours, "value"), _get(theirs, "value"))
    pairs = [
        _pair(_get(ours, name), _get(theirs, name))
        for name in ("p50_ms", "p99_ms", "cpu_us", "fsync_p50_ms")
    ]
    times = f"{quotient:.2f}" if quotient is not None else ""
    return [row.title, row.unit, _value(ours), _value(theirs), times, good + limit, *pairs]


def _get(summary: Summary | None, name: str) -> float | None:
    value: float | None = getattr(summary, name) if summary else None
    return value


def _missed_targets(results: Results) -> list[str]:
    main_rows = (row for row in rows() if row.at is None)
    other = results.machine.get("other etcd", "the other etcd").replace(" Version:", "")
    sides: dict[Side, str] = {"etcd": "", "other": f" (beside {other})"}
    return [
        row.title + suffix
        for row in main_rows
        for side, suffix in sides.items()
        if side == "etcd" or results.summary(row.name, side) is not None
        if meets_target(row, *summaries_to_compare(results, row, side)) is False
    ]


def _value(summary: Summary | None) -> str:
    if summary is None:
        return ""
    errors = f", {summary.errors} errors" if summary.errors else ""
    if summary.rounds == 1:
        return f"{number(summary.value)}{errors}"
    spread = f"{number(summary.lowest)} to {number(summary.highest)}"
    return f"{number(summary.value)} ({spread}){errors}"


def _pair(ours: float | None, theirs: float | None) -> str:
    if ours is None and theirs is None:
        return ""
    return f"{number(ours)} / {number(theirs)}"


def _csv_line(cell: Cell, unit: str) -> list[object]:
    return [
        cell.row,
        cell.side,
        cell.round,
        f"{cell.value:.6g}",
        unit,
        cell.p50_ms,
        cell.p99_ms,
        cell.requests,
        cell.errors,
        _csv_map(cell.cpu_us),
        cell.fsync_p50_ms,
        cell.fsync_p99_ms,
        cell.load,
        _csv_map(cell.extra),
    ]


def _csv_map(values: dict[str, float]) -> str:
    return " ".join(f"{name.replace(' ', '_')}={value:.4g}" for name, value in values.items())


def main(arguments: Sequence[str] | None = None) -> int:
    """Regenerates the report and returns the exit status."""
    parser = argparse.ArgumentParser(prog="python -m loadtest.report", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--out", required=True, type=Path, help="the directory of results.json")
    parser.add_argument("--page", type=Path, help="a Markdown page that also receives the tables")
    options = parser.parse_args(arguments)
    write(Results.load(options.out / "results.json"), options.out, options.page)
    return 0


if __name__ == "__main__":
    sys.exit(main())
