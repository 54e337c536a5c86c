"""Tests that write and read bbolt files, the format of etcd's v3 database."""

import io
import random

import pytest

from tests.harness.samples.etcd_files import written
from vard_http._backup import TransferError
from vard_http._backup.etcd.bbolt import BRANCH, PAGE_BYTES, DatabaseReader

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


@pytest.mark.parametrize("name", BUCKETS)
def test_the_last_key_is_found(name: str) -> None:
    reader = DatabaseReader(io.BytesIO(written({b"b": BUCKETS[name]})), "file")
    assert reader.last(b"b") == max(BUCKETS[name], default=None)


def read_all(data: bytes) -> dict[bytes, list[tuple[bytes, bytes]]] | None:
    try:
        reader = DatabaseReader(io.BytesIO(data), "file")
        return {name: list(reader.bucket(name)) for name in reader.buckets}
    except TransferError:
        return None


def test_a_page_in_the_place_of_any_other_is_detected() -> None:
    """A copy of a file that etcd writes has such pages, because bbolt reuses the free ones."""
    buckets = {b"b": BUCKETS["some leaves"]}
    data = written(buckets)
    pages = [data[at : at + PAGE_BYTES] for at in range(0, len(data), PAGE_BYTES)]
    for target in range(2, len(pages)):
        for source in pages:
            moved = target.to_bytes(8, "little") + source[8:]
            result = read_all(b"".join([*pages[:target], moved, *pages[target + 1 :]]))
            # The root of a bucket has no parent that bounds its keys.
            is_root = pages[target][8] == BRANCH
            assert result in (None, buckets) or is_root


def test_a_file_that_lacks_its_end_is_detected() -> None:
    data = written({b"b": BUCKETS["some leaves"]})
    for size in random.Random(0).sample(range(len(data)), 50):
        assert read_all(data[:size]) is None


def test_keys_out_of_order_are_detected() -> None:
    pairs = BUCKETS["some leaves"]
    for at in range(0, len(pairs) - 1, 7):
        swapped = [*pairs[:at], pairs[at + 1], pairs[at], *pairs[at + 2 :]]
        assert read_all(written({b"b": swapped})) is None


def test_a_file_that_is_not_a_database_is_rejected() -> None:
    with pytest.raises(TransferError, match="not an etcd database"):
        DatabaseReader(io.BytesIO(bytes(3 * PAGE_BYTES)), "file")
