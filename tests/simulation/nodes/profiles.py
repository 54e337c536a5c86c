"""The profiles, which select the cluster sizes, clients and faults of a run."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from tests.simulation.network import RELIABLE, Conditions


@dataclass(frozen=True)
class Profile:
    """Describes one kind of run.

    `faults` maps the nemesis's faults to their weights. It injects one every `pause` milliseconds
    on average. `skew` bounds how far a clock's rate differs from 1. `no_rtc_fraction` is the
    fraction of hosts that boot with the same date every time. Each run picks one of `rows` as the
    number of entries per database row, which is the unit of log compaction.
    """

    sizes: tuple[int, ...] = (3, 3, 3, 5)
    conditions: Conditions = RELIABLE
    skew: float = 0.05
    pause: int = 150
    no_rtc_fraction: float = 0.2
    rows: tuple[int, ...] = (500,)
    v3: bool = False
    """If this is true, the run also has v3 clients."""
    v3_pause: int = 60
    """The average time between v3 requests, in milliseconds."""
    auto_rejoin: bool = False
    faults: dict[str, int] = field(default_factory=dict)


LOSSY = Conditions(loss=0.1, duplication=0.1, straggling=0.1)
MILD = Conditions(loss=0.02, duplication=0.03, straggling=0.03)

PROFILES = {
    "nodes": Profile(
        sizes=(1, 3, 3, 5),
        conditions=MILD,
        faults={"stop": 2, "kill": 2, "stall": 2, "slow_disk": 2, "wall_clock_jump": 1},
    ),
    "nodes-disk": Profile(
        sizes=(1, 3, 3),
        conditions=MILD,
        rows=(1, 3, 500),
        pause=100,
        faults={
            "crash_within": 8,
            "power_cut_within": 8,
            "power_cut_all": 2,
            "write_error": 3,
            "slow_disk": 3,
            "stuck_disk": 2,
            "kill": 1,
        },
    ),
    "nodes-network": Profile(
        conditions=LOSSY,
        skew=0.3,
        faults={
            "split": 4,
            "isolate_leader": 4,
            "isolate": 2,
            "one_way": 3,
            "heal": 5,
            "stall_leader": 2,
            "weather": 2,
            "monotonic_jump": 1,
            "small_buffer": 2,
        },
    ),
    "nodes-chaos": Profile(
        sizes=(1, 2, 3, 3, 5),
        conditions=MILD,
        skew=0.2,
        rows=(1, 3, 500),
        pause=100,
        faults={
            "change": 4,
            "kill": 2,
            "kill_leader": 2,
            "kill_all": 1,
            "stop": 2,
            "crash_within": 3,
            "power_cut_within": 3,
            "write_error": 1,
            "slow_disk": 2,
            "stall": 1,
            "split": 2,
            "isolate_leader": 2,
            "one_way": 1,
            "heal": 4,
            "wall_clock_jump": 2,
            "monotonic_jump": 1,
            "weather": 1,
            "small_quota": 2,
            "small_buffer": 2,
        },
    ),
}
PROFILES |= {f"{name}-v3": replace(each, v3=True) for name, each in PROFILES.items()}
PROFILES["nodes-compaction-v3"] = Profile(
    sizes=(1, 1, 3),
    pause=200,
    v3=True,
    v3_pause=5,
    faults={"kill": 2, "stop": 1, "crash_within": 2, "power_cut_within": 2},
)
PROFILES["nodes-leases"] = Profile(
    conditions=MILD,
    pause=1000,
    v3=True,
    faults={"pause_leader": 6, "hang_leader_disk": 8, "isolate_leader": 1, "heal": 2},
)
PROFILES["nodes-rejoin"] = Profile(
    sizes=(3, 5),
    conditions=MILD,
    pause=200,
    auto_rejoin=True,
    faults={
        "lose_disk": 8,
        "kill": 1,
        "kill_leader": 1,
        "power_cut_within": 2,
        "split": 1,
        "heal": 3,
    },
)
PROFILES["nodes-slow-links-v3"] = replace(
    PROFILES["nodes-v3"], conditions=replace(MILD, bandwidth=250, queue_bytes=30_000)
)
