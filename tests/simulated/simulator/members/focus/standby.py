"""Runs about a standby: following, takeovers and hand-backs."""

from tests.simulated.simulator.members.focus.base import ALONE, QUIET, Focus

_FOLLOWING = Focus(
    QUIET
    | {"size": (1, 1, 1, 3), "standby_size": (1, 1, 1, 3), "backup_minutes": (0,)}
    | {"action_ms": (300,), "routine_ms": (500,), "fault_ms": (700, 1500), "request_ms": (30, 60)}
    | {"early_faults": (0,), "duration_percent": (30,), "downtime_ms": (200,)}
    | {"small_buffers": (0, 1, 1, 1), "standby_delay": (0, 1), "final_takeover": (0,)},
    "v3_keys leases accounts outrun_standby interrupt_staging tend_standby",
    client_shares=(0.1,),
    fault_shares=(0.15, 0.3),
    action_shares=(0,),
    standby_shares=(0,),
)
_TAKEOVERS = _FOLLOWING._replace(
    numbers=_FOLLOWING.numbers | QUIET | {"standby_delay": (0,), "final_takeover": (0, 1)},
    always="v3_keys leases take_over",
    standby_shares=(0, 0.3),
)

_DRILL = Focus(
    {"size": (1,), "standby_size": (1,), "backup_minutes": (0,), "early_faults": (0,)}
    | {"remedy_ms": (1000,), "burst": (2,)}
    | {"standby_delay": (0,), "final_takeover": (0,), "checked_commits": (0,), "quota_bytes": (0,)}
    | {"small_buffers": (1,), "counts_as_large": (0,), "keys": (8,), "value_bytes": (10, 300)}
    | {"election_ms": (500,), "skew_percent": (0,), "downtime_ms": (50,), "priorities": (0,)}
    | {"retained_revisions": (0,), "auto_resize": (0,), "budget_percent": (0,)},
    client_shares=(0,),
    fault_shares=(0,),
    action_shares=(0,),
    standby_shares=(0,),
    flags={"auto-compaction-retention": "0s", "corrupt-check-time": "0s"},
)


def _drill(suite, flags=(), **numbers):
    return _DRILL._replace(
        numbers=_DRILL.numbers | numbers, always=suite, flags=_DRILL.flags | dict(flags)
    )


_COPYING = _drill("copying_drill", {"claim-version": "3.6.4"}, budget_percent=(10,))._replace(
    budgets={"FLUSH_THRESHOLD_ROWS": (1, 1, 512)}
)
_DIVERGENCE = _drill("divergence_drill")
_FENCES = _drill("takeover_drill")
_SOURCE_MEMBERS = _drill("source_members_drill", size=(3,))
_STANDBY_MEMBERS = _drill("standby_members_drill", standby_size=(3,))
_HAND_BACKS = _drill("hand_back_drill", **ALONE)

TURNS = (
    *(_COPYING, _SOURCE_MEMBERS, _DIVERGENCE, _TAKEOVERS),
    *(_FENCES, _STANDBY_MEMBERS, _HAND_BACKS, _FOLLOWING),
)
