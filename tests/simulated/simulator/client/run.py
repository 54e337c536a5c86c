"""Plays one seed: brief faults, then perhaps a lasting one, the recovery, and the checks."""

import asyncio
from functools import partial

from tests.simulated.simulator.client.holders import LOCK, Contender, ManyHolders
from tests.simulated.simulator.client.plan import Plan
from tests.simulated.simulator.client.readers import Mirror, QuietWatcher, Watcher
from tests.simulated.simulator.client.scene import DATA, QUIET, Scene
from tests.simulated.simulator.client.writers import Keeper, Writer
from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.run import play_case
from tests.simulated.simulator.members.script import Case, until

NAME = "client"

FAULT_SECONDS = 25
RECOVERY_SECONDS = 40
"""The manual states this time. A dead holder's key may block a lock for its TTL in addition."""

BALANCER_SECONDS = 40
"""A balancer may choose the failed member several times in a row, and each costs a timeout."""

SAMPLE_SECONDS = 0.05
MAX_EVENTS = 300_000
"""A run with more has a client that spins. Most need a sixth of that."""

_APPLICATIONS = {
    "writer": Writer,
    "watcher": Watcher,
    "quiet_watcher": QuietWatcher,
    "mirror": Mirror,
    "contender": Contender,
    "keeper": Keeper,
    "many_holders": ManyHolders,
}

_MEMBERS = (
    "members:size=3,kill,budget_percent=0,skew_percent=0,slice_ms=0,election_ms=1000,pre_vote=1,"
    "auto_rejoin=0,downtime_ms=2000,history_bytes=0,append_bytes=80000"
)


def run_client(profile, seed, *, full_trace=False):
    """Returns a RunResult. Raises SimulationFailed."""
    plan = Plan(profile, seed)
    members = f"{_MEMBERS},mixed_releases={plan.last_release}"
    if plan.is_calm:
        members += ",v2_events=1000"
    case = Case(f"{NAME}.{profile}", partial(_play, plan), members)
    return play_case(case, seed, max_events=MAX_EVENTS, full_trace=full_trace)


async def _play(plan, script):
    world = script.world
    world.system.trace("all", f"the plan is {NAME}:{plan}")
    scene = Scene(world, plan)
    await scene.start()
    clients = {process: scene.new_client() for process in scene.processes}
    applications = _create_applications(scene, clients, script.rng)
    tasks = [world.spawn(each.run(), each.process) for each in applications]
    sampling = world.spawn(_sample(applications))
    if plan.compaction:
        world.spawn(scene.compact_regularly())
    await _inject_faults(scene, script.rng)
    await world.site.until_serving()
    host = script.rng.choice(scene.hosts)
    world.system.trace("all", f"faults end, and {host.name} {plan.lasting_fault.__name__}")
    plan.lasting_fault(scene, host)
    await _check_recovery(scene, applications)
    sampling.cancel()
    await _check_end(scene, tasks, clients)
    for application in applications:
        application.check()


def _create_applications(scene, clients, rng):
    """The applications of a machine share one client."""
    applications = []
    for name in scene.plan.applications:
        application_class = _APPLICATIONS[name]
        first = rng.randrange(len(scene.processes))
        for number in range(application_class.instances):
            process = scene.processes[(first + number) % len(scene.processes)]
            arguments = (scene, f"{name}{number}", process, clients[process])
            applications.append(application_class(*arguments))
    return applications


async def _sample(applications):
    while True:
        await asyncio.sleep(SAMPLE_SECONDS)
        for application in applications:
            application.sample()


async def _inject_faults(scene, rng):
    """Returns when the last brief fault has ended."""
    world = scene.world
    plan = scene.plan
    revoking = plan.revocations and world.spawn(scene.revoke_locks(LOCK, rng))
    end = scene.seconds + FAULT_SECONDS
    faults = []
    while scene.seconds < end:
        await asyncio.sleep(rng.uniform(0, 2 * plan.fault_ms / 1000))
        if plan.faults:
            fault = rng.choice(plan.faults)
            host = rng.choice(scene.hosts)
            world.system.trace("nemesis", f"{fault.__name__} at {host.name}")
            world.count(fault.__name__)
            faults.append(world.spawn(fault(scene, host, rng)))
    await asyncio.gather(*faults)
    if revoking:
        revoking.cancel()
    scene.has_faults = False
    for canceller in scene.cancellers.values():
        canceller.is_active = False


def _time_limit(plan):
    return RECOVERY_SECONDS + (BALANCER_SECONDS if plan.balancer else 0)


async def _check_recovery(scene, applications):
    """Requires that every application sees a change that comes after the last fault began."""
    since = scene.seconds
    scene.world.spawn(_write_rarely(scene))
    waiting = list(applications)

    def have_recovered():
        waiting[:] = [each for each in waiting if not each.has_recovered(since)]
        return not waiting

    await until(
        have_recovered,
        "recovery",
        seconds=_time_limit(scene.plan) + scene.plan.ttl * ("contender" in scene.plan.applications),
        describe=lambda: [each.name for each in waiting],
        poll_seconds=0.5,
    )
    scene.world.count(f"recovery within {-(-int(scene.seconds - since + 1) // 10) * 10} s")


async def _write_rarely(scene):
    """Changes the quiet keys once, or again where the manual says that a watch needs that."""
    for prefix in (QUIET, DATA):
        await scene.write(f"{prefix}last")
    has_short_history = scene.plan.compaction or scene.world.choices.v2_events < 1000
    while scene.plan.balancer and has_short_history:
        await asyncio.sleep(5)
        await scene.write(f"{QUIET}last")


async def _check_end(scene, tasks, clients):
    """Cancels the applications, and requires that they leave no key, task or connection."""
    world = scene.world
    world.system.trace("all", "the applications end")
    for task in tasks:
        task.get_loop().call_soon(task.cancel)

    def leftovers():
        running = [task for process in clients for task in process.tasks if not task.done()]
        keys = [key for key in scene.history.latest if not key.startswith((DATA, QUIET))]
        return [*(task.get_coro().__qualname__ for task in running), *keys]

    await until(
        lambda: not leftovers(),
        "nothing_stays",
        seconds=_time_limit(scene.plan) + scene.plan.ttl,
        describe=leftovers,
        poll_seconds=0.5,
    )
    for process, client in clients.items():
        world.spawn(client.close(), process)
    await asyncio.sleep(0.5)
    connections = [each for each in world.system.network.connections if each.process in clients]
    require(not connections, "nothing_stays", f"{len(connections)} connections are open")
