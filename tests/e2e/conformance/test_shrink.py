"""Tests shrinking with a simulated failure instead of real servers."""

from collections.abc import Sequence

import pytest

from tests.e2e.conformance.runner import Difference
from tests.e2e.conformance.shrink import shrink
from tests.e2e.conformance.steps import SingleRequest, Step

pytestmark = pytest.mark.ci

STEPS = tuple(SingleRequest("set", b"step %d" % number, "PUT") for number in range(40))


def _replay(steps: Sequence[Step]) -> Difference | None:
    """Reports a difference at step 30 if step 7 came before it."""
    if STEPS[7] not in steps or STEPS[30] not in steps:
        return None
    done = tuple(steps[: steps.index(STEPS[30]) + 1])
    return Difference(1, len(done), STEPS[30], "bodies differ", b"", b"", done)


def test_keeps_only_the_steps_the_difference_needs() -> None:
    difference = _replay(STEPS)
    assert difference is not None
    assert shrink(difference, _replay).done == (STEPS[7], STEPS[30])
