"""What a run concentrates on. Seeds take turns, so that even a few of them try every feature.

A run with everything is slow, and its cluster is mostly down. A single member executes the most
requests in a processor second, and a cluster with few requests goes through the most repairs.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple


class Focus(NamedTuple):
    numbers: dict
    """These replace the values in `choices.NUMBERS`."""
    always: str = ""
    """Names the clients, faults and actions that every such run has."""
    client_shares: tuple = (0.1, 0.3)
    fault_shares: tuple = (0, 0.15, 0.3)
    action_shares: tuple = (0, 0.15)
    fork_shares: tuple = (0,)
    standby_shares: tuple = (0.5,)
    flags: Mapping = MappingProxyType({})
    """These replace the flags that the seed has chosen."""


_ALONE = {"standby_size": (0,), "backup_minutes": (0,)}
_BUSY = {
    "request_ms": (8, 15),
    "burst": (16, 32, 32),
    "routine_ms": (30, 100),
    "duration_percent": (30,),
    "downtime_ms": (50,),
    "early_faults": (0,),
}
_QUIET = {"request_ms": (60, 120), "burst": (2, 4)}

_V3 = Focus(
    _ALONE
    | _BUSY
    | {"size": (1,), "fault_ms": (700,), "budget_percent": (30, 60, 90), "json_percent": (20,)}
    | {"varied_calls": (1,), "quota_bytes": (0,)},
    "v3_keys v3_reads v3_watches json_watches range_streams invalid_requests leases compactions"
    " kill power_cut terminate",
    client_shares=(0.15, 0.4),
    fault_shares=(0, 0.1),
)
_SMALL_BUDGETS = _V3._replace(
    numbers=_V3.numbers | {"budget_percent": (90,), "keys": (20, 60), "duration_percent": (20,)}
)
_OLD_KINDS = _V3._replace(
    numbers=_V3.numbers | {"old_kinds": (1,), "keys": (8, 20), "duration_percent": (15,)},
    always="v3_keys v3_reads v3_watches leases accounts compactions kill",
    client_shares=(0,),
)
_HISTORIES = _V3._replace(
    numbers=_V3.numbers
    | {"history_bytes": (1 << 26,), "burst": (8,), "routine_ms": (200,), "keys": (3, 8)}
    | {"size": (1, 1, 3), "snapshot_count": (30, 100), "catch_up_entries": (1,)},
    always="v3_keys v2_keys key_history compactions kill terminate outrun_follower",
    client_shares=(0,),
    flags={"history-retention": "1h"},
)
_FULL_STORES = Focus(
    _ALONE
    | {"size": (1, 1, 3), "quota_bytes": (300_000,), "quota_alarm": (0, 0, 0, 1), "burst": (4,)}
    | {"request_ms": (10, 20), "duration_percent": (50,), "early_faults": (0,)},
    "v3_keys v3_reads v3_watches leases",
    client_shares=(0.1,),
    fault_shares=(0, 0.1),
    action_shares=(0,),
)
_V2 = _V3._replace(
    numbers=_V3.numbers | {"size": (1, 1, 3), "snapshot_count": (30, 100), "request_ms": (20,)},
    always="v2_keys v2_watches v2_past_events v2_accounts vard_requests key_history kill",
    client_shares=(0,),
)
_PERMISSIONS = Focus(
    _ALONE
    | _BUSY
    | {"size": (1, 1, 3), "burst": (16,), "routine_ms": (600,), "token_seconds": (1, 1, 300)}
    | {
        "duration_percent": (25,),
        "request_ms": (6,),
        "keys": (3, 8),
        "quota_bytes": (0,),
        "value_bytes": (10,),
    },
    "accounts v3_keys v3_watches leases maintenance administration idle_tokens kill",
    client_shares=(0.1,),
    fault_shares=(0, 0.1),
)
_LEASES = Focus(
    _ALONE | {"size": (3,), "fault_ms": (2000,), "burst": (4, 8), "routine_ms": (300,)},
    "leases lease_holders keepalive_streams locks observers"
    " pause_leader isolate_leader hang_leader_disk move_leader",
    client_shares=(0, 0.1),
)
_SNAPSHOTS = Focus(
    _ALONE
    | {"size": (3,), "snapshot_count": (10, 30), "catch_up_entries": (1,)}
    | {"duration_percent": (45,), "downtime_ms": (200,), "burst": (8,), "election_ms": (500,)}
    | {"request_ms": (15, 25), "early_faults": (0,), "fault_ms": (400,)},
    "v3_keys v3_reads v3_watches v2_keys v2_watches v2_past_events leases compactions"
    " outrun_follower",
    client_shares=(0, 0.15),
    fault_shares=(0, 0, 0.05),
    action_shares=(0,),
)
_CONFLICTS = Focus(
    _ALONE
    | {"size": (3,), "append_bytes": (100,), "snapshot_count": (100_000,), "election_ms": (500,)}
    | {"burst": (16,), "request_ms": (50,), "fault_ms": (300,), "downtime_ms": (50,)}
    | {"duration_percent": (50,), "early_faults": (0,), "quota_bytes": (0,)},
    "v2_keys v3_keys depose_leader",
    client_shares=(0,),
    fault_shares=(0,),
    action_shares=(0,),
)
_REPAIRS = Focus(
    _ALONE | _QUIET | {"size": (2, 3, 3, 3, 5), "action_ms": (300, 700), "routine_ms": (300,)},
    client_shares=(0, 0.1),
    action_shares=(0.3, 0.8),
)
_OLD_DISKS = _REPAIRS._replace(
    numbers=_REPAIRS.numbers | {"size": (3,), "early_faults": (0,), "duration_percent": (70,)},
    always="v3_keys v3_reads return_old_disk wipe_disk start_copy",
    fault_shares=(0, 0.1),
    action_shares=(0,),
)
_FORKS = _REPAIRS._replace(
    numbers=_REPAIRS.numbers
    | {"size": (1, 3, 3), "backup_minutes": (0, 60), "catch_up_entries": (10, 5000, 5000)},
    always="restart_all v3_reads",
    fault_shares=(0, 0, 0.15),
    action_shares=(0, 0.15),
    fork_shares=(0.4, 0.8),
)
_LONE_FORKS = _FORKS._replace(
    numbers=_FORKS.numbers | {"size": (1,), "backup_minutes": (60,), "early_faults": (0,)},
    always="lose_all_disks delete_open_files",
    fault_shares=(0,),
    action_shares=(0,),
    fork_shares=(0, 0.3),
)
_BACKUPS = Focus(
    _QUIET
    | {"size": (1, 1, 3), "standby_size": (0,), "backup_minutes": (0.05, 0.05, 60)}
    | {"drill_ms": (600,), "downtime_ms": (200,), "skew_percent": (0,), "fault_ms": (2000,)}
    | {"duration_percent": (70,)},
    "v3_keys v3_reads v2_keys leases copy_drill kill",
    fault_shares=(0, 0.1),
    fork_shares=(0, 0, 0.3),
)
_CONTINUOUS_BACKUPS = _BACKUPS._replace(numbers=_BACKUPS.numbers | {"continuous": (1,)})
_SINGLE_BACKUPS = _BACKUPS._replace(
    numbers=_BACKUPS.numbers | {"continuous": (0,), "backup_minutes": (0.02,)}
)
_SALVAGES = Focus(
    _ALONE
    | _QUIET
    | {"size": (1,), "old_directories": (1,), "snapshot_count": (30, 100, 100_000)}
    | {"drill_ms": (400,), "duration_percent": (40,), "early_faults": (0,), "quota_bytes": (0,)}
    | {"budget_percent": (30, 60, 90)},
    "v3_keys v2_keys leases salvage_drill wal_drill power_cut",
    client_shares=(0.1,),
    fault_shares=(0,),
)
_STANDBY = (
    _QUIET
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
    _ALONE
    | _QUIET
    | {"size": (1, 1, 3), "action_ms": (200,), "routine_ms": (2000,)}
    | {"duration_percent": (60,)},
    "v3_keys v3_reads leases accounts hand_back",
    client_shares=(0,),
    fault_shares=(0, 0, 0.15),
    action_shares=(0,),
)
_SLOW_DISKS = Focus(
    _ALONE
    | {"size": (3, 3, 3, 5), "snapshot_count": (10, 30), "fault_ms": (700, 1500)}
    | {"burst": (4, 8), "request_ms": (40, 80), "routine_ms": (300,), "duration_percent": (70,)},
    "v3_keys v3_reads v2_keys v3_watches compactions hang_disk hang_leader_disk slow_disk",
    client_shares=(0.15,),
)
_CALM = Focus(
    {"calm": (1,), "size": (1, 3, 3), "duration_percent": (40,)},
    "v3_keys v3_reads v3_watches",
    client_shares=(0.6,),
)
_UPGRADES = Focus(
    {"mixed_releases": (1,), "size": (1, 3, 3), "burst": (4, 8), "duration_percent": (70,)},
    "v3_keys v3_reads",
    action_shares=(0.15, 0.3),
)

ANYTHING = Focus({}, "", (0.3, 0.6), (0.15, 0.3, 0.6), (0.15, 0.3, 0.6), (0, 0.3))

TURNS = (
    *(_V3, _FOLLOWING, _V2, _CONTINUOUS_BACKUPS, _SNAPSHOTS, _FORKS, _PERMISSIONS, _TAKEOVERS),
    *(_LEASES, _LOST_SOURCES, _SALVAGES, _HAND_BACKS, _HISTORIES, _FORCED_TAKEOVERS, _CALM),
    *(
        _SINGLE_BACKUPS,
        _SMALL_BUDGETS,
        _FOLLOWING,
        _REPAIRS,
        _FULL_STORES,
        _TAKEOVERS,
        _LOST_SOURCES,
    ),
    *(_UPGRADES, _CONTINUOUS_BACKUPS, _OLD_KINDS, _FORKS, _LONE_FORKS, ANYTHING, _OLD_DISKS),
    *(_SLOW_DISKS, _ALTERED_EVENTS, _CONFLICTS),
)
