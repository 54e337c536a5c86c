"""Sends arbitrary peer messages to the Raft core.

No message may crash a member, either immediately or at its next start.
"""

from typing import NamedTuple

from hypothesis import strategies as st
from msgspec import structs

from tests.harness.in_process.raft import THREE, drain_ready, elect, entries, server
from tests.simulated.fuzz.peers import MESSAGES
from tests.simulated.fuzz.target import Target
from vard_http.raft import AnyMessage, InstallSnapshot, Raft, SnapshotMeta
from vard_http.raft.messages import Propose

CHUNKS = 3
SNAPSHOT_INDEX = 3
"""The log up to this index is in a snapshot of CHUNKS chunks."""


class Scenario(NamedTuple):
    """Describes a run. Each of `messages` is a sender, a message, and a delay in milliseconds."""

    starts_as_leader: bool
    messages: list[tuple[int, AnyMessage, int]]


def check_core(scenario: Scenario) -> None:
    """Checks that no message raises, and that terms and indexes stay far below their limits."""
    snapshot = SnapshotMeta(SNAPSHOT_INDEX, 1, THREE)
    raft = server(
        term=2, log=entries(1, 2, 2, start=SNAPSHOT_INDEX + 1), snapshot=snapshot, commit=4
    )
    if scenario.starts_as_leader:
        elect(raft)
    drain_ready(raft)
    for source, message, wait in scenario.messages:
        raft.tick(raft.state.now + wait)
        if wait % 2:
            # A real peer would use the current term, which gets past the term checks.
            message = _with_current_term(raft, message)
        if not isinstance(message, Propose):
            raft.step(source, message)
        process_ready(raft)
    assert raft.term < 1 << 61
    assert raft.state.log.last_index < (1 << 62) + 10


def _with_current_term(raft: Raft, message: AnyMessage) -> AnyMessage:
    return structs.replace(message, term=raft.term) if hasattr(message, "term") else message


def process_ready(raft: Raft) -> None:
    """Runs Ready cycles until none is left. Every snapshot chunk that Raft sends must exist."""
    while (ready := raft.ready()) is not None:
        raft.persisted(ready)
        for to, message in ready.messages:
            if isinstance(message, InstallSnapshot):
                assert message.chunk < CHUNKS
                raft.fill_chunk(to, message, b"x", message.chunk == CHUNKS - 1)


TARGET = Target(
    "core",
    st.builds(
        Scenario,
        st.booleans(),
        st.lists(
            st.tuples(st.integers(2, 4), MESSAGES, st.sampled_from((1, 101, 101, 0, 1001, 2000))),
            max_size=12,
        ),
    ),
    check_core,
    400,
)
