"""Collects the results of `vardctl bench` and formats them as JSON or as a table."""

import math
from array import array
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, Final

from vard_http._util.formatting import UNKNOWN, format_seconds, pluralize
from vard_http._vardctl.output.formatting import column_widths

_PERCENTILES: Final = (50, 90, 99, 99.9)

_BUCKET_BOUNDS_SECONDS: Final = (
    *(0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005),
    *(0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0),
)

_MAX_LISTED_ERRORS: Final = 10

_SATURATED_CPU_FRACTION: Final = 0.9
"""Above this CPU usage, the results show the limit of the load generator, not of the cluster."""


class Results:
    """Collects the latencies in seconds and the failures for each kind of request."""

    def __init__(self, targets: Sequence[str], kinds: Iterable[str]) -> None:
        self.targets = targets
        self.latencies = {kind: array("d") for kind in kinds}
        self.failed: Counter[str] = Counter()
        self.errors: Counter[str] = Counter()
        """Counts the occurrences of each error message."""
        self.seconds = 0.0
        self.cpu_seconds = 0.0

    def add_failure(self, kind: str, error: str) -> None:
        self.failed[kind] += 1
        self.errors[error] += 1


def build_report(
    results: Results, *, connections: int, keys: int, value_size: int
) -> dict[str, Any]:
    """Returns the report as a JSON document. Times are in seconds."""
    all_latencies = sorted(chain(*results.latencies.values()))
    return {
        "seconds": results.seconds,
        "targets": list(results.targets),
        "connections": connections,
        "keys": keys,
        "valueSize": value_size,
        "generatorCpu": results.cpu_seconds / results.seconds,
        "total": _summary(all_latencies, results.failed.total(), results.seconds),
        "kinds": {
            kind: _summary(sorted(latencies), results.failed[kind], results.seconds)
            for kind, latencies in results.latencies.items()
        },
        "histogram": _histogram(all_latencies),
        "errors": dict(results.errors.most_common()),
    }


def _summary(ordered: Sequence[float], failed: int, seconds: float) -> dict[str, Any]:
    """Returns the counts, rate and percentiles for a sorted list of latencies."""

    def percentile(percent: float) -> float | None:
        return ordered[math.ceil(percent * len(ordered) / 100) - 1] if ordered else None

    return {
        "requests": len(ordered),
        "failed": failed,
        "perSecond": len(ordered) / seconds,
        "latency": {
            "mean": sum(ordered) / len(ordered) if ordered else None,
            **{f"p{percent:g}": percentile(percent) for percent in _PERCENTILES},
            "max": percentile(100),
        },
    }


def _histogram(ordered: Sequence[float]) -> list[dict[str, float]]:
    """Returns the buckets from that of the fastest request to that of the slowest."""
    buckets: list[dict[str, float]] = []
    counted = 0
    # The slowest latency is the last bound, so that no request is left over.
    for bound in (*_BUCKET_BOUNDS_SECONDS, *ordered[-1:]):
        cumulative = bisect_right(ordered, bound)
        if cumulative and counted < len(ordered):
            buckets.append({"upTo": bound, "count": cumulative - counted})
            counted = cumulative
    return buckets


def format_report(report: Mapping[str, Any]) -> str:
    """Formats the result of `build_report` as a table with a row for each kind of request."""
    members = pluralize(len(report["targets"]), "member", "members")
    connections = pluralize(report["connections"], "connection", "connections")
    keys = pluralize(report["keys"], "key", "keys")
    value_size = pluralize(report["valueSize"], "byte", "bytes")
    lines = [
        f"{report['seconds']:.1f} s, {connections} to {members}, {keys}, values of {value_size}",
        "",
        *_table_lines(report),
    ]
    errors = list(report["errors"].items())[:_MAX_LISTED_ERRORS]
    if errors:
        lines += ["", "failures", *(f"{count:>8}  {error}" for error, count in errors)]
    if report["generatorCpu"] >= _SATURATED_CPU_FRACTION:
        lines += [
            "",
            f"vardctl used {report['generatorCpu']:.0%} of a CPU, so it is the bottleneck."
            " Run several instances in parallel to find the cluster's limit.",
        ]
    return "\n".join(lines)


def _table_lines(report: Mapping[str, Any]) -> list[str]:
    summaries = dict(report["kinds"])
    if len(summaries) > 1:
        summaries["all"] = report["total"]
    rows = [["", "REQUESTS", "FAILED", "PER SECOND", *map(str.upper, report["total"]["latency"])]]
    for kind, summary in summaries.items():
        counts = [f"{summary[name]:.0f}" for name in ("requests", "failed", "perSecond")]
        latencies = [
            format_seconds(seconds) if seconds else UNKNOWN
            for seconds in summary["latency"].values()
        ]
        rows.append([kind, *counts, *latencies])
    kind_width, *number_widths = column_widths(rows)
    return [
        "  ".join([kind.ljust(kind_width), *map(str.rjust, numbers, number_widths, strict=False)])
        for kind, *numbers in rows
    ]
