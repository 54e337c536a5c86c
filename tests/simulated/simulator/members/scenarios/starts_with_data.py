"""Starts members on disks that do not belong together, as in docs/internals/start.md."""

import asyncio

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.commands import run_command
from tests.simulated.simulator.members.scenarios.disks import (
    NOTES,
    found_another,
    ignoring_silent_founders,
    require_kept,
)
from tests.simulated.simulator.members.scenarios.scenario import StartScenario
from tests.simulated.simulator.members.script import suite, until
from vard_http._protobuf import administration as admin

_OUTDATED = "It must not take part under this ID"
_UNMERGEABLE = "cannot be merged"
_DIVERGED = "have committed different entries"


async def _is_outdated(cluster, disks, rng):
    """The verdict outlasts the leader that has proved it, and ends with the right files."""
    cluster.set(auto_rejoin=False)
    cluster.boot(disks.current.images)
    await cluster.serves(disks.current.data)
    host = cluster.follower
    others = [each for each in cluster.hosts if each is not host]
    await asyncio.sleep(0.2)
    lacks_one_entry = host.image
    data = disks.current.data | await cluster.write(others[0])
    await asyncio.sleep(0.3)
    complete = host.image
    with cluster.cut_off(host):
        host.boot(lacks_one_entry)
        await asyncio.sleep(1)
    await host.exits(f"{_OUTDATED}. To repair it")
    cluster.stop()
    host.boot()
    await host.exits(_OUTDATED)
    host.boot(complete | {NOTES: host.image[NOTES]})
    others[0].boot()
    await cluster.serves(data, [host, others[0]])


async def _is_outdated_without_quorum(cluster, disks, rng):
    cluster.set(auto_rejoin=False)
    cluster.boot(disks.current.images)
    await cluster.serves(disks.current.data)
    await asyncio.sleep(0.3)
    (leader,) = cluster.leaders
    outdated, empty = (host for host in cluster.hosts if host is not leader)
    outdated.stop()
    empty.boot({}, auto_rejoin=True)
    await asyncio.sleep(0.1)
    outdated.boot(disks.old.images[outdated.name])
    await outdated.exits(f"start the member at {leader.peer_url} once with --force-new-cluster")


async def _starts_empty_before_the_others(cluster, disks, rng):
    """With its vote, a member that lacks acknowledged writes could be elected."""
    empty, behind, _ = cluster.hosts
    cluster.set(auto_rejoin=False, pre_vote=True)
    empty.boot({})
    await asyncio.sleep(0.2)
    behind.boot(disks.old.images[behind.name])
    await empty.exits(_OUTDATED)
    require(not behind.has_served, "lost_data_never_votes", empty.name)


async def _campaigns_empty(cluster, disks, rng):
    """Its term has risen, so only the leader's list shows that its directory is new."""
    empty, *others = cluster.hosts
    cluster.set(auto_rejoin=False)
    with cluster.cut_off(empty), ignoring_silent_founders():
        empty.boot({}, pre_vote=False)
        await until(lambda: empty.replica and empty.replica.term > 1, describe=lambda: empty.name)
        cluster.boot(disks.current.images, others)
        await cluster.serves(disks.current.data, others)
    await empty.exits(_OUTDATED)


async def _meets_another_history(cluster, disks, rng):
    """Only the side without a quorum exits, and not before that is certain."""
    a, b, c = cluster.hosts
    data = await found_another(cluster, [b, c])
    cluster.set(auto_rejoin=rng.choice((True, False)))
    cluster.stop()
    a.boot(disks.current.images[a.name])
    b.boot()
    await a.warns("it accepts only its own incarnation")
    c.boot()
    await a.exits(_UNMERGEABLE)
    require_kept(a)
    await cluster.serves(data, [b, c])


async def _was_removed_while_down(cluster, disks, rng):
    """Its log still lists it, so only its peers can tell it."""
    cluster.set(auto_rejoin=False)
    cluster.boot(disks.current.images)
    await cluster.serves(disks.current.data)
    host = cluster.follower
    others = [each for each in cluster.hosts if each is not host]
    removal = admin.MemberRemoveRequest(host.replica.me)
    host.stop()
    await cluster.insist(lambda: cluster.call("Cluster/MemberRemove", removal))
    data = disks.current.data | await cluster.write(others[0])
    host.boot()
    await host.exits("removed")
    await cluster.serves(data, others)


async def _volumes_of_an_earlier_installation(cluster, disks, rng):
    present, *earlier = cluster.hosts
    present.boot({}, auto_rejoin=False, initial_cluster=f"{present.name}={present.peer_url}")
    await present.serves()
    cluster.set(auto_rejoin=True, auto_resize=True)
    cluster.boot(disks.current.images, earlier)
    for host in earlier:
        await host.exits(_UNMERGEABLE)
        require_kept(host)


