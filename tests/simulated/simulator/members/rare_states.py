"""The states that a batch of seeds must reach. A property proves nothing about any other."""

from tests.simulated.simulator.members.cases import CASES
from tests.simulated.simulator.members.nemesis import FAULTS

BATCH_SEEDS = 52
"""CI takes its fixed seeds from this many."""

RANDOM_BATCH_SEEDS = 500
"""Random seeds may need this many to reach the states."""

_SUITES = {case.suite for case in CASES}

REQUIRED = {
    *(fault.__name__ for fault in FAULTS),
    *_SUITES,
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
    "v3 admits v2's root",
    "v3 needs v2's root",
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

CASE_BY_STATE = {
    "backup repaired": "continuous_upkeep.is_repaired",
    "hand-back undone": "hand_back_drill.interrupt_undo",
    "handed back": "hand_back_drill.move_three_members",
    "standby promoted": "takeover_drill.promote",
    "standby stopped": "divergence_drill.lose_source",
    "token expired": "changing_permissions.let_tokens_age",
}
"""In CI, the test of the case requires its state, which few or no seeds without a script reach."""

REQUIRED_WITHOUT_CASES = REQUIRED - _SUITES - CASE_BY_STATE.keys()


def unreached(runs, required=REQUIRED):
    """Returns the required states that none of the runs has reached."""
    return sorted(state for state in required if not any(run.event_counts[state] for run in runs))
