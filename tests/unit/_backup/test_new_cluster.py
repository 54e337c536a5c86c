"""Checks that restored members have the same data, new IDs and new membership."""

import os
from pathlib import Path

import msgspec
import pytest

from tests.harness.in_process.v2_snapshots import digest
from tests.harness.in_process.v2_store import NOW
from tests.harness.samples.backup_content import sample_content, tree_json
from vard_http._backup import TransferError
from vard_http._backup.archive_content import Content
from vard_http._backup.new_cluster import make_data_directory, plan_cluster
from vard_http._backup.stopped_member import read_member
from vard_http._statemachine.members import read_cluster
from vard_http._statemachine.v2 import Store
from vard_http._storage import open_storage
from vard_http.raft import Configuration

CLUSTER = "n1=http://a:1,n2=http://b:1,n3=http://c:1"
NAMES = ("n1", "n2", "n3")


def restore_member(tmp_path: Path, content: Content, name: str = "n1", token: str = "") -> Path:
    data_dir = tmp_path / name
    make_data_directory(data_dir, plan_cluster(name, CLUSTER, token, content), content)
    return data_dir


def restored(data_dir: Path) -> Store:
    return read_member(data_dir).store


def test_all_members_have_the_same_data_and_membership(tmp_path: Path) -> None:
    content = sample_content()
    directories = [restore_member(tmp_path, content, name) for name in NAMES]
    assert len({digest(restored(directory)) for directory in directories}) == 1
    members = read_cluster(restored(directories[0])).members
    assert {member.peer_urls for member in members.values()} == {
        ("http://a:1",),
        ("http://b:1",),
        ("http://c:1",),
    }
    for directory in directories:
        storage = open_storage(directory, None)
        recovered = storage.recover()
        assert storage.identity.node_id in members
        storage.close()
        assert recovered.snapshot is not None
        assert recovered.snapshot.configuration == Configuration(tuple(sorted(members)))


def test_the_directory_belongs_to_the_owner_of_its_parent(tmp_path: Path) -> None:
    owner = os.geteuid() or 65534  # root gives the directory to the user "nobody"
    os.chown(tmp_path, owner, -1)
    data_dir = restore_member(tmp_path, sample_content())
    assert {path.stat().st_uid for path in (data_dir, *data_dir.iterdir())} == {owner}


def test_keys_index_history_and_accounts_are_kept(tmp_path: Path) -> None:
    content = sample_content()
    before = content.store
    after = restored(restore_member(tmp_path, content))
    assert after.index == before.index
    for path in (b"/1", b"/1/_hidden", b"/2"):
        assert tree_json(after, path) == tree_json(before, path)
    assert list(after.history.since(0)) == list(before.history.since(0))


def test_keys_keep_their_expiry(tmp_path: Path) -> None:
    after = restored(restore_member(tmp_path, sample_content()))
    assert not after.delete_expired(NOW + 999_000_000_000)
    assert [event.path for event in after.delete_expired(NOW + 1_000_000_000_000)] == [b"/1/mortal"]


def test_the_old_membership_records_are_removed(tmp_path: Path) -> None:
    cluster = read_cluster(restored(restore_member(tmp_path, sample_content())))
    assert len(cluster.members) == 3
    assert not cluster.removed
    assert cluster.version is None
    assert not any(member.name for member in cluster.members.values())


def test_the_raft_index_and_term_are_preserved(tmp_path: Path) -> None:
    content = read_member(restore_member(tmp_path, sample_content()))
    assert (content.index, content.term) == (70, 5)


def test_ids_differ_from_those_of_other_contents_and_tokens() -> None:
    content = sample_content()
    other = msgspec.structs.replace(content, seed="0ther")
    plans = [
        plan_cluster("n1", CLUSTER, "", content),
        plan_cluster("n1", CLUSTER, "", other),
        plan_cluster("n1", CLUSTER, "mine", content),
    ]
    assert len({plan.identity.cluster_id for plan in plans}) == 3
    assert len({plan.identity.node_id for plan in plans}) == 3


def test_a_token_that_reproduces_the_old_cluster_id_is_rejected() -> None:
    content = sample_content()
    same = plan_cluster("n1", CLUSTER, "token", content).identity.cluster_id
    with pytest.raises(TransferError, match="give another token"):
        plan_cluster("n1", CLUSTER, "token", msgspec.structs.replace(content, cluster_id=same))


@pytest.mark.parametrize(
    ("name", "cluster", "reason"),
    [
        ("n4", CLUSTER, "couldn't find local name"),
        ("n1", "n1=http://a:1,n2=http://a:1", "has duplicate url"),
        ("n1", "n1=nonsense", "error setting up initial cluster"),
    ],
)
def test_invalid_cluster_settings_are_rejected(name: str, cluster: str, reason: str) -> None:
    with pytest.raises(TransferError, match=reason):
        plan_cluster(name, cluster, "", sample_content())


@pytest.mark.parametrize("file", ["n1", "n1/file", "n1/.hidden"])
def test_a_file_or_a_directory_with_files_is_rejected(tmp_path: Path, file: str) -> None:
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).touch()
    before = list(tmp_path.rglob("*"))
    with pytest.raises(TransferError, match="exists"):
        restore_member(tmp_path, sample_content())
    assert list(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("exists", [False, True])
def test_a_failure_halfway_leaves_only_the_mark(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, exists: bool
) -> None:
    def fail(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("vard_http._storage.Storage.install_snapshot", fail)
    if exists:
        (tmp_path / "n1").mkdir()
    with pytest.raises(OSError, match="No space"):
        restore_member(tmp_path, sample_content())
    assert set(tmp_path.rglob("*")) == {tmp_path / "n1", tmp_path / "n1/unfinished-restore"}


def test_a_member_with_an_empty_log_cannot_be_backed_up(tmp_path: Path) -> None:
    content = sample_content()
    open_storage(tmp_path / "new", plan_cluster("n1", CLUSTER, "", content).identity).close()
    with pytest.raises(TransferError, match="holds nothing yet"):
        read_member(tmp_path / "new")
