"""Arranges the results of the Locust benchmark in tables, for the terminal and for the page."""

from collections.abc import Iterator
from dataclasses import dataclass
from operator import attrgetter

from loadtest.locust_bench.plan import (
    APIS,
    CAPACITY,
    LATENCY,
    Load,
    Plan,
    Step,
    disk_title,
    watch_row,
)
from loadtest.pairs import LEGEND, LOWER_BOUND, Comparison, Series, Side, compare
from loadtest.results import Metric, Results
from loadtest.stats import median_and_range
from vard_http._util.formatting import pluralize

SATURATED_PERCENT = 90
"""If Locust runs or waits for a core for this share of the time, it may limit the rate."""

LOWER_BOUND_NOTE = (
    f"{LOWER_BOUND} means that Locust ran or waited for a core at least {SATURATED_PERCENT}%"
    " of the time, so the server may be able to do more."
)
_BOTH_LIMITED_NOTE = (
    "Where Locust may have limited both rates, the table compares the processor time for a request."
)

RATE: Metric = attrgetter("value")
CPU_US: Metric = attrgetter("cpu_us")
P50_MS: Metric = attrgetter("p50_ms")
P99_MS: Metric = attrgetter("p99_ms")
BUSY_PERCENT: Metric = attrgetter("client_busy_percent")


def is_lower_bound(on_disk: Results, api: str, server: str) -> bool:
    """Tells whether Locust was saturated in any round of the server's capacity."""
    percents = on_disk.by_round(CAPACITY.row(api), server, BUSY_PERCENT)
    return any(percent >= SATURATED_PERCENT for percent in percents.values())


def has_lower_bound(plan: Plan, on_disk: Results) -> bool:
    return any(is_lower_bound(on_disk, api, each.name) for api in APIS for each in plan.contenders)


@dataclass(frozen=True)
class Line:
    """Holds the cells of one server, and the steps whose reports it links to."""

    server: str
    cells: list[str]
    steps: list[Step]


@dataclass(frozen=True)
class Table:
    """Shows the servers under one load."""

    title: str
    header: list[str]
    lines: list[Line]


@dataclass(frozen=True)
class Section:
    """Holds the tables of one load on one disk, and says what they show."""

    title: str
    explanation: str
    tables: list[Table]


def describe(plan: Plan, results: Results) -> str:
    """Returns the size of the benchmark. It counts the rounds that have results."""
    rounds = len({measurement.round for measurement in results.measurements})
    parts = (
        pluralize(plan.members, "member", "members"),
        pluralize(plan.users, "user", "users"),
        f"{pluralize(rounds, 'round', 'rounds')} of {plan.seconds} s",
    )
    spread = " A figure is the median of the rounds, with their range." if rounds > 1 else ""
    return f"{', '.join(parts)}.{spread}"


def measured_disks(plan: Plan, results: Results) -> list[float]:
    return [sync_ms for sync_ms in plan.disks if results.on_disk(sync_ms).measurements]


def sections(plan: Plan, results: Results, sync_ms: float) -> list[Section]:
    """Returns capacity and latency on one disk, and then their ratios."""
    on_disk = results.on_disk(sync_ms)
    capacity = "These users read and write in turn, and never pause."
    if has_lower_bound(plan, on_disk):
        capacity += f" {LOWER_BOUND_NOTE}"
    latency = "These users pause between requests, so their requests a second do not show capacity."
    figures = [
        Section(
            f"{load.name.capitalize()}, with {disk_title(sync_ms)}",
            explanation,
            [_table(plan, on_disk, sync_ms, api, load) for api in APIS],
        )
        for load, explanation in ((CAPACITY, capacity), (LATENCY, latency))
    ]
    ratios = Section(
        f"Ratios to {plan.reference.name}, with {disk_title(sync_ms)}",
        " ".join([*LEGEND, _BOTH_LIMITED_NOTE]),
        [_ratio_table(plan, on_disk, api) for api in APIS],
    )
    return [*figures, ratios]


