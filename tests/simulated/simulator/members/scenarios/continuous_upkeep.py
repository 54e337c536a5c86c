"""Checks the age, the repairs and the retention of a continuous backup."""

import asyncio
import math
from functools import partial

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import method_of
from tests.simulated.simulator.members.scenarios.cluster import Cluster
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
    slow_uploads,
    spoiled_uploads,
    truncate,
    until_age,
)
from tests.simulated.simulator.members.scenarios.scenario import BackupScenario
from tests.simulated.simulator.members.scenarios.timelines import (
    Recording,
    fulls_in,
    pieces_in,
    spans_of,
)
from tests.simulated.simulator.members.script import suite, until
from tests.simulated.simulator.system.disk import read_image, write_image
from vard_http._backup.continuous.pieces import FULL
from vard_http._backup.errors import TransferError
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._util.units import NANOSECONDS_PER_SECOND

_NOTICE_SECONDS = 2 * AUDIT_SECONDS + 1.5
"""A bucket is listed at every second audit."""

_CHANGES = (
    pb.LeaseGrantRequest(1000, 1),
    pb.LeaseRevokeRequest(1),
    pb.CompactionRequest(2),
    admin.AuthRoleAddRequest("red"),
    admin.AuthRoleGrantPermissionRequest("red", admin.Permission(key=b"key")),
    pb.AlarmRequest(pb.AlarmAction.ACTIVATE, 1, pb.AlarmType.NOSPACE),
)
"""None of these makes a revision."""


async def _begin(cluster, location, **flags):
    recording = Recording(cluster)
    location.directory.rmdir()  # The first file creates it.
    recording.host.boot({}, backup_continuous=True, **location.flags, **flags)
    await recording.host.serves()
    await until_age(recording.host)
    return recording


async def _is_repaired(cluster, locations, rng):
    """While no upload succeeds, the age must admit the damage."""
    for location in locations.most_kinds():
        recording = await _begin(cluster, location, backup_interval="1h")
        host = recording.host
        damaged = []
        for is_full, damage in (
            (False, change),
            (True, rng.choice((change, truncate))),
            (rng.random() < 0.5, delete),
        ):
            await recording.write(rng.choice((2, 3)))
            await until_age(host)
            await asyncio.sleep(_NOTICE_SECONDS)
            piece = [each for each in pieces_in(location) if (each.kind == FULL) == is_full][-1]
            with failing_uploads():
                damage(location.directory / piece.name, rng)
                await asyncio.sleep(_NOTICE_SECONDS)
                await _check_age(cluster, location, recording)
                if damage is not change or not location.is_encrypted:
                    host.boot()  # It must find that out again.
                    await host.serves()
                    await asyncio.sleep(1)
                    await _check_age(cluster, location, recording)
            await until_age(host)
            location.require(recording.data)
            cluster.world.count("backup repaired")
            damaged.append(location.directory / piece.name)
        for path in damaged:
            path.unlink(missing_ok=True)
        location.check_encryption()


async def _cannot_be_verified(cluster, locations, rng):
    """Whatever spoils the files, full backups become rare, and the status has the cause."""
    suffixes = rng.sample(("", ".backup", ".changes"), 3)
    for cause, suffix in zip(("GLACIER", "does not list", "damaged"), suffixes, strict=True):
        location = locations.new(is_bucket=True)
        recording = await _begin(cluster, location, backup_interval="1h")
        host = recording.host
        with spoiled_uploads(locations, cause, suffix) as fulls:
            for path in location.paths:
                path.unlink()
            await require_few_repetitions(host, fulls, cause, partial(recording.write, 3))
        await asyncio.sleep(60)
        await until_age(host)
        location.require(recording.data)


async def _is_listed_late(cluster, locations, rng):
    location = locations.new(is_bucket=True, is_encrypted=rng.random() < 0.3)
    with late_listings(locations, rng.choice((1, 3))):
        recording = await _begin(cluster, location, backup_interval="1h")
        await recording.write_for(8, rng)
        await require_no_failures(recording.host)
        await recording.write(3)
        await recording.host.shut_down()
    await asyncio.sleep(3)
    require(len(fulls_in(location)) == 1, "backups_are_kept", fulls_in(location))
    location.require(recording.data)


async def _every_change_counts(cluster, locations, rng):
    """While no upload succeeds, the age grows after any change, and a restart does not reset it."""
    recording = await _begin(cluster, locations.new(), backup_interval="1h")
    host = recording.host
    changes = [partial(recording.write, api) for api in (2, 3)]
    changes += [partial(cluster.call, method_of(each), each) for each in _CHANGES]
    with_restart = rng.choice(changes)
    for change_store in changes:
        with failing_uploads():
            await change_store()
            changed_at = cluster.world.seconds
            await asyncio.sleep(0.5)
            if change_store is with_restart:
                host.boot()
                await host.serves()
                await asyncio.sleep(_NOTICE_SECONDS)
            least = cluster.world.seconds - changed_at - 0.1
            seconds = await backup_age(host)
            require(seconds >= least, "backups_are_complete", f"age {seconds}: {change_store}")
        await until_age(host)


