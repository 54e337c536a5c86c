"""Compares the counts per operation with budget.json. They do not depend on the machine's speed."""

import pytest

from tests.release.perf import budget

pytestmark = pytest.mark.ci

TOLERANCE = {"rel": 0.02, "abs": 0.025}
"""Versions of Python differ slightly in what they report as a call."""


def test_operations_cost_what_the_budget_says():
    """A saving must be recorded too, or a later change could use it up unnoticed."""
    counts = budget.count()
    recorded = budget.read()
    assert counts.keys() == recorded.keys()
    changes = [
        f"{row}: {recorded[row]} -> {counts[row]}"
        for row in counts
        if counts[row] != pytest.approx(recorded[row], **TOLERANCE)
    ]
    advice = (
        "If that is intended, run `python -m tests.release.perf.budget`, and say why in the commit."
    )
    assert not changes, "\n".join([*changes, advice])
