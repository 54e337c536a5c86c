"""Tests that write and read bbolt files, the format of etcd's v3 database."""

from __future__ import annotations

import io

import pytest

from tests.harness.samples.etcd_files import written
from vard_http._backup import TransferError
from vard_http._backup.etcd.bbolt import PAGE_BYTES, DatabaseReader

BUCKETS = {
    "nothing": [],
    "one key": [(b"a", b"1")],
    "some leaves": [(b"%04d" % number, b"v" * (number % 97)) for number in range(1000)],
    "branches of branches": [(b"%0200d" % number, b"v" * 1000) for number in range(2000)],
    "values larger than a page": [(b"a", b"1" * PAGE_BYTES), (b"b", b"2" * 300_000), (b"c", b"3")],
}


@pytest.mark.parametrize("name", BUCKETS)
def test_buckets_round_trip(name: str) -> None:
    data = written({b"b": BUCKETS[name], b"a": [(b"other", b"")]})
    reader = DatabaseReader(io.BytesIO(data), "file")
    assert tuple(reader.buckets) == (b"a", b"b")
    assert list(reader.bucket(b"b")) == BUCKETS[name]
    assert list(reader.bucket(b"a")) == [(b"other", b"")]
    assert list(reader.bucket(b"unknown")) == []
    assert len(data) % PAGE_BYTES == 0


def damaged(at: int) -> DatabaseReader:
    data = bytearray(written({b"b": BUCKETS["some leaves"]}))
    data[at : at + 4] = b"\xff" * 4
    return DatabaseReader(io.BytesIO(bytes(data)), "file")


@pytest.mark.parametrize("at", [16, PAGE_BYTES + 16])
def test_either_meta_page_may_be_damaged(at: int) -> None:
    assert list(damaged(at).bucket(b"b")) == BUCKETS["some leaves"]


@pytest.mark.parametrize("at", [2 * PAGE_BYTES, 2 * PAGE_BYTES + 20, 4 * PAGE_BYTES + 8])
def test_a_damaged_page_is_detected(at: int) -> None:
    with pytest.raises(TransferError, match="file is damaged"):
        list(damaged(at).bucket(b"b"))


def test_a_file_that_is_not_a_database_is_rejected() -> None:
    with pytest.raises(TransferError, match="not an etcd database"):
        DatabaseReader(io.BytesIO(bytes(3 * PAGE_BYTES)), "file")
