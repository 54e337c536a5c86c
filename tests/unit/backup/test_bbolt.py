"""The pages of etcd's database file."""

from __future__ import annotations

import io

import pytest

from vard_http.backup import TransferError
from vard_http.backup.etcd.bbolt import PAGE_BYTES, DatabaseReader, DatabaseWriter

Pairs = list[tuple[bytes, bytes]]

BUCKETS = {
    "nothing": [],
    "one key": [(b"a", b"1")],
    "some leaves": [(b"%04d" % number, b"v" * (number % 97)) for number in range(1000)],
    "branches of branches": [(b"%0200d" % number, b"v" * 1000) for number in range(2000)],
    "values larger than a page": [(b"a", b"1" * PAGE_BYTES), (b"b", b"2" * 300_000), (b"c", b"3")],
}


def written(buckets: dict[bytes, Pairs]) -> bytes:
    pages: list[bytes] = []
    layout, writer = DatabaseWriter(), DatabaseWriter(pages.append)
    for each in (layout, writer):
        for name, pairs in buckets.items():
            each.put(pairs)
            each.end_bucket(name)
    meta_pages = layout.finish()
    assert writer.finish() == meta_pages
    data = meta_pages + b"".join(pages)
    assert len(data) == layout.size
    return data


@pytest.mark.parametrize("name", BUCKETS)
def test_what_was_written_is_read(name: str) -> None:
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
def test_one_of_the_meta_pages_may_be_lost_as_by_a_power_cut(at: int) -> None:
    assert list(damaged(at).bucket(b"b")) == BUCKETS["some leaves"]


@pytest.mark.parametrize("at", [2 * PAGE_BYTES, 2 * PAGE_BYTES + 20, 4 * PAGE_BYTES + 8])
def test_damage_is_told(at: int) -> None:
    with pytest.raises(TransferError, match="file is damaged"):
        list(damaged(at).bucket(b"b"))


def test_what_is_no_database_is_refused() -> None:
    with pytest.raises(TransferError, match="not a database"):
        DatabaseReader(io.BytesIO(bytes(3 * PAGE_BYTES)), "file")
