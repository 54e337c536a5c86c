"""These tests cover percentiles, ratios and the formatting of numbers."""

from __future__ import annotations

import pytest

from loadtest.stats import number, percentile, ratio


@pytest.mark.parametrize(
    ("values", "percent", "expected"),
    [
        ([7.0], 50, 7.0),
        ([7.0], 99, 7.0),
        ([3.0, 1.0, 2.0], 50, 2.0),
        ([1.0, 2.0, 3.0, 4.0], 50, 2.0),
        ([float(n) for n in range(1, 101)], 99, 99.0),
        ([float(n) for n in range(1, 201)], 99, 198.0),
        ([1.0, 2.0], 100, 2.0),
    ],
)
def test_percentiles_use_the_nearest_rank(
    values: list[float], percent: float, expected: float
) -> None:
    assert percentile(values, percent) == expected


@pytest.mark.parametrize(
    ("ours", "theirs", "expected"),
    [(3.0, 2.0, 1.5), (0.0, 2.0, 0.0), (None, 2.0, None), (2.0, None, None), (2.0, 0.0, None)],
)
def test_a_ratio_needs_both_sides(
    ours: float | None, theirs: float | None, expected: float | None
) -> None:
    assert ratio(ours, theirs) == expected


@pytest.mark.parametrize(
    ("value", "text"),
    [(None, "-"), (0.12345, "0.123"), (99.94, "99.9"), (123.4, "123"), (1234567.0, "1,234,567")],
)
def test_numbers_have_three_digits_or_their_whole_integer_part(
    value: float | None, text: str
) -> None:
    assert number(value) == text
