"""Tests that a slice of log compaction does not compete for the GIL once for each batch."""

from contextlib import closing

import msgspec
import pytest

from vard_http._member.storage import Identity, open_storage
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
