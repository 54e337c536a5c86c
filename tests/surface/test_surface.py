"""A program written for any release keeps working: the public surface only grows."""

from __future__ import annotations

import pytest

from tests.surface.surface import current, recorded


@pytest.fixture(scope="module")
def today() -> set[str]:
    return current()


def test_nothing_that_a_release_had_is_missing(today: set[str]) -> None:
    missing = sorted(recorded() - today)
    assert not missing, "programs may use these; restore them:\n" + "\n".join(missing)


def test_additions_are_recorded(today: set[str]) -> None:
    added = sorted(today - recorded())
    assert not added, "run `python -m tests.surface` to record:\n" + "\n".join(added)
