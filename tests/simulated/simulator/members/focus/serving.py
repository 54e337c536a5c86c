"""Runs about a cluster's responses and its stored data."""

from tests.simulated.simulator.members.focus.base import ALONE, ANYTHING, BUSY, Focus

_V3 = Focus(
    ALONE
    | BUSY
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
    ALONE
    | {"size": (1, 1, 3), "quota_bytes": (300_000,), "quota_alarm": (0,), "burst": (4,)}
    | {"request_ms": (10, 20), "duration_percent": (50,), "early_faults": (0,)},
    "v3_keys v3_reads v3_watches leases",
    client_shares=(0.1,),
    fault_shares=(0, 0.1),
    action_shares=(0,),
)
_ALARMS = _FULL_STORES._replace(
    numbers=_FULL_STORES.numbers | {"quota_alarm": (1,), "duration_percent": (20,)}
)
_V2 = _V3._replace(
    numbers=_V3.numbers | {"size": (1, 1, 3), "snapshot_count": (30, 100), "request_ms": (20,)},
    always="v2_keys v2_watches v2_past_events v2_accounts vard_requests key_history kill",
    client_shares=(0,),
)
_PERMISSIONS = Focus(
    ALONE
    | BUSY
    | {"size": (1, 1, 3), "burst": (16,), "routine_ms": (600,), "token_seconds": (1, 1, 300)}
    | {
        "duration_percent": (25,),
        "request_ms": (6,),
        "keys": (3, 8),
        "quota_bytes": (0,),
        "value_bytes": (10,),
        "budget_percent": (30, 60),
    },
    "accounts v3_keys v3_watches leases maintenance administration idle_tokens kill",
    client_shares=(0.1,),
    fault_shares=(0, 0.1),
)
_LEASES = Focus(
    ALONE | {"size": (3,), "fault_ms": (2000,), "burst": (4, 8), "routine_ms": (300,)},
    "leases lease_holders keepalive_streams locks observers"
    " pause_leader isolate_leader hang_leader_disk move_leader",
    client_shares=(0, 0.1),
)
_AT_ELECTIONS = Focus(
    ALONE
    | {"size": (3,), "election_ms": (500,), "downtime_ms": (50,), "value_bytes": (10,)}
    | {"budget_percent": (0, 10), "early_faults": (0,), "quota_bytes": (0,)},
    client_shares=(0,),
    fault_shares=(0, 0, 0.1),
    action_shares=(0,),
    routine_shares=(0,),
)
_LATE_ELECTIONS = "changing_latency outdate_leader" + 4 * " transfer_with_late_replies"
"""Only one fault with late messages runs at a time, and a transfer takes a quarter of the time."""
_READS_AT_ELECTIONS = _AT_ELECTIONS._replace(
    numbers=_AT_ELECTIONS.numbers
    | {"fault_ms": (100,), "request_ms": (30,), "burst": (1, 2)}
    # With a small window, a follower whose replies lag does not catch up in time to be elected.
    | {"append_bytes": (80_000,), "priorities": (0,)}
    # While it waits for a snapshot, a follower gets read indexes beyond its log.
    | {"snapshot_count": (10, 30), "catch_up_entries": (1, 10)},
    always=f"reads_at_elections steady_reads {_LATE_ELECTIONS} transfer_and_back late_connections"
    " restart_with_late_requests",
)
_READS_ON_FIVE_MEMBERS = _READS_AT_ELECTIONS._replace(
    numbers=_READS_AT_ELECTIONS.numbers | {"size": (5,), "duration_percent": (70,)},
    always=f"reads_at_elections steady_reads {_LATE_ELECTIONS}",
)
_LEASES_AT_ELECTIONS = _AT_ELECTIONS._replace(
    numbers=_AT_ELECTIONS.numbers
    | {"fault_ms": (1500,), "request_ms": (60,), "burst": (16,)}
    | {"skew_percent": (0, 2), "duration_percent": (200,), "always_checkpoints": (1,)},
    always="renewals_at_elections abandoned_leases outdate_leader transfer_with_late_replies"
    " transfer_and_back",
)
_SNAPSHOTS = Focus(
    ALONE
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
    ALONE
    | {"size": (3,), "append_bytes": (100,), "snapshot_count": (100_000,), "election_ms": (500,)}
    | {"burst": (16,), "request_ms": (50,), "fault_ms": (300,), "downtime_ms": (50,)}
    | {"duration_percent": (50,), "early_faults": (0,), "quota_bytes": (0,)},
    "v2_keys v3_keys depose_leader",
    client_shares=(0,),
    fault_shares=(0,),
    action_shares=(0,),
)
_SLOW_DISKS = Focus(
    ALONE
    | {"size": (3, 3, 3, 5), "snapshot_count": (10, 30, 100_000), "fault_ms": (400, 700)}
    | {"burst": (4, 8), "request_ms": (40, 80), "routine_ms": (300,), "duration_percent": (70,)},
    "v3_keys v3_reads v2_keys v3_watches compactions hang_disk hang_leader_disk slow_disk"
    " terminate power_cut",
    client_shares=(0.15,),
)
_CALM = Focus(
    {"calm": (1,), "size": (1, 3, 3), "duration_percent": (40,), "varied_calls": (0,)},
    "v3_keys v3_reads v3_watches",
    client_shares=(0.6,),
)
_UPGRADES = Focus(
    {"mixed_releases": (1,), "size": (1, 3, 3), "burst": (4, 8), "duration_percent": (70,)},
    "v3_keys v3_reads",
    action_shares=(0.15, 0.3),
)

TURNS = (
    *(_V3, _V2, _SNAPSHOTS, _PERMISSIONS, _LEASES, _HISTORIES, _CALM),
    *(_SMALL_BUDGETS, _FULL_STORES, _UPGRADES, _OLD_KINDS, ANYTHING, _SLOW_DISKS, _CONFLICTS),
    *(_ALARMS, _LEASES_AT_ELECTIONS),
)

READ_TURNS = 2 * (_READS_AT_ELECTIONS, _READS_ON_FIVE_MEMBERS)
"""Hardly any other run has two leaders at once, so even a part of the cycle needs both sizes."""
