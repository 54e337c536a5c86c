"""Runs about backups, restores, forced starts and repairs."""

from tests.simulated.simulator.members.focus.base import ALONE, QUIET, Focus

_REPAIRS = Focus(
    ALONE
    | QUIET
    | {"size": (2, 3, 3, 3, 5), "action_ms": (300, 700), "routine_ms": (300,)}
    | {"duration_percent": (60,)},
    "return_old_disk wipe_disk",
    client_shares=(0, 0.1),
    action_shares=(0.15, 0.3, 0.8),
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
    numbers=_FORKS.numbers
    | {"size": (1,), "backup_minutes": (0.02, 60), "continuous": (0, 1), "early_faults": (0,)},
    always="lose_all_disks delete_open_files",
    fault_shares=(0,),
    action_shares=(0,),
    fork_shares=(0, 0.3),
)
_DELETED_FILES = _LONE_FORKS._replace(
    numbers=_LONE_FORKS.numbers | ALONE | {"duration_percent": (20,), "action_ms": (300,)},
    always="delete_open_files",
    fork_shares=(0,),
)
_BACKUPS = Focus(
    QUIET
    | {"size": (1, 1, 3), "standby_size": (0,), "backup_minutes": (0.05, 0.05, 60)}
    | {"drill_ms": (1200,), "downtime_ms": (200,), "skew_percent": (0,), "fault_ms": (2000,)}
    | {"duration_percent": (60,), "continuous": (1,)},
    "v3_keys v3_reads v2_keys leases copy_drill kill",
    fault_shares=(0, 0.1),
    fork_shares=(0, 0, 0.3),
)
_SALVAGES = Focus(
    ALONE
    | QUIET
    | {"size": (1,), "old_directories": (1,), "snapshot_count": (30, 100, 100_000)}
    | {"drill_ms": (800,), "duration_percent": (30,), "early_faults": (0,), "quota_bytes": (0,)}
    | {"budget_percent": (30, 60, 90)},
    "v3_keys v2_keys leases salvage_drill wal_drill power_cut",
    client_shares=(0.1,),
    fault_shares=(0,),
)

_SCRIPTED_STARTS = Focus(
    ALONE
    | {"skew_percent": (0,), "priorities": (0,), "small_buffers": (0,), "counts_as_large": (0,)}
    | {"budget_percent": (0,)}  # With a short log in memory, a backup would have more gaps.
    | {"catch_up_entries": (5000,)},  # A compacted log can hide that members have diverged.
    "starts_without_data starts_with_data forced_starts",
)
_SCRIPTED_RESTORES = _SCRIPTED_STARTS._replace(always="damaged_timelines forked_backups")
_SCRIPTED_UPKEEP = _SCRIPTED_STARTS._replace(
    always="continuous_upkeep scheduled_upkeep backup_commands damaged_directories old_databases"
)

TURNS = (
    *(_BACKUPS, _SCRIPTED_STARTS, _FORKS),
    *(_SALVAGES, _SCRIPTED_RESTORES, _REPAIRS),
    *(_LONE_FORKS, _SCRIPTED_UPKEEP, _DELETED_FILES),
)
