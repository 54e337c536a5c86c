"""This module draws the results of a comparison as SVG charts. It needs matplotlib."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import matplotlib

matplotlib.use("Agg")

from matplotlib import pyplot

from loadtest.case import Row
from loadtest.cases import rows
from loadtest.report import summaries_to_compare
from loadtest.results import Results, Summary
from loadtest.servers import SIDES, Side
from loadtest.stats import ratio

_NAMES = {"vard": "vard_http", "etcd": "etcd"}
_COLOURS = {"vard": "#3f51b5", "etcd": "#6b7280"}
_STYLE = {"axes.spines.top": False, "axes.spines.right": False, "svg.fonttype": "none"}

_MAX_BAR_RATIO = 8.0
"""Bars are cut off at this ratio, although their label shows the real one."""


def draw(results: Results, out: Path) -> list[Path]:
    """Draws a chart of all ratios and one for each measured axis. Returns the files."""
    matplotlib.rcParams["svg.hashsalt"] = "vard_http"  # so that equal results give identical files
    matplotlib.rcParams.update(_STYLE)
    drawn = _ratios(results, out)
    axes = dict.fromkeys(row.at[0] for row in rows() if row.at)
    for axis in axes:
        along = [row for row in rows() if row.at and row.at[0] == axis]
        if any(results.summary(row.name, side) for row in along for side in SIDES):
            drawn += _sweep(results, axis, along, out)
    return drawn


def _ratios(results: Results, out: Path) -> list[Path]:
    bars = {
        row.title: quotient
        for row in reversed(rows())
        if row.at is None and row.versus is None
        if (quotient := _times_as_good(results, row)) is not None
    }
    if not bars:
        return []
    figure, plot = pyplot.subplots(figsize=(9, 1.0 + 0.24 * len(bars)))
    colours = [_COLOURS["vard"] if times >= 1 else "#c2410c" for times in bars.values()]
    drawn = plot.barh(
        list(bars), [min(times, _MAX_BAR_RATIO) for times in bars.values()], color=colours
    )
    labels = [f"{times:.{2 if times < 10 else 0}f}" for times in bars.values()]
    plot.bar_label(drawn, labels, padding=3, bbox={"color": "white", "pad": 0})
    plot.axvline(1, color="black", linewidth=1)
    plot.set_xticks([1], ["etcd"])
    plot.margins(x=0.1, y=0.01)
    plot.set_title("How many times as good as etcd", loc="left")
    return _save(figure, out / "ratios")


def _times_as_good(results: Results, row: Row) -> float | None:
    ours, theirs = summaries_to_compare(results, row)
    if ours is None or theirs is None:
        return None
    return ratio(ours.value, theirs.value) if row.higher else ratio(theirs.value, ours.value)


def _sweep(results: Results, axis: str, along: Sequence[Row], out: Path) -> list[Path]:
    figure, plots = pyplot.subplots(2, 2, figsize=(9, 5.5))
    for column, method in enumerate(("PUT", "GET")):
        chosen = [row for row in along if row.title.startswith(method)]
        for line, (name, unit) in enumerate((("value", "requests/s"), ("p99_ms", "p99 in ms"))):
            _lines(plots[line][column], results, chosen, name)
            plots[line][column].set_title(f"{method}: {unit}", loc="left")
        plots[1][column].set_xlabel(axis)
    return _save(figure, out / f"by-{axis.replace(' ', '-')}")


def _lines(plot: Any, results: Results, chosen: Sequence[Row], name: str) -> None:
    """Plots the field `name` of both sides at the measured positions, and labels each line."""
    ends = []
    for side in SIDES:
        places, summaries = _points(results, chosen, side)
        labels = [f"{place:,}" for place in places]
        values = [getattr(summary, name) or 0 for summary in summaries]
        plot.plot(labels, values, "o-", color=_COLOURS[side])
        ends += [(values[-1], labels[-1], side)] if values else []
    for (value, label, side), anchor in zip(sorted(ends), ("top", "bottom"), strict=False):
        plot.text(label, value, f"  {_NAMES[side]}", color=_COLOURS[side], va=anchor)
    plot.set_ylim(bottom=0)
    plot.yaxis.set_major_formatter("{x:,g}")
    plot.grid(axis="y", alpha=0.3)


def _points(results: Results, chosen: Sequence[Row], side: Side) -> tuple[list[int], list[Summary]]:
    found = [
        (row.at[1], summary)
        for row in chosen
        if row.at and (summary := results.summary(row.name, side))
    ]
    return [place for place, _ in found], [summary for _, summary in found]


def _save(figure: Any, path: Path) -> list[Path]:
    figure.tight_layout()
    figure.savefig(path.with_suffix(".svg"), metadata={"Date": None})
    pyplot.close(figure)
    return [path.with_suffix(".svg")]
