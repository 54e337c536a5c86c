"""How the tables of mutants name a fault and the checks that must catch it."""

from __future__ import annotations

from tests.verification.mutation.checks import (
    CampaignCheck,
    Check,
    ModelCheck,
    PytestCheck,
    SimulationCheck,
)
from tests.verification.mutation.mutant import Break, Mutant

NODE_MILLISECONDS = 3000


def caught(broken: Break, *checks: Check) -> Mutant:
    return Mutant(broken, checks)


def core(profile: str, *names: str, first: int = 0) -> Check:
    """The simulation of cores."""
    return SimulationCheck(profile, names, first)


def nodes(profile: str, *names: str, first: int = 0) -> Check:
    """The simulation of whole nodes."""
    return SimulationCheck(profile, names, first, NODE_MILLISECONDS)


def lease_faults(*names: str) -> Check:
    """The simulation of whole nodes, long enough for a fault, an election and a lease."""
    return SimulationCheck("nodes-leases", names, 0, 2 * NODE_MILLISECONDS)


def campaign(broken: Break, fault: str) -> Check:
    """Real members that have the fault `broken` of `faults/leases.py`, under one kind of fault."""
    return CampaignCheck(broken.__name__, fault)


def model(scope: str, *names: str) -> Check:
    return ModelCheck(scope, names)


def unit(test: str) -> Check:
    return PytestCheck(f"unit/{test}")
