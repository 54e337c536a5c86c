"""Tests that import data directories of a real etcd, and compare with its responses."""

import contextlib
import json
from pathlib import Path

import pytest

from tests.harness.samples.backup_content import (
    files,
    first_event,
    recorded,
    replayed,
    tree_json,
    unpack,
)
from tests.harness.samples.etcd_content import without_ttl
from tests.harness.samples.etcd_files import written
from vard_http._backup import TransferError
from vard_http._protobuf.messages import KeyValue
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.members import read_cluster
from vard_http._statemachine.mvcc.keys.etcd_rows import revision_key

STRIDE_BYTES = 97
NAMES = ("single", "log-only", "cluster")


def parsed(body: str) -> object:
    r"""Parses a body, because the raw text may differ.

    etcd escapes invalid UTF-8 as `\ufffd`, but its snapshot stores that character itself.
    """
    return json.loads(body) if body else None


@pytest.mark.parametrize("name", NAMES)
def test_keys_ttls_and_indexes_are_those_etcd_showed(tmp_path: Path, name: str) -> None:
    store = replayed(unpack(name, tmp_path)).store
    observed = recorded(name)
    assert store.index == observed.index
    assert without_ttl(tree_json(store)) == without_ttl(observed.tree)
    assert without_ttl(tree_json(store, b"/1/_hidden")) == without_ttl(observed.hidden)


@pytest.mark.parametrize("name", NAMES)
def test_watches_from_past_indexes_get_the_same_events_as_in_etcd(
    tmp_path: Path, name: str
) -> None:
    store = replayed(unpack(name, tmp_path)).store
    for since, observed in recorded(name).events.items():
        assert parsed(first_event(store, since)) == parsed(observed)


@pytest.mark.parametrize("name", NAMES)
def test_users_and_roles_are_imported(tmp_path: Path, name: str) -> None:
    store = replayed(unpack(name, tmp_path)).store
    users = json.loads(tree_json(store, b"/2/users"))["node"]["nodes"]
    observed = [user["user"] for user in json.loads(recorded(name).users)["users"]]
    assert [json.loads(user["value"])["user"] for user in users] == observed
    (role,) = json.loads(tree_json(store, b"/2/roles"))["node"]["nodes"]
    assert json.loads(role["value"]) == json.loads(recorded(name).roles)["roles"][0]


def test_members_are_followed_through_their_changes(tmp_path: Path) -> None:
    cluster = read_cluster(replayed(unpack("cluster", tmp_path)).store)
    assert sorted(member.name for member in cluster.members.values()) == ["n1", "n2", "n3"]
    assert len(cluster.removed) == 1


@pytest.mark.parametrize("name", NAMES)
def test_reading_changes_nothing(tmp_path: Path, name: str) -> None:
    before = files(unpack(name, tmp_path))
    replayed(tmp_path)
    assert files(tmp_path) == before


def test_without_its_newest_snapshot_the_log_gives_the_same(tmp_path: Path) -> None:
    directory = unpack("single", tmp_path)
    expected = parsed(tree_json(replayed(directory).store))
    snapshots = sorted(directory.glob("member/snap/*.snap"))
    assert len(snapshots) >= 2
    for path in reversed(snapshots):
        path.unlink()
        assert parsed(tree_json(replayed(directory).store)) == expected


def test_a_snapshot_without_a_wal_record_is_ignored(tmp_path: Path) -> None:
    directory = unpack("single", tmp_path)
    expected = tree_json(replayed(directory).store)
    (directory / "member/snap/0000000000000002-00000000000fffff.snap").write_bytes(b"half")
    assert tree_json(replayed(directory).store) == expected


def test_a_missing_database_needs_allow_loss(tmp_path: Path) -> None:
    (unpack("single", tmp_path) / "member/snap/db").unlink()
    with pytest.raises(TransferError, match=r"db is missing .* --allow-loss"):
        replayed(tmp_path)
    assert replayed(tmp_path, allow_loss=True).store.index == recorded("single").index


@pytest.mark.parametrize(
    ("revision", "lease", "reason"), [(10**6, 0, "lacks revision 999999"), (2, 7, "leases of k")]
)
def test_a_database_with_a_gap_needs_allow_loss(tmp_path, revision, lease, reason):
    change = KeyValue(b"k", revision, revision, 1, lease=lease)
    database = unpack("log-only", tmp_path) / "member/snap/db"
    database.parent.mkdir(exist_ok=True)
    database.write_bytes(written({b"key": [(revision_key(revision), encode(change))]}))
    with pytest.raises(TransferError, match=f"{reason}.* --allow-loss"):
        replayed(tmp_path)
    assert reason in replayed(tmp_path, allow_loss=True).notes[0]


def test_a_damaged_snapshot_is_rejected(tmp_path: Path) -> None:
    newest = max(unpack("single", tmp_path).glob("member/snap/*.snap"))
    content = bytearray(newest.read_bytes())
    content[len(content) // 2] ^= 1
    newest.write_bytes(content)
    with pytest.raises(TransferError, match="checksum does not match"):
        replayed(tmp_path)


@pytest.mark.ci
def test_a_flipped_bit_in_the_log_is_rejected_or_changes_nothing(tmp_path: Path) -> None:
    """Padding has no checksum."""
    (log,) = unpack("log-only", tmp_path).glob("member/wal/*.wal")
    content = log.read_bytes()
    whole = tree_json(replayed(tmp_path).store)
    for position in range(0, len(content) - 64, STRIDE_BYTES):
        flipped = bytearray(content)
        flipped[position] ^= 1 << position % 8
        log.write_bytes(flipped)
        with contextlib.suppress(TransferError):
            assert tree_json(replayed(tmp_path).store) == whole


def test_a_zeroed_sector_in_the_log_needs_allow_loss(tmp_path: Path) -> None:
    (log,) = unpack("log-only", tmp_path).glob("member/wal/*.wal")
    content = log.read_bytes()
    whole = replayed(tmp_path).store.index
    at = len(content.rstrip(b"\0")) // 1024 * 512
    log.write_bytes(content[:at] + bytes(512) + content[at + 512 :])
    with pytest.raises(TransferError, match=r"cannot be read beyond entry .* --allow-loss"):
        replayed(tmp_path)
    partial = replayed(tmp_path, allow_loss=True)
    assert 0 < partial.store.index < whole
    assert "may lack acknowledged writes" in partial.notes[0]


def test_a_directory_without_a_log_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(TransferError, match="is not an etcd data directory"):
        replayed(tmp_path)
    (tmp_path / "member" / "wal").mkdir(parents=True)
    with pytest.raises(TransferError, match=r"holds no \.wal file"):
        replayed(tmp_path)
