"""The states that a batch of seeds must reach. A property proves nothing about any other."""

from tests.simulation.members.nemesis import FAULTS
from tests.simulation.members.situations import SITUATIONS

BATCH_SEEDS = 50
"""CI runs this many fixed seeds. Random ones may need ten times as many."""

REQUIRED = {
    *(each.__name__ for each in (*FAULTS, *SITUATIONS)),
    "a member has rejoined",
    "change behind a sliced entry",
    "entry applied in slices",
    "exit with StorageFailed",
    "hash check passed",
    "key expired",
    "lease holds lock",
    "lease renewed",
    "remedy: add",
    "altered event noticed",
    "old limit exceeded",
    "single backup restored",
    "WAL damaged",
    "backup restored",
    "backup repaired",
    "last changes restored",
    "handed back",
    "hand-back undone",
    "interrupt_staging",
    "observers",
    "old directory opened",
    "salvage_drill",
    "standby compared",
    "standby stopped",
    "token expired",
    "change_release",
    "copy_drill",
    "lease expired",
    "probes",
    "rejected: permission denied",
    "watch compacted",
    "watch progress",
    "snapshot installed",
    "snapshot taken",
    "standby promoted",
    "vard request completed",
    "vard request repeated",
    "watched event",
    "watched revision",
}


SLICED_CHANGES = (
    "members:size=1,budget_percent=100,slice_ms=4,request_ms=20,action_ms=300,"
    "add_absent_learners,bulk_writes"
)
ALTERED_EVENTS = "members:size=1,standby_size=1,action_ms=500,request_ms=200,alter_event"
PROFILE_BY_STATE = {
    "change behind a sliced entry": SLICED_CHANGES,
    "altered event noticed": ALTERED_EVENTS,
}
"""Even 500 random seeds often miss these states. Most seeds of the profile reach its state."""


def unreached(runs):
    return sorted(state for state in REQUIRED if not any(run.event_counts[state] for run in runs))
