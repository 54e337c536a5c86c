"""Provides shorthands for the mutant tables."""

from tests.simulated.verification.mutation.checks import (
    CampaignCheck,
    Check,
    ModelCheck,
    PytestCheck,
    SimulationCheck,
)
from tests.simulated.verification.mutation.mutant import InjectBug, Mutant

MEMBER_STEPS = 400
LONG_MEMBER_STEPS = 1000

_BUSY_CLUSTER = "size=3,election_ms=500,fault_ms=700,action_ms=1000,request_ms=20,budget_percent=0"
_SMALL_LOAD = "burst=2,value_bytes=10,early_faults=0"
_READERS = "fault_ms=200,downtime_ms=50,request_ms=30,reads_at_elections,steady_reads"
_RENEWERS = (
    "skew_percent=0,request_ms=60,burst=8,always_checkpoints=1,renewals_at_elections,"
    "abandoned_leases"
)
_RENEWAL_STEPS = 3000
"""Leases must age between two elections. A run ends early when it catches its mutant."""


def caught(broken: InjectBug, *checks: Check) -> Mutant:
    """Returns a mutant that each of `checks` must catch."""
    return Mutant(broken, checks)


def core(profile: str, *names: str) -> Check:
    """Returns a check that simulates Raft cores."""
    return SimulationCheck(profile, names)


def members(choices: str, *names: str, steps: int = MEMBER_STEPS) -> Check:
    """Simulates three real members under a narrow profile, which needs few seeds."""
    return SimulationCheck(f"members:{_BUSY_CLUSTER},{_SMALL_LOAD},{choices}", names, steps)


def mistakes(choices: str, *names: str) -> Check:
    """Works like `members`, with few requests and time for a repair."""
    return members(f"request_ms=200,{choices}", *names, steps=LONG_MEMBER_STEPS)


def lease_faults(fault: str, *names: str) -> Check:
    """Is long enough for a fault, an election and a lease."""
    return members(f"fault_ms=2000,{fault},lease_holders", *names, steps=LONG_MEMBER_STEPS)


def stale_reads(choices: str) -> Check:
    """Simulates members whose clients read throughout, and above all at elections."""
    return members(
        f"{_READERS},{choices}", "linearizable", "acknowledged_writes_kept", steps=LONG_MEMBER_STEPS
    )


def lost_renewals(choices: str) -> Check:
    """Simulates members whose clients renew leases at elections, and just as they expire."""
    return members(f"{_RENEWERS},{choices}", "lease_lives", "linearizable", steps=_RENEWAL_STEPS)


def campaign(broken: InjectBug, fault: str) -> Check:
    """Returns a check that runs real members with the lease mutant `broken` under `fault`."""
    return CampaignCheck(broken.__name__, fault)


def model(scope: str, *names: str) -> Check:
    """Returns a check that runs the model checker."""
    return ModelCheck(scope, names)


def unit(test: str) -> Check:
    """Returns a check that runs one test below tests/unit."""
    return PytestCheck(f"unit/{test}")
