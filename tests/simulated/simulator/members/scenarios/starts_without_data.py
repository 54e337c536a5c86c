"""Starts members on empty and damaged directories, as in docs/internals/start.md."""

import asyncio
import shutil
from pathlib import Path

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.commands import new_path
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.scenarios.cluster import Cluster
from tests.simulated.simulator.members.scenarios.disks import (
    DATABASE,
    damaged,
    found_another,
    ignoring_silent_founders,
    require_kept,
)
from tests.simulated.simulator.members.scenarios.scenario import StartScenario
from tests.simulated.simulator.members.script import blocked_links, suite, until
from vard_http._protobuf import administration as admin

_BESIDE_BACKUPS = "what may be its own backup"


async def _founders_differ(cluster, disks, rng):
    cluster.set(auto_rejoin=True)
    cluster.hosts[0].set(initial_cluster_token="another")
    cluster.boot()
    await asyncio.gather(*(host.waits("the members differ") for host in cluster.hosts))


async def _lists_only_itself(cluster, disks, rng):
    a, b, _ = cluster.hosts
    b.boot(disks.current.images[b.name])
    a.boot({}, auto_rejoin=True, initial_cluster=f"{a.name}={a.peer_url}")
    await a.waits("is not in --initial-cluster has data")
    a.boot({}, auto_rejoin=False)
    await asyncio.sleep(15)
    await a.waits("is not in --initial-cluster has data")
    a.boot(auto_rejoin=True, initial_cluster_state="existing")
    await a.waits("has no other member")


async def _has_the_default_peer_url(cluster, disks, rng):
    """Its flags are those of its first start, from before a `member update`."""
    a, *others = cluster.hosts
    cluster.boot(disks.current.images, others)
    await cluster.serves(disks.current.data, others)
    url = "http://localhost:2380"
    a.boot({}, initial_advertise_peer_urls=url, initial_cluster=f"{a.name}={url}")
    await a.waits("is not in --initial-cluster has data")


async def _most_data_is_lost(cluster, disks, rng):
    """The member that is silent at first has the only copy."""
    a, b, survivor = cluster.hosts
    images = disks.current.images
    cluster.set(auto_rejoin=True)
    a.boot({})
    b.boot(damaged(images[b.name]))
    await asyncio.gather(a.waits("no leader with a quorum"), b.waits("no leader with a quorum"))
    survivor.boot(damaged(images[survivor.name]))
    await a.waits("no other member has usable data")
    survivor.boot(images[survivor.name])
    advice = f"start the member at {survivor.peer_url} once with --force-new-cluster"
    await asyncio.gather(a.waits(advice), b.waits(advice))
    require_kept(b)
    survivor.boot(force_new_cluster=True)
    await a.waits("add it with `vardctl member add")
    await b.exits("cannot be merged")
    require_kept(b)
    await cluster.insist(lambda: cluster.add(a))
    await cluster.serves(disks.current.data, [a, survivor])


async def _most_data_is_intact(cluster, disks, rng):
    """Without a leader, nobody may advise forcing while most voters have their data."""
    a, b, c = cluster.hosts
    cluster.set(auto_rejoin=True)
    a.boot({})
    b.boot(disks.current.images[b.name])
    await a.waits(f"no response from {c.peer_url}")
    with blocked_links(cluster.world, links_between([b], [c])):
        c.boot(disks.old.images[c.name])
        await a.waits("have not elected a leader yet")


async def _is_replaced(cluster, disks, rng):
    cluster.set(auto_rejoin=False)
    cluster.boot(disks.current.images)
    await cluster.serves(disks.current.data)
    lost = cluster.follower
    others = [host for host in cluster.hosts if host is not lost]
    _, old_id = lost.identity
    broken = damaged(disks.current.images[lost.name])
    lost.boot(broken, auto_rejoin=True)
    await lost.waits("the leader runs without --auto-rejoin")
    require_kept(lost)
    cluster.set(auto_rejoin=True)
    cluster.boot(hosts=others)
    await cluster.serves(disks.current.data, [lost, *others])
    voters = {host.replica.me for host in cluster.hosts}
    is_voter = set(lost.replica.voters) == voters and not lost.replica.learners
    require(is_voter and old_id not in voters, "lost_data_never_votes", lost.replica.voters)
    is_set_aside = lost.image.get(Path("set-aside") / DATABASE) == broken[DATABASE]
    require(is_set_aside, "intact_data_is_kept", "the damaged files are gone")
    await _is_duplicate(cluster, lost)
    await _returns_after_replacement(cluster, lost, disks)


async def _is_duplicate(cluster, real):
    """Not even while the real member is down may a second machine take its place."""
    identity = real.identity
    duplicate = cluster.clone(real)
    duplicate.boot({})
    await duplicate.exits("a second process with its settings")
    real.stop()
    duplicate.boot({})
    await duplicate.waits("the leader cannot reach this member")
    duplicate.stop()
    real.boot()
    await real.serves()
    require(real.identity == identity, "intact_data_is_kept", "a duplicate has replaced it")


async def _returns_after_replacement(cluster, host, disks):
    host.boot(disks.current.images[host.name], auto_rejoin=False)
    await host.exits("another member has replaced it")


