"""What a follower does before its write, and what after it."""

from tests.harness.in_process.raft import THREE, entries, server
from vard_http._replica.cycle.ready import process_ready
from vard_http.raft import AppendEntries, InstallSnapshot, SnapshotMeta


class RecordingHandler:
    """This ReadyHandler records its writes, installations and applied entries, in order."""

    def __init__(self):
        self.steps = []

    def write(self, ready):
        self.steps.append(("write", [entry.index for entry in ready.entries]))
        return True

    def install(self, meta):
        self.steps.append(("install", meta.index))

    def apply(self, committed):
        self.steps.append(("apply", [entry.index for entry in committed]))

    def send(self, messages):
        """Drops the messages."""


def steps_of(raft):
    handler = RecordingHandler()
    list(process_ready(raft, handler))
    return handler.steps


def test_committed_entries_are_applied_before_their_write():
    raft = server(term=1, log=entries(1, 1))
    raft.step(2, AppendEntries(1, 2, 1, tuple(entries(1, 1, start=3)), 3))
    assert steps_of(raft) == [("apply", [1, 2, 3]), ("write", [3, 4])]


def test_a_snapshot_is_installed_after_its_write():
    raft = server(term=1)
    raft.step(2, InstallSnapshot(1, SnapshotMeta(5, 1, THREE), 0, b"state", True))
    assert steps_of(raft) == [("write", []), ("install", 5)]
