"""Injects faults into processes, disks, clocks and the network, and changes members."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from tests.simulation.durability import require
from tests.simulation.network import Conditions
from tests.simulation.nodes.host import CRASH_POINTS, Host
from tests.simulation.nodes.loop import SECOND
from tests.simulation.nodes.rejoin import EmptyMachine
from vard_http.replica import MembershipError

if TYPE_CHECKING:
    from tests.simulation.nodes.world import World

MILLISECOND: Final = 1_000  # in microseconds
MAX_HOSTS: Final = 7
FAST_WRITE_TIMES: Final = (150, 250, 400)
"""Each disk write takes one of these times, in microseconds."""
SLOW_WRITE_TIMES: Final = (2_000, 8_000, 30_000)
STUCK_WRITE_TIMES: Final = (300, 900_000)

FAULT_EFFECTS: Final = {
    "kill": "its memory is lost, but its acknowledgements must hold",
    "kill_leader": "the others must elect a leader that has every acknowledged entry",
    "kill_all": "only the data on disk survives",
    "stop": "a leader transfers its leadership first",
    "crash_within": "a Ready cycle is interrupted",
    "power_cut_within": "a Ready cycle is interrupted, and unsynced writes may be lost",
    "power_cut_all": "only synced writes are certain to survive",
    "write_error": "the disk's content is unknown, so the member must send nothing more",
    "lose_disk": "it has forgotten its votes and entries, and must come back under a new ID",
    "slow_disk": "other events overtake the member's writes",
    "stuck_disk": "a leader that cannot write must lose its leadership",
    "small_quota": "writes are rejected before they are proposed, and accepted again later",
    "stall": "the timers of other members expire meanwhile",
    "stall_leader": "it resumes and still considers itself the leader",
    "pause_leader": "it resumes with stale deadlines for leases that were renewed elsewhere",
    "hang_leader_disk": "it still serves clients, and must not confirm their keepalives",
    "split": "at most one side may make progress",
    "isolate": "it must not depose the leader when it returns",
    "isolate_leader": "it must stop serving linearizable reads",
    "one_way": "messages pass in only one direction",
    "heal": "members that lag catch up",
    "small_buffer": "its messages are dropped until a large one has been sent",
    "weather": "loss and delay change, and messages are reordered",
    "wall_clock_jump": "the date must affect only expiry",
    "monotonic_jump": "leases end immediately, as after a suspend",
    "change": "the quorum changes during other faults",
}
"""The trace shows these explanations. Each key is the name of a method of Nemesis."""


class Nemesis:
    """Injects one of the profile's faults, chosen at random, each time it acts."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = Random()
        self._doomed: set[int] = set()
        """The members that have lost their disk, or whose removal has been requested."""
        self._has_lost_disks = False
        faults = world.profile.faults
        self._names = list(faults)
        self._weights = list(faults.values())

    def act(self, number: int, rng: Random) -> None:
        self._rng = rng
        name = rng.choices(self._names, self._weights)[0]
        self._world.schedule.count(name)
        self._world.trace("nemesis", name.replace("_", " "), FAULT_EFFECTS[name])
        getattr(self, name)()

    def _random_host(self) -> Host | None:
        return self._world.random_host(self._rng)

    def _leaders(self) -> list[Host]:
        up = self._world.up()
        return [host for host in up if host.replica is not None and host.replica.is_leader]

    def _sole_leader(self) -> list[Host]:
        """Returns no host while an old leader is stalled, so its successor can expire leases."""
        leaders = self._leaders()
        return leaders if len(leaders) == 1 else []

    # Machines

    def kill(self) -> None:
        if (host := self._random_host()) is not None:
            host.crash("at any time")

    def kill_leader(self) -> None:
        for host in self._leaders():
            host.crash("as the leader")

    def kill_all(self) -> None:
        for host in self._world.up():
            host.crash("with all others")

    def stop(self) -> None:
        if (host := self._random_host()) is not None and host.process is not None:
            host.process.loop.run_now(host.process.stop)

    def crash_within(self) -> None:
        if (host := self._random_host()) is not None and host.process is not None:
            host.process.crash_point = self._rng.choice(CRASH_POINTS)

    def power_cut_within(self) -> None:
        if (host := self._random_host()) is not None and host.process is not None:
            host.process.crash_point = self._rng.choice(CRASH_POINTS)
            host.process.power_cut = True

    def power_cut_all(self) -> None:
        for host in self._world.up():
            host.crash("with all others", power=True)

    def stall(self) -> None:
        if (host := self._random_host()) is not None and host.process is not None:
            host.process.stall(self._rng.randrange(1, 1200) * MILLISECOND)

    def stall_leader(self) -> None:
        for host in self._leaders():
            if host.process is not None:
                host.process.stall(self._rng.randrange(300, 1200) * MILLISECOND)

    def pause_leader(self) -> None:
        """Stalls the leader for longer than a lease's TTL."""
        for host in self._sole_leader():
            if host.process is not None:
                host.process.stall(self._rng.randrange(1000, 3000) * MILLISECOND)

    # Disks

    def hang_leader_disk(self) -> None:
        """Makes the leader's next write take longer than an election and a lease's TTL."""
        for host in self._sole_leader():
            host.write_times = (self._rng.randrange(2500, 5000) * MILLISECOND,)
            self._world.scheduler.after(
                100 * MILLISECOND, setattr, host, "write_times", FAST_WRITE_TIMES
            )

    def _can_spare(self, member: int) -> bool:
        """No repair is possible without a majority of intact voters."""
        world = self._world
        voters = {each.id for each in world.reference.machine.cluster.voters if each.name}
        intact = voters - self._doomed - {member}
        return 2 * len(intact) > len({each.urls for each in world.hosts.values()})

    def lose_disk(self) -> None:
        world = self._world
        host = self._random_host()
        if host is not None and host.replica.published.done() and self._can_spare(host.member):
            self._doomed.add(host.member)
            self._has_lost_disks = True
            EmptyMachine(world, host)
            # A repair outlasts the faults of a short run, so it gets an election of its own.
            if self._rng.random() < 0.5:
                world.scheduler.after(self._rng.randrange(1500) * MILLISECOND, self.kill_leader)

    def write_error(self) -> None:
        if (host := self._random_host()) is not None:
            host.disk_fails = True

    def slow_disk(self) -> None:
        self._set_write_times(SLOW_WRITE_TIMES)

    def stuck_disk(self) -> None:
        self._set_write_times(STUCK_WRITE_TIMES)

    def _set_write_times(self, times: tuple[int, ...]) -> None:
        """Makes each write of a random host take one of `times`, for a while."""
        if (host := self._random_host()) is not None:
            host.write_times = times
            duration = self._rng.randrange(200, 2000) * MILLISECOND
            self._world.scheduler.after(duration, setattr, host, "write_times", FAST_WRITE_TIMES)

    def small_quota(self) -> None:
        """Makes a member's quota reject all client writes for a while."""
        if (host := self._random_host()) is not None and host.replica is not None:
            quota = host.replica.quota
            quota.limit = 1
            quota.refresh()

            def lift() -> None:
                quota.limit = 0
                quota.refresh()
                require(not quota.alarm, "writes_resume", f"{host.name} still rejects writes")

            duration = self._rng.randrange(200, 2000) * MILLISECOND
            self._world.scheduler.after(duration, lift)

    # Clocks

    def wall_clock_jump(self) -> None:
        """Moves a wall clock forward or backward by up to ten seconds."""
        if (host := self._random_host()) is not None:
            jump = self._rng.randrange(-10 * SECOND, 10 * SECOND) * 1000
            host.clock.date += jump
            self._world.schedule.count("clock set back" if jump < 0 else "clock set forward")

    def monotonic_jump(self) -> None:
        """Moves both clocks of a host forward, as when a suspended machine resumes."""
        if (host := self._random_host()) is not None:
            host.clock.offset += self._rng.randrange(2 * SECOND)

    # The network

    def split(self) -> None:
        self._mostly_heal()
        members = list(self._world.hosts)
        self._rng.shuffle(members)
        cut = self._rng.randrange(len(members) + 1)
        self._world.network.block(members[:cut], members[cut:])
        self._world.network.block(members[cut:], members[:cut])

    def isolate(self) -> None:
        if (host := self._random_host()) is not None:
            self._isolate(host)

    def isolate_leader(self) -> None:
        self._mostly_heal()
        for host in self._leaders():
            self._isolate(host)

    def _isolate(self, host: Host) -> None:
        others = [member for member in self._world.hosts if member != host.member]
        self._world.network.block([host.member], others)
        self._world.network.block(others, [host.member])

    def one_way(self) -> None:
        members = list(self._world.hosts)
        source = self._rng.choice(members)
        target = self._rng.choice(members)
        self._world.network.block([source], members if self._rng.random() < 0.5 else [target])

    def heal(self) -> None:
        self._world.network.heal()

    def _mostly_heal(self) -> None:
        """Heals the network most of the time, so that partitions accumulate only occasionally."""
        if self._rng.random() < 0.7:
            self.heal()

    def small_buffer(self) -> None:
        """Makes a member drop messages for a while, whenever its previous ones are still unsent."""
        if (host := self._random_host()) is not None:
            host.byte_time = self._rng.choice((2, 20, 200))
            duration = self._rng.randrange(200, 2000) * MILLISECOND
            self._world.scheduler.after(duration, setattr, host, "byte_time", 0)

    def weather(self) -> None:
        """Changes the network's rates of loss and duplication, and its delay."""
        base = self._world.profile.conditions
        roll = self._rng.random()
        self._world.network.conditions = Conditions(
            base.loss * 2 * roll,
            base.duplication * 2 * roll,
            base.straggling,
            1 + int(40 * roll),
            base.straggler_delay,
        )

    # The operator

    def change(self) -> None:
        """Adds, promotes, removes or updates a member through a random host."""
        host = self._random_host()
        if host is None or host.process is None:
            return
        loop = host.process.loop
        loop.run_now(lambda: loop.create_task(self._change(host, self._rng)))

    async def _change(self, host: Host, rng: Random) -> None:
        replica = host.replica
        world = self._world
        if replica is None:
            return
        roll = rng.random()
        victim = rng.choice(list(world.hosts))
        try:
            if roll < 0.5 and len(world.hosts) < MAX_HOSTS:
                learner = roll < 0.25
                await replica.reconfiguration.add(world.new_urls(), learner=learner)
                world.schedule.count("learner added" if learner else "member added")
            elif roll < 0.65 and replica.learners:
                await replica.reconfiguration.promote(rng.choice(replica.learners))
                world.schedule.count("learner promoted")
            elif roll < 0.85 and (not self._has_lost_disks or self._can_spare(victim)):
                self._doomed.add(victim)
                await replica.reconfiguration.remove(victim)
                world.schedule.count("member removed")
            else:
                urls = world.hosts[victim].urls
                await replica.reconfiguration.update(victim, (*urls, "http://again:2380"))
                world.schedule.count("member updated")
        except MembershipError:
            world.schedule.count("change rejected")