async def _was_removed(cluster, disks, rng):
    """It stays out until it is added, and a learner stays one."""
    cluster.set(auto_rejoin=True)
    cluster.boot(disks.current.images)
    await cluster.serves(disks.current.data)
    removed = cluster.follower
    _, member = removed.identity
    removed.stop()
    await cluster.insist(
        lambda: cluster.call("Cluster/MemberRemove", admin.MemberRemoveRequest(member))
    )
    removed.boot({})
    await removed.waits("if it was removed, add it")
    await cluster.insist(lambda: cluster.add(removed, learner=True))
    await removed.serves()
    await asyncio.sleep(1)
    require(removed.replica.me in removed.replica.learners, "roles_agree", "it is promoted")


async def _completes_the_quorum(cluster, disks, rng):
    """The second voter joins without a leader, but only the first time."""
    cluster = Cluster(cluster.world, 1, auto_rejoin=True)
    (first,) = cluster.hosts
    first.boot()
    await first.serves()
    data = await cluster.write(first)
    second = await cluster.grow(learner=False)
    second.boot(auto_rejoin=True)
    await cluster.serves(data)
    await asyncio.sleep(0.2)
    first.boot()  # It forgets what the second has acknowledged.
    second.boot({})
    await second.waits(f"start the member at {first.peer_url} once with --force-new-cluster")


async def _joins_a_minority(cluster, disks, rng):
    """The member that is down might know that it has run before, so it waits for that first."""
    new, running, down = cluster.hosts
    data = await found_another(cluster, [running, down])
    await asyncio.sleep(0.1)
    down.stop()
    running.boot()
    new.boot({}, auto_rejoin=True)
    await asyncio.sleep(5)
    await new.waits(f"no response from {down.peer_url}")
    await cluster.serves(data, [new, running])


async def _joins_through_a_member_that_lags(cluster, disks, rng):
    """That member has missed its first start, and would win its vote. The third knows better."""
    lagging, *others = sorted(cluster.hosts, key=lambda host: host.peer_url)
    knowing, wiped = rng.sample(others, 2)
    cluster.set(auto_rejoin=False)
    with ignoring_silent_founders():
        lagging.boot({})
        await until(lambda: lagging.replica, describe=lambda: lagging.advice)
    lagging.stop()
    data = await found_another(cluster, others)
    wiped.stop()
    with blocked_links(cluster.world, links_between([knowing], [lagging])):
        cluster.boot(hosts=[knowing, lagging])
        await asyncio.sleep(3 + rng.random())
        wiped.boot({}, initial_cluster_state="existing")
        await wiped.exits("already been bootstrapped")
    await cluster.serves(data, [knowing, lagging])


async def _damaged_beside_another_history(cluster, disks, rng):
    a, *others = cluster.hosts
    await found_another(cluster, others)
    a.boot(damaged(disks.current.images[a.name]), auto_rejoin=True)
    await a.exits("cannot be merged")
    require_kept(a)


def _location_with_backup(cluster, disks):
    location = new_path(cluster.world).parent
    shutil.copy(disks.backup, location)
    return location


async def _beside_backups(cluster, disks, rng):
    """Members that are waiting too are no sign that the cluster has been founded."""
    cluster.set(backup_dir=_location_with_backup(cluster, disks), auto_rejoin=False)
    cluster.boot()
    await asyncio.gather(*(host.waits(_BESIDE_BACKUPS) for host in cluster.hosts))
    a, *others = cluster.hosts
    cluster.set(auto_rejoin=True)
    for host in others:
        host.set(backup_dir=None)
    cluster.boot()
    await a.waits(_BESIDE_BACKUPS)
    await asyncio.gather(*(host.waits("may have backups of this cluster") for host in others))


async def _beside_unreadable_location(cluster, disks, rng):
    a = cluster.hosts[0]
    cluster.world.bucket.failure_rate = 1
    a.boot({}, backup_dir=new_path(cluster.world).parent, auto_rejoin=False)
    await a.waits("make that location readable")
    cluster.world.bucket.failure_rate = 0
    await until(lambda: "needs all members" in a.advice, describe=lambda: a.advice)


async def _founder_is_late(cluster, disks, rng):
    """The backups are of a cluster that runs, or has yet to elect its first leader."""
    late, first, _ = cluster.hosts
    cluster.set(auto_rejoin=False)
    with ignoring_silent_founders():
        first.boot({})
        await until(lambda: first.replica, describe=lambda: first.advice)
    late.boot({}, backup_dir=_location_with_backup(cluster, disks))
    await cluster.serves(set(), [late, first])


async def _founder_with_data_is_down(cluster, disks, rng):
    """The others have lost their disks, and must not serve an empty store in its place."""
    *empty, down = cluster.hosts
    cluster.set(auto_rejoin=False)
    for host in empty:
        host.boot({})
    await asyncio.sleep(15)
    for host in empty:
        await host.waits(f"no response from {down.peer_url}")


CASES = suite(
    "starts_without_data",
    StartScenario,
    (
        _founders_differ,
        _lists_only_itself,
        _has_the_default_peer_url,
        _most_data_is_lost,
        _most_data_is_intact,
        _is_replaced,
        _was_removed,
        _completes_the_quorum,
        _joins_a_minority,
        _joins_through_a_member_that_lags,
        _damaged_beside_another_history,
        _beside_backups,
        _beside_unreadable_location,
        _founder_is_late,
        _founder_with_data_is_down,
    ),
)
