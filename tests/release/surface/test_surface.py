"""Checks that every public name, flag, route and metric of a release still exists."""

import re

import pytest

from tests.harness.paths import ROOT
from tests.release.surface.surface import current, recorded

pytestmark = pytest.mark.smoke


@pytest.fixture(scope="module")
def today() -> set[str]:
    return current()


def labelled_family(line: str) -> str:
    """Returns the prefix that names the metric family if `line` records a label, and otherwise "".

    Labels appear only in samples, and whether a family has a sample yet can depend on timing.
    """
    return line.partition("{")[0] if line.startswith("metric ") and "{" in line else ""


def test_nothing_that_a_release_had_is_missing(today: set[str]) -> None:
    comparable = {"", *map(labelled_family, today)}
    missing = sorted(line for line in recorded() - today if labelled_family(line) in comparable)
    advice = "restore these, or list them as removed in the changelog and run `make generate`:\n"
    assert not missing, advice + "\n".join(missing)


def test_additions_are_recorded(today: set[str]) -> None:
    added = sorted(line for line in today - recorded() if not labelled_family(line))
    assert not added, "run `make generate` to record:\n" + "\n".join(added)


def test_every_documented_metric_of_our_own_is_recorded() -> None:
    page = (ROOT / "docs/reference/metrics.md").read_text("utf-8")
    names = {line.split()[1] for line in recorded() if line.startswith("metric ")}
    documented = set(re.findall(r"(?m)^\| `(vard_\w+)", page))
    assert documented
    assert documented <= {*names, *(f"{counter}_total" for counter in names)}
