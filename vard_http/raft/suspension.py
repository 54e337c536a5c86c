"""Suspends a server whose disk is full.

Such a server cannot persist its `Ready`, and receives no input until it can. To its peers it
appears to be down. These functions may be called while a `Ready` is outstanding.

"Thesis" is Diego Ongaro's dissertation on Raft.
"""

from vard_http.raft.messages import NOBODY, AnyMessage, Entry, TimeoutNow
from vard_http.raft.state import State


def leads_alone(state: State) -> bool:
    """Returns whether this server is the leader and the only voter of a durable configuration."""
    log = state.log
    alone = log.configuration.voters == (state.me,)
    return state.is_leader and alone and log.configuration_index <= log.durable_index


def commit_alone(state: State) -> list[Entry]:
    """Commits the durable log without an entry of the current term; returns the entries to apply.

    Such an entry normally protects older ones from being overwritten by another leader (thesis
    3.6.2). With a single voter, no other leader can be elected.
    """
    assert leads_alone(state)
    state.commit_index = max(state.commit_index, state.log.durable_index)
    committed = state.log.slice(state.last_delivered + 1, state.commit_index + 1)
    state.last_delivered = state.commit_index
    return committed


def withdraw(state: State) -> list[tuple[int, AnyMessage]]:
    """Becomes a follower without a leader and returns the messages to send immediately.

    A leader sends TimeoutNow to the most up-to-date voter, so the cluster need not wait for an
    election timeout. That message does not depend on anything being durable here.
    """
    voters = [node for node in state.progress if node in state.configuration.voters]
    messages: list[tuple[int, AnyMessage]] = []
    if state.is_leader and voters:
        successor = max(voters, key=lambda node: state.progress[node].match_index)
        messages.append((successor, TimeoutNow(state.current_term)))
    state.become_follower(state.current_term, NOBODY)
    return messages
