"""Tests that deleting the log reads it in few result rows, each of a bounded size."""

import sqlite3
from contextlib import closing

import msgspec
import pytest

from vard_http._storage import Identity, open_storage
from vard_http.raft import NORMAL, Configuration, Entry, SnapshotMeta


@pytest.mark.parametrize("size", [1, 2000])
def test_no_query_of_a_compaction_returns_a_row_for_each_batch(tmp_path, monkeypatch, size):
    with closing(open_storage(tmp_path / "data", Identity(1, 2, "n"))) as storage:
        storage.recover()
        for index in range(1, 51):
            storage.append(
                [Entry(index, 1, NORMAL, msgspec.msgpack.encode({"value": bytes(size)}))], None
            )
        snapshot = storage.begin_snapshot(SnapshotMeta(50, 1, Configuration((2,))))
        snapshot.write(b"state")
        snapshot.commit()
        query = storage._database.query
        results = []

        def recording_query(*arguments):
            results.append(query(*arguments))
            return results[-1]

        monkeypatch.setattr(storage._database, "query", recording_query)
        assert storage.entries_within(1 << 20, 50, 30) == 30
        assert storage.compact(40, limit=25)
        assert storage.first_index == 26
        assert not storage.compact(40, limit=25)
        assert storage.first_index == 41
        assert max(map(len, results)) == 1
        assert query("SELECT count(*) FROM value") == [(10 if size > 1 else 0,)]


def test_a_snapshot_replaces_a_log_that_exceeds_sqlites_limit_for_a_value(tmp_path):
    data = msgspec.msgpack.encode({"key": bytes(300_000), "value": bytes(2000)})
    meta = SnapshotMeta(50, 2, Configuration((2,)))
    with closing(open_storage(tmp_path / "data", Identity(1, 2, "n"))) as storage:
        storage.recover()
        storage._database._connection.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, 2 << 20)
        for index in range(1, 11):
            storage.append([Entry(index, 1, NORMAL, data)], None)
        storage.receive_chunk(meta, 0, b"state")
        storage.install_snapshot(meta, None)
        assert storage.first_index == 51
        assert storage._database.query("SELECT count(*) FROM value") == [(0,)]
