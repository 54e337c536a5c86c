"""This package defines the benchmark cases. `CASES` lists them in the order of the report."""

from __future__ import annotations

from collections.abc import Iterable

from loadtest.case import Case, Row
from loadtest.cases import gateways, history, large, mix, saturation, startup, sweeps, v3, v3_large

CASES: tuple[Case, ...] = (
    *saturation.CASES, *large.CASES, *mix.CASES, *startup.CASES, *sweeps.CASES,
    *v3.CASES, *v3_large.CASES, *gateways.CASES, *history.CASES,
)  # fmt: skip


class UnknownRow(ValueError):
    """No row, case or group has the given name."""


def rows() -> list[Row]:
    """Returns every row of every case."""
    return [row for case in CASES for row in case.rows]


def choose(names: Iterable[str]) -> list[Case]:
    """Returns the cases selected by names of rows, cases, groups or "all". Raises UnknownRow."""
    wanted = set(names)
    known = {"all"}.union(*(_names(case) for case in CASES))
    if unknown := wanted - known:
        raise UnknownRow(f"no such row: {', '.join(sorted(unknown))}")
    return [case for case in CASES if wanted & (_names(case) | {"all"})]


def _names(case: Case) -> set[str]:
    return {case.name, case.group, *(row.name for row in case.rows)}
