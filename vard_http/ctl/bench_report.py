"""The results of `vardctl bench`, as JSON and as a table."""

import math
from array import array
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, Final

from vard_http.health import metrics

_PERCENTILES: Final = (50, 90, 99, 99.9)

_HISTOGRAM_SECONDS: Final = (
    *(0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005),
    *(0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0),
)

_SATURATED_CPU: Final = 0.9
"""From this share of a processor on, the figures show the limit of the load generator."""


class Results:
    """Latencies in seconds and failures, by kind of request."""

    def __init__(self, targets: Sequence[str], kinds: Iterable[str]) -> None:
        self.targets = targets
        self.latencies = {kind: array("d") for kind in kinds}
        self.failed: Counter[str] = Counter()
        self.errors: Counter[str] = Counter()
        """How often each error text came."""
        self.seconds = 0.0
        self.cpu_seconds = 0.0

    def add_failure(self, kind: str, error: str) -> None:
        self.failed[kind] += 1
        self.errors[error] += 1


def build_report(
    results: Results, *, connections: int, keys: int, value_size: int
) -> dict[str, Any]:
    """Return the report for JSON; times are in seconds."""
    everything = sorted(chain(*results.latencies.values()))
    return {
        "seconds": results.seconds,
        "targets": list(results.targets),
        "connections": connections,
        "keys": keys,
        "valueSize": value_size,
        "generatorCpu": results.cpu_seconds / results.seconds,
        "total": _summary(everything, results.failed.total(), results.seconds),
        "kinds": {
            kind: _summary(sorted(latencies), results.failed[kind], results.seconds)
            for kind, latencies in results.latencies.items()
        },
        "histogram": _histogram(everything),
        "errors": dict(results.errors.most_common()),
    }


def _summary(ordered: Sequence[float], failed: int, seconds: float) -> dict[str, Any]:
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
    """Return the buckets from that of the fastest request to that of the slowest."""
    buckets: list[dict[str, float]] = []
    counted = 0
    for bound in (*_HISTOGRAM_SECONDS, *ordered[-1:]):
        if counted < len(ordered) and (within := bisect_right(ordered, bound)):
            buckets.append({"upTo": bound, "count": within - counted})
            counted = within
    return buckets


def format_report(report: Mapping[str, Any]) -> str:
    """Return a `document` as a table with a row for each kind of request."""
    summaries = dict(report["kinds"])
    if len(summaries) > 1:
        summaries["all"] = report["total"]
    rows = [["", "REQUESTS", "FAILED", "PER SECOND", *map(str.upper, report["total"]["latency"])]]
    for kind, summary in summaries.items():
        counts = (f"{summary[name]:.0f}" for name in ("requests", "failed", "perSecond"))
        times = summary["latency"].values()
        rows.append(
            [kind, *counts, *(metrics.format_seconds(one) if one else "-" for one in times)]
        )
    first, *widths = (max(map(len, column)) for column in zip(*rows, strict=True))
    members = "1 member" if len(report["targets"]) == 1 else f"{len(report['targets'])} members"
    lines = [
        f"{report['seconds']:.1f} s, {report['connections']} connections to {members},"
        f" {report['keys']} keys, values of {report['valueSize']} bytes",
        "",
        *("  ".join([kind.ljust(first), *map(str.rjust, rest, widths)]) for kind, *rest in rows),
    ]
    if errors := list(report["errors"].items())[:10]:
        lines += ["", "failures", *(f"{number:>8}  {error}" for error, number in errors)]
    if report["generatorCpu"] >= _SATURATED_CPU:
        used = f"This program used {report['generatorCpu']:.0%} of a processor"
        lines += ["", f"{used}: the cluster can do more. Run several at once to see how much."]
    return "\n".join(lines)