async def _has_another_members_directory(cluster, disks, rng):
    """The owner of the directory is healthy, so no advice may be about its ID."""
    cluster.boot(disks.current.images)
    await cluster.serves(disks.current.data)
    host, *others = cluster.hosts
    for owner in others:
        host.boot(rng.choice((disks.old.images[owner.name], owner.image)))
        await host.exits(f"is the directory of another member, {owner.name}")
        require("member remove" not in host.advice, "unfit_members_stay_out", host.advice)
        require_kept(host)
    await cluster.serves(disks.current.data, others)


async def _is_restored_alone(cluster, disks, rng):
    host = cluster.hosts[0]
    alone = ("--name", host.name, "--initial-cluster", f"{host.name}={host.peer_url}")
    run_command("restore", "--bump-revision=0", disks.backup, "--data-dir", host.directory, *alone)
    host.boot()
    await host.exits("was restored as a cluster of one member")


async def _is_restored_again(cluster, disks, rng):
    """The same backup gives the same IDs, and a repair would undo the restore."""
    cluster.set(auto_rejoin=True)
    for host in cluster.hosts:
        cluster.restore(host, disks.backup)
    restored = cluster.images
    cluster.boot()
    await cluster.serves(disks.current.data)
    first, *others = cluster.hosts
    incarnations = {disks.current.incarnation, first.replica.incarnation_id}
    await cluster.write(first)
    first.stop()
    await cluster.write(others[0])
    first.boot(restored[first.name])
    await first.exits(_UNMERGEABLE)
    require_kept(first)
    others[0].stop()
    await asyncio.sleep(1.2)  # The last member steps down.
    first.boot()
    await asyncio.sleep(0.6)
    cluster.boot(restored, others)
    await cluster.serves(disks.current.data)
    incarnations.add(first.replica.incarnation_id)
    require(len(incarnations) == 3, "histories_never_mix", incarnations)


async def _revert(cluster, disks, hosts, writes):
    cluster.boot(disks.old.images, hosts)
    await cluster.serves(disks.old.data, hosts)
    data = disks.old.data
    for _ in range(writes):
        data |= await cluster.write(hosts[0])
    return data


async def _others_are_reverted(cluster, disks, rng):
    """Their log is shorter than this member's at first, and then longer."""
    intact, *others = cluster.hosts
    data = await _revert(cluster, disks, others, 0)
    for writes in (1, 12):
        for _ in range(writes):
            data |= await cluster.write(others[0])
        intact.boot(disks.current.images[intact.name])
        await intact.exits(_DIVERGED)
        require_kept(intact)
    await cluster.serves(data, others)
    cluster.stop()
    intact.boot()
    await intact.exits(_DIVERGED)
    intact.boot(force_new_cluster=True)
    await cluster.serves(disks.current.data, [intact])


async def _a_term_is_used_twice(cluster, disks, rng):
    """Raft alone cannot tell the two logs apart."""
    intact, *others = cluster.hosts
    await _revert(cluster, disks, [intact, others[0]], 3)
    await asyncio.sleep(0.1)
    term = intact.replica.term
    intact.stop()
    await _revert(cluster, disks, others, 3)
    if others[0].replica.term == term:  # Otherwise a vote was split.
        intact.boot()
        await intact.exits(_DIVERGED)
        require_kept(intact)


async def _one_other_is_reverted(cluster, disks, rng):
    """Until the third member starts, nothing shows which side has the majority."""
    intact, reverted, third = cluster.hosts
    await _revert(cluster, disks, [reverted, third], rng.choice((1, 12)))
    await cluster.shut_down([reverted, third])
    intact.boot(disks.current.images[intact.name])
    reverted.boot()
    await reverted.warns("start the remaining members")
    await asyncio.sleep(1.5)
    third.boot(disks.current.images[third.name])
    await cluster.serves(disks.current.data, [intact, third])
    await reverted.exits(_DIVERGED)
    require_kept(reverted)


async def _others_are_reverted_meanwhile(cluster, disks, rng):
    cluster.boot(disks.current.images)
    await cluster.serves(disks.current.data)
    running, *others = cluster.hosts
    with cluster.cut_off(running):
        data = await _revert(cluster, disks, others, rng.choice((1, 20)))
    await running.exits(_DIVERGED, may_serve=True)
    require_kept(running)
    await cluster.serves(data, others)


CASES = suite(
    "starts_with_data",
    StartScenario,
    (
        _is_outdated,
        _is_outdated_without_quorum,
        _starts_empty_before_the_others,
        _campaigns_empty,
        _meets_another_history,
        _was_removed_while_down,
        _volumes_of_an_earlier_installation,
        _has_another_members_directory,
        _is_restored_alone,
        _is_restored_again,
        _others_are_reverted,
        _a_term_is_used_twice,
        _one_other_is_reverted,
        _others_are_reverted_meanwhile,
    ),
)
