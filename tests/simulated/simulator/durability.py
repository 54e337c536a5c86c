"""Checks that a server persists its term, vote and entries before it announces them."""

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
    """Exposes one server's disk. `received_chunks` counts the chunks of an unfinished snapshot."""

    @property
    def hard_state(self) -> HardState: ...
    @property
    def last_index(self) -> int: ...
    @property
    def received_chunks(self) -> int: ...
    def holds(self, index: int, term: int) -> bool: ...


class Violation(AssertionError):
    """A property failed. The message starts with the property's name."""


def require(condition: bool, name: str, detail: object) -> None:
    """Raises a Violation of the property `name` unless `condition` is true."""
    if not condition:
        raise Violation(f"{name}: {detail}")


def promises_nothing(message: AnyMessage) -> bool:
    """A reply that acknowledges no entry may name a term that is not durable yet."""
    return isinstance(message, AppendEntriesReply) and not (message.success and message.index)


class DurabilityChecker:
    """Compares each server's outgoing messages with its disk, and raises Violation."""

    def __init__(self, disks: Mapping[int, DurableState]) -> None:
        self._disks = disks
        self._votes: dict[tuple[int, int], int] = {}
        self._promised_terms: dict[int, int] = {}
        self._durable_terms: dict[int, int] = {}

    def sending(self, node: int, message: AnyMessage) -> None:
        """Checks that everything that `message` implies is already durable."""
        if isinstance(message, MessageWithTerm) and not promises_nothing(message):
            disk = self._disks[node]
            if isinstance(message, RequestVote):
                self._vote_request_is_durable(node, disk, message)
            elif isinstance(message, RequestVoteReply):
                self._vote_is_durable(node, disk, message)
            else:
                self._term_is_durable(node, disk, message.term)
                self._reply_is_durable(node, disk, message)

    def sending_vote(self, node: int, target: int, message: RequestVoteReply) -> None:
        """Checks that a server grants its vote to only one candidate per term."""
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
            f"{node} sends term {term}, but {disk.hard_state} is durable",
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
            f"{node} requests votes in term {m.term} without its own: {disk.hard_state}",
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
        # A later term may have overwritten these entries, but then no leader counts this reply.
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
        """Checks that a restarted server's term is at least the highest one it announced."""
        promised = self._promised_terms.get(node, 0)
        require(
            term >= promised,
            "terms_never_go_back",
            f"{node} sent term {promised} and restarted in {term}",
        )
