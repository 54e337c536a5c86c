"""Scripted cases about starts, backups, restores and salvage, each on a cluster of its own.

A case knows what has happened to each disk and each backup, so it expects exact outcomes, also
where a member or a command must refuse. The seed still chooses the schedule, the members' roles,
the writes and the damage.

`scenario` has the scripts. `cluster`, `disks`, `locations`, `timelines` and `s3` have what the
cases work on. Each other module is a suite.
"""

from tests.simulated.simulator.members.scenarios import (
    backup_commands,
    continuous_upkeep,
    damaged_directories,
    damaged_timelines,
    forced_starts,
    forked_backups,
    old_databases,
    scheduled_upkeep,
    starts_with_data,
    starts_without_data,
)

CASES = (
    *starts_without_data.CASES,
    *starts_with_data.CASES,
    *forced_starts.CASES,
    *continuous_upkeep.CASES,
    *scheduled_upkeep.CASES,
    *damaged_timelines.CASES,
    *forked_backups.CASES,
    *backup_commands.CASES,
    *damaged_directories.CASES,
    *old_databases.CASES,
)
