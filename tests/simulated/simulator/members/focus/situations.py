"""Runs that play the suites in `situations`, with the budgets that make their states occur."""

from tests.simulated.simulator.members.focus.base import ALONE, NEVER_MS, Focus

_SCRIPT = Focus(
    ALONE
    | {"size": (3,), "election_ms": (500,), "duration_percent": (0,), "request_ms": (NEVER_MS,)}
    | {"early_faults": (0,), "quota_bytes": (0,), "retained_revisions": (0,), "priorities": (0,)}
    | {"skew_percent": (0,), "downtime_ms": (50,), "keys": (8,), "value_bytes": (10, 300)}
    | {"budget_percent": (0, 10, 30), "checked_commits": (0,), "unstable_bytes": (16 << 20,)},
    client_shares=(0,),
    fault_shares=(0,),
    action_shares=(0,),
    routine_shares=(0,),
    flags={"auto-compaction-retention": "0s", "corrupt-check-time": "0s"},
)


def _script(names, budgets=(), flags=(), **numbers):
    return _SCRIPT._replace(
        numbers=_SCRIPT.numbers | numbers,
        always=names,
        flags=_SCRIPT.flags | dict(flags),
        budgets=dict(budgets),
    )


_SMALL_CACHE = {"CACHE_BYTES": (1, 500), "FLUSH_THRESHOLD_ROWS": (1, 4)}
_SLICED_WRITES = {
    "WORK_BUDGET_KEYS": (0, 2),
    "LARGE_TXN_OPERATIONS": (4, 4, 1024),
    "SLICE_KEYS": (1, 3),
    "DELETE_SLICE_KEYS": (1, 3),
    "_COMMIT_SLICE_ROWS": (1, 3),
    "_PART_OPERATIONS": (2, 4),
}
_SLICED_READS = {
    "MAX_RUN_SECONDS": (-1,),
    "KEYS_PER_SLICE": (1, 3),
    "_SHORT_RANGE_KEYS": (2, 16),
    "SMALL_RESPONSE_BYTES": (1000,),
    "BATCH_ROWS": (1, 3),
    "PART_BYTES": (1000,),
}
_SMALL_CHUNKS = {
    "SNAPSHOT_CHUNK_BYTES": (500,),
    "_CHUNK_BYTES": (500,),
    "MIN_WRITTEN_CHUNK_BYTES": (250,),
}

_LAGGING_MEMBERS = _script("lagging_members", append_bytes=(100, 1000))
_INSTALLED_SNAPSHOTS = _script(
    "installed_snapshots",
    _SMALL_CHUNKS | _SLICED_WRITES | {"RETAINED_LOG_BYTES": (1,), "LARGE_TXN_OPERATIONS": (4,)},
    snapshot_count=(10,),
    catch_up_entries=(1,),
    v2_events=(10,),
    append_bytes=(100,),
    slice_ms=(0,),
)
_LEASE_RACES = _script(
    "lease_races lock_queues",
    {"FLUSH_THRESHOLD_ROWS": (1,)},
    flags={"experimental-enable-lease-checkpoint": "true"},
    budget_percent=(0,),
    append_bytes=(1000,),
    snapshot_count=(100_000,),
)
_ACCOUNTS = _script(
    "full_disks changing_permissions",
    {"_SMALL_LEASE_KEYS": (1,), "LARGE_TXN_OPERATIONS": (6,), "FLUSH_THRESHOLD_ROWS": (1,)},
    size=(1,),
    keys=(3, 8),
    token_seconds=(2,),
)
_SLICES = _script(
    "sliced_requests late_watchers",
    _SMALL_CACHE
    | _SMALL_CHUNKS
    | _SLICED_WRITES
    | _SLICED_READS
    | {"MAX_BUFFERED_ROWS": (3, 3, 1000)},
    size=(1,),
    keys=(12,),
    slice_ms=(1,),
    varied_calls=(1,),
    history_bytes=(0, 0, 20_000),
    budget_percent=(10, 30, 60),
)
_STORED_DATA = _script(
    "v2_sequences stored_indexes full_disks",
    _SMALL_CACHE
    | _SMALL_CHUNKS
    | {"RECENT_ROWS": (0, 5), "SEGMENT_ROWS": (8,), "NODES_PER_SWEEP": (1,)}
    | {"_STALE_ENTRY_ALLOWANCE": (1,), "RENDER_SLICE_SECONDS": (-1,)},
    size=(1, 1, 3),
    history_bytes=(0, 5000, 20_000),
    v2_events=(10,),
    snapshot_count=(10, 30),
)
_CRASHES = _script(
    "crashes_at_each_moment",
    _SLICED_WRITES
    | {"FLUSH_THRESHOLD_ROWS": (1, 16, 512), "RETAINED_LOG_BYTES": (1,)}
    | {"SLICE_ROWS": (3, 3, 4096), "MIN_SLICE_ROWS": (1,)},
    size=(1,),
    snapshot_count=(10,),
    catch_up_entries=(1,),
    slice_ms=(0, 1),
    checked_commits=(20,),
)
_RESTORES = _script(
    "exact_restores",
    backup_minutes=(60,),
    continuous=(1,),
    small_buffers=(0,),
    counts_as_large=(0,),
    drill_ms=(NEVER_MS,),
    snapshot_count=(100_000,),  # After a snapshot, a backup may have a gap.
    budget_percent=(0,),
)

TURNS = (
    *(_LAGGING_MEMBERS, _SLICES, _INSTALLED_SNAPSHOTS, _CRASHES, _LEASE_RACES, _STORED_DATA),
    *(_ACCOUNTS, _RESTORES),
    *(_LAGGING_MEMBERS, _SLICES, _INSTALLED_SNAPSHOTS, _CRASHES, _LEASE_RACES, _STORED_DATA),
)
"""Those with races, which half of the seeds miss, come twice."""
