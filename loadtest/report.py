"""Generates the tables and the chart of a comparison from its results.json."""

import argparse
import math
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from operator import attrgetter
from pathlib import Path
from statistics import median

import msgspec

from loadtest import chart, page, pairs
from loadtest.case import MAIN_SYNC_MS, NODES, RATE, Row, Suite
from loadtest.cases import rows_of
from loadtest.results import Failure, Measurement, Results
from loadtest.servers import VARD
from vard_http._util.formatting import pluralize

RESULTS_FILE = "results.json"

_REPORT_FILE = "report.md"
_CHARTS: Mapping[Suite, tuple[str, Path]] = {
    "locust": ("Locust", Path("images/locust.svg")),
    "v3": ("v3", Path("images/speed.svg")),
}
"""Has the subject and the file of each suite's chart."""
_TITLES: Mapping[Suite, str] = {
    "v3": "The v3 API",
    "json": "The JSON gateway of v3",
    "v2": "The v2 API",
    "locust": "Locust",
    "commands": "Commands and client calls",
    "data": "Migration and recovery",
    "startup": "Start-up",
}
_SLOW_DISK_TITLES: Mapping[Suite, str] = {
    "slow-v3": "Disks that become slow, with the v3 API",
    "slow-v2": "Disks that become slow, with the v2 API",
}
_MAX_MESSAGE_CHARACTERS = 200
_LEGEND = "\n".join(pairs.LEGEND)

SUMMARY_ROWS: Mapping[Suite, Mapping[str, str]] = {
    "locust": {
        "locust-v2-rate": "Locust's requests to `/v2/keys`",
        "locust-v2-cpu": "The members' CPU time for one of them",
        "locust-v3-rate": "Locust's requests to v3's JSON gateway",
    },
    "v2": {
        "v2-get-64": "v2 GETs on 64 connections",
        "v2-get-app": "The same GETs, all through the aiohttp application",
        "v2-real-get": "v2 GETs of real values",
        "v2-connect": "v2 GETs, each on a new connection",
        "v2-put-64": "v2 PUTs on 64 connections",
        "v2-real-put": "v2 PUTs of real values",
        "v2-put-1": "v2 PUTs on one connection",
        "v2-single-get": "One member: v2 GETs of real values",
        "v2-single-put": "One member: v2 PUTs of real values",
        "v2-list": "One member: v2 listings of 100 keys",
    },
    "v3": {
        "k8s": "Kubernetes' mix of requests from 64 clients",
        "get-1000": "Gets from 1,000 clients",
        "put-1": "Puts from one client",
        "put-1000": "Puts from 1,000 clients",
        "txn": "Transactions of 9 operations",
        "list": "Listed pages of 500 keys",
        "fan-out": "Events for 1,000 watchers of one key",
        "keepalive": "Lease keepalives",
        "flood-puts": "A client's p90 latency while another keeps 4,000 puts in flight",
        "idle": "Memory of an empty member",
        "memory": "Peak memory of a member with 150 MB of data",
        "large-restart": "Restart with 400,000 keys of 2 KB",
        "large-join": "A new member catches up with 400,000 keys of 2 KB",
    },
}
"""Names the rows of the manual's page, each with a title that is clear without its group."""

_INTRODUCTION = """\
# All benchmark results

<!-- `python -m loadtest report` generates this page from results.json. -->

The manual's page `docs/benchmarks/method.md` describes the method and the workload of each row.

- A figure is the median of the rounds, with the lowest and the highest in parentheses.
  A row with one round has no range, and is less certain.
- In `8 / 4`, the first figure is vard_http's and the second is the other server's.
- More is better for `ops/s` and `nodes`, and less is better for all other units.
- "With syncs of 2 ms" means that this delay was added to every fsync of both servers.
  The *fast disk* is the machine's own disk, without a delay.
- *CPU µs/op* is the user and system time of all members, divided by the number of operations.
- *Disk bytes/byte* is what one member writes to its disk for each byte of a value."""


