"""Provides shorthands for the mutant tables."""

from __future__ import annotations

from tests.simulation.nodes.profiles import LEASE_FAULTS
from tests.verification.mutation.checks import (
    CampaignCheck,
    Check,
    ModelCheck,
    PytestCheck,
    SimulationCheck,
)
from tests.verification.mutation.mutant import InjectBug, Mutant

NODE_MILLISECONDS = 3000
"""A simulation of whole members runs for this much virtual time."""


def caught(broken: InjectBug, *checks: Check) -> Mutant:
    """Returns a mutant that each of `checks` must catch."""
    return Mutant(broken, checks)


def core(profile: str, *names: str, first: int = 0) -> Check:
    """Returns a check that simulates Raft cores."""
    return SimulationCheck(profile, names, first)


def nodes(profile: str, *names: str, first: int = 0) -> Check:
    """Returns a check that simulates complete members."""
    return SimulationCheck(profile, names, first, NODE_MILLISECONDS)


def lease_faults(*names: str) -> Check:
    """Returns a member simulation that is long enough for a fault, an election and a lease."""
    return SimulationCheck(LEASE_FAULTS, names, 0, 2 * NODE_MILLISECONDS)


def campaign(broken: InjectBug, fault: str) -> Check:
    """Returns a check that runs real members with the lease mutant `broken` under `fault`."""
    return CampaignCheck(broken.__name__, fault)


def model(scope: str, *names: str) -> Check:
    """Returns a check that runs the model checker."""
    return ModelCheck(scope, names)


def unit(test: str) -> Check:
    """Returns a check that runs one test below tests/unit."""
    return PytestCheck(f"unit/{test}")
