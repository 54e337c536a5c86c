"""Checks that the log and the v3 rows share each large value."""

import random
from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.samples.storage import IDENTITY, snapshot
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH, encode_batch, encode_write
from vard_http._storage import StorageError, open_storage
from vard_http._storage.values import LARGE_VALUE_BYTES, find_large_values
from vard_http.raft import NORMAL, Entry


def entry_of(index, *requests):
    body = encode_batch([encode_write(request, "client", "") for request in requests], index)
    return Entry(index, 1, NORMAL, body)


def put(key, size):
    return pb.PutRequest(key=key, value=random.Random(key).randbytes(size))


def stored_values(storage):
    return storage._database.query("SELECT count(*) FROM value")[0][0]


@given(st.lists(st.sampled_from([0, 9, 300, LARGE_VALUE_BYTES - 1, LARGE_VALUE_BYTES, 70_000])))
def test_the_large_values_of_a_batch_are_found(sizes):
    puts = [put(b"%d" % number, size) for number, size in enumerate(sizes)]
    txn = pb.TxnRequest(success=[pb.RequestOp(request_put=each) for each in puts[1::2]])
    data = entry_of(1, *puts[::2], txn).data
    found = [data[start:end] for start, end in find_large_values(data)]
    values = [each.value for each in (*puts[::2], *puts[1::2])]
    assert found == [value for value in values if len(value) >= LARGE_VALUE_BYTES]


def test_bytes_that_only_look_like_values_are_read_back_unchanged(storage):
    header = b"\xa5value\xc5\x08\x00"  # This announces 2,048 bytes.
    entries = [Entry(n + 1, 1, NORMAL, header * 250 * n + bytes(n)) for n in range(6)]
    storage.append(entries, None)
    assert storage.recover().entries == entries
    assert storage.entries(3, 1) == entries[2:3]
    assert storage.entries(3, 1 << 20) == entries[2:]


@pytest.mark.parametrize("restart", [False, True])
def test_a_value_is_written_once_and_deleted_with_its_last_owner(tmp_path, restart):
    failing = pb.TxnRequest(failure=[pb.RequestOp(request_put=put(b"never", 5000))])
    entry = entry_of(1, put(b"a", 5000), put(b"a", 5000), put(b"b", 70_000), failing)
    storage = open_storage(tmp_path, IDENTITY)
    storage.append([entry], None)
    if restart:
        storage.close()
        storage = open_storage(tmp_path, IDENTITY)
        assert storage.recover().entries == [entry]
    with closing(storage):
        applier = V3Applier(storage.revisions)
        applier.apply(1, KIND_BATCH, entry.data)
        snapshot(storage, 1, [b""])
        assert stored_values(storage) == 4

        applier.store.compact(pb.CompactionRequest(revision=3))
        applier.sweep()
        storage.clean_up()
        assert stored_values(storage) == 4, "the log still needs the compacted value"
        assert storage.entries(1, 0) == [entry]

        storage.compact(1)
        assert stored_values(storage) == 2
        assert [row.size > 5000 for row in storage.revisions.read(0)] == [True, True]


def test_a_damaged_value_is_rejected_at_startup(storage):
    storage.append([entry_of(1, put(b"a", 5000))], None)
    with storage._database.transaction() as connection:
        connection.execute("INSERT INTO value VALUES (9, 1, x'00')")
    with pytest.raises(StorageError, match="value 9 fails its checksum"):
        storage.recover()