def write(results: Results, out: Path, manual_page: Path | None) -> Path:
    """Writes all tables to report.md in `out`, and returns that file.

    The summary and the charts go into the manual's page. Without such a page, the report shows the
    charts. Raises MarkersMissing or OSError.
    """
    target = out / _REPORT_FILE
    directory = (manual_page or target).parent
    chart_links = _paragraphs(*(_save_chart(results, suite, directory) for suite in _CHARTS))
    setup = describe_setup(results)
    if manual_page:
        page.insert(manual_page, _paragraphs(summary(results), setup, chart_links))
    own_chart_links = "" if manual_page else chart_links
    text = _paragraphs(_INTRODUCTION, _LEGEND, setup, own_chart_links, markdown(results))
    target.write_text(f"{text}\n", "utf-8")
    return target


def _paragraphs(*parts: str) -> str:
    return "\n\n".join(filter(None, parts))


def _save_chart(results: Results, suite: Suite, directory: Path) -> str:
    """Saves the chart below a page's directory, and returns its Markdown, or "" without a chart."""
    subject, file = _CHARTS[suite]
    picture = draw_chart(results, suite)
    if picture is None:
        return ""
    path = directory / file
    path.parent.mkdir(exist_ok=True)
    path.write_text(picture, "utf-8")
    return f"![The {subject} results of vard_http relative to etcd's]({file})"


def summary(results: Results) -> str:
    """Returns one table of the measured SUMMARY_ROWS, beside the newest etcd of each suite."""
    lines = []
    notes = []
    for suite, titles in SUMMARY_ROWS.items():
        by_name = {row.name: row for row in rows_of(suite)}
        rows = [replace(by_name[name], title=title) for name, title in titles.items()]
        sync_ms = _main_disk(results, rows)
        on_disk = results.on_disk(sync_ms)
        etcd = next((name for name in _references(on_disk, rows) if not _is_vard(name)), "")
        if measured := [row for row in rows if on_disk.servers({row.name})]:
            lines += [_summary_line(on_disk, row, etcd) for row in measured]
            comparison = f", beside {etcd}" if etcd else ""
            notes.append(f"The rows of `{suite}` were measured {_disk(sync_ms)}{comparison}.")
    return _paragraphs(_LEGEND, _table(lines, text_columns=2), "\n".join(notes)) if lines else ""


def _summary_line(results: Results, row: Row, etcd: str) -> dict[str, str]:
    value = _compare(results, row, etcd, "value")
    return {
        "workload": f"{row.title} (`{row.name}`)",
        "unit": row.unit,
        VARD.name: value.figure("ours"),
        "etcd": value.figure("theirs"),
        "ratio": value.ratio(),
    }


def overview(results: Results, rows: Sequence[Row], disks: Sequence[float]) -> str:
    """Returns a short table of these rows for each disk and reference, aligned for a terminal."""
    parts = []
    for sync_ms in disks:
        on_disk = results.on_disk(sync_ms)
        for reference in _references(on_disk, rows) or [""]:
            servers = {VARD.name, reference}
            measured = [row for row in rows if servers & set(on_disk.servers({row.name}))]
            if lines := [_overview_line(on_disk, row, reference) for row in measured]:
                heading = _heading(f"Measured {_disk(sync_ms)}", reference)
                parts += [f"{heading}:", _table(lines, text_columns=3, write=page.aligned_table)]
    return _paragraphs(*parts)


def _overview_line(results: Results, row: Row, reference: str) -> dict[str, str]:
    line = _line(results, row, reference)
    columns = ("row", "workload", "unit", VARD.name, reference, "ratio", "CPU µs/op")
    return {column: line[column] for column in columns}


def describe_setup(results: Results) -> str:
    """Names each version and each machine that the measurements come from, once."""
    cited = {measurement.run for measurement in results.measurements}
    runs = [run for run in results.runs if run.number in cited]
    if not runs:
        return ""
    versions = " and ".join(dict.fromkeys(run.version for run in runs))
    # The disk's measured latency differs in every run, so a machine is shown with its latest.
    machines = {str(run.machine | {"Disk": ""}): run.machine for run in runs}
    descriptions = (
        "- " + "; ".join(f"{name}: {value}" for name, value in machine.items())
        for machine in machines.values()
    )
    withheld = max(measurement.steal_percent for measurement in results.measurements)
    return _paragraphs(
        f"The figures are from {VARD.name} {versions}, measured on:",
        "\n".join(descriptions),
        f"The hypervisor withheld at most {withheld:.0f}% of the CPU time during a group of rows.",
    )


