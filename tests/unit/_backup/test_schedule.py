"""When a member writes scheduled backups, and which files it keeps."""

import errno
import os
import shutil
import time
from itertools import accumulate
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import given, strategies

from tests.harness.in_process.http_api import running_replica
from vard_http._backup.archive_content import read_backup
from vard_http._backup.endpoint import backup_parts
from vard_http._backup.locations import local
from vard_http._backup.locations.encryption import Recipients
from vard_http._backup.locations.transfer import Destination
from vard_http._backup.scheduled import own_files
from vard_http._backup.scheduled.directory import BackupDirectory
from vard_http._backup.scheduled.preconditions import incarnation_tag
from vard_http._backup.scheduled.retention import count_expired
from vard_http._config import load
from vard_http._replica.disk.old_backups import MAX_WAIT_SECONDS, OldBackups
from vard_http._replica.maintenance.history_limits import min_free_disk_bytes
from vard_http._server.backups import ScheduledBackups

HOUR = 3600


class ShiftedClock:
    """Runs with the real clock, but its wall time is ahead by `seconds`."""

    seconds = 0
    monotonic = staticmethod(time.monotonic)

    def time_ns(self):
        return time.time_ns() + self.seconds * 10**9


@pytest.fixture
async def replica():
    async with running_replica() as replica:
        replica.clock = ShiftedClock()
        yield replica


@pytest.fixture
def start(replica, tmp_path, tmp_path_factory):
    """Returns a function that creates the schedule as a member does when it starts."""
    data_dir = tmp_path_factory.mktemp("data")

    def start(name="n1", keep=2, data_dir=data_dir):
        flags = [f"--name={name}", f"--backup-dir={tmp_path}", f"--backup-keep={keep}"]
        return ScheduledBackups(replica, load([*flags, f"--data-dir={data_dir}"], {}))

    return start


@pytest.fixture(params=["unnamed", "named"])
def either_kind_of_draft(request, monkeypatch):
    if request.param == "named":
        monkeypatch.setattr(local.system, "open_unnamed", lambda _: None)


def metric(backups, name):
    samples = (sample for family in backups.metrics() for sample in family.samples)
    return next(sample for sample in samples if sample.name == f"vard_backup_{name}")


def leave_free(replica, monkeypatch, size, other_disk=None):
    """Makes the data's disk report `size()` free bytes, and the directory `other_disk` more."""

    def disk_usage(path):
        return mock.Mock(free=size() + (50 << 20) * (Path(path) == other_disk))

    monkeypatch.setattr(shutil, "disk_usage", disk_usage)
    replica.quota.free_bytes = size
    replica.quota.refresh()


def files(path):
    return sorted(path.iterdir())


async def back_up_at(hours, backups, replica):
    replica.clock.seconds = int(hours * HOUR)
    await backups.back_up_if_due()


@pytest.mark.usefixtures("either_kind_of_draft")
async def test_the_first_backup_is_due_at_once_and_is_private(start, replica, tmp_path):
    await start().back_up_if_due()
    (path,) = files(tmp_path)
    assert read_backup(path).cluster_id == replica.cluster_id
    assert path.stat().st_mode & 0o777 == 0o600


async def test_a_restart_neither_repeats_nor_skips_a_backup(start, replica, tmp_path):
    await start().back_up_if_due()
    restarted = start()
    await back_up_at(0.5, restarted, replica)
    assert len(files(tmp_path)) == 1
    assert metric(restarted, "age_seconds").value >= HOUR / 2
    await back_up_at(1, start(), replica)
    assert len(files(tmp_path)) == 2


async def test_only_the_oldest_of_the_members_own_files_are_deleted(start, replica, tmp_path):
    backups = start()
    await backups.back_up_if_due()
    (oldest,) = files(tmp_path)
    shutil.copy(oldest, oldest.with_suffix(".copy.backup"))
    await start("n1-b").back_up_if_due()
    others = set(files(tmp_path)) - {oldest}
    for hours in (1, 2):
        await back_up_at(hours, backups, replica)
    assert not oldest.exists()
    assert (len(others), len(set(files(tmp_path)) - others)) == (2, 2)
    assert all(path.exists() for path in others)


async def test_a_clock_that_is_set_back_does_not_suspend_backups(start, replica, tmp_path):
    backups = start()
    for hours in (100, 101):
        await back_up_at(hours, backups, replica)
    future = set(files(tmp_path))
    for hours in (0, 1):
        await back_up_at(hours, backups, replica)
    assert len(set(files(tmp_path)) - future) == len(files(tmp_path)) == 2