async def _upload_is_slow(cluster, locations, rng):
    """A write during an upload is not in that file."""
    location = locations.new()
    recording = await _begin(cluster, location, backup_interval="1h")
    with slow_uploads(1) as begun:
        await recording.write(3)
        await until(lambda: begun, describe=lambda: "no upload begins")
        await asyncio.sleep(0.3)
        await recording.write(rng.choice((2, 3)))
    with failing_uploads():
        await asyncio.sleep(2)
        await _check_age(cluster, location, recording)


def _last_reachable(location):
    found = location.restore()
    has_advice = isinstance(found, TransferError) and " give " in str(found)
    return location.follow_advice(found) if has_advice else found


async def _check_age(cluster, location, recording):
    seconds = await backup_age(recording.host)
    if math.isinf(seconds):
        return
    promised_ns = recording.now_ns - (seconds + 0.1) * NANOSECONDS_PER_SECOND
    promised = [state for state in recording.states if state.acknowledged_ns < promised_ns][-1]
    found = _last_reachable(location)
    is_kept = not isinstance(found, TransferError) and found >= promised.data
    require(is_kept, "good_backups_restore", f"age {seconds}: {found}, not {promised.data}")


async def _expires(cluster, locations, rng):
    location = locations.new(is_encrypted=rng.random() < 0.3)
    recording = await _begin(cluster, location, backup_interval="1s", backup_keep=3)
    host = recording.host
    written = set()
    while len(written) < 6:
        await recording.write_for(0.5, rng)
        fulls = fulls_in(location)
        written |= set(fulls)
        require(len(fulls) >= min(3, len(written)), "backups_are_kept", fulls)
        require(len(fulls) <= 5 and len(recording.states) < 50, "backups_expire", fulls)
    await until_age(host)
    host.boot(backup_interval="1h", backup_keep=1)
    await host.serves()
    fulls = fulls_in(location)
    await recording.write(3)
    await asyncio.sleep(_NOTICE_SECONDS)
    require(fulls_in(location) == fulls, "backups_are_kept", "they have not had their time")
    ((first, _),) = spans_of(pieces_in(location))
    location.require(recording.at_index(first.index).data, time_ns=first.time_ns)
    await _replaces_full_backup(location, rng)
    await _gives_way(location, recording, rng)


async def _replaces_full_backup(location, rng):
    """The one before it and the segments still lead to the newest state."""
    lost = fulls_in(location)[-1]
    change(location.directory / lost.name, rng)
    await until(
        lambda: fulls_in(location)[-1] != lost, "damage_is_repaired", describe=lambda: lost.name
    )
    (location.directory / lost.name).unlink(missing_ok=True)
    await asyncio.sleep(_NOTICE_SECONDS)


async def _gives_way(location, recording, rng):
    """The newest good backup stays, whatever the store needs."""
    *_, good, damaged = fulls_in(location)
    with nearly_full_disk():
        truncate(location.directory / damaged.name, rng)
        await asyncio.sleep(_NOTICE_SECONDS)
        require(fulls_in(location)[0] == good, "backups_are_kept", fulls_in(location))
        found = _last_reachable(location)
        require(found == recording.data, "backups_are_kept", found)


async def _only_the_leader_has_the_files(cluster, locations, rng):
    cluster = Cluster(cluster.world, 2, backup_continuous=True, backup_interval="1h")
    own = {host: locations.new() for host in cluster.hosts}
    for host in cluster.hosts:
        host.boot(**own[host].flags)
    await cluster.serves(set())
    (leader,) = cluster.leaders
    follower = cluster.follower
    await until_age(leader)
    await asyncio.sleep(0.5)
    seconds = await backup_age(follower)
    require(math.isinf(seconds), "good_backups_restore", f"an empty location has age {seconds}")
    write_image(own[follower].directory, read_image(own[leader].directory))
    await cluster.write(leader)
    await asyncio.sleep(2 * _NOTICE_SECONDS)
    seconds = await backup_age(follower)
    require(seconds > 2 * _NOTICE_SECONDS, "good_backups_restore", f"an old copy has age {seconds}")


CASES = suite(
    "continuous_upkeep",
    BackupScenario,
    (
        _is_repaired,
        _cannot_be_verified,
        _is_listed_late,
        _every_change_counts,
        _upload_is_slow,
        _expires,
        _only_the_leader_has_the_files,
    ),
)