def markdown(results: Results) -> str:
    """Returns the tables of each suite and reference, and then a table of any problems."""
    parts = []
    for suite, title in _TITLES.items():
        for heading, table in _suite_tables(results, rows_of(suite), title):
            parts += [f"## {heading}", table]
    for suite, title in _SLOW_DISK_TITLES.items():
        for heading, table in _slow_disk_tables(results, rows_of(suite), title):
            parts += [f"## {heading}", table]
    if problems := [*_failure_lines(results), *_error_lines(results)]:
        header = ("row", "server", "problems, added up over the rounds")
        parts += ["## Errors and elections", page.table(header, problems, text_columns=3)]
    return "\n\n".join(parts)


def draw_chart(results: Results, suite: Suite = "v3") -> str | None:
    """Returns the chart of a suite's rows against the newest reference, or None without any.

    All bars are from one disk: the main one, if it has any of these rows.
    """
    rows = rows_of(suite)
    sync_ms = _main_disk(results, rows)
    results = results.on_disk(sync_ms)
    references = _references(results, rows)
    if not references:
        return None
    bars = []
    for row in rows:
        metric = "p99_ms" if row.by_latency else "value"
        comparison = _compare(results, row, references[0], metric)
        if comparison.ratios and 0 < (ratio := median(comparison.ratios)) < math.inf:
            label = f"{row.title} (p99)" if row.by_latency else row.title
            advantage = ratio if comparison.more_is_better else 1 / ratio
            bars.append(chart.Bar(label, advantage, is_clear=comparison.better is not None))
    subject = f"{_CHARTS[suite][0]} {_disk(sync_ms)}"
    return chart.draw(references[0], subject, bars) if bars else None


def _main_disk(results: Results, rows: Sequence[Row]) -> float:
    """Returns MAIN_SYNC_MS if any of the rows was measured with that delay, and otherwise 0."""
    return MAIN_SYNC_MS if results.on_disk(MAIN_SYNC_MS).servers({row.name for row in rows}) else 0


def _is_vard(server: str) -> bool:
    return server.startswith(VARD.name)


def _disk(sync_ms: float) -> str:
    return f"with syncs of {sync_ms:g} ms" if sync_ms else "on the fast disk"


def _references(results: Results, rows: Sequence[Row]) -> list[str]:
    """Returns the other servers that have any of these rows: etcd first, and the newest first."""
    servers = reversed(results.servers({row.name for row in rows}))
    others = (name for name in servers if name != VARD.name)
    return sorted(others, key=_is_vard)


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
                heading = _heading(f"{title} {_disk(sync_ms)}", reference)
                yield heading, _table(lines, text_columns=3)


def _heading(title: str, reference: str) -> str:
    return f"{title}, compared with {reference}" if reference else title


def _table(
    lines: Sequence[Mapping[str, str]], text_columns: int, write: Callable[..., str] = page.table
) -> str:
    """Returns the table without its empty columns."""
    columns = [column for column in lines[0] if any(line[column] for line in lines)]
    return write(columns, ([line[each] for each in columns] for line in lines), text_columns)


def _line(results: Results, row: Row, reference: str) -> dict[str, str]:
    value = _compare(results, row, reference, "value")
    p99 = _compare(results, row, reference, "p99_ms")
    return {
        "row": f"`{row.name}`",
        "workload": row.title,
        "unit": row.unit,
        VARD.name: value.figure("ours"),
        reference: value.figure("theirs"),
        "ratio": value.ratio(),
        "p99 ms": p99.medians(),
        "p99 ratio": p99.ratio(),
        "CPU µs/op": _compare(results, row, reference, "cpu_us").medians(),
        "disk bytes/byte": _compare(results, row, reference, "write_amplification").medians(),
    }


def _fast_cells(fast: Results, row: Row, reference: str) -> dict[str, str]:
    value = _compare(fast, row, reference, "value")
    return {
        "fast disk": value.medians(),
        "fast disk: ratio": value.ratio(),
        "fast disk: p99 ratio": _compare(fast, row, reference, "p99_ms").ratio(),
    }


