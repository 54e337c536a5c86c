"""These tests check that a measurement is repeated for stolen CPU time, never for its result."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import cast

import pytest

from loadtest.case import Bench, ResourceUsage
from loadtest.results import STOLEN, Cell, Results
from loadtest.servers import Cluster
from loadtest.wrk import LoadResult


@pytest.mark.parametrize(
    ("stolen", "counts", "made"),
    [([0.0], 1, 1), ([0.2, 0.01], 2, 2), ([0.2, 0.1, 0.3, 0.0], 2, 3)],
    ids=["quiet", "quiet the second time", "never quiet"],
)
def test_the_least_disturbed_attempt_counts(
    monkeypatch: pytest.MonkeyPatch, stolen: list[float], counts: int, made: int
) -> None:
    attempts: list[float] = []

    @contextmanager
    def track_usage(_: Bench, __: Cluster) -> Iterator[ResourceUsage]:
        attempts.append(stolen[len(attempts)])
        yield ResourceUsage(0.0, stolen=attempts[-1])

    monkeypatch.setattr(Bench, "track_usage", track_usage)
    bench = Bench("vard", round=1, seconds=1, attempts=3)
    cell = bench.measure("row", cast(Cluster, None), lambda: LoadResult(len(attempts), 1, 0, 0, 0))
    assert (cell.requests, len(attempts)) == (counts, made)
    assert cell.extra == {STOLEN: 100 * stolen[counts - 1]}


@pytest.mark.parametrize(
    ("stolen", "median"), [((1, 2, 3), 2), ((1, 2, 30), 1.5), ((30, 20, 10), 3)]
)
def test_quiet_rounds_count_or_else_the_least_disturbed(
    stolen: tuple[float, ...], median: float
) -> None:
    cells = [
        Cell(row="row", side="vard", round=number, value=number, extra={STOLEN: share})
        for number, share in enumerate(stolen, 1)
    ]
    summary = Results(taken="", machine={}, rounds=3, seconds=1, cells=cells).summary("row", "vard")
    assert summary is not None
    assert summary.value == median
