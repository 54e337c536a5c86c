"""Formats messages, entries and writes for simulation traces."""

from collections.abc import Sequence
from typing import Final

from vard_http.raft import (
    CONFIGURATION,
    NOBODY,
    AnyMessage,
    AppendEntries,
    AppendEntriesReply,
    Entry,
    HardState,
    InstallSnapshot,
    Propose,
    decode_data,
)
from vard_http.raft.messages import (
    NOOP,
    CommitIndex,
    InstallSnapshotReply,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    RequestVoteReply,
    TimeoutNow,
)

MESSAGE_FAULT_EFFECTS: Final = {
    "lost": "the receiver never sees it",
    "late": "others overtake it",
    "repeated": "it must not count twice",
}
"""The trace prints these explanations next to each message fault."""


def describe_message(message: AnyMessage) -> str:
    """Returns a short description of a message."""
    match message:
        case AppendEntries():
            content = describe_entries(message.entries) or "a heartbeat"
            return (
                f"{content} after {message.prev_log_index} in term {message.term},"
                f" committed up to {message.leader_commit}"
            )
        case AppendEntriesReply():
            outcome = "accepts" if message.success else "rejects"
            return f"{outcome} up to {message.index} in term {message.term}"
        case RequestVote():
            kind = "pre-vote" if message.pre_vote else "vote"
            return (
                f"requests a {kind} in term {message.term} (log ends at"
                f" {message.last_log_index} of term {message.last_log_term})"
            )
        case RequestVoteReply():
            decision = "yes" if message.vote_granted else "no"
            return (
                f"{decision} to {'a pre-vote' if message.pre_vote else 'a vote'} in {message.term}"
            )
        case CommitIndex():
            return f"committed up to {message.commit} in term {message.term}"
        case InstallSnapshot():
            return f"chunk {message.chunk} of the snapshot at {message.meta.index}"
        case InstallSnapshotReply():
            return f"wants chunk {message.next_chunk} of the snapshot at {message.index}"
        case TimeoutNow():
            return f"start an election after term {message.term}"
        case Propose():
            return f"{len(message.proposals)} proposals"
        case ReadIndex():
            return f"requests an index for read {message.context & 0xFFFF}"
        case ReadIndexReply():
            return f"read {message.context & 0xFFFF} may be served at {message.index}"


def describe_messages(messages: Sequence[AnyMessage]) -> str:
    """Describes the messages of one frame."""
    return "; ".join(describe_message(message) for message in messages)


def describe_entries(entries: Sequence[Entry]) -> str:
    """Describes the entries' indexes and terms, and notes no-ops and membership changes."""
    if not entries:
        return ""
    first = entries[0]
    last = entries[-1]
    indexes = f"{first.index}" if first is last else f"{first.index} to {last.index}"
    terms = "/".join(str(term) for term in sorted({entry.term for entry in entries}))
    special = [
        f", {entry.index} is {'a no-op' if entry.kind == NOOP else _describe_change(entry)}"
        for entry in entries
        if entry.kind in (NOOP, CONFIGURATION)
    ]
    return f"entry {indexes} of term {terms}{''.join(special)}"


def _describe_change(entry: Entry) -> str:
    change = decode_data(entry.data).change
    return f"{change.operation} {change.node:x}"


def describe_write(hard_state: HardState | None, entries: Sequence[Entry]) -> str:
    """Describes what became durable, or returns "" if nothing did."""
    parts = []
    if hard_state is not None:
        vote = "" if hard_state.vote == NOBODY else f" and its vote for {hard_state.vote:x}"
        parts.append(f"term {hard_state.term}{vote}")
    if entries:
        parts.append(describe_entries(entries))
    return ", ".join(parts)
