"""What a server says must be durable before it is said, and stay true: votes, terms, entries."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from vard_http.raft import NOBODY, AnyMessage, HardState
from vard_http.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    InstallSnapshotReply,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)

MessageWithTerm = (
    AppendEntries
    | AppendEntriesReply
    | InstallSnapshot
    | InstallSnapshotReply
    | RequestVote
    | RequestVoteReply
    | TimeoutNow
)


class DurableState(Protocol):
    """What is durable of one server; `received_chunks` are those of an unfinished snapshot."""

    @property
    def hard_state(self) -> HardState: ...
    @property
    def last_index(self) -> int: ...
    @property
    def received_chunks(self) -> int: ...
    def holds(self, index: int, term: int) -> bool: ...


class Violation(AssertionError):
    """A property does not hold; the first word is its name."""


def require(condition: bool, name: str, detail: object) -> None:
    if not condition:
        raise Violation(f"{name}: {detail}")


class DurabilityChecker:
    """Told what leaves each server, and what has become durable there; raises Violation."""

    def __init__(self, disks: Mapping[int, DurableState]) -> None:
        self._disks = disks
        self._votes: dict[tuple[int, int], int] = {}
        self._promised_terms: dict[int, int] = {}
        self._durable_terms: dict[int, int] = {}

    def sending(self, node: int, message: AnyMessage) -> None:
        """Durability order: a message leaves only after what it promises is durable."""
        if isinstance(message, MessageWithTerm):
            disk = self._disks[node]
            if isinstance(message, RequestVote):
                self._vote_request_is_durable(node, disk, message)
            elif isinstance(message, RequestVoteReply):
                self._vote_is_durable(node, disk, message)
            else:
                self._term_is_durable(node, disk, message.term)
                self._reply_is_durable(node, disk, message)

    def sending_vote(self, node: int, target: int, message: RequestVoteReply) -> None:
        """votes_correct at the boundary: what is said is what was decided."""
        if message.vote_granted and not message.pre_vote:
            vote = self._votes.setdefault((node, message.term), target)
            require(
                vote == target,
                "votes_correct",
                f"{node} voted in term {message.term} for {vote} and for {target}",
            )

    def _term_is_durable(self, node: int, disk: DurableState, term: int) -> None:
        require(
            term <= disk.hard_state.term,
            "durability_order",
            f"{node} speaks of term {term}, but {disk.hard_state} is durable",
        )
        if term > self._promised_terms.get(node, 0):
            self._promised_terms[node] = term

    def _vote_request_is_durable(self, node: int, disk: DurableState, m: RequestVote) -> None:
        if m.pre_vote:
            return
        self._term_is_durable(node, disk, m.term)
        require(
            disk.hard_state.term > m.term or disk.hard_state.vote == node,
            "durability_order",
            f"{node} asks for votes in term {m.term} without its own: {disk.hard_state}",
        )

    def _vote_is_durable(self, node: int, disk: DurableState, m: RequestVoteReply) -> None:
        if m.pre_vote and m.vote_granted:
            return
        self._term_is_durable(node, disk, m.term)
        require(
            not m.vote_granted or disk.hard_state.term > m.term or disk.hard_state.vote != NOBODY,
            "durability_order",
            f"{node} gives a vote in term {m.term} that is not durable: {disk.hard_state}",
        )

    def _reply_is_durable(self, node: int, disk: DurableState, message: MessageWithTerm) -> None:
        # In a later term its entries may be gone again: then nobody counts this answer any more.
        if message.term < disk.hard_state.term:
            return
        if isinstance(message, AppendEntriesReply) and message.success:
            require(
                message.index <= disk.last_index,
                "durability_order",
                f"{node} acknowledges {message.index}, durable up to {disk.last_index}",
            )
        elif isinstance(message, InstallSnapshotReply):
            require(
                message.next_chunk <= disk.received_chunks or message.index <= disk.last_index,
                "durability_order",
                f"{node} wants chunk {message.next_chunk}, durable are {disk.received_chunks}",
            )

    def written(self, node: int, hard_state: HardState | None) -> None:
        disk = self._disks[node]
        state = disk.hard_state
        before = self._durable_terms.get(node, 0)
        require(state.term >= before, "terms_never_go_back", f"{node} from {before} to {state}")
        self._durable_terms[node] = state.term
        if hard_state is not None and state.vote != NOBODY:
            vote = self._votes.setdefault((node, state.term), state.vote)
            require(
                vote == state.vote,
                "votes_correct",
                f"{node} voted in term {state.term} for {vote} and for {state.vote}",
            )
        require(
            state.commit <= disk.last_index,
            "durability_order",
            f"{node} recorded commit index {state.commit}, durable up to {disk.last_index}",
        )

    def restarted(self, node: int, term: int) -> None:
        """A server has started again, in this term."""
        promised = self._promised_terms.get(node, 0)
        require(
            term >= promised,
            "terms_never_go_back",
            f"{node} spoke of term {promised} and came back in {term}",
        )