def _slow_disk_tables(
    results: Results, rows: Sequence[Row], title: str
) -> Iterator[tuple[str, str]]:
    """Yields a heading and a table for each reference. Each of these rows has only one disk."""
    measured = [row for row in rows if results.servers({row.name})]
    for reference in _references(results, rows) or [""]:
        if lines := [_slow_disk_line(results, row, reference) for row in measured]:
            yield _heading(title, reference), _table(lines, text_columns=2)


def _slow_disk_line(results: Results, row: Row, reference: str) -> dict[str, str]:
    puts = _compare(results, row, reference, "value")
    gets = _compare(results, row, reference, "get_p90_ms")
    return {
        "row": f"`{row.name}`",
        "delay of syncs": row.title,
        "put p90 ms": puts.medians(),
        "put ratio": puts.ratio(),
        "get p90 ms": gets.medians(),
        "get ratio": gets.ratio(),
        "failed %": _compare(results, row, reference, "failed_percent").medians(),
    }


def _compare(results: Results, row: Row, reference: str, metric: str) -> pairs.Comparison:
    """Compares vard_http with the reference in a field of Measurement."""
    return pairs.compare(
        results,
        pairs.Series(row.name, VARD.name),
        pairs.Series(row.baseline or row.name, reference),
        attrgetter(metric),
        more_is_better=metric == "value" and row.unit in (RATE, NODES),
    )


def _failure_lines(results: Results) -> Iterator[tuple[str, str, str]]:
    """Yields a line for each row, disk, server and reason that kept rounds from being measured."""
    rounds = Counter((_origin(failure), failure.reason) for failure in results.failures)
    for (origin, reason), count in rounds.items():
        yield *origin, f"{pluralize(count, 'round', 'rounds')} not measured: {_quoted(reason)}"


def _error_lines(results: Results) -> Iterator[tuple[str, str, str]]:
    """Yields a line for each row, disk and server whose measurements had problems."""
    rounds: dict[tuple[str, str], list[Measurement]] = {}
    for measurement in results.measurements:
        rounds.setdefault(_origin(measurement), []).append(measurement)
    for origin, measurements in sorted(rounds.items()):
        if problems := describe_problems(*measurements):
            yield *origin, problems


def _origin(result: Measurement | Failure) -> tuple[str, str]:
    return f"`{result.row}` {_disk(result.sync_ms)}", result.server


def describe_problems(*measurements: Measurement) -> str:
    """Adds up the errors, incorrect responses and elections. Returns "" without any."""
    counts = {
        "errors": sum(measurement.errors for measurement in measurements),
        "incorrect responses": sum(measurement.incorrect for measurement in measurements),
        "elections": sum(measurement.elections for measurement in measurements),
    }
    parts = [f"{name}: {count}" for name, count in counts.items() if count]
    if errors := [
        measurement.first_error for measurement in measurements if measurement.first_error
    ]:
        parts.append(f"first error: {_quoted(errors[0])}")
    return ", ".join(parts)


def printable(message: str) -> str:
    """Replaces all control characters but line breaks, because a message may quote a server."""
    return "".join(each if each.isprintable() or each == "\n" else " " for each in message)


def _quoted(message: str) -> str:
    """Returns the start of a message as inline code that fits into a table's cell."""
    line = " ".join(printable(message).replace("`", "'").replace("|", "/").split())
    return f"`{line[:_MAX_MESSAGE_CHARACTERS]}`"


def main(arguments: Sequence[str] | None = None) -> int:
    """Regenerates the report and returns the exit status."""
    parser = argparse.ArgumentParser(prog="python -m loadtest report", description=__doc__)
    parser.add_argument("--out", required=True, type=Path, help="the directory of results.json")
    parser.add_argument("--page", type=Path, help="a page that gets the main rows and the chart")
    options = parser.parse_args(arguments)
    try:
        write(Results.load(options.out / RESULTS_FILE), options.out, options.page)
    except (OSError, msgspec.DecodeError, page.MarkersMissing) as error:
        print(f"cannot write the report: {error}", file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
