"""Runs that follow a script, for situations that random actions reach too rarely.

A script knows what has happened to each disk and each backup, so it expects exact outcomes, also
where a member or a command must refuse. The seed still chooses the schedule, the budgets, the
members' roles, the writes and the damage.
"""

from tests.simulation.members.scenarios.backup_commands import backup_commands
from tests.simulation.members.scenarios.continuous_upkeep import continuous_upkeep
from tests.simulation.members.scenarios.damaged_directories import damaged_directories
from tests.simulation.members.scenarios.damaged_timelines import damaged_timelines
from tests.simulation.members.scenarios.forked_backups import forked_backups
from tests.simulation.members.scenarios.old_databases import old_databases
from tests.simulation.members.scenarios.scheduled_upkeep import scheduled_upkeep
from tests.simulation.members.scenarios.starts import scripted_starts

SCENARIOS = (
    scripted_starts,
    continuous_upkeep,
    scheduled_upkeep,
    damaged_timelines,
    forked_backups,
    backup_commands,
    damaged_directories,
    old_databases,
)
