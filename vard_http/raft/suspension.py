"""A server whose disk is full: it cannot make a `Ready` durable, and is not stepped until it can.

To the others it is a server that is down. Both functions may be called while a `Ready` is out.
"""

from vard_http.raft.messages import NOBODY, AnyMessage, Entry, TimeoutNow
from vard_http.raft.state import State


def leads_alone(state: State) -> bool:
    """Whether this server leads and is the only voter, by a configuration that is durable."""
    log = state.log
    alone = log.configuration.voters == (state.me,)
    return state.is_leader and alone and log.configuration_index <= log.durable_index


def commit_alone(state: State) -> list[Entry]:
    """Commit the durable log without an entry of the current term; return what is to be applied.

    That entry protects older ones from being replaced by another leader (thesis 3.6.2). With one
    voter no other leader can be elected.
    """
    assert leads_alone(state)
    state.commit_index = max(state.commit_index, state.log.durable_index)
    committed = state.log.slice(state.last_applied + 1, state.commit_index + 1)
    state.last_applied = state.commit_index
    return committed


def withdraw(state: State) -> list[tuple[int, AnyMessage]]:
    """Become a follower that knows no leader; return the messages to send at once.

    A leader asks the most advanced voter to stand, so that nobody waits for an election timeout.
    That promises nothing about this server's disk.
    """
    voters = [node for node in state.progress if node in state.configuration.voters]
    messages: list[tuple[int, AnyMessage]] = []
    if state.is_leader and voters:
        successor = max(voters, key=lambda node: state.progress[node].match_index)
        messages.append((successor, TimeoutNow(state.current_term)))
    state.become_follower(state.current_term, NOBODY)
    return messages
