"""Checks that a leader ignores messages that no correct member could send."""

import pytest

from tests.harness.in_process.raft import entries, leader, sent_to
from vard_http.raft import AnyMessage
from vard_http.raft.dispatch import MAX_TERMS_AHEAD
from vard_http.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    CommitIndex,
    InstallSnapshotReply,
    RequestVote,
    TimeoutNow,
)

TERM = 2
"""The leader under test leads this term."""


@pytest.mark.parametrize(
    "message",
    [
        pytest.param(AppendEntries(TERM, 0, 0, (), 0), id="another leads this term"),
        pytest.param(CommitIndex(TERM, 9), id="another commits in this term"),
        pytest.param(TimeoutNow(TERM), id="another transfers leadership"),
        pytest.param(AppendEntriesReply(TERM, True, 1 << 40), id="acknowledges missing entries"),
        pytest.param(AppendEntriesReply(TERM, False, 1 << 40), id="rejects what was not sent"),
        pytest.param(AppendEntriesReply(TERM, True, 1, 0, 0, 99), id="confirms a later read"),
        pytest.param(
            InstallSnapshotReply(TERM, 0, 1 << 40), id="requests a chunk without a snapshot"
        ),
        pytest.param(AppendEntries(TERM + MAX_TERMS_AHEAD + 1, 0, 0, (), 0), id="far ahead"),
        pytest.param(
            RequestVote(TERM + MAX_TERMS_AHEAD + 1, 9, 9, transfer=True), id="campaigns far ahead"
        ),
    ],
)
def test_a_leader_ignores_impossible_messages(message: AnyMessage) -> None:
    raft = leader(log=entries(1, 1), term=1)
    raft.step(2, message)
    raft.tick(raft.state.heartbeat_deadline)
    (heartbeat,) = sent_to(raft, 2, AppendEntries)
    assert (heartbeat.term, heartbeat.prev_log_index) == (TERM, 2)
    assert (raft.is_leader, raft.commit_index, raft.state.progress[2].read_round) == (True, 0, 0)
