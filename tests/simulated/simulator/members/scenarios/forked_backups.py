"""Puts the backups of several histories into one location. A restore must never guess."""

import asyncio
import os
import shutil
from functools import partial
from itertools import combinations, product
from typing import NamedTuple
from unittest import mock

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.commands import new_path, run_command
from tests.simulated.simulator.members.scenarios.locations import (
    foreign_files,
    nearly_full_disk,
    until_age,
)
from tests.simulated.simulator.members.scenarios.scenario import BackupScenario
from tests.simulated.simulator.members.scenarios.timelines import Recording, fulls_in, pieces_in
from tests.simulated.simulator.members.script import suite, until
from tests.simulated.simulator.system.disk import read_image, write_image
from vard_http._backup.archive_content import read_backup
from vard_http._backup.errors import TransferError
from vard_http._util.units import NANOSECONDS_PER_SECOND

_CONTINUOUS = {"backup_continuous": True, "backup_interval": "1h"}

_NOTICE_SECONDS = 7
"""An idle member looks for other timelines in an audit, and then ships a segment."""

_BRANCHES = ((2, "3"), (1, "333 222222"), (1, "2 222 33333333"), (1, "333"))
"""Each has its number of starts, and the APIs of the writes between its backups.

They follow each other in time. So for each counter, two backups disagree in that one alone.
"""


class _Backup(NamedTuple):
    paths: list
    branch: int
    data: frozenset
    index: int
    counters: dict
    """None of these decreases along one log."""
    time_ns: int
    is_timed: bool = True

    @property
    def is_timeline(self):
        return len(self.paths) > 1


async def _begin(cluster, location):
    """Returns the recording, and an image of the disk."""
    recording = Recording(cluster)
    recording.host.boot(**_CONTINUOUS, **location.flags)
    await recording.host.serves()
    await until_age(recording.host)
    for api in (3, 2, 3):
        await recording.write(api)
    await until_age(recording.host)
    await recording.host.shut_down()
    return recording, recording.host.image


async def _disks_go_back(cluster, locations, rng):
    """All IDs stay the same, so only the backups' counters and times can show it."""
    common = locations.new()
    recording, image = await _begin(cluster, common)
    host = recording.host
    singles = []
    timelines = []
    for branch, (starts, steps) in enumerate(_BRANCHES):
        location = common.copy()
        host.set_disk(image)
        for _ in range(starts):
            host.boot(**location.flags)
            await host.serves()
        data = recording.data
        for step in steps.split():
            for api in step:
                data |= await cluster.write(host, int(api))
            singles.append(await _single(recording, cluster.world, branch, data, is_online=True))
            await until_age(host)
            last = pieces_in(location)[-1]
            counters = {"revision": last.revision, "term": host.replica.term}
            timelines.append(
                _Backup(location.paths, branch, data, last.index, counters, last.time_ns)
            )
        data |= await cluster.write(host, rng.choice((2, 3)))
        singles.append(await _single(recording, cluster.world, branch, data, is_online=False))
        host.stop()
        await asyncio.sleep(1.5)
    for pair in (*combinations(singles, 2), *product(timelines, singles)):
        _check_pair(locations, *sorted(pair, key=lambda each: each.index))
        await asyncio.sleep(0)  # The simulator takes a long step for an endless loop.
    for timeline, single in product(timelines, singles):
        if timeline.branch == single.branch == 1:
            _check_damaged_pair(locations, timeline, single)
    _check_interleaved(locations, timelines, rng)
    one, other = (next(each for each in singles if each.branch == branch) for branch in (1, 2))
    (report,) = _gather(locations, (one, other)).inspect()
    require(report["problems"], "damage_is_noticed", report)
    _check_one_branch(locations, [each for each in singles if each.branch == 2], rng)


async def _single(recording, world, branch, data, *, is_online):
    path = new_path(world).with_name(f"{len(data)}-of-{branch}.backup")
    if is_online:
        path.write_bytes(await world.api.request(recording.host, "GET", "/vard/backup"))
    else:
        write_image(path.with_name("copy"), recording.host.image)
        run_command("backup", "--data-dir", path.with_name("copy"), path)
    content = read_backup(path)
    time_ns = content.time_ns or recording.now_ns
    os.utime(path, ns=(time_ns, time_ns))
    counters = {"revision": content.revision, "v2": content.store.index, "term": content.term}
    return _Backup([path], branch, data, content.index, counters, time_ns, is_online)


def _gather(locations, backups):
    location = locations.new()
    for backup in backups:
        for path in backup.paths:
            shutil.copy2(path, location.directory)
    return location


