"""Checks when a change of the source discards the published benchmark results."""

import pytest

from loadtest.report import RESULTS_FILE
from scripts.release.figures import Cost, discard_if_outdated


def cost(put=1000, version="1.0.0"):
    return Cost(version, {"get": 500, "put": put})


@pytest.fixture
def results(tmp_path):
    discard_if_outdated(tmp_path, cost())
    path = tmp_path / RESULTS_FILE
    path.touch()
    return path


@pytest.mark.parametrize("put", [981, 1000, 1019])
def test_a_small_change_keeps_the_results(put, results):
    assert discard_if_outdated(results.parent, cost(put)) == []
    assert results.exists()


@pytest.mark.parametrize(
    ("current", "reason"),
    [
        (cost(1021), "the cost of put has changed by +2.1%"),
        (cost(979), "the cost of put has changed by -2.1%"),
        (cost(version="1.1.0"), "they are from version 1.0.0"),
        (Cost("1.0.0", {"get": 500}), "put is no longer counted"),
    ],
)
def test_any_other_change_discards_them_once(current, reason, results):
    assert discard_if_outdated(results.parent, current) == [reason]
    assert not results.exists()
    assert discard_if_outdated(results.parent, current) == []


def test_small_changes_add_up(results):
    discard_if_outdated(results.parent, cost(1015))
    discard_if_outdated(results.parent, cost(1030))
    assert not results.exists()


def test_results_of_an_unknown_source_are_discarded(tmp_path):
    (tmp_path / RESULTS_FILE).touch()
    discard_if_outdated(tmp_path, cost())
    assert not (tmp_path / RESULTS_FILE).exists()
