"""The states that a batch of seeds must reach. A property proves nothing about any other."""

from tests.simulation.nodes.host import CRASH_POINTS
from tests.simulation.nodes.nemesis import FAULT_EFFECTS

BATCH_SEEDS = 200
"""This many seeds are expected to reach all of them."""

REQUIRED = {
    *FAULT_EFFECTS,
    *(f"crash {point}" for point in CRASH_POINTS),
    "blocked",
    "boot without a date",
    "buffer full",
    "change behind a sliced entry",
    "change rejected",
    "clock set back",
    "clock set forward",
    "entries sent from disk",
    "entry applied in slices",
    "joined without a leader",
    "key expired",
    "late",
    "learner added",
    "lease holds lock",
    "lease renewed",
    "lock taken",
    "log compacted",
    "lost",
    "lost without sync",
    "member added",
    "member rejoined",
    "member removed",
    "member updated",
    "overtaken",
    "power cut",
    "queue full",
    "repeated",
    "slow write",
    "snapshot installed",
    "snapshot taken",
    "survived without sync",
    "v3 read",
    "vard request completed",
    "vard request repeated",
    "watch compacted",
    "watched event",
    "watched revision",
    "write error",
    "write in a thread",
    "write rejected by quota",
}


def unreached(runs):
    return sorted(state for state in REQUIRED if not any(run.event_counts[state] for run in runs))