async def test_a_damaged_backup_does_not_count_and_is_deleted_first(start, replica, tmp_path):
    backups = start()
    for hours in (0, 1):
        await back_up_at(hours, backups, replica)
    intact, damaged = files(tmp_path)
    damaged.write_bytes(damaged.read_bytes()[:-1])
    await start().back_up_if_due()
    assert (len(files(tmp_path)), intact.exists(), damaged.exists()) == (2, True, False)


@pytest.mark.usefixtures("either_kind_of_draft")
async def test_a_full_disk_leaves_the_old_backups_only(start, replica, tmp_path, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    backups = start()
    await backups.back_up_if_due()
    before = files(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(local.Draft, "_sync", fail)
        await back_up_at(1, backups, replica)
    assert files(tmp_path) == before
    assert metric(backups, "failing")[1:3] == ({"reason": "No space left on device"}, 1)
    await backups.back_up_if_due()
    assert (metric(backups, "failing").value, metric(backups, "failures_total").value) == (0, 1)
    assert len(files(tmp_path)) == 2


async def test_a_backup_that_reads_back_differently_is_dropped(start, tmp_path, monkeypatch):
    monkeypatch.setattr(local.Draft, "_sync", lambda draft: draft._file.truncate(10))
    backups = start()
    await backups.back_up_if_due()
    assert not files(tmp_path)
    assert "checksum" in metric(backups, "failing").labels["reason"]
    assert metric(backups, "age_seconds").value == float("inf")


async def test_a_backup_leaves_the_space_that_the_member_needs(
    start, replica, tmp_path, monkeypatch
):
    leave_free(replica, monkeypatch, lambda: 50 << 20)
    backups = start()
    await backups.back_up_if_due()
    assert not files(tmp_path)
    assert "the member needs the space" in metric(backups, "failing").labels["reason"]


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("is_same_device", [False, True])
async def test_backups_give_way_if_they_take_the_stores_space_on_any_device(
    start, replica, tmp_path, monkeypatch, is_shared, is_same_device
):
    """Subvolumes share their space but not their device, and a quota can do the opposite."""
    stat = Path.stat

    def stat_on_device(path, **options):
        status = stat(path, **options)
        if path == tmp_path and not is_same_device:
            return os.stat_result((*status[:2], status.st_dev + 1, *status[3:]))
        return status

    backups = start(keep=9)
    for hours in range(3):
        await back_up_at(hours, backups, replica)
    leave_free(replica, monkeypatch, lambda: 10 << 20, None if is_shared else tmp_path)
    with mock.patch.object(Path, "stat", stat_on_device):
        await back_up_at(3, backups, replica)
    assert len(files(tmp_path)) == (1 if is_shared else 4)
    assert metric(backups, "failing").value == is_shared


def test_the_next_draft_replaces_what_a_kill_has_left(tmp_path, monkeypatch):
    monkeypatch.setattr(local.system, "open_unnamed", lambda _: None)
    location = local.LocalDirectory(tmp_path)
    abandoned = location.create(".._n1-1-killed.backup")
    assert len(files(tmp_path)) == 1
    written = BackupDirectory(Destination(location, Recipients()), "../n1", 1).write(0, [b"x"])
    assert files(tmp_path) == [tmp_path / written.name]
    abandoned.close()


@given(strategies.lists(strategies.integers(0, 30), max_size=30), strategies.integers(1, 4))
def test_a_backup_outlives_both_its_count_and_its_time(gaps, keep):
    times = list(accumulate(gaps))
    expired = count_expired(times, keep, 10)
    if expired:
        assert len(times) - expired >= keep
        assert times[-1] - times[expired - 1] >= keep * 10
    if all(gap >= 10 for gap in gaps):
        assert len(times) - expired <= keep


def test_a_burst_after_an_outage_ages_the_backups_by_one_interval():
    assert count_expired([0, 10, 20, *[10**6] * 50], 3, 10) == 1


async def test_a_failing_deletion_is_reported_until_it_works(start, monkeypatch):
    def fail(*_):
        raise PermissionError

    backups = start()
    with monkeypatch.context() as patch:
        patch.setattr(BackupDirectory, "rotate", fail)
        for _ in range(2):
            await backups.back_up_if_due()
            assert metric(backups, "failing").value
    await backups.back_up_if_due()
    assert not metric(backups, "failing").value


def test_milliseconds_in_place_of_minutes_end_no_earlier_backup():
    millisecond = 10**6
    earlier = [number * 30 * 60_000 * millisecond for number in range(3)]
    burst = [earlier[-1] + number * 30 * millisecond for number in range(1, 100)]
    assert count_expired(earlier + burst, 3, 30 * millisecond) == 0
    assert count_expired(burst, 3, 30 * millisecond) == 96


async def test_a_lower_keep_takes_effect_on_a_full_disk(start, replica, tmp_path, monkeypatch):
    for hours in range(5):
        await back_up_at(hours, start(keep=5), replica)
    newest = files(tmp_path)[-2:]
    monkeypatch.setattr(local.Draft, "_sync", mock.Mock(side_effect=OSError(errno.ENOSPC, "full")))
    await back_up_at(5, start(), replica)
    assert files(tmp_path) == newest


async def test_backups_give_way_except_for_the_newest_good_one(
    start, replica, tmp_path, monkeypatch
):
    for hours in range(5):
        await back_up_at(hours, start(keep=9), replica)
    *_, good, damaged = files(tmp_path)
    damaged.write_bytes(b"damaged")
    leave_free(replica, monkeypatch, lambda: 0)
    backups = start(keep=9)
    await back_up_at(5, backups, replica)
    assert (files(tmp_path), metric(backups, "limited_to").value) == ([good], 1)


@pytest.mark.parametrize("missing", range(-1, 7))
async def test_a_shortage_deletes_just_enough_of_the_oldest_backups(
    start, replica, tmp_path, monkeypatch, missing
):
    backups = start(keep=9)
    for hours in range(5):
        await back_up_at(hours, backups, replica)
    sizes = {path: path.stat().st_size for path in files(tmp_path)}
    leave_free(replica, monkeypatch, lambda: 100 << 20)
    free = min_free_disk_bytes(replica) - missing * min(sizes.values())
    total = free + sum(sizes.values())
    leave_free(replica, monkeypatch, lambda: total - sum(map(sizes.get, files(tmp_path))))
    await backups.back_up_if_due()
    assert files(tmp_path) == list(sizes)[min(max(missing, 0), 4) :]
    assert replica.quota.old_backups.may_exist == (missing < 4)


async def test_a_clone_that_lacks_space_deletes_only_backups_that_it_wrote(
    start, replica, tmp_path, tmp_path_factory, monkeypatch
):
    data_dir = tmp_path_factory.mktemp("original")
    original = start(keep=9, data_dir=data_dir)
    for hours in range(3):
        await back_up_at(hours, original, replica)
    copy = tmp_path_factory.mktemp("clone")
    shutil.copytree(data_dir, copy, dirs_exist_ok=True)
    await back_up_at(3, original, replica)
    originals = files(tmp_path)
    clone = start(keep=9, data_dir=copy)
    for hours in (4, 5):
        await back_up_at(hours, clone, replica)
    newest = files(tmp_path)[-1]
    leave_free(replica, monkeypatch, lambda: 0)
    await clone.back_up_if_due()
    assert files(tmp_path) == [*originals, newest]


async def test_the_files_of_a_rollback_are_the_members_own(start, replica, tmp_path):
    await start().back_up_if_due()
    old = BackupDirectory(
        Destination(local.LocalDirectory(tmp_path), Recipients()), "n1", replica.me
    )
    old.incarnation_tag = incarnation_tag(replica)
    old.write(time.time_ns(), await backup_parts(replica))
    backups = start()
    await backups.back_up_if_due()
    assert (len(files(tmp_path)), metric(backups, "foreign_files").value) == (2, 0)


def test_deleted_keys_do_not_wait_for_a_deletion_of_backups_that_hangs():
    old_backups = OldBackups()
    old_backups.report(may_exist=True)
    assert old_backups.go_first(True, 100)
    assert old_backups.go_first(True, 100 + MAX_WAIT_SECONDS)
    assert not old_backups.go_first(True, 101 + MAX_WAIT_SECONDS)


async def test_backups_that_a_full_data_disk_could_not_record_are_the_members_own(start, replica):
    backups = start(keep=9)
    await back_up_at(0, backups, replica)
    with mock.patch.object(own_files, "atomic_write", side_effect=OSError(errno.ENOSPC, "full")):
        await back_up_at(1, backups, replica)
    restarted = start(keep=9)
    await back_up_at(2, restarted, replica)
    assert metric(restarted, "foreign_files").value == 0
