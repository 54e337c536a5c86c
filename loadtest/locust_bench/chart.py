"""Draws the three servers on one disk as an SVG bar chart, with a panel for each API and figure."""

from collections.abc import Iterator
from html import escape
from statistics import median
from typing import NamedTuple

from loadtest.chart import svg
from loadtest.locust_bench import summary
from loadtest.locust_bench.plan import APIS, CAPACITY, LATENCY, Load, Plan, disk_title
from loadtest.pairs import LOWER_BOUND
from loadtest.results import Metric, Results
from loadtest.stats import number

_MARGIN_PX = 16
_NAMES_PX = 270
_COLUMN_PX = 222
_LONGEST_BAR_PX = 140
_COLUMN_TITLES_PX = 82
_TOP_PX = 122
_ROW_PX = 24

_STYLE = """<style>
.title { font-weight: 700 } .note { font-size: 12px; fill: #5c6370 } .range { stroke: #1f2430 }
.aiohttp { fill: #5c6bc0 } .builtin { fill: #26a69a } .etcd { fill: #e58a2e }
@media (prefers-color-scheme: dark) { .note { fill: #a3a9b8 } .range { stroke: #e8eaf0 } }
</style>"""


class _Column(NamedTuple):
    title: str
    unit: str
    condition: str
    load: Load
    metric: Metric


_COLUMNS = (
    _Column("Capacity", "requests a second", "no pauses; more is better", CAPACITY, summary.RATE),
    _Column(
        "Processor time",
        "µs a request, all members",
        "no pauses; less is better",
        CAPACITY,
        summary.CPU_US,
    ),
    _Column("Latency", "p99 in ms", "users who pause; less is better", LATENCY, summary.P99_MS),
)


def heading(sync_ms: float) -> str:
    return f"Locust against three servers, with {disk_title(sync_ms)}"


def draw(plan: Plan, results: Results, sync_ms: float) -> str:
    """Returns the chart. The bars of a column share a linear scale that starts at zero."""
    on_disk = results.on_disk(sync_ms)
    elements = [_STYLE, _text(_MARGIN_PX, 48, summary.describe(plan, on_disk))]
    for index, column in enumerate(_COLUMNS):
        left = _column_left(index)
        elements.append(_text(left, _COLUMN_TITLES_PX, column.title, "title"))
        elements.append(_text(left, _COLUMN_TITLES_PX + 17, column.unit, "note"))
        elements.append(_text(left, _COLUMN_TITLES_PX + 33, column.condition, "note"))
    top = _TOP_PX
    for api in APIS:
        elements.extend(_panels(plan, on_disk, api, top))
        top += (1 + len(plan.contenders)) * _ROW_PX + 8
    for note in _notes(plan, on_disk):
        elements.append(_text(_MARGIN_PX, top + 14, note, "note"))
        top += 18
    return svg(heading(sync_ms), _column_left(len(_COLUMNS)), top + 12, elements)


def _panels(plan: Plan, on_disk: Results, api: str, top: int) -> Iterator[str]:
    """Yields the title of an API, and a line of bars for each server."""
    yield _text(_MARGIN_PX, top + 17, APIS[api], "title")
    for contender in plan.contenders:
        top += _ROW_PX
        yield _text(_MARGIN_PX, top + 17, contender.name)
        for index, column in enumerate(_COLUMNS):
            rounds = on_disk.by_round(column.load.row(api), contender.name, column.metric)
            is_bound = column.metric is summary.RATE and summary.is_lower_bound(
                on_disk, api, contender.name
            )
            yield from _bar(
                sorted(rounds.values()),
                _largest(on_disk, column),
                _column_left(index),
                top,
                colour=contender.label,
                prefix=f"{LOWER_BOUND} " if is_bound else "",
            )


def _largest(on_disk: Results, column: _Column) -> float:
    rows = {column.load.row(api) for api in APIS}
    values = [column.metric(each) or 0 for each in on_disk.measurements if each.row in rows]
    return max(values, default=0)


def _bar(
    values: list[float], largest: float, left: int, top: int, *, colour: str, prefix: str
) -> Iterator[str]:
    """Yields a bar for the median of the sorted values, a line for their range, and the number."""
    yield f'<path class="axis" d="M{left} {top}v{_ROW_PX}"/>'
    if not values:
        yield _text(left + 6, top + 17, "not measured", "note")
        return
    scale = _LONGEST_BAR_PX / largest if largest else 0
    low, middle, high = (round(value * scale) for value in (values[0], median(values), values[-1]))
    yield f'<rect class="{colour}" x="{left}" y="{top + 4}" width="{middle}" height="16"/>'
    if len(values) > 1:
        ends = f"M{left + low} {top + 8}v8M{left + high} {top + 8}v8"
        yield f'<path class="range" d="M{left + low} {top + 12}H{left + high}{ends}"/>'
    yield _text(left + high + 6, top + 17, prefix + number(median(values)))


def _notes(plan: Plan, on_disk: Results) -> Iterator[str]:
    """Yields what a reader must know who sees the chart without its page."""
    if summary.has_lower_bound(plan, on_disk):
        yield summary.LOWER_BOUND_NOTE
    for contender in plan.contenders:
        errors = sum(each.errors for each in on_disk.measurements if each.server == contender.name)
        if errors:
            yield f"Failed requests of {contender.name}: {errors:,}. The bars leave them out."


def _column_left(index: int) -> int:
    return _NAMES_PX + index * _COLUMN_PX


def _text(x: int, y: int, text: str, style: str = "") -> str:
    attribute = f' class="{style}"' if style else ""
    return f'<text{attribute} x="{x}" y="{y}">{escape(text)}</text>'
