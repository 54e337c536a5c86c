"""Words that no honest member could say: a leader passes over them, and goes on."""

from __future__ import annotations

import pytest

from tests.unit.raft.support import entries, leader, sent_to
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
"""The one that the member leads."""


@pytest.mark.parametrize(
    "message",
    [
        pytest.param(AppendEntries(TERM, 0, 0, (), 0), id="another leads this term"),
        pytest.param(CommitIndex(TERM, 9), id="another commits in this term"),
        pytest.param(TimeoutNow(TERM), id="another hands over"),
        pytest.param(AppendEntriesReply(TERM, True, 1 << 40), id="more than there is"),
        pytest.param(AppendEntriesReply(TERM, False, 1 << 40), id="refuses what was not sent"),
        pytest.param(AppendEntriesReply(TERM, True, 1, 0, 0, 99), id="confirms a later read"),
        pytest.param(InstallSnapshotReply(TERM, 0, 1 << 40), id="wants a chunk of nothing"),
        pytest.param(AppendEntries(TERM + MAX_TERMS_AHEAD + 1, 0, 0, (), 0), id="far ahead"),
        pytest.param(
            RequestVote(TERM + MAX_TERMS_AHEAD + 1, 9, 9, transfer=True), id="stands far ahead"
        ),
    ],
)
def test_a_leader_passes_over_what_cannot_be_true(message: AnyMessage) -> None:
    raft = leader(log=entries(1, 1), term=1)
    raft.step(2, message)
    raft.tick(raft.state.heartbeat_deadline)
    (heartbeat,) = sent_to(raft, 2, AppendEntries)
    assert (heartbeat.term, heartbeat.prev_log_index) == (TERM, 2)
    assert (raft.is_leader, raft.commit_index, raft.state.progress[2].read_round) == (True, 0, 0)
