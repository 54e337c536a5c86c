"""A follower meets a leader that was elected by servers which had lost committed entries."""

from itertools import product

import pytest

from tests.harness.in_process.raft import THREE, entries, sent_messages, server, time_out
from vard_http.raft import SnapshotMeta
from vard_http.raft.messages import AppendEntries, InstallSnapshot, RequestVote

LENGTH = 5


@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_follower_stops_exactly_if_a_message_contradicts_a_committed_entry(is_compacted):
    positions = range(LENGTH + 1)
    for shared, commit, previous, last in product(positions, positions[1:], positions, positions):
        if last < previous:
            continue
        ours = entries(*[1] * LENGTH)
        theirs = entries(*[1] * shared, *[2] * (LENGTH - shared))
        if is_compacted:
            raft = server(term=1, log=ours[commit:], snapshot=SnapshotMeta(commit, 1, THREE))
        else:
            raft = server(term=1, log=ours, commit=commit)
        term = theirs[previous - 1].term if previous else 0
        raft.step(2, AppendEntries(2, previous, term, tuple(theirs[previous:last]), 0))
        contradicts = previous <= commit and shared < min(last, commit)
        assert raft.state.has_conflict == contradicts
        assert bool(sent_messages(raft)) != contradicts
        assert raft.state.log.term_at(commit) == 1


def test_after_a_conflicting_snapshot_it_neither_follows_nor_votes_nor_campaigns():
    raft = server(term=1, log=entries(1, 1, 1), commit=3)
    raft.step(2, InstallSnapshot(2, SnapshotMeta(2, 2, THREE), 0, b"", True))
    assert sent_messages(raft) == []
    raft.step(2, AppendEntries(2, 0, 0, (), 0))
    raft.step(3, RequestVote(3, 9, 2, transfer=True))
    time_out(raft)
    assert not raft.read_index(1)
    assert sent_messages(raft) == []
