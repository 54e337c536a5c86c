"""Lets each seed choose the features, clients and faults of its run (swarm testing).

A run leaves out a random part of them. If every run had all, some would hide others: crashes keep
queues short, and a large budget keeps work from being sliced.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from random import Random

from tests.simulation.network import RELIABLE, Conditions
from tests.simulation.nodes.nemesis import FAULT_EFFECTS

NAME = "nodes"

LEASE_FAULTS = "nodes:size=3,v3=1,v3_pause=60,pause=1000,pause_leader,hang_leader_disk"


@dataclass(frozen=True)
class Profile:
    size: int = 3
    conditions: Conditions = RELIABLE
    skew: float = 0.05
    """Bounds how far a clock's rate differs from 1."""
    pause: int = 150
    """The average time between faults, in milliseconds."""
    no_rtc_fraction: float = 0.2
    """This fraction of the hosts boots with the same date every time."""
    row: int = 500
    """The entries in a database row, which is the unit of log compaction."""
    slice_time: int = 0
    """One slice of a long command takes this many microseconds."""
    warm_up: int = 0
    """Clients and faults begin after this many milliseconds."""
    v3: bool = False
    v3_pause: int = 60
    """The average time between v3 requests, in milliseconds."""
    auto_rejoin: bool = False
    faults: dict[str, int] = field(default_factory=dict)
    """Maps the nemesis's faults to their weights."""


def choose_profile(name: str, seed: int) -> Profile:
    """A name such as `nodes:size=3,kill,split` fixes these fields, and allows only these faults.

    That serves to follow up a suspicion, and to find a planted bug with fewer seeds.
    """
    words = [word.partition("=") for word in name.partition(":")[2].split(",") if word]
    profile = _choose_freely(seed)
    faults = {fault: 1 for fault, _, value in words if not value} or profile.faults
    return replace(profile, faults=faults, **{key: int(value) for key, _, value in words if value})


def _choose_freely(seed: int) -> Profile:
    rng = Random(f"{seed} profile")
    auto_rejoin = rng.random() < 0.5
    share = rng.choice((0.1, 0.3, 0.6))
    faults = {name: rng.choice((1, 2, 8)) for name in FAULT_EFFECTS if rng.random() < share}
    faults.setdefault("heal", 1)
    # Each of these two has more cases than any of the other faults.
    if rng.random() < 0.3:
        faults["change"] = 8
    if not auto_rejoin:
        faults.pop("lose_disk", None)
    elif rng.random() < 0.5:
        faults["lose_disk"] = 8
    return Profile(
        size=rng.choice((1, 2, 3, 3, 3, 5)),
        conditions=_choose_conditions(rng),
        skew=rng.choice((0, 0.05, 0.3)),
        pause=rng.choice((50, 100, 200, 1000)),
        no_rtc_fraction=rng.choice((0, 0.2, 1)),
        row=rng.choice((1, 3, 500)),
        slice_time=rng.choice((10, 2000, 4000)),
        warm_up=rng.choice((0, 600, 600)),
        v3=rng.random() < 0.6,
        v3_pause=rng.choice((5, 20, 60)),
        auto_rejoin=auto_rejoin,
        faults=faults,
    )


def _choose_conditions(rng: Random) -> Conditions:
    rates = {name: rng.choice((0, 0.02, 0.1)) for name in ("loss", "duplication", "straggling")}
    if rng.random() < 0.15:
        return Conditions(**rates, bandwidth=250, queue_bytes=30_000)
    return Conditions(**rates)