def _ratio_table(plan: Plan, on_disk: Results, api: str) -> Table:
    lines = []
    for contender in plan.contenders[:-1]:
        servers = (contender.name, plan.reference.name)
        latency = [Series(LATENCY.row(api), server) for server in servers]
        comparisons = (
            _compare_capacity(on_disk, api, *servers),
            ("latency, p50 ms", compare(on_disk, latency[0], latency[1], P50_MS)),
            ("latency, p99 ms", compare(on_disk, latency[0], latency[1], P99_MS)),
        )
        for figure, each in comparisons:
            cells = (each.figure("ours"), each.figure("theirs"), each.ratio())
            lines.append(Line(f"{contender.name}: {figure}", [cell or "-" for cell in cells], []))
    return Table(APIS[api], ["vard_http", "etcd", "ratio"], lines)


def _compare_capacity(
    on_disk: Results, api: str, server: str, reference: str
) -> tuple[str, Comparison]:
    """Compares the rates or, as two lower bounds have no ratio, the processor times."""
    ours, theirs = (Series(CAPACITY.row(api), each) for each in (server, reference))
    limited: list[Side] = []
    if is_lower_bound(on_disk, api, server):
        limited.append("ours")
    if is_lower_bound(on_disk, api, reference):
        limited.append("theirs")
    if len(limited) == 2:
        return "capacity, CPU µs/request", compare(on_disk, ours, theirs, CPU_US)
    side = limited[0] if limited else None
    rates = compare(on_disk, ours, theirs, RATE, more_is_better=True, limited=side)
    return "capacity, requests/s", rates


def _table(plan: Plan, on_disk: Results, sync_ms: float, api: str, load: Load) -> Table:
    header: list[str] = []
    lines = []
    for contender in plan.contenders:
        cells = _cells(on_disk, api, load, contender.name)
        header = list(cells)
        rounds = sorted(on_disk.by_round(load.row(api), contender.name, RATE))
        steps = [Step(round, sync_ms, api, load, contender) for round in rounds]
        lines.append(Line(contender.name, list(cells.values()), steps))
    return Table(APIS[api], header, lines)


def _cells(on_disk: Results, api: str, load: Load, server: str) -> dict[str, str]:
    """Returns one server's cells by the titles of their columns."""

    def cell(metric: Metric, row: str = load.row(api)) -> str:
        return median_and_range(on_disk.by_round(row, server, metric)) or "-"

    if load is CAPACITY:
        bound = f"{LOWER_BOUND} " if is_lower_bound(on_disk, api, server) else ""
        figures = {
            "requests/s": bound + cell(RATE),
            "CPU µs/request": cell(CPU_US),
            "Locust busy %": cell(BUSY_PERCENT),
        }
    else:
        figures = {
            "p50 ms": cell(P50_MS),
            "p99 ms": cell(P99_MS),
            "watch p99 ms": cell(P99_MS, watch_row(api)),
            "requests/s": cell(RATE),
            "CPU µs/request": cell(CPU_US),
        }
    errors = on_disk.by_round(load.row(api), server, attrgetter("errors"))
    return {**figures, "failures": f"{sum(errors.values()):,}" if errors else "-"}


def problems(plan: Plan, results: Results) -> Iterator[str]:
    """Yields a sentence for each step that has failed requests or no figures."""
    by_step: dict[tuple[int, float, str, str], str] = {}
    for each in results.measurements:
        problem = f"{each.errors:,} failed; the first: {each.first_error}" if each.errors else ""
        by_step[each.round, each.sync_ms, each.row, each.server] = problem
    for failure in results.failures:
        key = (failure.round, failure.sync_ms, failure.row, failure.server)
        by_step[key] = f"not measured: {failure.reason}"
    not_run = 0
    for step in plan.steps():
        key = (step.round, step.sync_ms, step.row, step.contender.name)
        if key not in by_step:
            not_run += 1
        elif by_step[key]:
            yield f"{step.title}: {by_step[key]}"
    if not_run:
        yield f"The benchmark was interrupted, with {pluralize(not_run, 'run', 'runs')} left."
