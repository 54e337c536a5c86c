"""A measurement is repeated while the host disturbs it, and never for what it shows."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import cast

import pytest

from loadtest.case import Bench, Spent
from loadtest.servers import Cluster
from loadtest.wrk import Figures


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
    def watched(_: Bench, __: Cluster) -> Iterator[Spent]:
        attempts.append(stolen[len(attempts)])
        yield Spent(0.0, stolen=attempts[-1])

    monkeypatch.setattr(Bench, "watched", watched)
    bench = Bench("vard", round=1, seconds=1, attempts=3)
    cell = bench.measure("row", cast(Cluster, None), lambda: Figures(len(attempts), 1, 0, 0, 0))
    assert (cell.requests, len(attempts)) == (counts, made)
    assert cell.extra == {"% stolen": 100 * stolen[counts - 1]}
