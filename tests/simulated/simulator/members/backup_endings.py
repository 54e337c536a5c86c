"""The last things that happen to the backups of a run. They need a cluster that is at rest."""

import asyncio
import os

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members import drills
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.system.disk import flip_a_bit
from vard_http._backup.locations.encryption import MAGIC

AUDIT_SECONDS = 3
"""With `small_buffers`, members look at their backups this often."""


async def check_final_backup(world):
    """Raises Failed until a continuous backup has caught up."""
    if world.choices.encrypted:
        plain = [
            each.name for each in world.bucket.files if not each.read_bytes().startswith(MAGIC)
        ]
        require(not plain, "backups_are_encrypted", plain)
    if world.has_clock_jumps or not world.choices.continuous:
        return
    host = world.site.any_host()
    if await drills.backup_age(world, host) >= 3 or not host.is_serving:
        raise Failed("the backup is behind")
    await drills.restore_drill(world, host, world.system.stream("last drill"))


async def end_backups(world, rng):
    if world.has_clock_jumps or world.site.reverts:
        return
    if world.choices.small_buffers and not world.operator.has_forked:
        await _damage_files(world, rng)
    if world.choices.continuous:
        await _stop_after_a_write(world)


async def _damage_files(world, rng):
    """After its next audit, a member's age must again be one that can be restored."""
    files = world.bucket.files
    damage = rng.choice((_delete, _change, _rot))
    if world.choices.encrypted:
        damage = _delete  # A member has no key.
    paths = rng.choice((files, files[-1:], rng.sample(files, min(1, len(files)))))
    if damage is _change and world.bucket.publishing.intersection(paths):
        damage = _rot  # The member has yet to see the file's time, so no change of it would show.
    for path in paths:
        world.system.trace("nemesis", f"{damage.__name__} {path.name}")
        damage(path, rng)
    if damage is _rot:
        for host in world.site.hosts:
            host.kill()  # Otherwise it would read an unchanged file only after a day.
    await asyncio.sleep(3 * AUDIT_SECONDS)

    async def restore():
        if not await drills.check_age(world, world.site.any_host()):
            raise Failed("there is no backup")

    await world.retry(restore)
    world.count("backup repaired")


def _delete(path, rng):
    path.unlink()


def _rot(path, rng):
    """Keeps the file's size and time."""
    time_ns = path.stat().st_mtime_ns
    path.write_bytes(flip_a_bit(path.read_bytes(), rng))
    os.utime(path, ns=(time_ns, time_ns))


def _change(path, rng):
    _rot(path, rng)
    os.utime(path, (0, 0))


async def _stop_after_a_write(world):
    """Members that are told to stop upload their last changes."""
    site = world.site
    await site.until_serving()
    host = site.any_host()
    choice = drills.cluster_of(world, host.replica)

    async def write():
        if await drills.backup_age(world, host):
            raise Failed("the backup is behind")
        await world.ledger.write(host)

    await world.retry(write)
    *_, v3_write = drills.steps_of_revision(world.v3.step_of(host.replica))
    written = [world.v2.step_of(host.replica), v3_write]
    first_line = len(world.system.lines)
    for each in site.hosts:
        each.is_enabled = False
        each.terminate()
    while any(each.process for each in site.hosts):  # noqa: ASYNC110
        await asyncio.sleep(0.1)
    if any("no longer in memory" in line for line in world.system.lines[first_line:]):
        return  # The run's Raft log keeps far fewer entries than by default.
    drills.require_all(drills.check_content(world, drills.read_newest(world, choice)), written)
    world.count("last changes restored")