def _contradict(low, high):
    shared = low.counters.keys() & high.counters.keys()
    if high.is_timeline or (low.is_timeline and high.is_timed):
        shared.remove("term")  # The names of its files have none.
    if low.index == high.index:
        # --reset-root changes the v2 index of an offline backup.
        shared &= {"revision", "v2"} if low.is_timed and high.is_timed else {"revision"}
        return any(low.counters[name] != high.counters[name] for name in shared)
    is_later = low.is_timed and low.time_ns > high.time_ns + NANOSECONDS_PER_SECOND
    return is_later or any(low.counters[name] > high.counters[name] for name in shared)


def _check_pair(locations, low, high):
    if low.branch == high.branch:
        _gather(locations, (low, high)).require(high.data)
    elif _contradict(low, high):
        _gather(locations, (low, high)).require_refusal()


def _check_damaged_pair(locations, timeline, single):
    """One may stand in for the other only if it is not older."""
    for damaged, intact in ((timeline, single), (single, timeline)):
        location = _gather(locations, (timeline, single))
        path = location.directory / damaged.paths[0].name
        os.truncate(path, path.stat().st_size - 1)
        found = location.restore()
        newest = max(damaged, intact, key=lambda each: each.index)
        is_refused = isinstance(found, TransferError) and intact.index <= damaged.index
        require(found == newest.data or is_refused, "restores_are_exact", (found, newest.data))


def _check_interleaved(locations, timelines, rng):
    """Segments of one timeline, but of two logs, must never be applied to each other."""
    pairs = [
        (one, other) for one, other in combinations(timelines, 2) if one.branch != other.branch
    ]
    for one, other in rng.sample(pairs, 6):
        found = _gather(locations, (one, other)).restore()
        is_real = isinstance(found, TransferError) or found in (one.data, other.data)
        require(is_real, "restores_are_exact", found)


