"""What peers may say to the core: nothing of it may end a member, now or at its next start."""

from __future__ import annotations

from typing import NamedTuple

from hypothesis import strategies as st
from msgspec import structs

from tests.fuzz.peers import MESSAGES
from tests.fuzz.target import Target
from tests.unit.raft.support import THREE, drain_ready, elect, entries, server
from vard_http.raft import AnyMessage, InstallSnapshot, Raft, SnapshotMeta
from vard_http.raft.messages import Propose

CHUNKS = 3
OFFSET = 3
"""The log before it is in a snapshot of CHUNKS chunks."""


class Story(NamedTuple):
    """Whether the member leads at first; then who says what, after how many milliseconds."""

    leads: bool
    said: list[tuple[int, AnyMessage, int]]


def check_core(story: Story) -> None:
    """Every word is borne, terms stay far below their bound, and an honest election is won."""
    snapshot = SnapshotMeta(OFFSET, 1, THREE)
    raft = server(term=2, log=entries(1, 2, 2, start=OFFSET + 1), snapshot=snapshot, commit=4)
    if story.leads:
        elect(raft)
    drain_ready(raft)
    for source, message, wait in story.said:
        raft.tick(raft.state.now + wait)
        if wait % 2:
            # As the true members would say it.
            message = _of_this_term(raft, message)
        if not isinstance(message, Propose):
            raft.step(source, message)
        carry_out(raft)
    assert raft.term < 1 << 61
    assert raft.state.log.last_index < (1 << 62) + 10


def _of_this_term(raft: Raft, message: AnyMessage) -> AnyMessage:
    return structs.replace(message, term=raft.term) if hasattr(message, "term") else message


def carry_out(raft: Raft) -> None:
    """All that the core wants; what it asks of storage has to be there."""
    while (ready := raft.ready()) is not None:
        raft.persisted(ready)
        for to, message in ready.messages:
            if isinstance(message, InstallSnapshot):
                assert message.chunk < CHUNKS
                raft.filled(to, message, b"x", message.chunk == CHUNKS - 1)


TARGET = Target(
    "core",
    st.builds(
        Story,
        st.booleans(),
        st.lists(
            st.tuples(st.integers(2, 4), MESSAGES, st.sampled_from((1, 101, 101, 0, 1001, 2000))),
            max_size=12,
        ),
    ),
    check_core,
    400,
)
