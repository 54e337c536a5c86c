"""The ways to copy a member's data. Each returns the content for a restore.

The oracle finds the model's state for whatever a member loads, so a restore of anything that the
cluster has never had fails the run.
"""

import asyncio
from contextlib import contextmanager
from pathlib import Path

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.commands import new_path, run_command
from tests.simulated.simulator.members.oracle.steps import Step
from tests.simulated.simulator.model import v3
from tests.simulated.simulator.system.disk import flip_a_bit, read_image, write_image
from vard_http._backup.archive_content import read_backup
from vard_http._backup.errors import TransferError
from vard_http._backup.recovery.restore import read_snapshot_file
from vard_http._protobuf import administration as admin
from vard_http._storage import StorageError

BUMP = 100_000


def _read_backup(world, data):
    path = new_path(world)
    path.write_bytes(data)
    return read_backup(path)


def image_of(host):
    image = read_image(host.directory)
    if Path("vard.db") not in image:
        raise Failed("the files have been deleted under the member")
    return image


def from_image(world, image, command):
    directory = new_path(world).parent
    path = new_path(world)
    write_image(directory, image)
    run_command(command, "--data-dir", directory, path)
    return read_backup(path)


async def online_backup(world, host, rng):
    return _read_backup(world, await world.api.request(host, "GET", "/vard/backup"))


async def offline_backup(world, host, rng):
    return from_image(world, image_of(host), "backup")


async def salvage(world, host, rng):
    return from_image(world, image_of(host), "salvage")


async def etcd_snapshot(world, host, rng):
    """It has no v2 keys."""
    path = new_path(world)
    blobs = []
    token = host.site.tokens.get("root")
    async with world.api.stream(
        host, "Maintenance/Snapshot", admin.SnapshotResponse, token
    ) as call:
        await call.send(admin.SnapshotRequest(), last=True)
        async for each in call:
            blobs.append(each.blob)
            await asyncio.sleep(rng.uniform(0, 0.05))
    path.write_bytes(b"".join(blobs))
    return read_snapshot_file(path, path.parent, skip_hash_check=False)


@contextmanager
def _may_notice_damage(world):
    try:
        yield
    except (TransferError, StorageError) as error:
        world.count("damage noticed")
        raise Failed("the copy is damaged", is_rejection=True) from error


async def damaged_backup(world, host, rng):
    data = await world.api.request(host, "GET", "/vard/backup")
    with _may_notice_damage(world):
        _read_backup(world, rng.choice((flip_a_bit(data, rng), data[: rng.randrange(len(data))])))
    require(False, "damage_is_noticed", "a damaged backup was read")


async def damaged_directory(world, host, rng):
    """If it can be read, it has a state that the member has had, possibly an earlier one."""
    image = image_of(host)
    name = rng.choice(sorted(each for each in image if each.name in ("vard.db", "vard.db-wal")))
    image[name] = flip_a_bit(image[name], rng)
    with _may_notice_damage(world):
        return from_image(world, image, rng.choice(("backup", "salvage")))


def bump_arguments(world, content):
    """Also tells the oracle of the states that they lead to. An unused store gets the index 1."""
    for step in world.v3.at(content.v3_index):
        state = v3.bumped(step.state, step.state.latest.number + BUMP)
        world.v3.add(content.v3_index or 1, Step(state, step))
    for step in world.v2.at(content.store.index):
        world.v2.add(content.store.index + BUMP, step)
    return "--bump-revision", BUMP, "--mark-compacted"


COMPLETE = (online_backup, offline_backup, salvage)
"""These have all that the member had applied."""

ALL = (*COMPLETE, etcd_snapshot, damaged_backup, damaged_directory)
