"""A real disk fills: old backups give way first, then deleted keys, and never the newest backup."""

from contextlib import closing, contextmanager
from itertools import count
from types import SimpleNamespace

import pytest

from tests.harness.clients import v3
from tests.harness.clients.reports import report
from tests.harness.servers.backups import fetch, inspect
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.disks import fill_disk, small_disk
from tests.harness.servers.processes import Server
from tests.harness.waiting import wait_until

MB = 1_000_000
KINDS = pytest.mark.parametrize(
    "flags", [(), ("--backup-continuous",)], ids=["scheduled", "continuous"]
)


class Member:
    """Has 30 MB of deleted keys, and six backups of them on the same disk."""

    def __init__(self, server, disk):
        self.server = server
        self.disk = disk
        self._numbers = count()

    def prepare(self):
        self.write("/deleted/", 30)
        first, end = v3.to_base64("/deleted/"), v3.to_base64("/deleted0")
        v3.post_v3(self.server, "kv/deleterange", key=first, range_end=end)
        v3.post_v3(self.server, "kv/compaction", revision=v3.put(self.server, "a", "v"))
        self.restart("--backup-interval=1s")
        self.touch_until(lambda: sum(path.stat().st_size > 29 * MB for path in self.backups()) >= 6)
        self.restart("--backup-interval=1h")
        wait_until(lambda: self.deleted_bytes() > 30 * MB)

    def restart(self, *flags):
        self.server.terminate()
        self.server.extra_flags += flags
        self.server.start()

    def touch_until(self, condition):
        wait_until(lambda: v3.put(self.server, "a", "v") and condition(), interval=0.2)

    def write(self, prefix, megabytes):
        for _ in range(megabytes):
            v3.put(self.server, f"{prefix}{next(self._numbers)}", "v" * MB)

    def backups(self):
        return sorted((self.disk / "backups").glob("*.backup"))

    def deleted_bytes(self):
        endpoint = SimpleNamespace(address=f"127.0.0.1:{self.server.port}")
        return report(endpoint, "usage")["root"].get("history_bytes", 0)

    def lacks_space_for_backup(self):
        return "the member needs the space" in fetch(f"{self.server.endpoint.client_url}/metrics")


@contextmanager
def member_on_small_disk(path, flags):
    flags = (
        *flags,
        f"--data-dir={path}/data",
        f"--backup-dir={path}/backups",
        "--backup-keep=100000",
        "--history-bytes=100000",
        "--history-deleted-bytes=-1",
    )
    with small_disk(path, 700 * MB), Server("vard", extra_flags=flags) as server:
        server.start()
        member = Member(server, path)
        member.prepare()
        yield member


@KINDS
def test_writes_displace_the_oldest_backups_and_then_the_deleted_keys(flags, tmp_path):
    with member_on_small_disk(tmp_path, flags) as member:
        before = member.backups()
        fill_disk(tmp_path, 130 * MB)
        while member.deleted_bytes() > 30 * MB:
            assert member.backups() == before[-len(member.backups()) :]
            member.write("/live/", 1)
        assert member.backups() == before[-1:]
        member.write("/live/", 20)
        assert member.backups() == before[-1:]
        assert inspect(before[-1])["verified"]


@KINDS
@pytest.mark.parametrize(
    ("is_running", "free_bytes"),
    [(True, 10 * MB), (False, 10 * MB), (False, 0)],
    ids=["running", "stopped", "stopped-full"],
)
def test_a_sudden_shortage_costs_no_deleted_key_if_backups_can_end_it(
    flags, is_running, free_bytes, tmp_path
):
    with member_on_small_disk(tmp_path, flags) as member:
        before = member.backups()
        server = member.server
        # The ballast would otherwise also take what the member frees meanwhile.
        (server.pause if is_running else server.terminate)()
        fill_disk(tmp_path, free_bytes)
        (server.resume if is_running else server.start)()
        wait_until(lambda: len(member.backups()) < len(before) - 1)
        wait_until(lambda: v3.put(member.server, "a", "v"), stops_raising=(AssertionError,))
        assert len(member.backups()) > 1
        assert member.deleted_bytes() > 30 * MB


@KINDS
def test_a_follower_that_starts_on_a_full_disk_deletes_backups_and_rejoins(flags, tmp_path):
    flags = (*flags, "--backup-keep=100000", "--backup-interval=1s")
    with small_disk(tmp_path, 700 * MB), closing(Cluster("vard", 3, flags)) as cluster:
        server, *others = cluster.servers
        for each in cluster.servers if "--backup-continuous" in flags else [server]:
            each.extra_flags += (f"--backup-dir={tmp_path}/backups",)
        server.extra_flags += (f"--data-dir={tmp_path}/data",)
        cluster.start()
        member = Member(server, tmp_path)
        member.write("/live/", 10)
        member.touch_until(
            lambda: sum(path.stat().st_size > 9 * MB for path in member.backups()) >= 8
        )
        for each in cluster.servers:
            each.kill()
            each.extra_flags += ("--backup-interval=1h",)
        before = member.backups()
        fill_disk(tmp_path, 0)
        # The others stay down, so that no leader deletes the files for this member.
        server.spawn()
        wait_until(lambda: len(member.backups()) < len(before))
        assert before[-1] in member.backups()
        others[0].start()
        wait_until(lambda: v3.put(server, "a", "v"), stops_raising=(AssertionError,))


@KINDS
def test_a_new_backup_replaces_the_oldest(flags, tmp_path):
    with member_on_small_disk(tmp_path, flags) as member:
        before = member.backups()
        fill_disk(tmp_path, 120 * MB)
        member.restart("--backup-interval=1s")
        member.touch_until(lambda: set(member.backups()).isdisjoint(before))
        assert len(member.backups()) >= 4
        assert member.deleted_bytes() > 30 * MB
        assert "backup failed" not in member.server.log()


@KINDS
def test_a_backup_that_cannot_fit_fails_and_deletes_nothing(flags, tmp_path):
    with member_on_small_disk(tmp_path, flags) as member:
        member.server.terminate()
        *dropped, old, newest = member.backups()
        for path in (tmp_path / "backups").iterdir():
            if path in dropped or path.stat().st_mtime < old.stat().st_mtime:
                path.unlink()
        # No backup is taken while the data grows.
        flags = member.server.extra_flags
        member.server.extra_flags += ("--backup-dir=", "--backup-continuous=false")
        member.server.start()
        member.write("/live/", 60)
        member.server.terminate()
        member.server.extra_flags = (*flags, "--backup-interval=1s")
        fill_disk(tmp_path, 185 * MB)
        member.server.start()
        member.touch_until(member.lacks_space_for_backup)
        assert member.backups() == [old, newest]
        assert member.deleted_bytes() > 30 * MB
