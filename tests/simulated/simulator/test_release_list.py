"""Checks that the checks of a release leave out no profile of the simulator."""

import re

import pytest

from scripts.release.steps import STEPS
from tests.simulated.simulator.run import PROFILES


@pytest.mark.smoke
def test_each_profile_is_simulated():
    commands = " ".join(part.command for step in STEPS for part in step.parts)
    assert set(re.findall(r"--profile (\S+) --seeds", commands)) == set(PROFILES)
