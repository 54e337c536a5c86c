"""Compares two servers by the ratios of their pairs, and formats the result for every table.

A pair is the measurement of each server in the same round of the same run. The two were taken
directly after one another, so a drift in the machine's speed cancels out in their ratio.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from statistics import median
from typing import Literal, NamedTuple

from loadtest.results import Metric, Results
from loadtest.stats import median_and_range, number

LOWER_BOUND = "≥"
UPPER_BOUND = "≤"

SATURATED_PERCENT = 90
"""If the load generator runs or waits for a core this share of the time, it may limit the rate."""

LEGEND = (
    "The two servers ran one after the other in each round, which makes a pair.",
    "A ratio is the median of the pairs' ratios, with the lowest and the highest in parentheses.",
    "Each divides vard_http's figure by the other server's.",
    "A difference is clear if the same server is better in all pairs, and its figure is then bold.",
    f"A rate with {LOWER_BOUND} may be limited by the load generator, and not by the server.",
)
"""These sentences stand above every table of ratios."""

Side = Literal["ours", "theirs"]


class Series(NamedTuple):
    """Selects the measurements of one row on one server."""

    row: str
    server: str


@dataclass(frozen=True)
class Comparison:
    """Holds each server's figures by round, and the ratio ours / theirs of each pair.

    The figures of a side in `limited` are lower bounds, because the load generator was saturated.
    """

    ours: Mapping[int, float]
    theirs: Mapping[int, float]
    ratios: Sequence[float]
    more_is_better: bool
    limited: Collection[Side] = ()

    @property
    def better(self) -> Side | None:
        """The side that is better in all pairs. A ratio that is printed as 1.00 is a tie."""
        larger = {_larger_side(ratio) for ratio in self.ratios}
        if larger not in ({"ours"}, {"theirs"}):
            return None
        we_are_larger = larger == {"ours"}
        if ("theirs" if we_are_larger else "ours") in self.limited:
            return None  # The smaller figure may really be the larger one.
        return "ours" if we_are_larger == self.more_is_better else "theirs"

    def figure(self, side: Side) -> str:
        """Formats the median and the range of one side's rounds, or "" without any."""
        rounds = self._rounds(side)
        if not rounds:
            return ""
        _, separator, spread = median_and_range(rounds).partition(" ")
        return self._median(side) + separator + spread

    def medians(self) -> str:
        """Formats both medians as "ours / theirs", or "" if neither side has one."""
        if not (self.ours or self.theirs):
            return ""
        return f"{self._median('ours')} / {self._median('theirs')}"

    def ratio(self) -> str:
        """Formats the median and the range of the ratios, or "" without a pair."""
        if not self.ratios:
            return ""
        text = _format(median(self.ratios))
        if len(self.limited) == 1:
            text = f"{LOWER_BOUND if 'ours' in self.limited else UPPER_BOUND} {text}"
        if len(self.ratios) > 1:
            text += f" ({_format(min(self.ratios))} to {_format(max(self.ratios))})"
        return text if self.better else f"{text}, no clear difference"

    def _rounds(self, side: Side) -> Mapping[int, float]:
        return self.ours if side == "ours" else self.theirs

    def _median(self, side: Side) -> str:
        rounds = self._rounds(side)
        text = number(median(rounds.values()) if rounds else None)
        if side == self.better:
            text = f"**{text}**"
        return f"{LOWER_BOUND} {text}" if side in self.limited else text


def compare(
    on_disk: Results,
    ours: Series,
    theirs: Series,
    metric: Metric,
    *,
    more_is_better: bool = False,
) -> Comparison:
    """Pairs the measurements of two series, which must be from the same disk."""
    our_figures, their_figures = (on_disk.by_round(*each, metric) for each in (ours, theirs))
    our_runs, their_runs = (on_disk.by_round(*each, lambda m: m.run) for each in (ours, theirs))
    ratios = [
        _divide(figure, their_figures[round])
        for round, figure in our_figures.items()
        if round in their_figures and our_runs[round] == their_runs[round]
    ]
    sides: dict[Side, Series] = {"ours": ours, "theirs": theirs}
    limited = [side for side in sides if more_is_better and _is_limited(on_disk, sides[side])]
    return Comparison(our_figures, their_figures, ratios, more_is_better, limited)


def _is_limited(on_disk: Results, series: Series) -> bool:
    """Tells whether the load generator was saturated in any round."""
    percents = on_disk.by_round(*series, lambda m: m.client_busy_percent)
    return any(percent >= SATURATED_PERCENT for percent in percents.values())


def _divide(ours: float, theirs: float) -> float:
    """Treats two zeros, such as two shares of failed requests, as equal figures."""
    if theirs:
        return ours / theirs
    return math.inf if ours else 1.0


def _larger_side(ratio: float) -> Side | None:
    if _format(ratio) == _format(1):
        return None
    return "ours" if ratio > 1 else "theirs"


def _format(ratio: float) -> str:
    """Formats two decimals, or three where two would show at most one digit of a small ratio."""
    if math.isinf(ratio):
        return "∞"
    return f"{ratio:.3f}" if 0 < ratio < 0.1 else f"{ratio:.2f}"