def _check_one_branch(locations, singles, rng):
    """A single backup serves only its own moment, and a damaged one is never skipped in silence."""
    location = _gather(locations, singles)
    (location.directory / "README").write_text("This is no backup.")
    (report,) = location.inspect()
    keys = sum(number % 2 == 0 for number in singles[-1].data)
    expected = {"keys": keys, "v2_keys": len(singles[-1].data) - keys, "verified": True}
    require(expected.items() <= report.items(), "good_backups_restore", report)
    for single in singles:
        location.require(single.data, time_ns=single.time_ns)
        location.require_refusal(time_ns=single.time_ns + NANOSECONDS_PER_SECOND // 10)
    revisions = {single.counters["revision"]: single.data for single in singles}
    for revision in range(min(revisions) - 1, max(revisions) + 2):
        if revision in revisions:
            location.require(revisions[revision], revision=revision)
        else:
            location.require_refusal(revision=revision)
    *earlier, newest = singles
    path = location.directory / newest.paths[0].name
    for size in (path.stat().st_size - 1, 5):
        os.truncate(path, size)
        os.utime(path, ns=(newest.time_ns, newest.time_ns))
        error = location.require_refusal()
        require(earlier[-1].paths[0].name in str(error), "remedies_work", error)
        reports = location.inspect()
        listed = [each["to_revision"] for report in reports for each in report["restorable"]]
        require(
            listed == [each.counters["revision"] for each in earlier],
            "good_backups_restore",
            listed,
        )
        require(any(report["problems"] for report in reports), "damage_is_noticed", reports)


async def _successors_share_the_location(cluster, locations, rng):
    original = locations.any()
    recording, image = await _begin(cluster, original)
    host = recording.host
    old_data = recording.data
    host.boot()
    await host.serves()
    for api in (3, 3, 3):
        await recording.write(api)
        await asyncio.sleep(0.1)
    await host.shut_down()
    identity = ("--identity", cluster.world.bucket.identity_file)
    for kind in ("reverted", "restored", "forced", "wiped"):
        location = original.copy()
        host.set_disk({} if kind == "wiped" else image)
        if kind == "restored":
            cluster.restore(host, location.address, *identity, "--to-revision", 3)
        elif kind == "wiped":
            host.boot(
                backup_dir=None, backup_interval=None, backup_continuous=None, backup_recipient=None
            )
            await host.serves()
        forces = kind == "forced" or None
        host.boot(**_CONTINUOUS, **location.flags, backup_keep=1, force_new_cluster=forces)
        await host.serves()
        await until_age(host)
        data = (frozenset() if kind == "wiped" else old_data) | await cluster.write(host)
        await host.shut_down()
        _check_both(location, original, recording, data)
        if kind != "reverted":
            location.require_refusal()
            continue
        location.require(data)
        location.require(data, revision=4)
        location.require(recording.states[2].data, revision=2)
        location.require(recording.states[-2].data, time_ns=recording.states[-1].sent_ns - 1000)


def _check_both(location, original, recording, data):
    kept = read_image(location.directory)
    is_kept = read_image(original.directory).items() <= kept.items()
    require(is_kept, "backups_are_kept", "another history's files have changed")
    parent, child = location.inspect()
    location.require(recording.data, cluster=parent["timeline"])
    location.require(data, cluster=child["timeline"])
    for name in ("history", "cluster"):
        if parent[name] != child[name]:
            location.require(data, cluster=child[name])
    location.require_refusal(cluster="abc")


async def _has_a_clone(cluster, locations, rng):
    """The first clone is behind the original, and the second overtakes it."""
    location = locations.any()
    recording, old_image = await _begin(cluster, location)
    host = recording.host
    host.boot()
    await host.serves()
    await recording.write(3)
    await until_age(host)
    clone = cluster.clone(host)
    for image in (old_image, host.image):
        clone.boot(image)
        await clone.serves()
        await until_age(clone)
        await cluster.write(clone)
        await clone.shut_down()
        await asyncio.sleep(_NOTICE_SECONDS)
        await until_age(host)
        found = location.restore()
        is_right = isinstance(found, TransferError) or found == recording.data
        require(is_right, "restores_are_exact", f"{found} is the clone's")
    restorable = [location.restore(cluster=each["timeline"]) for each in location.inspect()]
    require(recording.data in restorable, "good_backups_restore", restorable)


async def _back_up_writes(cluster, host, count):
    """With an interval of one second, each write gets a full backup."""
    for _ in range(count):
        await cluster.write(host)
        await asyncio.sleep(2.5)
    await until_age(host)


async def _idle_original(cluster, location):
    """Returns its recording, after full backups that span more than `_NOTICE_SECONDS`."""
    recording = Recording(cluster)
    host = recording.host
    host.boot(backup_continuous=True, backup_interval="1s", backup_keep=100, **location.flags)
    await host.serves()
    for _ in range(6):
        await recording.write(3)
        await asyncio.sleep(2.5)
    await until_age(host)
    return recording


def _require_kept(paths, location):
    lost = sorted(set(paths) - set(location.paths))
    require(not lost, "backups_are_kept", lost)


async def _clone_keeps_the_timeline(cluster, locations, rng):
    """The original is idle, so it is the one that begins a fork. The clone has a low limit."""
    location = locations.new()
    recording = await _idle_original(cluster, location)
    paths = location.paths
    first = fulls_in(location)[0]
    clone = cluster.clone(recording.host, backup_keep=1, backup_interval=f"{_NOTICE_SECONDS}s")
    with mock.patch("vard_http._backup.continuous.service.FORK_NOTICE_SECONDS", _NOTICE_SECONDS):
        clone.boot(recording.host.image)
        await clone.serves()
        await _back_up_writes(cluster, clone, 10)
    _require_kept(paths, location)
    await recording.host.warns("the backup has changes that this cluster has not")
    await clone.warns("no backup expires")
    counts = [await foreign_files(host) for host in (recording.host, clone)]
    require(counts == [0, 1], "damage_is_noticed", counts)

    def own_fulls():
        fulls = (each for each in fulls_in(location) if each.timeline == first.timeline)
        return [each for each in fulls if location.directory / each.name not in paths]

    before = own_fulls()
    recording.host.stop()
    with nearly_full_disk():
        await until(lambda: len(own_fulls()) < len(before), "backups_expire")
        await asyncio.sleep(_NOTICE_SECONDS)
    _require_kept(paths, location)
    for state in recording.states[1:]:
        label = f"{first.cluster_id:x}-{first.timeline:x}"
        location.require(state.data, revision=state.revision, cluster=label)


async def _original_keeps_the_timeline(cluster, locations, rng):
    """Its backups expire again once the clone's have, or after the advice of its log."""
    location = locations.new(is_bucket=rng.random() < 0.5)
    recording, image = await _begin(cluster, location)
    host = recording.host
    host.boot(backup_interval="1s", backup_keep=2)
    await host.serves()
    await _back_up_writes(cluster, host, 2)
    timeline = fulls_in(location)[0].timeline

    async def reports_no_fork():
        return not await foreign_files(host)

    for is_abandoned in (False, True):
        clone = cluster.clone(host, backup_keep=1)
        clone.boot(image)
        await clone.serves()
        await until(partial(foreign_files, host), "damage_is_noticed")
        await asyncio.sleep(1)  # A deletion may have begun before the fork.
        paths = location.paths
        oldest = next(each for each in fulls_in(location) if each.timeline == timeline)
        await _back_up_writes(cluster, host, 4)
        _require_kept(paths, location)
        if is_abandoned:
            await clone.shut_down()
            for piece in pieces_in(location):
                if piece.timeline != timeline:
                    (location.directory / piece.name).unlink()
        else:
            await _back_up_writes(cluster, clone, 2)
            await clone.shut_down()
        await until(lambda gone=oldest: gone not in fulls_in(location), "backups_expire")
        await until(reports_no_fork, "remedies_work")


CASES = suite(
    "forked_backups",
    BackupScenario,
    (
        _disks_go_back,
        _successors_share_the_location,
        _has_a_clone,
        _clone_keeps_the_timeline,
        _original_keeps_the_timeline,
    ),
)
