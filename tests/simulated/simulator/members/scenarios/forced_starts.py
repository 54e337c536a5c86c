"""Gives --force-new-cluster where it must act, and where it must be ignored."""

import asyncio

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.commands import new_path, run_command
from tests.simulated.simulator.members.scenarios.cluster import Cluster, retaining_entries
from tests.simulated.simulator.members.scenarios.disks import NOTES, require_kept
from tests.simulated.simulator.members.scenarios.scenario import StartScenario
from tests.simulated.simulator.members.script import suite

_LEFT_SET = "because it acts once"
_HAS_QUORUM = "because the cluster has a quorum"


async def _require_forced(cluster, host, data, old_incarnation):
    """Returns its data after a further write."""
    await host.serves()
    data |= await cluster.write(host)
    await cluster.serves(data, [host])
    replica = host.replica
    require(
        replica.incarnation_id != old_incarnation,
        "histories_never_mix",
        f"{host.name} is not forced",
    )
    listed = {each.id: each.learner for each in replica.cluster.members.values()}
    require(listed == {replica.me: False}, "roles_agree", listed)
    return data


async def _require_ignored(host, reason, incarnation):
    await host.warns(reason)
    await asyncio.sleep(0.1)
    require(host.replica.incarnation_id == incarnation, "one_time_flags_act_once", host.name)


async def _is_needless(cluster, disks, rng):
    """The others have a quorum, but respond only after a while. Later the flag is just left set."""
    host, *others = cluster.hosts
    _, data, incarnation = disks.current
    cluster.boot(disks.current.images, others)
    with cluster.cut_off(host):
        image = disks.current.images[host.name]
        without_notes = {name: content for name, content in image.items() if name != NOTES}
        host.boot(without_notes, auto_rejoin=False, force_new_cluster=True)
        await asyncio.sleep(2.2)
    await _require_ignored(host, _HAS_QUORUM, incarnation)
    await cluster.serves(data)
    cluster.stop()
    host.boot()
    await _require_ignored(host, _LEFT_SET, incarnation)
    host.boot(force_new_cluster=None)
    await host.warns("listening for peers")
    host.boot(force_new_cluster=True)
    await _require_forced(cluster, host, data, incarnation)


async def _others_have_no_leader_yet(cluster, disks, rng):
    host, *others = cluster.hosts
    cluster.set(election_timeout=20_000, initial_election_tick_advance=False)
    cluster.boot(disks.current.images, others)
    await asyncio.sleep(0.2)
    host.boot(disks.current.images[host.name], force_new_cluster=True)
    await _require_ignored(host, _HAS_QUORUM, disks.current.incarnation)


async def _supersedes_the_others(cluster, disks, rng):
    """They are a majority, and must stay down even while the forced member is."""
    forced, running, stopped = cluster.hosts
    images, data, incarnation = disks.current
    running.boot(images[running.name])
    await asyncio.sleep(0.1)
    forced.boot(images[forced.name], force_new_cluster=True)
    await _require_forced(cluster, forced, data, incarnation)
    stopped.boot(images[stopped.name])
    for host in (running, stopped):
        await host.exits("which has removed this member")
    forced.stop()
    cluster.boot(hosts=[running, stopped])
    for host in (running, stopped):
        await host.exits(f"delete {NOTES}")
        require_kept(host)
        (host.directory / NOTES).unlink()
    cluster.boot(hosts=[running, stopped])
    await cluster.serves(data, [running, stopped])


async def _another_is_cut_off(cluster, disks, rng):
    """That one then learns of its removal, but must not be told to delete its data."""
    _, data, incarnation = disks.current
    forced, absent, _ = cluster.hosts
    cluster.boot(disks.current.images, [forced, absent])
    await cluster.serves(data, [forced, absent])
    with cluster.cut_off(absent):
        forced.boot(force_new_cluster=True)
        await _require_forced(cluster, forced, data, incarnation)
    await absent.exits("which has removed this member", may_serve=True)


async def _is_a_copy(cluster, disks, rng):
    """The original is running at first, and then down."""
    cluster.boot(disks.current.images)
    _, data, incarnation = disks.current
    await cluster.serves(data)
    original = cluster.follower
    clone = cluster.clone(original)
    for _ in range(2):
        clone.boot(disks.current.images[original.name], force_new_cluster=True)
        await _require_forced(cluster, clone, data, incarnation)
        original.stop()
    await cluster.serves(data, [host for host in cluster.hosts if host is not original])


async def _is_a_copy_of_a_single_member(cluster, disks, rng):
    """The original has the flag left set, and the copy inherits the note of that."""
    original = cluster.hosts[0]
    images, data, incarnation = disks.current
    original.boot(images[original.name], force_new_cluster=True)
    data = await _require_forced(cluster, original, data, incarnation)
    incarnation = original.replica.incarnation_id
    image = original.image
    original.boot()
    await _require_ignored(original, _LEFT_SET, incarnation)
    clone = cluster.clone(original)
    clone.boot(image, force_new_cluster=True)
    await _require_forced(cluster, clone, data, incarnation)
    original.stop()
    clone.boot(image, force_new_cluster=True)
    await _require_forced(cluster, clone, data, incarnation)
    with cluster.cut_off(original):
        own = {"initial_advertise_peer_urls": clone.peer_url}
        clone.boot(image, force_new_cluster=True, **own)
        await _require_forced(cluster, clone, data, incarnation)


async def _single_member(world, **flags):
    cluster = Cluster(world, 1, auto_rejoin=False, **flags)
    cluster.boot()
    await cluster.serves(set())
    return cluster, cluster.hosts[0]


async def _is_a_learner(cluster, disks, rng):
    """It does not know yet that the last write is committed."""
    cluster, voter = await _single_member(cluster.world)
    incarnation = voter.replica.incarnation_id
    learner = await cluster.grow(learner=True)
    await learner.serves()
    data = await cluster.write(voter) | await cluster.write(voter, api=2)
    await asyncio.sleep(0.1)
    voter.stop()
    learner.boot(force_new_cluster=True)
    await _require_forced(cluster, learner, data, incarnation)


async def _has_only_a_snapshot(cluster, disks, rng):
    """Its v3 rows are ahead of its log, and must not hide the new writes at those indexes."""
    with retaining_entries(1):
        cluster, voter = await _single_member(cluster.world)
        incarnation = voter.replica.incarnation_id
        learner = await cluster.grow(learner=True)
        learner.stop()
        voter.boot(snapshot_count=8)
        await voter.serves()
    data = frozenset()
    while "snapshot taken" not in voter.events:
        data |= await cluster.write(voter)
    await asyncio.sleep(0.2)
    for _ in range(5):
        data |= await cluster.write(voter)
    learner.fatal_event = "snapshot installed"
    learner.boot()
    await learner.exits("")
    voter.stop()
    image = learner.image
    backup = new_path(cluster.world)
    run_command("backup", "--data-dir", learner.directory, backup)
    cluster.hosts.remove(voter)
    cluster.configure("new")
    cluster.restore(learner, backup)
    learner.boot()
    await _require_forced(cluster, learner, data, incarnation)
    learner.boot(image, force_new_cluster=True)
    await _require_forced(cluster, learner, data, incarnation)


CASES = suite(
    "forced_starts",
    StartScenario,
    (
        _is_needless,
        _others_have_no_leader_yet,
        _supersedes_the_others,
        _another_is_cut_off,
        _is_a_copy,
        _is_a_copy_of_a_single_member,
        _is_a_learner,
        _has_only_a_snapshot,
    ),
)
