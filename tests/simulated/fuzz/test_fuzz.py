"""Runs each fuzz target on a fixed set of inputs. `python -m tests.simulated.fuzz` tries more."""

from __future__ import annotations

import pytest

from tests.simulated.fuzz.target import Target, execute
from tests.simulated.fuzz.targets import TARGETS


@pytest.mark.parametrize("target", TARGETS.values(), ids=TARGETS)
def test_target_handles_generated_inputs(target: Target) -> None:
    assert execute(target, target.examples) >= target.examples // 2
