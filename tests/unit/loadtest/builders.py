"""This module builds synthetic benchmark results for tests."""

from __future__ import annotations

from loadtest.results import Cell, Results
from loadtest.servers import Side


def cells(row: str, side: Side, *values: float) -> list[Cell]:
    """Returns one cell for each value, each in a separate round."""
    return [
        Cell(row=row, side=side, round=number, value=value)
        for number, value in enumerate(values, 1)
    ]


def results(*groups: list[Cell]) -> Results:
    """Returns results that hold all these cells."""
    return Results(
        taken="2026-01-02 03:04 UTC",
        machine={"processor": "2 x Example"},
        rounds=3,
        seconds=5,
        cells=[cell for group in groups for cell in group],
    )
