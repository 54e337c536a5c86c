"""Tests that import data directories of a real etcd, and compare with its responses."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.harness.samples.backup_content import files, first_event, recorded, tree_json, unpack
from tests.harness.samples.etcd_content import without_ttl
from vard_http._backup import TransferError
from vard_http._backup.etcd import read_data_directory
from vard_http._statemachine.members import read_cluster

STRIDE_BYTES = 97
NAMES = ("single", "log-only", "cluster")


def parsed(body: str) -> object:
    r"""Parses a body, because the raw text may differ.

    etcd escapes invalid UTF-8 as `\ufffd`, but its snapshot stores that character itself.
    """
    return json.loads(body) if body else None


@pytest.mark.parametrize("name", NAMES)
def test_keys_ttls_and_indexes_are_those_etcd_showed(tmp_path: Path, name: str) -> None:
    store = read_data_directory(unpack(name, tmp_path)).store
    observed = recorded(name)
    assert store.index == observed.index
    assert without_ttl(tree_json(store)) == without_ttl(observed.tree)
    assert without_ttl(tree_json(store, b"/1/_hidden")) == without_ttl(observed.hidden)


@pytest.mark.parametrize("name", NAMES)
def test_watches_from_past_indexes_get_the_same_events_as_in_etcd(
    tmp_path: Path, name: str
) -> None:
    store = read_data_directory(unpack(name, tmp_path)).store
    for since, observed in recorded(name).events.items():
        assert parsed(first_event(store, since)) == parsed(observed)


@pytest.mark.parametrize("name", NAMES)
def test_users_and_roles_are_imported(tmp_path: Path, name: str) -> None:
    store = read_data_directory(unpack(name, tmp_path)).store
    users = json.loads(tree_json(store, b"/2/users"))["node"]["nodes"]
    observed = [user["user"] for user in json.loads(recorded(name).users)["users"]]
    assert [json.loads(user["value"])["user"] for user in users] == observed
    (role,) = json.loads(tree_json(store, b"/2/roles"))["node"]["nodes"]
    assert json.loads(role["value"]) == json.loads(recorded(name).roles)["roles"][0]


def test_members_are_followed_through_their_changes(tmp_path: Path) -> None:
    cluster = read_cluster(read_data_directory(unpack("cluster", tmp_path)).store)
    assert sorted(member.name for member in cluster.members.values()) == ["n1", "n2", "n3"]
    assert len(cluster.removed) == 1


@pytest.mark.parametrize("name", NAMES)
def test_reading_changes_nothing(tmp_path: Path, name: str) -> None:
    before = files(unpack(name, tmp_path))
    read_data_directory(tmp_path)
    assert files(tmp_path) == before


def test_without_its_newest_snapshot_the_log_gives_the_same(tmp_path: Path) -> None:
    directory = unpack("single", tmp_path)
    expected = parsed(tree_json(read_data_directory(directory).store))
    snapshots = sorted(directory.glob("member/snap/*.snap"))
    assert len(snapshots) >= 2
    for path in reversed(snapshots):
        path.unlink()
        assert parsed(tree_json(read_data_directory(directory).store)) == expected


def test_a_snapshot_without_a_wal_record_is_ignored(tmp_path: Path) -> None:
    directory = unpack("single", tmp_path)
    expected = tree_json(read_data_directory(directory).store)
    (directory / "member/snap/0000000000000002-00000000000fffff.snap").write_bytes(b"half")
    assert tree_json(read_data_directory(directory).store) == expected


def test_a_damaged_snapshot_is_rejected(tmp_path: Path) -> None:
    newest = max(unpack("single", tmp_path).glob("member/snap/*.snap"))
    content = bytearray(newest.read_bytes())
    content[len(content) // 2] ^= 1
    newest.write_bytes(content)
    with pytest.raises(TransferError, match="checksum does not match"):
        read_data_directory(tmp_path)


@pytest.mark.ci
def test_a_flipped_bit_in_the_log_is_rejected_or_truncates_the_log(tmp_path: Path) -> None:
    """Some flips go undetected: a length that points past the end looks like a torn write."""
    (log,) = unpack("log-only", tmp_path).glob("member/wal/*.wal")
    content = log.read_bytes()
    whole = read_data_directory(tmp_path).store.index
    rejected = 0
    for position in range(0, len(content) - 64, STRIDE_BYTES):
        flipped = bytearray(content)
        flipped[position] ^= 1 << position % 8
        log.write_bytes(flipped)
        try:
            assert read_data_directory(tmp_path).store.index <= whole
        except TransferError:
            rejected += 1
    assert rejected > len(content) // STRIDE_BYTES * 0.8


def test_a_directory_without_a_log_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(TransferError, match="is not an etcd data directory"):
        read_data_directory(tmp_path)
    (tmp_path / "member" / "wal").mkdir(parents=True)
    with pytest.raises(TransferError, match=r"holds no \.wal file"):
        read_data_directory(tmp_path)
