"""A file of etcd that cannot be verified is neither restored unasked, nor called verified."""

import bz2
import gzip
import hashlib
import lzma
import re

import pytest

from tests.harness.samples.etcd_files import write_file, written
from tests.harness.servers.transfers import run
from vard_http._protobuf.messages import KeyValue
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.mvcc.keys.etcd_rows import revision_key

CHECKSUM_BYTES = 32


@pytest.fixture
def snapshot(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return write_file(tmp_path / "saved.db")


def change(revision, **fields):
    values = {"create_revision": revision, "mod_revision": revision, "version": 1} | fields
    return revision_key(revision), encode(KeyValue(key=b"k%d" % revision, **values))


def test_a_database_without_a_checksum_needs_skip_hash_check(snapshot):
    snapshot.write_bytes(snapshot.read_bytes()[:-CHECKSUM_BYTES])
    assert "--skip-hash-check" in run("snapshot", "restore", snapshot, status=1)
    assert "has no checksum" in run("snapshot", "restore", snapshot, "--skip-hash-check")


def test_a_database_without_a_checksum_is_described_but_not_verified(snapshot, capsys):
    snapshot.write_bytes(snapshot.read_bytes()[:-CHECKSUM_BYTES])
    assert "cannot be verified" in run("snapshot", "status", snapshot, status=1)
    output = capsys.readouterr().out
    assert re.search("keys +3", output)
    assert re.search("verified +no", output)


@pytest.mark.parametrize(
    ("module", "program"), [(gzip, "gunzip"), (bz2, "bunzip2"), (lzma, "unxz")]
)
def test_a_compressed_snapshot_is_not_called_damaged(snapshot, module, program):
    snapshot.write_bytes(module.compress(snapshot.read_bytes()))
    for command in ("restore", "inspect"):
        output = run(command, snapshot, status=1)
        assert output.endswith(f"is compressed; unpack it with {program} first\n")


def test_another_kind_of_file_gets_no_advice_to_skip_the_check(snapshot):
    snapshot.write_text("some text")
    assert run("restore", snapshot, status=1).endswith("is not an etcd database\n")


@pytest.mark.parametrize(
    ("buckets", "reason"),
    [
        ({b"meta": []}, "lacks the bucket"),
        ({b"key": [change(3), change(2)]}, "out of order"),
        ({b"key": [change(2, mod_revision=5)]}, "revision 2 is invalid"),
    ],
)
def test_no_option_restores_a_wrong_structure(snapshot, buckets, reason):
    data = written(buckets)
    snapshot.write_bytes(data + hashlib.sha256(data).digest())
    assert reason in run("restore", snapshot, "--skip-hash-check", status=1)


def test_a_missing_revision_is_named(snapshot):
    snapshot.write_bytes(written({b"key": [change(2), change(4)]}))
    assert "lacks the writes of revision 3" in run("restore", snapshot, "--skip-hash-check")
