"""The scripts that give each case a new cluster: one for starts, and one for backups."""

from tests.simulated.simulator.members.scenarios.cluster import Cluster
from tests.simulated.simulator.members.scenarios.disks import make_disks
from tests.simulated.simulator.members.scenarios.locations import Locations
from tests.simulated.simulator.members.script import Script

_UNRELATED_INTERVALS = (
    "_replica.maintenance.free_space.CHECK_INTERVAL_SECONDS",
    "_history.erasure.POLL_SECONDS",
    "_replica.maintenance.indexing.CHECK_INTERVAL_SECONDS",
    "_api.v3.backend.backend.TICK_INTERVAL_SECONDS",
    "_api.v3.leases.lessor.LEASE_CHECK_INTERVAL_SECONDS",
    "_api.common.accounting.recorder.TICK_INTERVAL_SECONDS",
)
"""The scripts mostly wait, and these jobs would take much of their processor time."""


class Scenario(Script):
    """Stops all machines after each case, so that the next cluster can have the same addresses."""

    async def set_up(self):
        for name in _UNRELATED_INTERVALS:
            self.world.patch.setattr(f"vard_http.{name}", 10)

    def new_arguments(self):
        """Returns the arguments of the next case, of which the first is its cluster."""
        raise NotImplementedError

    async def run_case(self, case):
        await case.function(*self.new_arguments())
        for machine in self.world.machines:
            machine.stop()


class StartScenario(Scenario):
    """Gives a case three members that are down, the disks of an earlier cluster, and the `rng`.

    Unless a case sets --auto-rejoin, it must end in the same way with and without.
    """

    async def set_up(self):
        self._disks = await make_disks(self.world)
        await super().set_up()

    def new_arguments(self):
        cluster = Cluster(self.world, 3, auto_rejoin=self.rng.choice((True, False)))
        self.rng.shuffle(cluster.hosts)
        return cluster, self._disks, self.rng


class BackupScenario(Scenario):
    """Gives a case a single member that is down, the backup locations, and the `rng`."""

    async def set_up(self):
        self._locations = Locations(self.world, self.rng)
        await super().set_up()

    def new_arguments(self):
        cluster = Cluster(self.world, 1, heartbeat_interval=1000, election_timeout=5000)
        return cluster, self._locations, self.rng
