"""Checks that `restore` takes etcdutl's command line, and raises the revision."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.samples.backup_content import sample_content
from tests.harness.samples.etcd_files import write_file
from tests.harness.servers.transfers import run
from vard_http._backup import target_directory
from vard_http._backup.archive import write_archive
from vard_http._backup.stopped_member import read_member
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.members import read_cluster
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._storage.etcd_origin import block_etcd
from vard_http._storage.lock import DirectoryLock
from vard_http._util.files import scratch_directory

BUMP = ("--bump-revision", "1000", "--mark-compacted")


@pytest.fixture
def snapshot(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return write_file(tmp_path / "snapshot.db")


def v3_state(data_dir):
    """Returns the revision, the compacted revision and the number of keys in a data directory."""
    applier = V3Applier(MemoryRows())
    ServerMachine((applier,)).restore(read_member(Path(data_dir)).chunks())
    revisions = applier.store.revisions
    return revisions.revision, revisions.compacted, revisions.count(b"\0", b"\0")


def peer_urls(data_dir):
    members = read_cluster(read_member(Path(data_dir)).store).members
    return sorted(url for member in members.values() for url in member.peer_urls)


def test_all_flags_of_etcdutl_are_accepted(snapshot):
    flags = (
        "--name m1 --initial-cluster m1=http://a:1,m2=http://b:1 --initial-cluster-token t"
        " --initial-advertise-peer-urls http://a:1 --wal-dir wal --skip-hash-check=true -w json"
        " --initial-memory-map-size=10737418240 --bump-revision=1000 --mark-compacted=true"
    )
    output = run("--data-dir", "data", "snapshot", "restore", snapshot, *flags.split())
    assert "--wal-dir has no effect" in output
    assert peer_urls("data") == ["http://a:1", "http://b:1"]
    assert v3_state("data") == (1005, 1005, 3)


def test_the_defaults_follow_from_the_name_and_the_peer_urls(snapshot):
    run("snapshot", "restore", snapshot, "--name=m1", "--initial-advertise-peer-urls=https://a:1")
    assert peer_urls("m1.vard") == ["https://a:1"]


def test_peer_urls_that_contradict_the_cluster_are_rejected(snapshot):
    flags = ("--initial-cluster=default=http://127.0.0.1:1",)
    flags += ("--initial-advertise-peer-urls=http://127.0.0.1:2",)
    assert "both must name the same" in run("restore", snapshot, *flags, status=1)


def test_a_wrong_checksum_needs_skip_hash_check(snapshot):
    snapshot.write_bytes(snapshot.read_bytes()[:-32] + bytes(32))
    assert "--skip-hash-check" in run("restore", snapshot, status=1)
    assert "does not match its checksum" in run("restore", snapshot, "--skip-hash-check")


def test_a_snapshot_of_a_bumped_etcd_is_read_and_bumped_again(snapshot):
    write_file(snapshot, bump=500)
    run("snapshot", "restore", snapshot, "--data-dir", "once")
    run("restore", snapshot, "--data-dir", "twice", *BUMP)
    assert (v3_state("once"), v3_state("twice")) == ((505, 505, 3), (1505, 1505, 3))


def test_a_backup_without_v3_data_is_bumped_too(snapshot):
    content = sample_content()
    Path("backup").write_bytes(b"".join(write_archive(content.header, content.chunks())))
    run("restore", "backup", "--data-dir", "data", *BUMP)
    assert v3_state("data") == (1001, 1001, 0)


def test_a_bump_beyond_the_range_of_revisions_is_rejected(snapshot):
    bump = ("--bump-revision", 2**63 - 1, "--mark-compacted")
    assert "too large" in run("restore", snapshot, *bump, status=1)


def test_an_empty_volume_is_filled_in_place(snapshot):
    volume = Path("volume")
    (volume / "lost+found").mkdir(parents=True)
    block_etcd(volume)  # It remains after `rm vard.db*`.
    inode = volume.stat().st_ino
    run("restore", snapshot, "--data-dir", volume)
    assert volume.stat().st_ino == inode
    assert [path.name for path in volume.iterdir() if path.is_dir()] == ["lost+found"]
    assert v3_state(volume)[2] == 3


def test_a_script_that_moves_member_out_of_a_restored_directory_fails(snapshot):
    """With the file that stops etcd, it would succeed without the data."""
    run("snapshot", "restore", snapshot, "--data-dir", "restored")
    with pytest.raises(FileNotFoundError):
        Path("restored/member").rename("member")


def test_a_restore_leaves_the_files_of_a_running_one_alone(snapshot):
    volume = Path("volume")
    volume.mkdir()
    with scratch_directory(volume) as in_use:
        run("restore", snapshot, "--data-dir", volume)
        assert in_use.is_dir()


def test_of_two_restores_that_end_together_only_one_succeeds(snapshot, monkeypatch):
    def restore_again(_staging):
        monkeypatch.setattr(target_directory, "fsync_directory", lambda _: None)
        assert "is in use" in run("restore", snapshot, "--data-dir", volume, *BUMP, status=1)

    volume = Path("volume")
    volume.mkdir()
    monkeypatch.setattr(target_directory, "fsync_directory", restore_again)
    run("restore", snapshot, "--data-dir", volume, "--bump-revision=0")
    assert v3_state(volume)[0] == 5


def test_a_lock_file_stops_a_restore_only_while_it_is_held(snapshot):
    volume = Path("volume")
    volume.mkdir()
    lock = DirectoryLock(volume)
    assert "is in use" in run("restore", snapshot, "--data-dir", volume, status=1)
    lock.release()
    run("restore", snapshot, "--data-dir", volume)
    assert v3_state(volume)[2] == 3


def test_a_restore_does_not_write_through_a_link_in_place_of_the_lock_file(snapshot):
    other = Path("other").absolute()
    other.write_text("kept")
    Path("volume").mkdir()
    Path("volume/LOCK").symlink_to(other)
    assert "volume/LOCK" in run("restore", snapshot, "--data-dir", "volume", status=1)
    assert other.read_text() == "kept"


def test_the_backup_of_a_cluster_that_started_empty_is_not_taken_silently(snapshot):
    Path("location").mkdir()
    content = sample_content()
    for hour, revision in ((1, 500), (2, 1)):
        header = replace(content.header, revision=revision, time_ns=hour * 3600 * 10**9)
        Path(f"location/{hour}.backup").write_bytes(
            b"".join(write_archive(header, content.chunks()))
        )
    assert "has lost data between revision 500" in run("restore", "location", status=1)
