"""Runs about a standby: following, takeovers and hand-backs."""

from tests.simulation.members.focus.base import ALONE, QUIET, Focus

_STANDBY = (
    QUIET
    | {"size": (1, 1, 1, 3), "standby_size": (1, 1, 1, 3), "backup_minutes": (0,)}
    | {"action_ms": (500, 1000), "routine_ms": (500,), "fault_ms": (1000, 3000)}
    | {"early_faults": (0,), "duration_percent": (70,)}
)
_FOLLOWING = Focus(
    _STANDBY | {"small_buffers": (0, 1, 1, 1), "action_ms": (400,), "request_ms": (30, 60)},
    "v3_keys leases accounts tend_standby outrun_standby interrupt_staging overload_watch",
    client_shares=(0.1,),
    action_shares=(0,),
    standby_shares=(0,),
)
_TAKEOVERS = Focus(
    _STANDBY,
    "v3_keys v3_reads leases take_over",
    fault_shares=(0, 0, 0.15, 0.3),
    action_shares=(0,),
    standby_shares=(0, 0.3),
)
_FORCED_TAKEOVERS = _TAKEOVERS._replace(
    numbers=_STANDBY | {"duration_percent": (40,)},
    always="v3_keys v3_reads leases promote_by_force",
)
_LOST_SOURCES = _TAKEOVERS._replace(
    numbers=_STANDBY | {"size": (1,), "routine_ms": (3000,), "duration_percent": (40,)},
    always="v3_keys replace_source",
    client_shares=(0, 0.1),
    standby_shares=(0,),
)
_ALTERED_EVENTS = _LOST_SOURCES._replace(
    numbers=_LOST_SOURCES.numbers | {"duration_percent": (20,), "action_ms": (400,)},
    always="v3_keys alter_event",
)
_HAND_BACKS = Focus(
    ALONE
    | QUIET
    | {"size": (1, 1, 3), "action_ms": (200,), "routine_ms": (2000,)}
    | {"duration_percent": (60,)},
    "v3_keys v3_reads leases accounts hand_back",
    client_shares=(0,),
    fault_shares=(0, 0, 0.15),
    action_shares=(0,),
)

TURNS = (
    *(_FOLLOWING, _TAKEOVERS, _LOST_SOURCES, _HAND_BACKS, _FORCED_TAKEOVERS),
    *(_FOLLOWING, _TAKEOVERS, _LOST_SOURCES, _ALTERED_EVENTS),
)
