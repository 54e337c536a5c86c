"""What the event loop and the storage thread share holds wherever Python switches between them."""

import sys
import threading
from contextlib import closing, contextmanager

import pytest

from tests.harness.in_process.replicas import make_replica, new_storage, propose, wait_until_ready
from tests.harness.waiting import until
from vard_http._replica.requests.proposals import PendingProposals
from vard_http._statemachine.key_history import V2, Change
from vard_http._storage.database import Database
from vard_http._storage.history import tables
from vard_http.raft.log import Log


@contextmanager
def before_each_line(other_thread):
    """Calls `other_thread` before each line of the product that the block executes."""

    def trace(frame, event, _):
        if event == "line" and frame.f_globals["__name__"].startswith("vard_http."):
            other_thread()
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(previous)


def test_proposals_are_measured_while_more_arrive():
    pending = PendingProposals(1, 0)
    pending.add(None, print, 0, size=7)
    with before_each_line(lambda: pending.add(None, print, 0, size=0)):
        assert pending.total_bytes() == 7


async def test_only_the_event_loop_compacts_the_log_that_it_reads(tmp_path, monkeypatch):
    compacted_by = []
    compact = Log.compact

    def record(log, index):
        compacted_by.append(threading.current_thread())
        compact(log, index)

    monkeypatch.setattr(Log, "compact", record)
    replica = make_replica(new_storage(tmp_path), snapshot_count=3, catch_up_entries=1)
    replica.start()
    await wait_until_ready(replica)
    for _ in range(10):
        await propose(replica)
    await until(lambda: replica.raft.state.log.offset > 5)
    await replica.stop()
    assert set(compacted_by) == {threading.current_thread()}


@pytest.fixture
def storage(tmp_path, monkeypatch):
    """Each of its slices unpacks a batch of the key history, and writes the next."""
    monkeypatch.setattr(tables, "IDLE_SECONDS", -1)
    with closing(new_storage(tmp_path)) as opened:
        for index in (1, 2):
            record_change(opened, index)
            opened.write_slice()
        yield opened


def record_change(storage, index):
    storage.history.add(Change(V2, index, 0, "me", "set", b"/a", index - 1, b"x"))


def read_as_a_backup_does(history):
    return [change.revision for span in history.spans() for change in history.read(span)[::-1]]


def test_the_history_is_whole_at_every_line_of_a_write(storage):
    def check():
        expected = [[1, 2, 3], [1, 2]] if storage.history.buffer.has_pending else [[1, 2, 3]]
        assert read_as_a_backup_does(storage.history) in expected

    record_change(storage, 3)
    with before_each_line(check):
        storage.write_slice()


def test_the_history_is_whole_whichever_line_of_a_read_a_write_precedes(storage):
    last = 2
    countdown = 0

    def write_once():
        nonlocal countdown
        countdown -= 1
        if countdown == 0:
            storage.write_slice()

    while countdown <= 0:
        countdown = last - 1
        record_change(storage, last + 1)
        newest = storage.history.spans()[-1]
        with before_each_line(write_once):
            assert [change.revision for change in storage.history.read(newest)] == [last]
        last += 1


def test_spans_are_listed_while_more_are_written(storage):
    def write():
        record_change(storage, 3)
        storage.write_slice()

    with before_each_line(write):
        assert storage.history.spans()[:2] == [(1, 1), (2, 2)]


def test_a_backup_does_not_use_the_writing_connection(storage, monkeypatch):
    """SQLite fails a checkpoint while that connection has a statement in progress."""
    monkeypatch.delattr(Database, "query")
    assert read_as_a_backup_does(storage.history) == [1, 2]
