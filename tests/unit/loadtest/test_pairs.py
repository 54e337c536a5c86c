"""How the ratios of pairs become a median, a range and a verdict."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from loadtest.pairs import Series, compare
from loadtest.results import Measurement, Results


def compared(ours, theirs, their_runs=None, limited=(), **options):
    """Compares figures that are listed by round. None stands for a round that has failed."""
    runs = {"a": [1] * len(ours), "b": their_runs or [1] * len(theirs)}
    busy = {"a": 90 if "ours" in limited else 89, "b": 90 if "theirs" in limited else 89}
    measurements = [
        Measurement(
            row="r",
            server=server,
            round=round,
            run=runs[server][round],
            value=value,
            client_busy_percent=busy[server],
        )
        for server, values in (("a", ours), ("b", theirs))
        for round, value in enumerate(values)
        if value is not None
    ]
    results = Results(measurements=measurements)
    return compare(results, Series("r", "a"), Series("r", "b"), lambda m: m.value, **options)


@given(st.lists(st.floats(0.1, 10), min_size=2, max_size=7), st.booleans())
def test_a_drift_between_the_rounds_changes_nothing(speeds, more_is_better):
    comparison = compared([1.2 * each for each in speeds], speeds, more_is_better=more_is_better)

    assert comparison.ratio() == "1.20 (1.20 to 1.20)"
    assert comparison.better == ("ours" if more_is_better else "theirs")


@given(st.lists(st.tuples(st.integers(0, 20), st.integers(0, 20)), min_size=1), st.booleans())
def test_a_figure_is_bold_if_its_server_is_better_in_all_pairs(pairs, more_is_better):
    comparison = compared(*zip(*pairs, strict=True), more_is_better=more_is_better)

    larger = [all(a > b for a, b in pairs), all(a < b for a, b in pairs)]
    better = larger if more_is_better else larger[::-1]
    assert ["**" in comparison.figure(side) for side in ("ours", "theirs")] == better
    assert ["**" in each for each in comparison.medians().split(" / ")] == better
    assert ("no clear difference" in comparison.ratio()) != any(better)
    assert "**" not in comparison.ratio()


@pytest.mark.parametrize(
    ("ours", "theirs", "text"),
    [
        ([30, 10, 12], [10, 20, 6], "2.00 (0.50 to 3.00), no clear difference"),
        ([499, 498], [500, 500], "1.00 (1.00 to 1.00), no clear difference"),
        ([7], [950], "0.007"),
        ([0], [0], "1.00, no clear difference"),
        ([500], [0], "∞"),
        ([1, None, 6], [None, 100, 3], "2.00"),
        ([1], [None], ""),
    ],
)
def test_the_ratio_is_the_median_of_the_complete_pairs(ours, theirs, text):
    assert compared(ours, theirs).ratio() == text


def test_measurements_from_different_runs_are_no_pair():
    assert compared([2, 9], [1, 1], their_runs=[1, 2]).ratios == [2]


@pytest.mark.parametrize(
    ("ours", "limited", "medians", "ratio"),
    [
        (4, "ours", "≥ **4** / 2", "≥ 2.00"),
        (1, "ours", "≥ 1 / 2", "≥ 0.50, no clear difference"),
        (1, "theirs", "1 / ≥ **2**", "≤ 0.50"),
        (4, "theirs", "4 / ≥ 2", "≤ 2.00, no clear difference"),
        (4, "ours and theirs", "≥ 4 / ≥ 2", "2.00, no clear difference"),
    ],
)
def test_a_lower_bound_is_never_shown_as_the_worse_rate(ours, limited, medians, ratio):
    comparison = compared([ours], [2], more_is_better=True, limited=limited)

    assert (comparison.medians(), comparison.ratio()) == (medians, ratio)
