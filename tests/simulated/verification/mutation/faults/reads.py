"""Mutants that break linearizable reads."""

import pytest

from tests.simulated.verification.mutation.faults.editing import edit
from vard_http._replica.cycle.loop import RaftLoop
from vard_http._replica.requests.reads import LinearizableReads
from vard_http._replica.requests.waiting import WaitingRequests
from vard_http.raft import core, dispatch, read_index, replication
from vard_http.raft.messages import ReadIndex
from vard_http.raft.progress import Progress
from vard_http.raft.read_queue import PendingRead, ReadQueue
from vard_http.raft.state import State


def read_without_round(patch: pytest.MonkeyPatch) -> None:
    """A leader serves reads without confirming its leadership."""

    def handle_read_index(state: State, node: int, m: ReadIndex) -> None:
        if state.is_leader:
            read_index.respond_to_read(state, PendingRead(0, node, m.context, state.commit_index))

    patch.setattr(core, "handle_read_index", handle_read_index)
    patch.setattr(dispatch, "handle_read_index", handle_read_index)


def read_before_own_commit(patch: pytest.MonkeyPatch) -> None:
    """A new leader serves reads at a commit index that may lag behind its predecessor's."""

    def handle_read_index(state: State, node: int, m: ReadIndex) -> None:
        if state.is_leader:
            state.reads.add(node, m.context, state.commit_index)
            read_index.confirm_reads(state)

    patch.setattr(core, "handle_read_index", handle_read_index)
    patch.setattr(dispatch, "handle_read_index", handle_read_index)


def read_confirmed_by_any_request(patch: pytest.MonkeyPatch) -> None:
    """A leader takes a follower's request for an acknowledgement, whatever its term.

    No schedule turns this into a stale read. Only a request of a later term would prove nothing,
    and a follower sends each one to the leader of its own term, which cannot be in an earlier one.
    """
    edit(patch, read_index.handle_read_index, "m.term == state.current_term and ", "")


def read_in_an_earlier_round(patch: pytest.MonkeyPatch) -> None:
    """A read joins a round whose heartbeats were sent before it arrived."""
    patch.setattr(ReadQueue, "close_round", lambda _: None)


def read_with_one_acknowledgement_too_few(patch: pytest.MonkeyPatch) -> None:
    """A leader confirms a read with only its own acknowledgement."""

    def confirm_reads(state: State) -> None:
        for read in state.reads.take_confirmed(state.reads.round):
            read_index.respond_to_read(state, read)

    patch.setattr(read_index, "confirm_reads", confirm_reads)
    patch.setattr(replication, "confirm_reads", confirm_reads)


def read_at_the_wrong_index(patch: pytest.MonkeyPatch) -> None:
    """A follower's read gets the follower's match index instead of the commit index."""

    def respond_to_read(state: State, read: PendingRead) -> None:
        progress = state.progress.get(read.node, Progress(1, 0))
        behind = PendingRead(read.number, read.node, read.context, progress.match_index)
        original(state, behind if read.node != state.me else read)

    original = read_index.respond_to_read
    patch.setattr(read_index, "respond_to_read", respond_to_read)


def postpone_no_read(patch: pytest.MonkeyPatch) -> None:
    """A new leader handles reads at once, before it has committed an entry of its term."""
    edit(
        patch,
        read_index.handle_read_index,
        "state.log.term_at(state.commit_index) != state.current_term",
        "False",
    )


def take_any_requester_for_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """A leader replies to a follower's read at once, even if the two are no quorum."""
    edit(
        patch,
        read_index.handle_read_index,
        " and quorum_value(state.configuration, {state.me: 1, node: 1})",
        "",
    )


def read_in_an_unconfirmed_round(patch: pytest.MonkeyPatch) -> None:
    """A read joins a round that has been sent, as long as that is unconfirmed."""
    edit(patch, ReadQueue.add, "not self._round_open", "not self._round_open and not self._pending")


def confirm_the_next_round_too(patch: pytest.MonkeyPatch) -> None:
    """The acknowledgements of a round also confirm the reads of the next one."""
    edit(patch, ReadQueue.take_confirmed, "<= round", "<= round + 1")


def take_a_late_reply_for_the_latest_round(patch: pytest.MonkeyPatch) -> None:
    """A follower's reply to an earlier round counts for the latest one."""
    edit(
        patch,
        replication.handle_append_entries_reply,
        "progress.read_round = m.read_round",
        "progress.read_round = state.reads.round",
    )


def confirm_rounds_that_were_only_sent(patch: pytest.MonkeyPatch) -> None:
    """A round counts as acknowledged by each follower to which it was sent."""
    edit(patch, read_index.confirm_reads, "p.read_round for", "p.read_sent for")


def confirm_reads_by_one_follower(patch: pytest.MonkeyPatch) -> None:
    """One follower's acknowledgement confirms a round, also in a cluster of five."""
    edit(
        patch,
        read_index.confirm_reads,
        "quorum_value(state.configuration, rounds)",
        "min(sorted(rounds.values())[-2:])",
    )


def read_at_the_own_commit_index(patch: pytest.MonkeyPatch) -> None:
    """A follower serves a confirmed read at its own commit index instead of the leader's."""
    edit(patch, read_index.handle_read_index_reply, "m.index", "state.commit_index")


def read_at_the_end_of_the_own_log(patch: pytest.MonkeyPatch) -> None:
    """A follower that lacks the entry at its read index serves the read without it."""
    edit(patch, read_index.handle_read_index_reply, "m.index", "min(m.index, state.log.last_index)")


def read_one_entry_early(patch: pytest.MonkeyPatch) -> None:
    """A read is served while the entry at its index has yet to be applied."""
    edit(patch, LinearizableReads.pop_ready, "batch.index <= applied", "batch.index <= applied + 1")


def read_once_it_is_confirmed(patch: pytest.MonkeyPatch) -> None:
    """A read waits only for the confirmation of the leader, as a keepalive does."""
    edit(patch, WaitingRequests.read, "True, fail", "False, fail")


def read_what_is_only_committed(patch: pytest.MonkeyPatch) -> None:
    """A read is served once its index is committed, although a long entry delays the apply."""
    edit(
        patch,
        RaftLoop._end_cycle,
        "serve_reads(self._handler.applied)",
        "serve_reads(state.commit_index)",
    )


def confirm_the_newest_batch(patch: pytest.MonkeyPatch) -> None:
    """The reply to an earlier ReadIndex request confirms the reads of the latest one."""
    edit(patch, LinearizableReads.confirm, "state.context", "self._next_context - 1")


def serve_reads_that_time_out(patch: pytest.MonkeyPatch) -> None:
    """A read that has timed out is served instead of failed."""
    edit(patch, WaitingRequests.fail_reads, "error_for(read.started)", "None")


def release_postponed_reads_without_a_round(patch: pytest.MonkeyPatch) -> None:
    """A new leader's first commit also confirms the reads that have waited for it."""
    edit(
        patch,
        read_index.release_postponed,
        "handle_read_index(state, node, ReadIndex(context))",
        "respond_to_read(state, PendingRead(0, node, context, state.commit_index))",
    )


def keep_the_reads_of_an_earlier_term(patch: pytest.MonkeyPatch) -> None:
    """A member that leads again confirms the reads of its earlier term, at their old index."""
    edit(patch, ReadQueue.clear, "self._pending.clear()", "pass")
