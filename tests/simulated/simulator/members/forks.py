"""The operator's actions that begin another history. Each says what that must have."""

import asyncio
import contextlib
import shutil

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members import copies
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.commands import save
from tests.simulated.simulator.members.host import REMOVED
from tests.simulated.simulator.members.invariants import Undetectable
from tests.simulated.simulator.members.nemesis import failing_bucket
from tests.simulated.simulator.system.disk import read_image
from vard_http._storage import database

NOTICE_SECONDS = 6
"""A member notices this soon that its files were deleted."""


async def boot_without_disks(operator, site, rng):
    """An empty cluster forms. The volumes then return, one machine at a time."""
    async with operator.forking(site):
        operator.wanted_incarnation = site.any_host().replica.incarnation_id
        site.stop()
        volumes = {host: read_image(host.directory) for host in site.hosts}
        site.configure("new")
        for host in site.hosts:
            host.set_disk({})
        site.start()
        await asyncio.sleep(rng.uniform(0, 8))
        for host in site.hosts:
            host.has_lost_data = True  # The empty cluster's members may be found out.
        for returned, host in enumerate(rng.sample(site.hosts, len(site.hosts))):
            host.set_disk(volumes[host])
            # Once a majority is back, it may have replaced this member.
            host.has_lost_data = host.may_be_replaced = 2 * returned > len(site.hosts)
            host.start()
            await asyncio.sleep(rng.uniform(0, 3))
        for host in site.hosts:
            host.advice = ""


async def lose_most_disks(operator, site, rng):
    async with operator.forking(site):
        survivor = site.any_host()
        if len(site.hosts) == 1 or not operator.world.choices.auto_rejoin:
            raise Failed("no member would name the survivor")
        operator.begin_history(await operator.world.ledger.check(survivor))
        site.may_force = True
        for host in site.hosts:
            if host is not survivor:
                host.set_disk({})
                host.has_lost_data = True
        site.start()


async def force_new_cluster(operator, site, rng):
    """The other machines return later with their data."""
    async with operator.forking(site):
        survivor = site.any_host()
        operator.begin_history(await operator.world.ledger.check(survivor))
        site.stop()
        await operator.force(site, survivor)
        for host in site.hosts:
            host.start()
            while host is not survivor and not host.advice:  # noqa: ASYNC110
                await asyncio.sleep(0.2)
            require(host.advice != REMOVED, "intact_data_is_kept", f"{host.name} is to be deleted")


async def restore(operator, site, rng):
    """Always restores the same backup, and may miss a machine that is off."""
    world = operator.world
    async with operator.forking(site) as written:
        if operator.backup is None:
            operator.backup = await copies.online_backup(world, site.any_host(), rng), written
        restored = list(site.hosts)
        if len(restored) > 2 and rng.random() < 0.5:
            restored.pop(rng.randrange(len(restored))).has_lost_data = True
        restore_all(operator, site, *operator.backup, restored)
        await site.until_serving(restored)
        operator.wanted_incarnation = restored[0].replica.incarnation_id


def restore_all(operator, site, content, inherited, hosts):
    site.stop()
    site.configure("existing")
    operator.begin_history(inherited)
    path = save(operator.world, content)
    for host in hosts:
        site.restore(host, path)
    site.start()


async def revert_disks(operator, site, rng):
    """All disks go back to different moments. Those with the earliest start first, and serve."""
    world = operator.world
    if len(site.hosts) < 3 or world.choices.catch_up_entries < 5000:
        raise Failed("a compacted log is a documented limit")
    async with operator.forking(site) as written:
        hosts = rng.sample(site.hosts, len(site.hosts))
        majority = len(hosts) // 2 + 1
        images = {}
        for host in hosts:
            if len(images) >= majority and rng.random() < 0.7:
                host.terminate()  # Only then does its disk know of the latest commits.
                await asyncio.sleep(0.05)
            images[host] = read_image(host.directory)
            await asyncio.sleep(rng.uniform(0, 1.5 if len(images) == majority else 0.1))
        site.stop()
        site.reverts += 1
        operator.inherited = written
        for host in hosts:
            host.set_disk(images[host])
        for host in hosts[:majority]:
            host.reverts = site.reverts
            host.start()
        await site.until_serving(hosts[:majority])
        await asyncio.sleep(rng.uniform(0.5, 2))
        for host in hosts[majority:]:
            host.has_lost_data = True
            host.start()


async def lose_all_disks(operator, site, rng):
    """The members must wait beside their backups, until the operator restores."""
    world = operator.world
    if not any(world.bucket.directory.rglob("*.backup*")) or world.site is not world.source:
        raise Failed("there is no backup")
    async with operator.forking(site) as written:
        content = await copies.online_backup(world, site.any_host(), rng)
        site.configure("new")
        for host in site.hosts:
            host.set_disk({})
        site.start()
        await asyncio.sleep(rng.uniform(1, 4))
        serving = [host.name for host in site.hosts if host.is_serving]
        require(not serving, "no_empty_start_beside_backups", serving)
        restore_all(operator, site, content, written, site.hosts)
        await site.until_serving()


async def delete_open_files(operator, site, rng):
    """`rm -rf` under a single member, from which the operator then saves a backup."""
    world = operator.world
    if len(site.hosts) > 1 or {*world.choices.faults} - {failing_bucket}:
        raise Failed("a restart would lose the data")
    if max(database.CHECKPOINT_PAGES) > database.MAX_CHECKPOINT_PAGES:
        raise Failed("with this run's budgets, a member cannot force a checkpoint")
    async with operator.forking(site) as written:
        host = site.any_host()
        host.has_lost_data = True
        shutil.rmtree(host.directory)
        host.directory.mkdir()
        await asyncio.sleep(NOTICE_SECONDS)
        with contextlib.suppress(Failed):
            await world.ledger.write(host)
            require(False, "acknowledged_writes_kept", "a write has gone to deleted files")
        written |= world.ledger.acknowledged[host.branch]
        try:
            content = await copies.online_backup(world, host, rng)
        except Failed as error:
            require(error.is_rejection, "acknowledged_writes_kept", f"no backup: {error}")
            raise Undetectable("the accounts give the operator no access") from error
        restore_all(operator, site, content, written, [host])
        await site.until_serving()


FORKS = (
    boot_without_disks,
    lose_most_disks,
    force_new_cluster,
    restore,
    revert_disks,
    lose_all_disks,
    delete_open_files,
)
