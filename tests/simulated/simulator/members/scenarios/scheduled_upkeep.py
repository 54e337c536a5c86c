"""Checks the age, the repairs and the retention of scheduled backups, also beside a clone's."""

import asyncio
import math
import shutil
from functools import partial

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.scenarios.locations import (
    AUDIT_SECONDS,
    backup_age,
    change,
    delete,
    failing_uploads,
    late_listings,
    nearly_full_disk,
    require_few_repetitions,
    require_no_failures,
    spoiled_uploads,
    truncate,
    until_age,
)
from tests.simulated.simulator.members.scenarios.scenario import BackupScenario
from tests.simulated.simulator.members.script import suite, until
from vard_http._protobuf import messages as pb
from vard_http._util.units import NANOSECONDS_PER_SECOND

_NOTICE_SECONDS = AUDIT_SECONDS + 1
_FOREIGN = "did not write a backup under its name"


async def _next_backups(host, number=1):
    """Returns when they are written, and older ones have been deleted."""
    expected = host.events.count("backup written") + number
    await until(
        lambda: host.events.count("backup written") >= expected, describe=lambda: host.events
    )
    await asyncio.sleep(0.4)


async def _begin(cluster, location, **flags):
    """Returns the member, and the data that its first backup has."""
    (host,) = cluster.hosts
    host.boot({}, backup_dir=None, backup_interval=None, backup_recipient=None)
    await host.serves()
    data = await cluster.write(host) | await cluster.write(host, api=2)
    host.boot(**location.flags, **flags)
    await _next_backups(host)
    return host, data


def _require_files(location, paths):
    names = [path.name for path in location.paths]
    require(location.paths == sorted(paths), "backups_are_kept", f"{names}, not {paths}")


async def _is_repaired(cluster, locations, rng):
    def archive(path, rng):
        locations.s3.archived.add(path.name)

    for location in locations.most_kinds():
        host, data = await _begin(cluster, location, backup_interval="1h")
        paths = location.paths
        host.boot()
        await host.serves()
        await until_age(host, at_most=10)
        await asyncio.sleep(0.5)
        _require_files(location, paths)
        damages = [change, rng.choice((delete, truncate))] + [archive] * location.is_bucket
        for damage in damages:
            data |= await cluster.write(host)
            with failing_uploads():
                damage(location.paths[-1], rng)
                await asyncio.sleep(_NOTICE_SECONDS)
                seconds = await backup_age(host)
                require(math.isinf(seconds), "damage_is_noticed", f"{damage.__name__}: {seconds}")
            await _next_backups(host)
            location.require(data)


async def _cannot_be_verified(cluster, locations, rng):
    """Whatever spoils the files, backups become rare, and the status has the cause."""
    for cause in ("GLACIER", "does not list", "damaged"):
        location = locations.new(is_bucket=True)
        host, _ = await _begin(cluster, location, backup_interval="1h")
        with spoiled_uploads(locations, cause) as fulls:
            location.paths[-1].unlink()
            await require_few_repetitions(host, fulls, cause, partial(cluster.write, host))


async def _is_listed_late(cluster, locations, rng):
    location = locations.new(is_bucket=True, is_encrypted=rng.random() < 0.3)
    with late_listings(locations, rng.choice((1, 3))):
        host, data = await _begin(cluster, location, backup_interval="5s", backup_keep=1)
        await _next_backups(host, 3)
        await require_no_failures(host)
    require(len(location.paths) == 1, "backups_expire", location.paths)
    location.require(data)


async def _expires(cluster, locations, rng):
    location = locations.new(is_encrypted=rng.random() < 0.3)
    host, _ = await _begin(cluster, location, backup_interval="1s", backup_keep=3)
    (first,) = location.paths
    others = [first.with_name(f"{first.name}.old"), first.with_name(f"a-{first.name}")]
    for path in others:
        shutil.copy(first, path)
    written = [first]
    for _ in range(4):
        await _next_backups(host)
        written.append(location.paths[-1])
        _require_files(location, [*others, *written[-3:]])
    location.check_encryption()
    for path in others:
        path.unlink()
    host.boot(backup_interval="1h", backup_keep=1)
    await host.serves()
    await asyncio.sleep(0.5)
    _require_files(location, written[-3:])  # They have not had their hour yet.
    host.clock.date += 3600 * NANOSECONDS_PER_SECOND
    await _next_backups(host)
    require(len(location.paths) == 1, "backups_expire", location.paths)
    host.clock.date -= 3600 * NANOSECONDS_PER_SECOND
    await _next_backups(host)  # One from the future does not count.
    host.clock.date += 3600 * NANOSECONDS_PER_SECOND
    host.boot(backup_interval="1s", backup_keep=100)
    await _next_backups(host, 3)
    with nearly_full_disk():
        *_, good, damaged = location.paths
        truncate(damaged, rng)
        await asyncio.sleep(2 * _NOTICE_SECONDS)
        damaged.unlink(missing_ok=True)
        _require_files(location, [good])


async def _has_a_clone(cluster, locations, rng):
    """Neither may delete a file, or rely on the other's. A restore must not choose."""
    location = locations.any()
    host, _ = await _begin(cluster, location, backup_interval="1s", backup_keep=1)
    clone = cluster.clone(host)
    host.stop()
    image = host.image
    host.boot(backup_interval="2s", backup_keep=100)
    await _next_backups(host)
    host.stop()
    paths = location.paths
    clone.boot(image)
    await clone.warns(_FOREIGN)
    for _ in range(3):
        await cluster.insist(lambda: cluster.write(clone))
    await _next_backups(clone, 2)
    clone.stop()
    require({*paths} < {*location.paths}, "backups_are_kept", "a clone has deleted a backup")
    location.require_refusal()
    paths = location.paths
    host.boot(backup_interval="1h", backup_keep=1)
    await _next_backups(host)
    require({*paths} < {*location.paths}, "backups_are_kept", "the clone's backups are gone")
    location.require_refusal()
    await _is_forced(cluster, location, host)


async def _is_forced(cluster, location, host):
    """It has the same name and ID, but neither relies on the old files nor deletes them."""
    paths = location.paths
    host.boot(force_new_cluster=True, backup_interval="1s")
    await _next_backups(host, 3)
    require(len({*location.paths} - {*paths}) == 1, "backups_expire", location.paths)
    require({*paths} < {*location.paths}, "backups_are_kept", "another history's files are gone")
    location.require_refusal()


async def _is_corrupt(cluster, locations, rng):
    """Backups of wrong data would replace the good ones."""
    location = locations.new()
    host, _ = await _begin(cluster, location, backup_interval="1s", backup_keep=1)
    alarm = pb.AlarmRequest(pb.AlarmAction.ACTIVATE, host.replica.me, pb.AlarmType.CORRUPT)
    await cluster.call("Maintenance/Alarm", alarm)
    await asyncio.sleep(0.5)
    paths = location.paths
    await asyncio.sleep(2)
    _require_files(location, paths)


CASES = suite(
    "scheduled_upkeep",
    BackupScenario,
    (_is_repaired, _cannot_be_verified, _is_listed_late, _expires, _has_a_clone, _is_corrupt),
)
